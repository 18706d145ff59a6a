import java.io.FileOutputStream;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Map;
import java.util.UUID;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes each row to the database and then to Kafka. Once both have acknowledged it, it adds a line to the receipts. */
public class Writer {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", "kafka:19092", "linger.ms", 0);
        var kafka = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var receipts = new FileOutputStream("/receipts/lines", true);
        while (true) {
            try (var database = DriverManager.getConnection("jdbc:postgresql://postgres/postgres?user=postgres")) {
                database.createStatement().execute("create table if not exists orders (id text primary key)");
                var insert = database.prepareStatement("insert into orders values (?)");
                while (true) {
                    // A counter would give a lost row's id to a later one, and so hide the loss.
                    String id = UUID.randomUUID().toString();
                    insert.setString(1, id);
                    insert.execute();
                    kafka.send(new ProducerRecord<>("orders", id)).get();
                    receipts.write((id + "\n").getBytes());
                    Thread.sleep(10);
                }
            } catch (SQLException away) {
                System.err.println(away);
                Thread.sleep(500);
            }
        }
    }
}

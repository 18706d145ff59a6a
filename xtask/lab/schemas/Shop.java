import java.io.File;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

/** Reads the orders with Confluent's client of the registry, and registers a version with a field of the given name. */
class Shop {
    void main(String[] arguments) throws Exception {
        var registry = new CachedSchemaRegistryClient(System.getenv("SCHEMA_REGISTRY_URL"), 10);
        var json = new ObjectMapper();
        var expected = json.readTree(new File("shop.json")).at("/topics/orders/value");
        Map<String, Object> settings = Map.of("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"), "auto.offset.reset", "earliest");
        AvroSchema order = null;
        try (var consumer = new KafkaConsumer<>(settings, new ByteBufferDeserializer(), new ByteBufferDeserializer())) {
            consumer.assign(List.of(new TopicPartition("orders", 0)));
            for (var record : consumer.poll(Duration.ofMinutes(2))) {
                ByteBuffer bytes = record.value().slice();
                order = (AvroSchema) registry.getSchemaById(bytes.getInt(1));
                var decoder = DecoderFactory.get().binaryDecoder(bytes.array(), bytes.arrayOffset() + 5, bytes.limit() - 5, null);
                Object found = new GenericDatumReader<>(order.rawSchema()).read(null, decoder);
                assert json.readTree(found.toString()).equals(expected) : found;
                assert registry.getId("orders-value", order) == bytes.getInt(1);
            }
        }

        String field = "\"fields\":[{\"name\":\"" + arguments[0] + "\",\"type\":\"int\"";
        var breaking = with(order, field + "},");
        var next = with(order, field + ",\"default\":0},");
        assert !registry.testCompatibility("orders-value", breaking) && registry.testCompatibility("orders-value", next);
        assert registry.register("orders-value", next) == registry.getLatestSchemaMetadata("orders-value").getId();
        assert registry.getAllVersions("orders-value").equals(List.of(1, 2));
        assert registry.getLatestSchemaMetadata("payments-value").getSchemaType().equals("PROTOBUF");
    }

    AvroSchema with(AvroSchema order, String start) {
        String text = order.canonicalString().replaceFirst("\"fields\":\\[", start);
        return new AvroSchema(text, order.references(), order.resolvedReferences(), null);
    }
}

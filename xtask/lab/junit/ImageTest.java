import org.junit.jupiter.api.Assertions;
import org.junit.jupiter.api.Test;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Reads the records of an image that kbo has made, under Testcontainers. */
class ImageTest {
    @Test
    void theImageServesItsRecords() throws Exception {
        DockerImageName image = DockerImageName.parse(System.getenv("IMAGE")).asCompatibleSubstituteFor("apache/kafka");
        try (KafkaContainer kafka = new KafkaContainer(image)) {
            kafka.start();
            // Testcontainers returns just before Kafka opens its port. With -E, kcat connects again, as Kafka's own client does.
            Process kcat = new ProcessBuilder("timeout", "60", "kcat", "-b", kafka.getBootstrapServers(), "-CqeE", "-m", "60", "-t", "customers")
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
            Assertions.assertEquals("alice\nbob\ncarol\n", new String(kcat.getInputStream().readAllBytes()));
        }
    }
}

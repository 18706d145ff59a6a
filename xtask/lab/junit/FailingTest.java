import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.util.List;
import kbo.junit.KafkaBranch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** One of its tests fails on purpose. */
class FailingTest {
    @RegisterExtension
    final KafkaBranch kafka = KafkaBranch.of("seed.tar");

    private void write(String customer) throws IOException {
        Process kcat = new ProcessBuilder("kcat", "-b", kafka.bootstrapServers(), "-P", "-t", "customers").start();
        try (var input = kcat.outputWriter()) {
            input.write(customer);
        }
        assertEquals(0, kcat.onExit().join().exitValue());
    }

    @Test
    void passes() throws IOException {
        write("dave");
    }

    @Test
    void fails() throws IOException {
        write("erin");
        assertEquals(List.of(), kafka.written());
    }
}

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import kbo.junit.KafkaBranch;
import kbo.junit.KboException;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/** Runs against the installed jar, in a folder with seed.tar. */
class KafkaBranchTest {
    static final Set<String> ADDRESSES = new HashSet<>();
    static final Set<Path> STATES = new HashSet<>();

    @RegisterExtension
    static final KafkaBranch SHARED = KafkaBranch.empty();

    static String topics(KafkaBranch kafka) throws IOException {
        ADDRESSES.add(kafka.bootstrapServers());
        Process kcat = new ProcessBuilder("kcat", "-b", kafka.bootstrapServers(), "-L").start();
        String listed = new String(kcat.getInputStream().readAllBytes());
        assertEquals(0, kcat.onExit().join().exitValue());
        return listed;
    }

    @Nested
    class EachTest {
        @RegisterExtension
        final KafkaBranch own = KafkaBranch.of("seed.tar");

        @RepeatedTest(2)
        void hasItsSeedAndAnEmptyFolder() throws IOException {
            assertTrue(topics(own).contains("customers"));
            assertFalse(topics(SHARED).contains("customers"));
            STATES.add(Files.createFile(own.stateDir().resolve("checkpoint")));
            assertTrue(assertThrows(KboException.class, own::schemaRegistryUrl).getMessage().contains("--with-registry"));
        }
    }

    @Test
    void anEmptyBranchHasARegistry() throws IOException {
        try (var subjects = URI.create(SHARED.schemaRegistryUrl() + "/subjects").toURL().openStream()) {
            assertEquals("[]", new String(subjects.readAllBytes()));
        }
    }

    @Test
    void aFailureHasWhatWasWrittenAfterAFolder(@TempDir Path seed) throws IOException {
        Files.writeString(seed.resolve("orders.jsonl"), "{\"value\":\"old\"}");
        try (var kafka = KafkaBranch.of(seed)) {
            Process kcat = new ProcessBuilder("kcat", "-b", kafka.bootstrapServers(), "-P", "-t", "orders").start();
            try (var input = kcat.outputWriter()) {
                input.write("{ \"id\" : 7 , \"tags\": [ \" a\", true ] }");
            }
            assertEquals(0, kcat.onExit().join().exitValue());
            var values = kafka.written("orders").stream().map(one -> one.get("value")).toList();
            assertEquals(List.of(Map.of("id", 7L, "tags", List.of(" a", true))), values);

            var failure = new AssertionError();
            InvocationHandler failedTest = (_, method, _) -> switch (method.getName()) {
                case "getExecutionException" -> Optional.of(failure);
                case "getRequiredTestClass" -> KafkaBranchTest.class;
                default -> KafkaBranchTest.class.getDeclaredMethod("aStartCanBeInterrupted");
            };
            Class<?>[] types = {ExtensionContext.class};
            kafka.afterEach((ExtensionContext) Proxy.newProxyInstance(getClass().getClassLoader(), types, failedTest));
            assertTrue(failure.getSuppressed()[0].getMessage().contains("\"offset\":1"));
        }
    }

    @Test
    void anErrorHasTheMessageAndTheHint() {
        var kafka = KafkaBranch.of(Path.of("seed.tar")).withOptions("--hostname", "a b");
        KboException error = assertThrows(KboException.class, kafka::bootstrapServers);
        assertTrue(error.getMessage().matches("(?s).*is no host name.*use letters.*"), error.getMessage());
        assertEquals(2, error.exitCode());
    }

    @Test
    void aStartCanBeInterrupted() {
        Thread.currentThread().interrupt();
        KboException error = assertThrows(KboException.class, KafkaBranch.empty()::bootstrapServers);
        assertTrue(Thread.interrupted() && error.getMessage().contains("was interrupted"), error.getMessage());
    }

    @AfterAll
    static void onlyTheBranchOfTheClassIsLeft() throws IOException {
        topics(SHARED);
        assertEquals(3, ADDRESSES.size());
        assertFalse(STATES.stream().anyMatch(Files::exists));
    }
}

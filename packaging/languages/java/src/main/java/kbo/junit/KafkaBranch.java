package kbo.junit;

import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ExtensionContext.Store;
import org.opentest4j.TestAbortedException;

/**
 * A private Kafka. Register it with {@code @RegisterExtension}: in a static field the class has one, and otherwise
 * each instance of the class, which by default is each test.
 */
public final class KafkaBranch implements BeforeAllCallback, BeforeEachCallback, AfterEachCallback, AutoCloseable {
    private static final Namespace BRANCHES = Namespace.create(KafkaBranch.class);

    private final List<String> arguments;
    private final Path folder;
    private BranchProcess process;
    private final Set<Lease> leases = new HashSet<>();

    private KafkaBranch(List<String> arguments, Path folder) {
        this.arguments = arguments;
        this.folder = folder;
    }

    /** Serves a seed file, a folder, or the backup with this name. */
    public static KafkaBranch of(String seed) {
        return new KafkaBranch(List.of(seed), Path.of("."));
    }

    /** Serves a seed file or a folder. */
    public static KafkaBranch of(Path file) {
        return of(file.toAbsolutePath().toString());
    }

    /** Has no topics. */
    public static KafkaBranch empty() {
        return of("--empty");
    }

    /** A copy with further options of {@code kbo branch}. */
    public KafkaBranch withOptions(String... options) {
        var all = new ArrayList<>(arguments);
        all.addAll(List.of(options));
        return new KafkaBranch(all, folder);
    }

    /** A copy for which kbo looks for the file, a kbo.toml or a Compose project in another folder. */
    public KafkaBranch in(Path folder) {
        return new KafkaBranch(arguments, folder);
    }

    /** The value for {@code bootstrap.servers}. */
    public String bootstrapServers() {
        return running().addresses.get("kafka");
    }

    /**
     * The value for {@code schema.registry.url}: the address of the branch's own Schema Registry.
     *
     * @throws KboException if the branch has none. The text says why.
     */
    public String schemaRegistryUrl() {
        BranchProcess branch = running();
        String url = branch.addresses.get("schema_registry");
        if (url == null) {
            throw new KboException(branch.noRegistry, -1);
        }
        return url;
    }

    /** An empty folder for the {@code state.dir} of Kafka Streams. It goes with the branch. */
    public Path stateDir() {
        return running().stateDir;
    }

    /** The name by which the commands of kbo know it. */
    public String name() {
        return running().name;
    }

    /**
     * The committed records that were written since the seed, by topic, partition and offset. Each is a line of
     * {@code kbo cat --decode} without its timestamp, made of Map, List, String, Long, BigDecimal, Boolean and null.
     */
    public List<Map<String, Object>> written() {
        return output("cat", "--new", "--decode").lines().map(KafkaBranch::parseRecord).toList();
    }

    /** Those of one topic. */
    public List<Map<String, Object>> written(String topic) {
        return written().stream().filter(one -> topic.equals(one.get("topic"))).toList();
    }

    /** The first of those records and the broker's warnings. The failure of a test has this text attached. */
    public String explain() {
        try {
            return output("show").strip();
        } catch (KboException error) {
            return error.getMessage();
        }
    }

    @SuppressWarnings("unchecked") // Each line is an object.
    private static Map<String, Object> parseRecord(String line) {
        var fields = (Map<String, Object>) Json.parse(line);
        fields.remove("timestamp");
        return fields;
    }

    private String output(String verb, String... options) {
        try {
            return running().output(verb, options);
        } catch (IOException error) {
            throw new KboException("cannot run kbo: " + error, error);
        }
    }

    @Override
    public synchronized void afterEach(ExtensionContext context) {
        Throwable failure = context.getExecutionException().orElse(null);
        if (process == null || failure == null || failure instanceof TestAbortedException) {
            return;
        }
        if (process.failedTest == null) {
            process.failedTest = context.getRequiredTestClass().getName() + "." + context.getRequiredTestMethod().getName();
        }
        var explanation = new KboException(explain(), -1);
        explanation.setStackTrace(new StackTraceElement[0]);
        failure.addSuppressed(explanation);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        beforeEach(context);
    }

    @Override
    public synchronized void beforeEach(ExtensionContext context) {
        // A store also shows what enclosing classes have put in. It is closed after all other extensions have ended.
        Store store = context.getStore(BRANCHES);
        if (store.get(this) == null) {
            var lease = new Lease();
            leases.add(lease);
            store.put(this, lease);
            running();
        }
    }

    /** Removes the branch, as JUnit does for a registered one. Any further use starts a new one. */
    @Override
    public synchronized void close() {
        try {
            if (process != null) {
                process.end();
            }
        } catch (IOException error) {
            throw new KboException("cannot end kbo: " + error, error);
        } finally {
            process = null;
        }
    }

    /** Constructors and frameworks may ask for the address before JUnit calls the extension. */
    private synchronized BranchProcess running() {
        if (process == null) {
            try {
                process = new BranchProcess(arguments, folder);
            } catch (IOException error) {
                throw new KboException("cannot run kbo: " + error, error);
            }
        }
        return process;
    }

    /** Classes that inherit a static field and run at the same time share its branch, until the last of them has ended. */
    @SuppressWarnings("deprecation") // JUnit before 5.13 closes only a CloseableResource.
    private final class Lease implements Store.CloseableResource, AutoCloseable {
        @Override
        public void close() {
            synchronized (KafkaBranch.this) {
                if (leases.remove(this) && leases.isEmpty()) {
                    KafkaBranch.this.close();
                }
            }
        }
    }
}

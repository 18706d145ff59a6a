import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.Constructor;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Runs many Kafka servers in one JVM. It reads lines "start FILE" and "stop FILE", where FILE has a server's properties, and answers each
 * with "kbo ORDER:FILE RESULT". The result is "ok", "full" or a reason. "kbo lost FILE" says that a server has met a fatal fault.
 * "kbo log FILE TEXT" is a line that a thread of a server has written; for that, the launcher is their standard output and error.
 * Its first reply is "kbo ready"; it ends without that if Kafka's classes differ.
 *
 * Kafka's images have no compiler, and kbo builds without one, so the class file is committed. After a change, run in this folder:
 *
 *     javac --release 8 Launcher.java
 */
public final class Launcher extends OutputStream {
    private final Map<String, Object> servers = new ConcurrentHashMap<>();
    private final Map<String, Thread> starters = new ConcurrentHashMap<>();
    /** The file of the server to which a thread belongs. */
    private final ThreadLocal<String> owner = new InheritableThreadLocal<>();
    private final PrintStream replies = System.out;
    private final ByteArrayOutputStream line = new ByteArrayOutputStream();
    private final Method configure, startup, shutdown;
    private final Constructor<?> constructor;
    private final Object[] arguments;
    private final Object metrics;

    private Launcher() throws ReflectiveOperationException {
        // Kafka's classes set up the log, which keeps the stream that it finds.
        System.setOut(new PrintStream(this));
        System.setErr(System.out);
        Class<?> server = Class.forName("kafka.server.KafkaRaftServer");
        configure = Class.forName("kafka.server.KafkaConfig").getMethod("fromProps", Properties.class, boolean.class);
        startup = server.getMethod("startup");
        shutdown = server.getMethod("shutdown");
        Class<?> yammer = Class.forName("org.apache.kafka.server.metrics.KafkaYammerMetrics");
        metrics = yammer.getMethod("defaultRegistry").invoke(null);
        constructor = server.getConstructors()[0];
        Class<?>[] types = constructor.getParameterTypes();
        configure.getReturnType().asSubclass(types[0]);
        arguments = new Object[types.length];
        arguments[1] = types[1].getField("SYSTEM").get(null);
        // Kafka before 3.5 also takes an optional prefix for the names of its threads.
        for (int at = 2; at < types.length; at++) {
            arguments[at] = types[at].getMethod("empty").invoke(null);
        }
    }

    public static void main(String[] unused) throws Exception {
        Launcher launcher = new Launcher();
        launcher.containExits();
        launcher.replies.println("kbo ready");
        BufferedReader orders = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = orders.readLine()) != null; ) {
            String[] words = line.split(" ");
            new Thread(() -> launcher.reply(words[0], words[1], launcher.obey(words[0], words[1]))).start();
        }
        Runtime.getRuntime().halt(0);
    }

    @Override
    public synchronized void write(int next) {
        if (next == '\n') {
            replies.println("kbo log " + owner.get() + " " + line);
            line.reset();
        } else {
            line.write(next);
        }
    }

    /** Kafka ends the process at a fatal fault, such as a log dir that has failed. Here that ends only the thread. */
    private void containExits() throws ReflectiveOperationException {
        Class<?> exit;
        try {
            exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
        } catch (ClassNotFoundException older) {
            exit = Class.forName("org.apache.kafka.common.utils.Exit");
        }
        Class<?> type = Class.forName(exit.getName() + "$Procedure");
        Object procedure = Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, (proxy, method, unused) -> {
            replies.println("kbo lost " + owner.get());
            reply("start", owner.get(), "it has met a fatal fault");
            throw new IllegalStateException("this Kafka has met a fatal fault");
        });
        exit.getMethod("setHaltProcedure", type).invoke(null, procedure);
        exit.getMethod("setExitProcedure", type).invoke(null, procedure);
    }

    private void reply(String order, String file, String result) {
        replies.println("kbo " + order + ":" + file + " " + result);
    }

    private String obey(String order, String file) {
        owner.set(file);
        try {
            return order.equals("start") ? start(file) : stop(file);
        } catch (Throwable error) {
            error.printStackTrace();
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            return cause.toString().replace('\n', ' ');
        }
    }

    private String start(String file) throws Exception {
        starters.put(file, Thread.currentThread());
        if (isFull()) {
            System.gc();
            if (isFull()) {
                return "full";
            }
        }
        Properties properties = new Properties();
        try (InputStream input = new FileInputStream(file)) {
            properties.load(input);
        }
        // Servers that start and stop at once would race for the same names in JMX, and leave beans behind.
        properties.put("metrics.jmx.exclude", ".*");
        Object[] own = arguments.clone();
        own[0] = configure.invoke(null, properties, false);
        Object server = constructor.newInstance(own);
        servers.put(file, server);
        startup.invoke(server);
        return "ok";
    }

    private String stop(String file) throws Exception {
        // kbo also stops a server whose start takes too long.
        Thread starter = starters.remove(file);
        starter.interrupt();
        starter.join();
        Object server = servers.remove(file);
        if (server != null) {
            shutdown.invoke(server);
        }
        forgetMetrics();
        return "ok";
    }

    /** All servers share one registry of metrics, which nobody reads. A gauge that a server leaves there keeps the server in the heap. */
    private void forgetMetrics() throws ReflectiveOperationException {
        Map<?, ?> all = (Map<?, ?>) metrics.getClass().getMethod("allMetrics").invoke(metrics);
        for (Object name : all.keySet().toArray()) {
            metrics.getClass().getMethod("removeMetric", name.getClass()).invoke(metrics, name);
        }
    }

    /** A quarter of the heap is left to the requests of the servers that run: they would all end together. */
    private static boolean isFull() {
        Runtime runtime = Runtime.getRuntime();
        return runtime.totalMemory() - runtime.freeMemory() > runtime.maxMemory() / 4 * 3;
    }
}

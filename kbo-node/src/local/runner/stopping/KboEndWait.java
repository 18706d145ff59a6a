/**
 * Ends a broker's wait for the permission to stop. Kafka catches the interrupt, and goes on with its clean shutdown.
 *
 * After a change, in this folder:
 *
 *     javac --release 8 -g:none KboEndWait.java && echo 'Agent-Class: KboEndWait' >manifest
 *     jar cfm KboEndWait.jar manifest KboEndWait.class && rm manifest KboEndWait.class
 */
public final class KboEndWait {
    public static void agentmain(String unused) {
        for (Thread thread : Thread.getAllStackTraces().keySet()) {
            if (waits(thread.getStackTrace())) {
                thread.interrupt();
                return;
            }
        }
        throw new IllegalStateException("kbo: the broker does not wait any more");
    }

    /** Only this very call: an interrupt anywhere else could close the file of a log. */
    private static boolean waits(StackTraceElement[] stack) {
        for (int at = 0; at + 2 < stack.length; at++) {
            if (is(stack[at], "java.util.concurrent.CompletableFuture", "timedGet")
                    && is(stack[at + 2], "kafka.server.BrokerServer", "shutdown")) {
                return true;
            }
        }
        return false;
    }

    private static boolean is(StackTraceElement frame, String type, String method) {
        return frame.getClassName().equals(type) && frame.getMethodName().equals(method);
    }
}

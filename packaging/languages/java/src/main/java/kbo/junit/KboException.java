package kbo.junit;

/** kbo has failed. The text is its message and its hint. */
public final class KboException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final int exitCode;

    KboException(String message, int exitCode) {
        super(message);
        this.exitCode = exitCode;
    }

    KboException(String message, Throwable cause) {
        super(message, cause);
        exitCode = -1;
    }

    /** The exit code of kbo, or -1 if it has not run to its end. */
    public int exitCode() {
        return exitCode;
    }
}

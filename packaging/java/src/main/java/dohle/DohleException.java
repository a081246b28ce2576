package dohle;

/** The cluster could not start, or has refused an action. The message has the reason. */
public final class DohleException extends RuntimeException {
    private static final long serialVersionUID = 1;

    DohleException(String message) {
        super(message);
    }

    DohleException(String message, Throwable cause) {
        super(message, cause);
    }
}

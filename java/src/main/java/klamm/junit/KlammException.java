package klamm.junit;

/** The cluster failed to start, has exited, or did not reach the requested state. */
public class KlammException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    KlammException(String message) {
        super(message);
    }

    KlammException(String message, Throwable cause) {
        super(message + ": " + cause, cause);
    }
}

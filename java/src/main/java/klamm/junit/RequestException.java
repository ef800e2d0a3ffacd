package klamm.junit;

/** The control API rejected a request. */
public final class RequestException extends KlammException {
    private static final long serialVersionUID = 1L;

    private final int status;

    RequestException(String message, int status) {
        super(message);
        this.status = status;
    }

    /** The HTTP status code. */
    public int status() {
        return status;
    }
}

package klamm.junit;

import java.util.List;

/** Starts a cluster on first use, and stops it when its last test class or test has ended. */
final class Lifecycle {
    /**
     * Keeps the cluster running. JUnit closes it after all other extensions have finished, so a
     * Spring context shuts down first.
     */
    final class Lease implements AutoCloseable {
        @Override
        public void close() {
            release();
        }
    }

    private final List<String> flags;
    /** The latest process, which is kept for its log after it has stopped. */
    private ClusterProcess process;
    private boolean isRunning;
    private boolean isClosed;
    private int leases;

    Lifecycle(List<String> flags) {
        this.flags = flags;
    }

    synchronized ClusterProcess running() {
        if (isClosed) {
            throw new KlammException("the cluster is closed");
        }
        if (!isRunning) {
            process = new ClusterProcess(flags);
            isRunning = true;
        }
        return process;
    }

    synchronized String log() {
        return process == null ? "" : process.log();
    }

    /** Starts a new cluster if an earlier test class has closed the one of a shared field. */
    synchronized Lease acquire() {
        if (leases == 0) {
            isClosed = false;
        }
        running();
        leases++;
        return new Lease();
    }

    synchronized void close() {
        isClosed = true;
        stop();
    }

    private void stop() {
        boolean wasRunning = isRunning;
        isRunning = false;
        int status = wasRunning ? process.stop() : 0;
        if (status != 0) {
            throw new KlammException("klamm up exited with status " + status + ":\n" + log());
        }
    }

    private synchronized void release() {
        leases--;
        if (leases == 0) {
            // The next test class may use a shared field before it acquires a lease.
            stop();
        }
    }
}

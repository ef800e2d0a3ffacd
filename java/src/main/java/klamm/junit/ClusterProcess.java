package klamm.junit;

import com.grack.nanojson.JsonObject;
import com.grack.nanojson.JsonParser;
import com.grack.nanojson.JsonParserException;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.System.Logger.Level;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** A running {@code klamm up}. It exits when its standard input closes, and so with this JVM. */
final class ClusterProcess {
    /** Longer than any timeout of the cluster, whose errors name the cause. */
    static final int TIMEOUT_SECONDS = 120;

    private static final List<String> ARGUMENTS = List.of(
            "up",
            "--port=0",
            "--control=127.0.0.1:0",
            "--output=json",
            "--log-level=info",
            "--stop-on-eof");

    private final Process child;
    private final JsonObject ready;
    private final ByteArrayOutputStream log = new ByteArrayOutputStream();
    private InputStream logFile = InputStream.nullInputStream();

    ClusterProcess(List<String> flags) {
        var command = new ArrayList<>(List.of(Binary.find()));
        command.addAll(ARGUMENTS);
        command.addAll(flags);
        try {
            // A deleted file cannot be left behind, and unlike a pipe it never fills up.
            var path = Files.createTempFile("klamm", ".log");
            try {
                child = spawn(new ProcessBuilder(command).redirectError(path.toFile()));
                logFile = new FileInputStream(path.toFile());
            } finally {
                Files.delete(path);
            }
        } catch (IOException error) {
            throw new KlammException("failed to create the cluster's log file", error);
        }
        ready = readReadyLine();
        for (var ignored : Json.objects(ready.getArray("ignored_properties"), it -> it)) {
            System.getLogger("klamm").log(Level.WARNING, ignored.getString("message"));
        }
    }

    /** A value of the ready line, or null. */
    String ready(String key) {
        return ready.getString(key);
    }

    ControlApi api(Duration waitTimeout) {
        if (!child.isAlive()) {
            throw new KlammException("the cluster has exited with status " + child.exitValue());
        }
        return new ControlApi(ready("control_url"), ready("control_token"), waitTimeout);
    }

    synchronized String log() {
        try {
            logFile.transferTo(log);
        } catch (IOException error) {
            throw new KlammException("failed to read the cluster's log", error);
        }
        return log.toString(StandardCharsets.UTF_8);
    }

    /** Stops the cluster and returns its exit status, even if this thread is interrupted. */
    synchronized int stop() {
        var watchdog = startWatchdog();
        try (var file = logFile) {
            child.getOutputStream().close();
            child.onExit().join();
            file.transferTo(log);
            return child.exitValue();
        } catch (IOException error) {
            throw new KlammException("failed to stop the cluster", error);
        } finally {
            logFile = InputStream.nullInputStream();
            watchdog.cancel(false);
        }
    }

    private static Process spawn(ProcessBuilder builder) {
        try {
            return builder.start();
        } catch (IOException error) {
            var advice = "add the klamm-" + Binary.PLATFORM + " jar, or set KLAMM_BINARY";
            throw new KlammException("cannot run klamm (" + advice + ")", error);
        }
    }

    private JsonObject readReadyLine() {
        var watchdog = startWatchdog();
        try (var output = child.inputReader(StandardCharsets.UTF_8)) {
            var line = output.readLine();
            return JsonParser.object().from(line == null ? "" : line);
        } catch (IOException | JsonParserException error) {
            // The cause is in the log.
            throw new KlammException("klamm up failed to start (status " + stop() + "):\n" + log());
        } finally {
            watchdog.cancel(false);
        }
    }

    /** Kills the process after the timeout, unless the returned future is cancelled first. */
    private CompletableFuture<Void> startWatchdog() {
        var expiry = new CompletableFuture<Void>();
        expiry.thenRun(child::destroyForcibly);
        return expiry.completeOnTimeout(null, TIMEOUT_SECONDS, TimeUnit.SECONDS);
    }
}

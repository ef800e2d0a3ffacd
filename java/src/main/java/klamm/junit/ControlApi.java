package klamm.junit;

import com.grack.nanojson.JsonObject;
import com.grack.nanojson.JsonParser;
import com.grack.nanojson.JsonParserException;
import com.grack.nanojson.JsonWriter;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;

/** A client of the control API. It avoids {@code HttpClient}, which initializes TLS first. */
record ControlApi(String url, String token, Duration waitTimeout) {
    JsonObject get(String path) {
        return send(path, null, false);
    }

    JsonObject post(String path, Map<String, ?> parameters) {
        return send(path, encode(parameters), false);
    }

    /** Sends a request to which the cluster responds once a condition holds. */
    JsonObject await(String path, Map<String, ?> parameters) {
        var body = new HashMap<String, Object>(parameters);
        body.put("timeout", seconds(waitTimeout));
        return send(path, encode(body), true);
    }

    static double seconds(Duration duration) {
        return duration.getSeconds() + duration.getNano() / 1e9;
    }

    private static byte[] encode(Map<String, ?> parameters) {
        return JsonWriter.string(parameters).getBytes(StandardCharsets.UTF_8);
    }

    /** An interrupt ends only waits, so that a test that timed out can still undo its faults. */
    private JsonObject send(String path, byte[] body, boolean isWait) {
        try {
            var address = URI.create(url + "/api/" + path).toURL();
            var connection = (HttpURLConnection) address.openConnection(Proxy.NO_PROXY);
            try {
                return isWait ? awaitExchange(connection, body) : exchange(connection, body);
            } finally {
                connection.disconnect();
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new KlammException("the request for /api/" + path + " was interrupted", error);
        } catch (IOException | JsonParserException | ExecutionException error) {
            var cause = error instanceof ExecutionException ? error.getCause() : error;
            if (cause instanceof KlammException rejection) {
                // The stack trace must lead to the test.
                rejection.fillInStackTrace();
                throw rejection;
            }
            throw new KlammException("the request for /api/" + path + " failed", cause);
        }
    }

    /** Uses another thread, because a connection ignores the interrupt of {@code @Timeout}. */
    private JsonObject awaitExchange(HttpURLConnection connection, byte[] body)
            throws InterruptedException, ExecutionException {
        var task = new FutureTask<>(() -> exchange(connection, body));
        Thread.ofPlatform().name("klamm-control").daemon().start(task);
        return task.get();
    }

    private JsonObject exchange(HttpURLConnection connection, byte[] body)
            throws IOException, JsonParserException {
        connection.setRequestProperty("Authorization", "Bearer " + token);
        connection.setRequestProperty("Connection", "close");
        double timeoutSeconds = seconds(waitTimeout) + ClusterProcess.TIMEOUT_SECONDS;
        connection.setReadTimeout((int) (timeoutSeconds * 1000));
        if (body != null) {
            connection.setDoOutput(true);
            // Without streaming, the JDK repeats a failed POST, which could inject a fault twice.
            connection.setFixedLengthStreamingMode(body.length);
            try (var output = connection.getOutputStream()) {
                output.write(body);
            }
        }
        int status = connection.getResponseCode();
        if (status == HttpURLConnection.HTTP_OK) {
            return JsonParser.object().from(connection.getInputStream());
        }
        var message = JsonParser.object().from(connection.getErrorStream()).getString("error");
        throw status == HttpURLConnection.HTTP_GATEWAY_TIMEOUT
                ? new KlammException(message)
                : new RequestException(message, status);
    }
}

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** An example of a failover test over the control API of `klamm up`, which must be on the PATH. */
@Timeout(120)
class FailoverTest {
    private final ObjectMapper json = new ObjectMapper();
    private Process klamm;
    private JsonNode ready;

    @Test
    void noRecordIsLostWhenTheLeaderIsKilled() throws Exception {
        var servers = ready.get("bootstrap_servers").asText();
        Map<String, Object> config =
                Map.of("bootstrap.servers", servers, "auto.offset.reset", "earliest");
        var serializer = new IntegerSerializer();
        try (var producer = new KafkaProducer<>(config, serializer, serializer)) {
            for (int n = 0; n < 100; n++) {
                if (n == 50) {
                    var leader = call("GET", "topics/orders").at("/partitions/0/leader");
                    call("POST", "nodes/" + leader + "/kill");
                }
                producer.send(new ProducerRecord<>("orders", n)).get();
            }
        }
        var values = new ArrayList<Integer>();
        var deserializer = new IntegerDeserializer();
        try (var consumer = new KafkaConsumer<>(config, deserializer, deserializer)) {
            consumer.assign(List.of(new TopicPartition("orders", 0)));
            while (values.size() < 100) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
            }
        }
        assertEquals(IntStream.range(0, 100).boxed().toList(), values);
    }

    @BeforeEach
    void startCluster() throws Exception {
        var command = new ProcessBuilder("klamm", "up", "--port=0", "--control=127.0.0.1:0",
                "--output=json", "--failover=kafka", "--stop-on-eof", "--topic=orders:1");
        klamm = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        ready = json.readTree(klamm.inputReader().readLine());
    }

    @AfterEach
    void stopCluster() throws Exception {
        klamm.getOutputStream().close();
        assertEquals(0, klamm.waitFor());
    }

    private JsonNode call(String method, String path) throws Exception {
        var uri = URI.create(ready.get("control_url").asText() + "/api/" + path);
        var request = HttpRequest.newBuilder(uri)
                .header("Authorization", "Bearer " + ready.get("control_token").asText())
                .method(method, HttpRequest.BodyPublishers.noBody())
                .build();
        var response =
                HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        assertEquals(200, response.statusCode(), response.body());
        return json.readTree(response.body());
    }
}

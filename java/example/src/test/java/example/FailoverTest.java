package example;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.stream.IntStream;
import klamm.junit.KlammCluster;
import klamm.junit.Requests;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class FailoverTest {
    @RegisterExtension
    final KlammCluster klamm = KlammCluster.builder().kafkaFailover().topic("orders", 1).build();

    @Test
    void noRecordIsLostOrDuplicated() {
        int leader = klamm.leader("orders");
        var writes = Requests.of("Produce").topic("orders").untilHealed();
        var fault = klamm.dropResponses(leader, writes);
        var sent = IntStream.range(0, 100).mapToObj(String::valueOf).toList();
        try (var producer = newProducer()) {
            var records = sent.stream().map(it -> new ProducerRecord<>("orders", "key", it));
            var results = records.map(producer::send).toList();
            fault.await(); // records are stored, but not acknowledged
            klamm.kill(leader);
            results.forEach(result -> assertDoesNotThrow(() -> result.get()));
        }
        assertEquals(sent, klamm.values("orders"));
    }

    private KafkaProducer<String, String> newProducer() {
        var config = klamm.clientConfig();
        config.put("enable.idempotence", true);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }
}

package example;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.Set;
import java.util.stream.IntStream;
import klamm.junit.KlammCluster;
import klamm.junit.Requests;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;

@SpringBootTest(properties = {
    "spring.kafka.consumer.auto-offset-reset=earliest",
    "spring.kafka.consumer.isolation-level=read-committed",
    "spring.kafka.producer.transaction-id-prefix=billing-",
})
// Otherwise Spring would keep the context, and its clients, after the cluster has stopped.
@DirtiesContext
class SpringBootFailoverTest {
    @RegisterExtension
    static final KlammCluster KLAMM = KlammCluster.builder()
            .kafkaFailover()
            .startupErrors()
            .topic("orders", 1)
            .topic("invoices", 1)
            .build();

    @Autowired
    private ConsumerFactory<String, String> consumers;

    @DynamicPropertySource
    static void kafka(DynamicPropertyRegistry registry) {
        registry.add("spring.kafka.bootstrap-servers", KLAMM::bootstrapServers);
    }

    @Test
    void listenerSurvivesLeaderKill(@Autowired KafkaTemplate<String, String> kafka) {
        int leader = KLAMM.leader("invoices");
        var writes = Requests.of("Produce").topic("invoices").untilHealed();
        var fault = KLAMM.dropResponses(leader, writes);
        var orders = IntStream.range(0, 10).mapToObj(String::valueOf).toList();
        kafka.executeInTransaction(
                it -> orders.stream().map(order -> it.send("orders", order)).toList());
        fault.await();
        KLAMM.kill(leader);
        // Until the last offset is committed, an order can still be delivered again.
        awaitCommittedOffset(orders.size());
        assertEquals(orders, KLAMM.values("invoices"));
    }

    /** Uses a consumer, because an Admin call keeps waiting for a coordinator that was killed. */
    private void awaitCommittedOffset(long offset) {
        var partition = new TopicPartition("orders", 0);
        try (var consumer = consumers.createConsumer("billing", null)) {
            await().atMost(Duration.ofMinutes(2)).until(
                    () -> consumer.committed(Set.of(partition)).get(partition),
                    committed -> committed != null && committed.offset() >= offset);
        }
    }

    /** The application under test. */
    @SpringBootConfiguration
    @EnableAutoConfiguration
    static class Billing {
        @Autowired
        private KafkaTemplate<String, String> kafka;

        @KafkaListener(topics = "orders", groupId = "billing")
        void invoice(String order) {
            kafka.send("invoices", order);
        }
    }
}

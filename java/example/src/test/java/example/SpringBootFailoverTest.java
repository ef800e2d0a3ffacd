package example;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.stream.IntStream;
import klamm.junit.KlammCluster;
import klamm.junit.Requests;
import org.apache.kafka.clients.admin.Admin;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.annotation.KafkaListener;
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
        try (var admin = Admin.create(KLAMM.clientConfig())) {
            await().atMost(Duration.ofMinutes(2)).until(() -> committed(admin) >= orders.size());
        }
        assertEquals(orders, KLAMM.values("invoices"));
    }

    private static long committed(Admin admin) throws Exception {
        var offsets = admin.listConsumerGroupOffsets("billing").partitionsToOffsetAndMetadata();
        return offsets.get().values().stream().mapToLong(it -> it.offset()).sum();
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

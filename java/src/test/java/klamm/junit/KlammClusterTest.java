package klamm.junit;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeout;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.function.Executable;

class KlammClusterTest {
    @RegisterExtension
    final KlammCluster klamm = KlammCluster.builder().topic("orders", 1).build();

    @Test
    void leaderFailsOverAndReturns() {
        int leader = klamm.leader("orders");
        klamm.kill(leader);
        assertNotEquals(leader, klamm.leaderOtherThan(leader, "orders", 0));
        assertFalse(klamm.partitions("orders").get(0).isr().contains(leader));
        assertFails("orders-0: PREFERRED_LEADER_NOT_AVAILABLE", klamm::electPreferred);
        klamm.start(leader);
        klamm.waitUntilInSync("orders");
        assertEquals(0, klamm.electUnclean());
        assertEquals(1, klamm.electPreferred("orders"));
        assertEquals(leader, klamm.leader("orders"));
    }

    @Test
    void interruptEndsWaits() {
        var fault = klamm.dropResponses(1, Requests.of("Produce"));
        klamm.kill(2);
        var soon = CompletableFuture.delayedExecutor(200, TimeUnit.MILLISECONDS);
        List<Executable> waits =
                List.of(() -> klamm.leader("missing"), klamm::waitUntilInSync, fault::await);
        for (var wait : waits) {
            soon.execute(Thread.currentThread()::interrupt);
            assertTimeout(Duration.ofSeconds(30), () -> assertFails("was interrupted", wait));
            assertEquals(4, klamm.nodes().size());
            assertTrue(Thread.interrupted());
        }
    }

    @Test
    void coordinatorsFailOver() {
        int group = klamm.groupCoordinator("g");
        klamm.transactionCoordinator("t");
        klamm.stop(group);
        assertNotEquals(group, klamm.groupCoordinatorOtherThan(group, "g"));
        assertNotEquals(group, klamm.transactionCoordinatorOtherThan(group, "t"));
        assertEquals(100, klamm.activeController());
    }

    @Test
    void nodesShowTheirFaults() {
        var healthy = klamm.nodes();
        klamm.pause(1);
        klamm.isolate(2);
        klamm.stallDisk(3);
        var nodes = klamm.nodes();
        assertTrue(nodes.get(0).isPaused());
        assertTrue(nodes.get(1).isIsolated());
        assertTrue(nodes.get(2).isDiskStalled());
        assertFails("paused or isolated", klamm.withTimeout(Duration.ZERO)::waitUntilInSync);
        klamm.resume(1);
        klamm.heal(2);
        klamm.resumeDisk(3);
        klamm.waitUntilInSync();
        assertEquals(healthy, klamm.nodes());
    }

    @Test
    void faultsRecordTheirRequests() {
        int leader = klamm.leader("orders");
        var writes = Requests.of("Produce").topic("orders").partition(0).clientId("shop");
        var failed = klamm.failRequests(leader, writes.count(2), "NOT_ENOUGH_REPLICAS");
        var dropped = klamm.dropResponses(leader, writes);
        var delayed = klamm.delayResponses(leader, Duration.ofMillis(1));
        var cut = klamm.cutClients(leader, Requests.all().clientId("other"));
        send(klamm, new ProducerRecord<>("orders", "a"));
        var hit = new Fault.Hit("Produce", "shop", List.of(new Fault.Target("orders", 0, null)));
        assertEquals(List.of(hit, hit), failed.requests());
        assertEquals(List.of(hit), dropped.requests());
        assertFalse(dropped.isActive());
        delayed.await();
        assertEquals(0, cut.hits());
        assertEquals(List.of("a"), klamm.values("orders"));
    }

    @Test
    void secureClusterReturnsWholeRecords() {
        try (var secure = KlammCluster.builder().brokers(1).racks("a").secure().build()) {
            secure.createTopic("audit", 2, 1, Map.of("retention.ms", -1));
            var sent = new ProducerRecord<String, String>("audit", 1, 1L << 40, "größe", null);
            sent.headers().add("trace", new byte[] {-1});
            send(secure, sent);
            var stored = secure.records("audit").get(0);
            assertEquals("größe=null (partition 1, offset 0)", stored.toString());
            assertNull(stored.value());
            assertEquals(1L << 40, stored.timestamp());
            assertArrayEquals(new byte[] {-1}, stored.headers().get(0).value());
            assertEquals("a", secure.nodes().get(0).rack());
        }
    }

    @Test
    void errorsNameTheCause() {
        assertEquals(404, assertThrows(RequestException.class, () -> klamm.kill(7)).status());
        assertFails("by group", () -> klamm.dropResponses(1, Requests.of("Fetch").group("g")));
        var invalid = KlammCluster.builder().property("min.insync.replicas", "many").build();
        assertFails("min.insync.replicas=many", invalid::bootstrapServers);
        klamm.close();
        assertFails("closed", klamm::nodes);
        assertTrue(klamm.log().contains("cluster is ready"));
    }

    private static void send(KlammCluster cluster, ProducerRecord<String, String> record) {
        var config = cluster.clientConfig();
        config.put("client.id", "shop");
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(config, text, text)) {
            producer.send(record);
        }
    }

    private static void assertFails(String cause, Executable call) {
        var message = assertThrows(KlammException.class, call).getMessage();
        assertTrue(message.contains(cause), message);
    }
}

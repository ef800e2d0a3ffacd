package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Arrays;
import java.util.function.Supplier;
import klamm.junit.KlammCluster;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.test.EmbeddedKafkaKraftBroker;

/** Prints a cluster's first start time in this JVM, and the median of the next five. */
class StartTime {
    private record Started(String servers, Runnable stop) {}

    @Test
    void klamm() {
        measure("klamm", 3, () -> {
            var cluster = KlammCluster.builder().build();
            return new Started(cluster.bootstrapServers(), cluster::close);
        });
    }

    @Test
    void spring() {
        measure("Spring", 1, () -> {
            var cluster = new EmbeddedKafkaKraftBroker(1, 1);
            cluster.afterPropertiesSet();
            return new Started(cluster.getBrokersAsString(), cluster::destroy);
        });
    }

    private static void measure(String name, int brokers, Supplier<Started> start) {
        var millis = new long[6];
        for (int round = 0; round < millis.length; round++) {
            long began = System.nanoTime();
            var cluster = start.get();
            millis[round] = (System.nanoTime() - began) / 1_000_000;
            cluster.stop().run();
            assertEquals(brokers, cluster.servers().split(",").length);
        }
        Arrays.sort(millis, 1, millis.length);
        System.out.printf(
                "%s, brokers=%d: cold %d ms, warm %d ms%n", name, brokers, millis[0], millis[3]);
    }
}

package klamm.interop;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.NavigableMap;
import java.util.concurrent.ConcurrentSkipListMap;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer with default settings, whose load follows a schedule.
 * bench/src/elect/reassign/application.rs describes the arguments, the input and the output.
 */
public final class ScheduledProducer {
    private static final byte[] VALUE = new byte[10_000];
    private static final long WRONG_CLOCK_OFFSET_MS = 600_000;

    private record Phase(long start, int bytesPerSecond, boolean hasWrongClock) {
        /** Returns null to leave the timestamp to the producer. */
        Long timestamp(long scheduled) {
            return hasWrongClock ? start + WRONG_CLOCK_OFFSET_MS + (scheduled - start) / 2 : null;
        }
    }

    private ScheduledProducer() {}

    public static void main(String[] args) throws IOException {
        NavigableMap<Long, Phase> phases = new ConcurrentSkipListMap<>();
        phases.put(0L, new Phase(0, 0, false));
        Thread.ofPlatform().daemon().start(() -> {
            try {
                produce(args[0], args[1], Integer.parseInt(args[2]), phases);
            } catch (InterruptedException | RuntimeException e) {
                e.printStackTrace();
                System.exit(1);
            }
        });

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            long start = Long.parseLong(words[0]);
            phases.put(start, new Phase(start, Integer.parseInt(words[1]), Boolean.parseBoolean(words[2])));
            phases.tailMap(start, false).clear();
        }
        System.exit(0);
    }

    private static void produce(String bootstrap, String topic, int partitions, NavigableMap<Long, Phase> phases)
        throws InterruptedException {
        ByteArraySerializer bytes = new ByteArraySerializer();
        Producer<byte[], byte[]> producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), bytes, bytes);
        producer.partitionsFor(topic);

        long count = 0;
        long dueBytes = 0;
        for (long now = System.currentTimeMillis(); ; now++) {
            long scheduled = now;
            Phase phase = phases.floorEntry(scheduled).getValue();
            dueBytes += phase.bytesPerSecond() / 1000;
            if (dueBytes < VALUE.length && scheduled % 100 != 0) {
                continue;
            }

            Thread.sleep(Math.max(0, scheduled - System.currentTimeMillis()));
            for (; dueBytes >= VALUE.length; dueBytes -= VALUE.length) {
                int partition = (int) (count++ % partitions);
                report("sent", partition, scheduled);
                producer.send(
                    new ProducerRecord<>(topic, partition, phase.timestamp(scheduled), null, VALUE),
                    (metadata, error) -> report(error == null ? "acknowledged" : "failed", partition, scheduled));
            }
        }
    }

    private static void report(String event, int partition, long sent) {
        System.out.println(event + " 0 " + partition + " " + sent + " " + System.currentTimeMillis() + " -1");
    }
}

package klamm.interop;

import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedTransferQueue;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java clients of the outage benchmark. bench/src/outage/clients.rs describes the arguments and
 * the output.
 */
public final class OutageClients {
    private static final int PARTITIONS = 6;
    private static final long PERIOD_MS =
        Long.parseLong(System.getenv().getOrDefault("OUTAGE_PERIOD_MS", "250"));
    private static final Duration POLL = Duration.ofMillis(100);
    private static final Map<String, Map<String, Object>> SETTINGS = Map.of(
        "default", Map.of(),
        "bulk", Map.of(),
        "tuned", Map.of("request.timeout.ms", 5000),
        "acks=1", Map.of("acks", "1"));
    /**
     * A callback runs on its producer's network thread, which must not wait for standard output:
     * among 200 producers, one can wait for that lock for many seconds.
     */
    private static final BlockingQueue<String> REPORTS = new LinkedTransferQueue<>();

    private OutageClients() {}

    public static void main(String[] args) throws IOException {
        new Thread(OutageClients::printReports, "reports").start();
        for (String client : List.of(args).subList(1, args.length)) {
            String[] words = client.split(",");
            Map<String, Object> config = new HashMap<>(SETTINGS.get(words[2]));
            config.put("bootstrap.servers", args[0]);
            Runnable run = words[2].equals("bulk") ? () -> produceBulk(words[0], words[3], config)
                : words[1].equals("producer") ? () -> produce(words[0], words[3], config)
                : () -> consume(words[0], words[3], config);
            new Thread(run, client).start();
        }
        // The input closes when the parent process exits.
        System.in.transferTo(OutputStream.nullOutputStream());
        System.exit(0);
    }

    private static void produce(String id, String topic, Map<String, Object> config) {
        Producer<String, String> producer =
            new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        try {
            while (true) {
                long sent = System.currentTimeMillis();
                for (int index = 0; index < PARTITIONS; index++) {
                    int partition = index;
                    report("sent", id, partition, sent, -1);
                    producer.send(new ProducerRecord<>(topic, partition, null, id + " " + sent),
                        (metadata, error) -> report(error == null ? "acknowledged" : "failed",
                            id, partition, sent, metadata.offset()));
                }
                Thread.sleep(PERIOD_MS - System.currentTimeMillis() % PERIOD_MS);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Spreads 2 MB/s over all partitions, which it reports modulo {@link #PARTITIONS}. */
    private static void produceBulk(String id, String topic, Map<String, Object> config) {
        Producer<String, String> producer =
            new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        int partitions = producer.partitionsFor(topic).size();
        String value = "x".repeat(40_000);
        try {
            for (int index = 0; true; index = (index + 1) % partitions) {
                long sent = System.currentTimeMillis();
                int reported = index % PARTITIONS;
                report("sent", id, reported, sent, -1);
                producer.send(new ProducerRecord<>(topic, index, null, value),
                    (metadata, error) -> report(error == null ? "acknowledged" : "failed",
                        id, reported, sent, metadata.offset()));
                Thread.sleep(20 - System.currentTimeMillis() % 20);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private static void consume(String id, String topic, Map<String, Object> config) {
        config.put("group.id", "group-" + id);
        Consumer<String, String> consumer =
            new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            try {
                for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
                    long sent = Long.parseLong(record.value().split(" ")[1]);
                    report("read", id, record.partition(), sent, record.offset());
                }
            } catch (KafkaException e) {
                System.err.println("consumer " + id + ": " + e);
            }
        }
    }

    private static void report(String event, String id, int partition, long sent, long offset) {
        long now = System.currentTimeMillis();
        REPORTS.add(event + " " + id + " " + partition + " " + sent + " " + now + " " + offset);
    }

    private static void printReports() {
        try {
            while (true) {
                List<String> lines = new ArrayList<>(List.of(REPORTS.take()));
                REPORTS.drainTo(lines);
                System.out.println(String.join("\n", lines));
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}

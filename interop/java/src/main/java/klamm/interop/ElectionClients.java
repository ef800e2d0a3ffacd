package klamm.interop;

import java.io.BufferedOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java clients of the election benchmark. bench/src/elect/clients.rs describes the arguments
 * and the client ids. An exception in any client ends the process.
 */
public final class ElectionClients {
    private static final int PRODUCER = 0;
    private static final int TRANSACTIONS = 2;
    private static final int COMMITS = 3;
    private static final int ACKS_ONE = 4;
    private static final int ACKS_ONE_BURST = 15;
    private static final int BROKERS = 3;
    /** The pause between two transactions, and between two offset commits. */
    private static final long PAUSE_MS = 1000;
    private static final long FLUSH_MS = 100;

    private final PrintStream reports = new PrintStream(new BufferedOutputStream(System.out));
    private final String bootstrap;
    private final String topic;
    private final int partitions;
    private final long periodMs;

    private interface Loop {
        void run() throws InterruptedException;
    }

    private ElectionClients(String[] args) {
        bootstrap = args[0];
        topic = args[1];
        partitions = Integer.parseInt(args[2]);
        periodMs = Long.parseLong(args[3]);
    }

    public static void main(String[] args) throws IOException {
        ElectionClients clients = new ElectionClients(args);
        start(() -> clients.produce(PRODUCER, Integer.parseInt(args[4]), Map.of()));
        start(() -> clients.produce(ACKS_ONE, ACKS_ONE_BURST, Map.of("acks", "1")));
        start(clients::runTransactions);
        start(clients::commitOffsets);
        start(clients::consume);
        start(clients::flushReports);
        // The input closes when the parent process exits.
        System.in.transferTo(OutputStream.nullOutputStream());
        System.exit(0);
    }

    private static void start(Loop loop) {
        new Thread(() -> {
            try {
                loop.run();
            } catch (InterruptedException | RuntimeException e) {
                e.printStackTrace();
                System.exit(1);
            }
        }).start();
    }

    private void produce(int id, int burst, Map<String, Object> settings)
        throws InterruptedException {
        Producer<String, String> producer = newProducer(settings);
        long count = 0;
        for (long period = System.currentTimeMillis() / periodMs + 1; ; period++) {
            long scheduled = period * periodMs;
            Thread.sleep(Math.max(0, scheduled - System.currentTimeMillis()));
            for (int index = 0; index < burst; index++) {
                int partition = (int) (count++ % partitions);
                report("sent", id, partition, scheduled);
                producer.send(newRecord(id, partition, scheduled), (metadata, error) -> {
                    if (error != null) {
                        System.err.println("producer " + id + ": " + error);
                    }
                    report(error == null ? "acknowledged" : "failed", id, partition, scheduled);
                });
            }
        }
    }

    private void runTransactions() throws InterruptedException {
        Producer<String, String> producer = newProducer(Map.of("transactional.id", "bench"));
        producer.initTransactions();
        while (true) {
            long start = System.currentTimeMillis();
            producer.beginTransaction();
            for (int partition = 0; partition < BROKERS; partition++) {
                report("sent", TRANSACTIONS, partition, start);
                producer.send(newRecord(TRANSACTIONS, partition, start));
            }
            producer.commitTransaction();
            for (int partition = 0; partition < BROKERS; partition++) {
                report("acknowledged", TRANSACTIONS, partition, start);
            }
            Thread.sleep(PAUSE_MS);
        }
    }

    private void commitOffsets() throws InterruptedException {
        Consumer<String, String> consumer = newConsumer(Map.of("group.id", "commits"));
        TopicPartition partition = new TopicPartition(topic, 0);
        consumer.assign(List.of(partition));
        for (long offset = 0; ; offset++) {
            long start = System.currentTimeMillis();
            report("sent", COMMITS, 0, start);
            consumer.commitSync(Map.of(partition, new OffsetAndMetadata(offset)));
            report("acknowledged", COMMITS, 0, start);
            Thread.sleep(PAUSE_MS);
        }
    }

    private void consume() throws InterruptedException {
        Consumer<String, String> consumer = newConsumer(Map.of(
            "group.id", "audit",
            "auto.offset.reset", "earliest",
            "isolation.level", "read_committed"));
        consumer.subscribe(List.of(topic));
        while (true) {
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(periodMs));
            for (ConsumerRecord<String, String> record : records) {
                String[] words = record.value().split(" ");
                int id = Integer.parseInt(words[0]);
                report("read", id, record.partition(), Long.parseLong(words[1]));
            }
            // Each fetch costs the broker a pass over all of its partitions.
            if (records.count() < ConsumerConfig.DEFAULT_MAX_POLL_RECORDS) {
                Thread.sleep(periodMs / 2);
            }
        }
    }

    private void flushReports() throws InterruptedException {
        while (true) {
            Thread.sleep(FLUSH_MS);
            reports.flush();
        }
    }

    private void report(String event, int id, int partition, long sent) {
        long now = System.currentTimeMillis();
        reports.println(event + " " + id + " " + partition + " " + sent + " " + now + " -1");
    }

    private ProducerRecord<String, String> newRecord(int id, int partition, long sent) {
        return new ProducerRecord<>(topic, partition, null, id + " " + sent);
    }

    private Producer<String, String> newProducer(Map<String, Object> settings) {
        StringSerializer strings = new StringSerializer();
        return new KafkaProducer<>(config(settings), strings, strings);
    }

    private Consumer<String, String> newConsumer(Map<String, Object> settings) {
        StringDeserializer strings = new StringDeserializer();
        return new KafkaConsumer<>(config(settings), strings, strings);
    }

    private Map<String, Object> config(Map<String, Object> settings) {
        Map<String, Object> config = new HashMap<>(settings);
        config.put("bootstrap.servers", bootstrap);
        return config;
    }
}

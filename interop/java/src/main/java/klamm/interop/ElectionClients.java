package klamm.interop;

import java.io.BufferedOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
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
    private static final int ACKS_ONE = 3;
    private static final int ACKS_ONE_RATE = 50;
    private static final int RECORDS_PER_TRANSACTION = 3;
    private static final int RECORD_BYTES = 100;
    private static final long PERIOD_MS = 100;
    /** The pause between two transactions. */
    private static final long PAUSE_MS = 1000;
    private static final long FLUSH_MS = 100;
    /** The number of further partitions, to which the default producer writes rarely. */
    private static final int RARE_PARTITIONS = Integer.getInteger("klamm.rare.partitions", 0);
    private static final long RARE_INTERVAL_MS = 30_000;
    /** A prime, which scatters the rare records so that they do not follow the elections' order. */
    private static final long RARE_STRIDE = 7_919;

    private final PrintStream reports = new PrintStream(new BufferedOutputStream(System.out));
    private final String bootstrap;
    private final String topic;
    private final int partitions;

    private interface Loop {
        void run() throws InterruptedException;
    }

    private ElectionClients(String[] args) {
        bootstrap = args[0];
        topic = args[1];
        partitions = Integer.parseInt(args[2]);
    }

    public static void main(String[] args) throws IOException {
        ElectionClients clients = new ElectionClients(args);
        int rate = Integer.parseInt(args[3]);
        for (String id : List.of(args).subList(4, args.length)) {
            start(switch (Integer.parseInt(id)) {
                case PRODUCER -> () -> clients.produce(PRODUCER, rate, Map.of());
                case ACKS_ONE ->
                    () -> clients.produce(ACKS_ONE, ACKS_ONE_RATE, Map.of("acks", "1"));
                case TRANSACTIONS -> clients::runTransactions;
                default -> throw new IllegalArgumentException("unknown client id " + id);
            });
        }
        start(clients::flushReports);
        if (System.in.read() >= 0) {
            start(clients::consume);
        }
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

    private void produce(int id, int rate, Map<String, Object> settings)
        throws InterruptedException {
        Producer<String, String> producer = newProducer(settings);
        producer.partitionsFor(topic);
        long count = 0;
        long rareCount = 0;
        long start = System.currentTimeMillis();
        for (long period = System.currentTimeMillis() / PERIOD_MS + 1; ; period++) {
            long scheduled = period * PERIOD_MS;
            Thread.sleep(Math.max(0, scheduled - System.currentTimeMillis()));
            for (int index = 0; index < rate * PERIOD_MS / 1000; index++) {
                send(producer, id, (int) (count++ % partitions), scheduled);
            }
            long rareDue = (scheduled - start) * RARE_PARTITIONS / RARE_INTERVAL_MS;
            while (id == PRODUCER && rareCount < rareDue) {
                int index = (int) (rareCount++ * RARE_STRIDE % RARE_PARTITIONS);
                send(producer, id, partitions + index, scheduled);
            }
        }
    }

    private void send(Producer<String, String> producer, int id, int partition, long scheduled) {
        report("sent", id, partition, scheduled);
        producer.send(newRecord(id, partition, scheduled), (metadata, error) -> {
            if (error != null) {
                System.err.println("producer " + id + ": " + error);
            }
            report(error == null ? "acknowledged" : "failed", id, partition, scheduled);
        });
    }

    private void runTransactions() throws InterruptedException {
        Producer<String, String> producer = newProducer(Map.of("transactional.id", "bench"));
        producer.initTransactions();
        for (int first = 0; ; first += RECORDS_PER_TRANSACTION) {
            int[] written = IntStream.range(first, first + RECORDS_PER_TRANSACTION)
                .map(index -> index % partitions)
                .toArray();
            long start = System.currentTimeMillis();
            producer.beginTransaction();
            for (int partition : written) {
                report("sent", TRANSACTIONS, partition, start);
                producer.send(newRecord(TRANSACTIONS, partition, start));
            }
            producer.commitTransaction();
            for (int partition : written) {
                report("acknowledged", TRANSACTIONS, partition, start);
            }
            Thread.sleep(PAUSE_MS);
        }
    }

    private void consume() {
        Consumer<String, String> consumer = newConsumer(Map.of(
            "auto.offset.reset", "earliest",
            "isolation.level", "read_committed"));
        consumer.assign(IntStream.range(0, partitions + RARE_PARTITIONS)
            .mapToObj(partition -> new TopicPartition(topic, partition))
            .toList());
        while (true) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                String[] words = record.value().split(" ", 3);
                int id = Integer.parseInt(words[0]);
                report("read", id, record.partition(), Long.parseLong(words[1]));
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
        String value = id + " " + sent;
        String padding = " ".repeat(RECORD_BYTES - value.length());
        return new ProducerRecord<>(topic, partition, null, value + padding);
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

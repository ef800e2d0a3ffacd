package klamm.interop;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/**
 * One idempotent producer per topic that runs through broker failures, and a consumer that checks
 * that every acknowledged record was written exactly once and in order.
 */
final class Producing {
    private static final int MAX_IN_FLIGHT = 200;
    private static final Duration POLL = Duration.ofMillis(200);
    private static final long DEADLINE_MS = 60_000;
    /** Shorter than the caller's timeout, so that a stuck producer can be reported. */
    private static final long STOP_TIMEOUT_MS = 150_000;

    /** More than one run writes, so that a later run on the same topic has higher numbers. */
    private static final long NUMBERS_PER_RUN = 1L << 40;

    private final Map<String, Run> runs = new HashMap<>();
    private final Map<String, Long> runCounts = new HashMap<>();

    void register(Map<String, Peer.Op> ops) {
        ops.put("produce_start", args -> {
            long earlierRuns = runCounts.merge(topic(args), 1L, Long::sum) - 1;
            Run run = new Run(
                Peer.clientConfig(
                    args, Map.of("bootstrap.servers", Peer.required(args, "bootstrap").asText())),
                topic(args),
                earlierRuns * NUMBERS_PER_RUN,
                args.path("pause_ms").asInt(1),
                args.path("bytes").asInt(0),
                args.path("allow_timeouts").asBoolean());
            if (runs.putIfAbsent(topic(args), run) != null) {
                throw new IllegalStateException("a producer for this topic is already running");
            }
            run.start();
            return Peer.NODES.nullNode();
        });
        ops.put("produce_count", args ->
            Peer.NODES.numberNode(runs.get(topic(args)).acknowledged.size()));
        ops.put("produce_stop", args -> runs.remove(topic(args)).finish());
    }

    private static String topic(JsonNode args) {
        return Peer.required(args, "topic").asText();
    }

    private static final class Run extends Thread {
        private final Map<String, Object> client;
        private final String topic;
        /** The number of this run's first record. */
        private final long first;
        /** The pause between records, which keeps the load steady and below saturation. */
        private final int pauseMs;
        /** Padding that each record carries in a header. */
        private final byte[] padding;
        /** Whether the producer continues after a record's delivery timeout. */
        private final boolean allowTimeouts;
        private final Set<Long> timedOut = new ConcurrentSkipListSet<>();
        private final Set<Long> acknowledged = new ConcurrentSkipListSet<>();
        private final AtomicReference<Throwable> failure = new AtomicReference<>();
        private volatile boolean stopping;
        private volatile boolean hasEvictedBatch;

        Run(Map<String, Object> client, String topic, long first, int pauseMs, int bytes,
                boolean allowTimeouts) {
            super("producing");
            setDaemon(true);
            this.client = client;
            this.topic = topic;
            this.first = first;
            this.pauseMs = pauseMs;
            this.padding = new byte[bytes];
            this.allowTimeouts = allowTimeouts;
        }

        @Override
        public void run() {
            Semaphore inFlight = new Semaphore(MAX_IN_FLIGHT);
            try (Producer<Long, Long> producer =
                    new KafkaProducer<>(client, new LongSerializer(), new LongSerializer())) {
                int partitions = producer.partitionsFor(topic).size();
                AtomicLongArray lastAcknowledged = new AtomicLongArray(partitions);
                // Every partition gets a record, however soon the producer is stopped.
                for (long number = first; number < first + partitions; number++) {
                    producer.send(record(number, partitions)).get();
                    acknowledged.add(number);
                }
                long next = first + partitions;
                for (long number = next; !stopping && failure.get() == null; number++) {
                    long sent = number;
                    inFlight.acquire();
                    int partition = (int) (sent % partitions);
                    producer.send(
                        record(sent, partitions),
                        (metadata, error) -> {
                            inFlight.release();
                            if (error == null) {
                                acknowledged.add(sent);
                                lastAcknowledged.accumulateAndGet(partition, sent, Math::max);
                            } else if (allowTimeouts && error instanceof TimeoutException) {
                                timedOut.add(sent);
                            } else if (error instanceof TimeoutException
                                    && lastAcknowledged.get(partition) > sent) {
                                // Later batches evicted this one from the new leader's duplicate
                                // cache while its response waited at the old leader. Its retries
                                // then fail on Apache Kafka alone too. It must be in the log.
                                hasEvictedBatch = true;
                                acknowledged.add(sent);
                            } else {
                                failure.compareAndSet(null, error);
                            }
                        });
                    Thread.sleep(pauseMs);
                }
            } catch (Throwable e) {
                failure.compareAndSet(null, e);
            }
        }

        private ProducerRecord<Long, Long> record(long number, int partitions) {
            ProducerRecord<Long, Long> record =
                new ProducerRecord<>(topic, (int) (number % partitions), number, number);
            record.headers().add("more", padding);
            return record;
        }

        JsonNode finish() throws Exception {
            stopping = true;
            join(STOP_TIMEOUT_MS);
            if (failure.get() != null) {
                throw new IllegalStateException("failed to produce: " + failure.get());
            }
            if (isAlive()) {
                throw new IllegalStateException("the producer is stuck");
            }
            ObjectNode out = read(Peer.NODES.objectNode().put("acknowledged", acknowledged.size()));
            long violations = out.get("missing").asLong() + out.get("twice").asLong()
                + out.get("out_of_order").asLong();
            if (hasEvictedBatch && violations > 0) {
                throw new IllegalStateException("a record expired, and the log is wrong: " + out);
            }
            return out.put("timed_out", timedOut.size());
        }

        private ObjectNode read(ObjectNode out) {
            Set<Long> seen = new HashSet<>();
            Map<Integer, Long> last = new HashMap<>();
            long twice = 0;
            long outOfOrder = 0;
            try (Consumer<Long, Long> consumer = new KafkaConsumer<>(
                    client, new LongDeserializer(), new LongDeserializer())) {
                List<TopicPartition> partitions = new ArrayList<>();
                for (PartitionInfo info : consumer.partitionsFor(topic)) {
                    partitions.add(new TopicPartition(topic, info.partition()));
                }
                consumer.assign(partitions);
                consumer.seekToBeginning(partitions);
                Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
                long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(DEADLINE_MS);
                while (ends.entrySet().stream().anyMatch(
                        end -> consumer.position(end.getKey()) < end.getValue())) {
                    if (System.nanoTime() > deadline) {
                        throw new IllegalStateException("the records could not be read in time");
                    }
                    for (ConsumerRecord<Long, Long> record : consumer.poll(POLL)) {
                        twice += seen.add(record.value()) ? 0 : 1;
                        Long before = last.put(record.partition(), record.value());
                        outOfOrder += before != null && before > record.value() ? 1 : 0;
                    }
                }
            }
            out.put("read", seen.size());
            out.put("missing", acknowledged.stream().filter(number -> !seen.contains(number)).count());
            out.put("twice", twice);
            out.put("out_of_order", outOfOrder);
            return out;
        }
    }
}

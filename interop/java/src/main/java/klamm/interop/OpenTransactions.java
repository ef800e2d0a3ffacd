package klamm.interop;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/**
 * Transactions that stay open between calls. Each writes a number to partition 0 of a topic, and
 * commits the same number as that partition's offset, in a group named after the topic.
 */
final class OpenTransactions {
    private final Map<String, Producer<Long, Long>> producers = new HashMap<>();

    void register(Map<String, Peer.Op> ops) {
        ops.put("transaction_begin", this::begin);
        ops.put("transaction_end", this::end);
        ops.put("transaction_results", OpenTransactions::results);
    }

    private JsonNode begin(JsonNode args) throws Exception {
        var producer = producers.computeIfAbsent(text(args, "id"), id -> producer(args));
        var partition = new TopicPartition(text(args, "topic"), 0);
        long number = Peer.required(args, "number").asLong();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(partition.topic(), 0, number, number)).get();
        try (var consumer = consumer(args, "read_committed")) {
            producer.sendOffsetsToTransaction(
                Map.of(partition, new OffsetAndMetadata(number)), consumer.groupMetadata());
        }
        return Peer.NODES.nullNode();
    }

    private JsonNode end(JsonNode args) {
        String id = text(args, "id");
        switch (text(args, "action")) {
            case "commit" -> producers.get(id).commitTransaction();
            case "abort" -> producers.get(id).abortTransaction();
            case "fence" -> producers.put(id, producer(args)).close(Duration.ZERO);
            default -> throw new IllegalArgumentException("unknown action in " + args);
        }
        return Peer.NODES.nullNode();
    }

    /** Returns the committed numbers and offset. Fails if a transaction stays open. */
    private static JsonNode results(JsonNode args) {
        var partition = new TopicPartition(text(args, "topic"), 0);
        ObjectNode out = Peer.NODES.objectNode();
        ArrayNode numbers = out.putArray("numbers");
        try (var uncommitted = consumer(args, "read_uncommitted");
                var consumer = consumer(args, "read_committed")) {
            long end = uncommitted.endOffsets(Set.of(partition)).get(partition);
            consumer.assign(Set.of(partition));
            consumer.seek(partition, 0);
            long deadline = System.nanoTime() + Duration.ofMinutes(1).toNanos();
            while (consumer.position(partition) < end) {
                if (System.nanoTime() > deadline) {
                    throw new IllegalStateException("hanging transaction after " + numbers);
                }
                consumer.poll(Duration.ofMillis(50)).forEach(record -> numbers.add(record.value()));
            }
            out.put("offset", consumer.committed(Set.of(partition)).get(partition).offset());
        }
        return out;
    }

    private static Producer<Long, Long> producer(JsonNode args) {
        Producer<Long, Long> producer = new KafkaProducer<>(
            Map.of(
                "bootstrap.servers", text(args, "bootstrap"),
                "transactional.id", text(args, "id"),
                "transaction.timeout.ms", "900000"),
            new LongSerializer(), new LongSerializer());
        producer.initTransactions();
        return producer;
    }

    private static Consumer<Long, Long> consumer(JsonNode args, String isolation) {
        return new KafkaConsumer<>(
            Map.of(
                "bootstrap.servers", text(args, "bootstrap"),
                "group.id", text(args, "topic"),
                "isolation.level", isolation,
                "fetch.max.wait.ms", "50",
                "enable.auto.commit", "false"),
            new LongDeserializer(), new LongDeserializer());
    }

    private static String text(JsonNode args, String name) {
        return Peer.required(args, name).asText();
    }
}

package klamm.interop;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * A Kafka Streams application that counts the words of the topic {@code lines} into the topic
 * {@code counts} with {@code exactly_once_v2}.
 */
final class WordCount {
    private KafkaStreams streams;
    private Producer<String, String> input;
    private Consumer<String, Long> output;
    private ObjectNode counts;

    void register(Map<String, Peer.Op> ops) {
        ops.put("word_count_start", this::start);
        ops.put("word_count_send", args -> {
            String line = Peer.required(args, "line").asText();
            input.send(new ProducerRecord<>("lines", Peer.required(args, "key").asText(), line));
            return poll();
        });
        ops.put("word_count_poll", args -> poll());
        ops.put("word_count_stop", args -> {
            input.close();
            streams.close();
            poll();
            output.close();
            return counts;
        });
    }

    private JsonNode start(JsonNode args) {
        String bootstrap = Peer.required(args, "bootstrap").asText();
        Properties config = new Properties();
        config.put("bootstrap.servers", bootstrap);
        config.put("application.id", "word-count");
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("replication.factor", "3");
        config.put("state.dir", Peer.required(args, "state_dir").asText());
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        // Without a cache every increment is emitted, so that gaps and duplicates show.
        config.put("statestore.cache.max.bytes", "0");
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("lines")
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word)
            .count(Materialized.as(Stores.inMemoryKeyValueStore("words")))
            .toStream()
            .to("counts", Produced.valueSerde(Serdes.Long()));
        streams = new KafkaStreams(builder.build(), config);
        streams.start();
        input = new KafkaProducer<>(
            Map.of("bootstrap.servers", bootstrap), new StringSerializer(), new StringSerializer());
        output = new KafkaConsumer<>(
            Map.of(
                "bootstrap.servers", bootstrap,
                "isolation.level", "read_committed",
                "auto.offset.reset", "earliest"),
            new StringDeserializer(), new LongDeserializer());
        // Wait until the leaders know the new topic. Like Apache Kafka, a leader that rejects a
        // producer's first batch accepts the second, and the first is then out of sequence forever.
        output.endOffsets(input.partitionsFor("lines").stream()
            .map(partition -> new TopicPartition(partition.topic(), partition.partition()))
            .toList());
        output.assign(List.of(new TopicPartition("counts", 0)));
        counts = Peer.NODES.objectNode();
        return counts;
    }

    /** Returns the committed counts so far. Fails unless each count grew by exactly one. */
    private JsonNode poll() {
        for (var record : output.poll(Duration.ofMillis(10))) {
            long previous = counts.path(record.key()).asLong();
            if (record.value() != previous + 1) {
                throw new IllegalStateException(record + " follows count " + previous);
            }
            counts.put(record.key(), record.value());
        }
        if (streams.state() == KafkaStreams.State.ERROR) {
            throw new IllegalStateException("the Streams application failed");
        }
        return counts;
    }
}

package klamm.interop;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer with default settings, whose argument is the bootstrap servers. It sends a record for
 * each input line "TOPIC PARTITION VALUE [ACKS]", and prints "VALUE OFFSET" or "VALUE ERROR". Each
 * value of ACKS has its own client.
 */
public final class LineProducer {
    private LineProducer() {}

    public static void main(String[] args) throws IOException {
        Map<String, Producer<String, String>> producers = new HashMap<>();
        BufferedReader in =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            String[] words = line.split(" ");
            Producer<String, String> producer = producers.computeIfAbsent(
                words.length > 3 ? words[3] : "all",
                acks -> new KafkaProducer<>(Map.of("bootstrap.servers", args[0], "acks", acks),
                    new StringSerializer(), new StringSerializer()));
            producer.send(
                new ProducerRecord<>(words[0], Integer.valueOf(words[1]), null, words[2]),
                (metadata, error) -> System.out.println(words[2] + " "
                    + (error == null ? metadata.offset() : error.getClass().getSimpleName())));
        }
        // The input closes when the parent process exits.
        System.exit(0);
    }
}

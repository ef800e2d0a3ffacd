package klamm.interop;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import kafka.tools.StorageTool;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;

/**
 * {@code ClassArchive DIR} runs a node and its clients briefly, so that the JVM can archive the
 * classes that they load. Later JVMs map that archive, and start much sooner.
 */
public final class ClassArchive {
    private static final String TOPIC = "training";
    private static final String PROPERTIES = """
        node.id=1
        process.roles=broker,controller
        listeners=PLAINTEXT://%1$s,CONTROLLER://%2$s
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@%2$s
        log.dirs=%3$s
        offsets.topic.replication.factor=1
        offsets.topic.num.partitions=1
        group.initial.rebalance.delay.ms=0
        """;

    private ClassArchive() {}

    public static void main(String[] args) throws Exception {
        Path dir = Path.of(args[0]);
        String broker;
        String properties;
        try (ServerSocket first = listen(); ServerSocket second = listen()) {
            broker = address(first);
            properties = PROPERTIES.formatted(broker, address(second), dir.resolve("data"));
        }
        String file = Files.writeString(dir.resolve("server.properties"), properties).toString();
        String[] format = {"format", "-t", Uuid.randomUuid().toString(), "-c", file};
        StorageTool.execute(format, System.out);
        var node = new KafkaRaftServer(KafkaConfig.fromProps(Utils.loadProps(file)), Time.SYSTEM);
        node.startup();
        try {
            runClients(Map.of(
                "bootstrap.servers", broker, "group.id", TOPIC, "auto.offset.reset", "earliest"));
        } finally {
            node.shutdown();
        }
        System.exit(0);
    }

    private static void runClients(Map<String, Object> config) throws Exception {
        var serializer = new StringSerializer();
        var deserializer = new StringDeserializer();
        try (var admin = Admin.create(config);
            var producer = new KafkaProducer<>(config, serializer, serializer);
            var consumer = new KafkaConsumer<>(config, deserializer, deserializer)) {
            admin.createTopics(List.of(new NewTopic(TOPIC, 1, (short) 1))).all().get();
            producer.send(new ProducerRecord<>(TOPIC, "record")).get();
            admin.describeTopics(List.of(TOPIC)).allTopicNames().get();
            consumer.subscribe(List.of(TOPIC));
            consumer.poll(Duration.ofMinutes(1));
        }
    }

    private static ServerSocket listen() throws IOException {
        return new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"));
    }

    private static String address(ServerSocket socket) {
        return "127.0.0.1:" + socket.getLocalPort();
    }
}

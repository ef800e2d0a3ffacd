package klamm.interop;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.net.InetSocketAddress;
import java.net.URLDecoder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.Signature;
import java.security.interfaces.RSAPublicKey;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.security.auth.login.Configuration;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/** Fixtures of the security suite: Java key stores, an OAuth provider and delegation tokens. */
final class Security {
    private static final char[] PASSWORD = "s3cret".toCharArray();

    void register(Map<String, Peer.Op> ops) {
        ops.put("write_java_stores", Security::writeStores);
        ops.put("start_token_endpoint", Security::startTokenEndpoint);
        ops.put("create_delegation_token", Security::createDelegationToken);
        ops.put("round_trip", Security::roundTrip);
        ops.put("set_system_property", call -> {
            System.setProperty(call.get("name").asText(), call.get("value").asText());
            Configuration.setConfiguration(null);
            return Peer.NODES.nullNode();
        });
    }

    private static JsonNode writeStores(JsonNode call) throws Exception {
        Path dir = Path.of(call.get("dir").asText());
        KeyStore server = KeyStore.getInstance(dir.resolve("server.p12").toFile(), PASSWORD);
        var ca = server.getCertificateChain(server.aliases().nextElement())[1];
        write(dir.resolve("trust.jks"), "JKS", new KeyStore.TrustedCertificateEntry(ca), null);
        write(dir.resolve("trust.p12"), "PKCS12", new KeyStore.TrustedCertificateEntry(ca), null);

        KeyStore client = KeyStore.getInstance(dir.resolve("client.p12").toFile(), PASSWORD);
        var storePassword = new KeyStore.PasswordProtection(PASSWORD);
        var keyPassword = new KeyStore.PasswordProtection("s3cret-key-\u20ac".toCharArray());
        KeyStore.Entry key = client.getEntry(client.aliases().nextElement(), storePassword);
        write(dir.resolve("client.jks"), "JKS", key, keyPassword);
        write(dir.resolve("pkcs12.jks"), "PKCS12", key, storePassword);
        return Peer.NODES.nullNode();
    }

    private static void write(
        Path path, String type, KeyStore.Entry entry, KeyStore.PasswordProtection protection
    ) throws Exception {
        KeyStore store = KeyStore.getInstance(type);
        store.load(null, null);
        store.setEntry("entry", entry, protection);
        try (var out = Files.newOutputStream(path)) {
            store.store(out, PASSWORD);
        }
    }

    /** Writes the key set and token files, serves tokens over HTTPS, and returns the URL. */
    private static JsonNode startTokenEndpoint(JsonNode call) throws Exception {
        Path dir = Path.of(call.get("dir").asText());
        KeyPair signer = KeyPairGenerator.getInstance("RSA").generateKeyPair();
        String modulus = base64(((RSAPublicKey) signer.getPublic()).getModulus().toByteArray());
        Files.writeString(dir.resolve("jwks.json"), """
            {"keys":[{"kty":"RSA","kid":"k","e":"AQAB","n":"%s"}]}""".formatted(modulus));
        String token = jwt(signer, "kafka");
        Files.writeString(dir.resolve("good.jwt"), token);
        Files.writeString(dir.resolve("foreign.jwt"), jwt(signer, "other"));

        KeyManagerFactory keys = KeyManagerFactory.getInstance("PKIX");
        keys.init(KeyStore.getInstance(dir.resolve("server.p12").toFile(), PASSWORD), PASSWORD);
        SSLContext tls = SSLContext.getInstance("TLS");
        tls.init(keys.getKeyManagers(), null, null);
        HttpsServer server = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.setHttpsConfigurator(new HttpsConfigurator(tls));
        String login = "Basic " + Base64.getEncoder().encodeToString("app:s3cret".getBytes(UTF_8));
        server.createContext("/token", exchange -> {
            String form = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
            boolean valid = login.equals(exchange.getRequestHeaders().getFirst("Authorization"))
                && URLDecoder.decode(form, UTF_8).equals("grant_type=client_credentials&scope=a b");
            var body = Peer.NODES.objectNode()
                .put(valid ? "access_token" : "error", valid ? token : "invalid_client");
            exchange.sendResponseHeaders(valid ? 200 : 401, 0);
            exchange.getResponseBody().write(Peer.JSON.writeValueAsBytes(body));
            exchange.close();
        });
        server.start();
        return Peer.NODES.textNode("https://localhost:" + server.getAddress().getPort() + "/token");
    }

    private static String jwt(KeyPair signer, String audience) throws Exception {
        long now = System.currentTimeMillis() / 1000;
        var header = Map.of("alg", "RS256", "kid", "k");
        var claims = Map.of("sub", "app", "iss", "idp", "aud", audience, "iat", now, "exp", now + 3600);
        String content = base64(Peer.JSON.writeValueAsBytes(header))
            + "." + base64(Peer.JSON.writeValueAsBytes(claims));
        Signature signature = Signature.getInstance("SHA256withRSA");
        signature.initSign(signer.getPrivate());
        signature.update(content.getBytes(UTF_8));
        return content + "." + base64(signature.sign());
    }

    private static String base64(byte[] bytes) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
    }

    /**
     * Produces {@code value} with the properties {@code file} until the producer has completed
     * {@code reauthentications}, then consumes and returns the last record.
     */
    private static JsonNode roundTrip(JsonNode call) throws Exception {
        var config = Utils.loadProps(call.get("file").asText());
        var partition = new TopicPartition(call.get("topic").asText(), 0);
        var record = new ProducerRecord<>(partition.topic(), 0, "key", call.get("value").asText());
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())
        ) {
            var renewals = producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
                .findAny().orElseThrow();
            consumer.assign(List.of(partition));
            for (int attempt = 0; attempt < 1000; attempt++) {
                consumer.seek(partition, producer.send(record).get().offset());
                if ((double) renewals.metricValue() >= call.get("reauthentications").asInt()) {
                    return Peer.NODES.textNode(consumer.poll(Duration.ofMinutes(2)).iterator().next().value());
                }
                Thread.sleep(50);
            }
            throw new IllegalStateException("the producer did not re-authenticate");
        }
    }

    /** Returns the JAAS options of a new token for the user in the properties {@code file}. */
    private static JsonNode createDelegationToken(JsonNode call) throws Exception {
        try (Admin admin = Admin.create(Utils.loadProps(call.get("file").asText()))) {
            var token = admin.createDelegationToken().delegationToken().get();
            while (admin.describeDelegationToken().delegationTokens().get().isEmpty()) {
                Thread.sleep(10);
            }
            return Peer.NODES.textNode("username='%s' password='%s'"
                .formatted(token.tokenInfo().tokenId(), token.hmacAsBase64String()));
        }
    }
}

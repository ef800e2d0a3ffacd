package klamm.junit;

import java.io.IOException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;

/**
 * Brokers and controllers in a {@code klamm up} process, on free ports of 127.0.0.1.
 *
 * <p>With {@code @RegisterExtension}, an instance field gives each test a new cluster, and a static
 * field gives the test class one. So does any field under {@code @TestInstance(PER_CLASS)}. A
 * shared cluster keeps its records and faults. A failed test prints the cluster's log. Without the
 * annotation, the cluster starts on first use, and runs until {@link #close} or the JVM's exit.
 *
 * <p>Broker ids start at 1, and controller ids at 100. A fault is in effect when its method
 * returns; one that is impossible in the node's state throws {@link RequestException}. A wait
 * throws {@link KlammException} after its {@linkplain #withTimeout timeout}, or if its thread is
 * interrupted. This class is thread-safe.
 */
public final class KlammCluster
        implements AutoCloseable, BeforeAllCallback, BeforeEachCallback, AfterEachCallback {
    private static final Duration DEFAULT_TIMEOUT = Duration.ofSeconds(60);

    private final Lifecycle lifecycle;
    private final Duration timeout;

    private KlammCluster(Lifecycle lifecycle, Duration timeout) {
        this.lifecycle = lifecycle;
        this.timeout = Objects.requireNonNull(timeout, "timeout");
    }

    /** Returns a builder. The default is three brokers and one controller. */
    public static Builder builder() {
        return new Builder();
    }

    /** A view of this cluster whose waits have another timeout than the default of 60 seconds. */
    public KlammCluster withTimeout(Duration timeout) {
        return new KlammCluster(lifecycle, timeout);
    }

    /** The value for {@code bootstrap.servers}. A restarted broker keeps its port. */
    public String bootstrapServers() {
        return lifecycle.running().ready("bootstrap_servers");
    }

    /** A new, modifiable map of client settings, with credentials if the cluster is secure. */
    public Map<String, Object> clientConfig() {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrapServers()));
        var file = lifecycle.running().ready("client_config");
        if (file != null) {
            try (var reader = Files.newBufferedReader(Path.of(file))) {
                var properties = new Properties();
                properties.load(reader);
                properties.forEach((key, value) -> config.put((String) key, value));
            } catch (IOException error) {
                throw new KlammException("failed to read " + file, error);
            }
        }
        return config;
    }

    /** The URL of the control page, with the token. */
    public String pageUrl() {
        return api().url() + "/#token=" + api().token();
    }

    /** The log of all nodes so far, including the faults. */
    public String log() {
        return lifecycle.log();
    }

    /** The brokers, then the controllers. */
    public List<Node> nodes() {
        var state = api().get("state");
        boolean isStale = state.getBoolean("is_stale");
        return Json.objects(state.getArray("nodes"), it -> Node.parse(it, isStale));
    }

    /** Creates a topic with one partition, and one replica per broker, up to 3. */
    public void createTopic(String name) {
        createTopic(name, 1);
    }

    /** Creates a topic with one replica per broker, up to 3. */
    public void createTopic(String name, int partitions) {
        api().post("topics", Map.of("name", name, "partitions", partitions));
    }

    /** Creates a topic with the given number of replicas. */
    public void createTopic(String name, int partitions, int replicationFactor) {
        createTopic(name, partitions, replicationFactor, Map.of());
    }

    /** Creates a topic with configs such as {@code min.insync.replicas}. */
    public void createTopic(
            String name, int partitions, int replicationFactor, Map<String, ?> configs) {
        var texts = new HashMap<String, String>();
        configs.forEach((key, value) -> texts.put(key, value.toString()));
        api().post("topics", Map.of(
                "name", name,
                "partitions", partitions,
                "replication_factor", replicationFactor,
                "configs", texts));
    }

    /** The latest metadata of a topic's partitions. */
    public List<Partition> partitions(String topic) {
        var state = api().get("topics/" + URLEncoder.encode(topic, StandardCharsets.UTF_8));
        boolean isStale = state.getBoolean("is_stale");
        return Json.objects(state.getArray("partitions"), it -> Partition.parse(it, isStale));
    }

    /**
     * Reads all committed records of a topic, ordered by partition and offset.
     *
     * <p>Waits until each partition has a leader whose records are replicated, and whose open
     * transactions have ended. Writes that a fault holds back count once that fault has ended.
     *
     * @throws RequestException beyond 100,000 records or 32 MiB
     */
    public List<CommittedRecord> records(String topic) {
        var response = api().await("records", Map.of("topic", topic));
        return Json.objects(response.getArray("records"), CommittedRecord::parse);
    }

    /** The values of a topic's {@link #records}, as UTF-8 text. */
    public List<String> values(String topic) {
        return records(topic).stream().map(CommittedRecord::valueText).toList();
    }

    /** Like {@link #leader(String, int)}, for partition 0. */
    public int leader(String topic) {
        return leader(topic, 0);
    }

    /** Waits until the topic exists and a running broker leads the partition; returns its id. */
    public int leader(String topic, int partition) {
        return awaitLeader(topic, partition, null);
    }

    /** Waits for the successor of a paused or isolated broker, which leads until it is fenced. */
    public int leaderOtherThan(int broker, String topic, int partition) {
        return awaitLeader(topic, partition, broker);
    }

    /** Waits for the coordinator of a group, which need not exist yet. */
    public int groupCoordinator(String group) {
        return awaitCoordinator(Map.of("group", group), null);
    }

    /** Like {@link #leaderOtherThan}, for the coordinator of a group. */
    public int groupCoordinatorOtherThan(int broker, String group) {
        return awaitCoordinator(Map.of("group", group), broker);
    }

    /** Waits for the coordinator of a transactional id, which need not exist yet. */
    public int transactionCoordinator(String transactionalId) {
        return awaitCoordinator(Map.of("transactional_id", transactionalId), null);
    }

    /** Like {@link #leaderOtherThan}, for the coordinator of a transactional id. */
    public int transactionCoordinatorOtherThan(int broker, String transactionalId) {
        return awaitCoordinator(Map.of("transactional_id", transactionalId), broker);
    }

    /** Waits until a controller is active, and returns its id. */
    public int activeController() {
        return api().await("wait/active-controller", Map.of()).getInt("node");
    }

    /** Like {@link #waitUntilInSync(String)}, for all topics. */
    public void waitUntilInSync() {
        api().await("wait/in-sync", Map.of());
    }

    /** Waits for leaders and full ISRs, in which no broker is killed, paused or isolated. */
    public void waitUntilInSync(String topic) {
        api().await("wait/in-sync", Map.of("topic", topic));
    }

    /** Stops a node as a crash would. */
    public void kill(int node) {
        act(node, "kill");
    }

    /** Stops a node gracefully; a broker first moves the leadership of its partitions. */
    public void stop(int node) {
        act(node, "stop");
    }

    /** Restarts a killed or stopped node, with its data and on its port. */
    public void start(int node) {
        act(node, "start");
    }

    /** Freezes a broker: its connections stay open, but transfer nothing. */
    public void pause(int broker) {
        act(broker, "pause");
    }

    /** Ends {@link #pause}. */
    public void resume(int broker) {
        act(broker, "resume");
    }

    /** Partitions a node from all other nodes. Clients still reach it. */
    public void isolate(int node) {
        act(node, "isolate");
    }

    /** Ends {@link #isolate}, and all faults between a broker and its clients. */
    public void heal(int node) {
        act(node, "heal");
    }

    /** Hangs a broker's appends to partition logs, while its heartbeats continue. */
    public void stallDisk(int broker) {
        act(broker, "stall-disk");
    }

    /** Ends {@link #stallDisk}. */
    public void resumeDisk(int broker) {
        act(broker, "resume-disk");
    }

    /** Closes a client's connection instead of responding, after its request has succeeded. */
    public Fault dropResponses(int broker, Requests requests) {
        // The control API would default to Produce, which is not what all() says.
        if (!requests.parameters().containsKey("api")) {
            throw new IllegalArgumentException("name an API, as in Requests.of(\"Produce\")");
        }
        return inject(broker, "drop-responses", requests);
    }

    /**
     * Responds with an error such as {@code NOT_ENOUGH_REPLICAS}, and to no other effect. The fault
     * skips the requests that Apache Kafka would not fail with that error.
     *
     * <p>After {@code UNKNOWN_MEMBER_ID} the member is still in its group, and after {@code
     * PRODUCER_FENCED} the transaction is still open, so even a correct application stalls until
     * its session or transaction times out.
     */
    public Fault failRequests(int broker, Requests requests, String error) {
        return inject(broker, "fail-requests", requests.with("error", error));
    }

    /** Delays each response to a client until {@link #heal}. The request takes effect at once. */
    public Fault delayResponses(int broker, Duration delay) {
        return delayResponses(broker, Requests.all(), delay);
    }

    /** Like {@link #delayResponses(int, Duration)}, for some of {@link Requests#all}. */
    public Fault delayResponses(int broker, Requests requests, Duration delay) {
        double seconds = ControlApi.seconds(delay);
        return inject(broker, "delay-responses", requests.with("seconds", seconds));
    }

    /**
     * Holds back the requests and responses of a broker's clients until {@link #heal}. A held
     * request then takes effect, even if its client has timed out and disconnected.
     */
    public Fault cutClients(int broker) {
        return cutClients(broker, Requests.all());
    }

    /** Like {@link #cutClients(int)}, for {@code Requests.all().clientId(id)}. */
    public Fault cutClients(int broker, Requests requests) {
        return inject(broker, "cut-clients", requests);
    }

    /** Like {@link #electPreferred(String)}, for all topics, also internal ones. */
    public int electPreferred() {
        return elect(Map.of("type", "preferred"));
    }

    /** Elects preferred leaders, and returns how many. Throws if any election fails. */
    public int electPreferred(String topic) {
        return elect(Map.of("type", "preferred", "topic", topic));
    }

    /** Like {@link #electUnclean(String)}, for all topics, also internal ones. */
    public int electUnclean() {
        return elect(Map.of("type", "unclean"));
    }

    /** Like {@link #electPreferred(String)}, but elects any replica of a leaderless partition. */
    public int electUnclean(String topic) {
        return elect(Map.of("type", "unclean", "topic", topic));
    }

    /** Stops the cluster and deletes its data. Throws if the cluster had failed. */
    @Override
    public void close() {
        lifecycle.close();
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        runDuring(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        runDuring(context);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        if (context.getExecutionException().isPresent()) {
            System.err.print("klamm log of " + context.getDisplayName() + ":\n" + log());
        }
    }

    private void runDuring(ExtensionContext context) {
        var lease = lifecycle.acquire();
        context.getStore(Namespace.create(KlammCluster.class)).put(lease, lease);
    }

    private ControlApi api() {
        return lifecycle.running().api(timeout);
    }

    private int awaitLeader(String topic, int partition, Integer otherThan) {
        var wanted = new HashMap<String, Object>(Map.of("topic", topic, "partition", partition));
        wanted.put("other_than", otherThan);
        return api().await("wait/leader", wanted).getInt("node");
    }

    private int awaitCoordinator(Map<String, String> key, Integer otherThan) {
        var found = api().post("coordinator", key);
        return awaitLeader(found.getString("topic"), found.getInt("partition"), otherThan);
    }

    private void act(int node, String action) {
        api().post("nodes/" + node + "/" + action, Map.of());
    }

    private Fault inject(int broker, String fault, Requests requests) {
        var process = lifecycle.running();
        var injected = api().post("nodes/" + broker + "/" + fault, requests.parameters());
        return new Fault(() -> process.api(timeout), injected);
    }

    private int elect(Map<String, String> election) {
        var result = api().post("elect", election);
        int elected = result.getInt("elected");
        var failed = Json.objects(
                result.getArray("failed"),
                it -> it.get("topic") + "-" + it.get("partition") + ": " + it.get("error"));
        if (failed.isEmpty()) {
            return elected;
        }
        var hint = "preferred".equals(election.get("type")) ? "; call waitUntilInSync first" : "";
        throw new KlammException("%d of %d elections failed (%s)%s"
                .formatted(failed.size(), failed.size() + elected, failed.getFirst(), hint));
    }

    /** Configures a cluster. {@code klamm up} validates the values when the cluster starts. */
    public static final class Builder {
        private final Map<String, List<String>> flags = new HashMap<>();

        private Builder() {}

        /** Sets the number of brokers. */
        public Builder brokers(int count) {
            return set("brokers", "--brokers=" + count);
        }

        /** Sets the number of controllers. */
        public Builder controllers(int count) {
            return set("controllers", "--controllers=" + count);
        }

        /** Sets a Kafka property on all nodes. One that has no effect is logged as a warning. */
        public Builder property(String key, Object value) {
            Objects.requireNonNull(value, key);
            return set("property " + key, "--property=" + key + "=" + value);
        }

        /** Creates a topic when the cluster starts, and thus before a Spring context does. */
        public Builder topic(String name, int partitions) {
            return set("topic " + name, "--topic=" + name + ":" + partitions);
        }

        /** Replaces a failed leader only when its session expires, as Apache Kafka does. */
        public Builder kafkaFailover() {
            return set("failover", "--failover=kafka");
        }

        /** Returns Apache Kafka's first errors for an auto-created topic and a new coordinator. */
        public Builder startupErrors() {
            return set("startup errors", "--startup-errors");
        }

        /** Enables TLS, SASL and ACLs. See {@link KlammCluster#clientConfig}. */
        public Builder secure() {
            return set("secure", "--secure");
        }

        /** Sets the seed of replica placement, which must not be negative. The default is 0. */
        public Builder seed(long seed) {
            return set("seed", "--seed=" + seed);
        }

        /** Sets the rack of each broker, in the order of their ids. */
        public Builder racks(String... racks) {
            flags.put("racks", List.of(racks).stream().map(rack -> "--rack=" + rack).toList());
            return this;
        }

        /** Returns a cluster that has not started yet. */
        public KlammCluster build() {
            var all = new ArrayList<String>();
            flags.values().forEach(all::addAll);
            return new KlammCluster(new Lifecycle(all), DEFAULT_TIMEOUT);
        }

        private Builder set(String setting, String flag) {
            flags.put(setting, List.of(flag));
            return this;
        }
    }
}

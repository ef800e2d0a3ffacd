package klamm.junit;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/**
 * The requests that a client fault hits, such as {@code Requests.of("Produce").topic("orders")}.
 *
 * <p>A request must match every condition. Each method returns a new instance. The cluster rejects
 * a condition that the API or the fault cannot carry.
 */
public final class Requests {
    private final Map<String, Object> parameters;

    private Requests(Map<String, Object> parameters) {
        this.parameters = parameters;
    }

    /** The next request of an API, such as {@code Produce}, for a dropped response or an error. */
    public static Requests of(String api) {
        return all().with("api", api);
    }

    /** The requests of all APIs, for a delay or a cut. */
    public static Requests all() {
        return new Requests(Map.of());
    }

    /** Only the requests for a topic. */
    public Requests topic(String topic) {
        return with("topic", topic);
    }

    /** Only the requests for a partition of the {@link #topic}. */
    public Requests partition(int partition) {
        return with("partition", partition);
    }

    /** Only the requests for a consumer group. Fetch requests do not carry one. */
    public Requests group(String group) {
        return with("group", group);
    }

    /** Only the requests of the clients with this {@code client.id}. */
    public Requests clientId(String clientId) {
        return with("client_id", clientId);
    }

    /** This many requests instead of one. */
    public Requests count(int count) {
        return with("count", count);
    }

    /** Every matching request until {@link KlammCluster#heal}. */
    public Requests untilHealed() {
        return with("until_healed", true);
    }

    Requests with(String name, Object value) {
        var extended = new HashMap<>(parameters);
        extended.put(name, Objects.requireNonNull(value, name));
        return new Requests(extended);
    }

    Map<String, Object> parameters() {
        return parameters;
    }
}

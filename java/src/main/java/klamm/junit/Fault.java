package klamm.junit;

import com.grack.nanojson.JsonObject;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;

/** A fault between a broker and its clients. Each method queries the running cluster. */
public final class Fault {
    /** A request that a fault has hit, with the targets that the fault selected. */
    public record Hit(String api, String clientId, List<Target> targets) {}

    /** One group, topic or partition of a request. A field is null if the API does not carry it. */
    public record Target(String topic, Integer partition, String group) {}

    private final Supplier<ControlApi> api;
    private final long id;
    private final String description;

    Fault(Supplier<ControlApi> api, JsonObject injected) {
        this.api = api;
        id = injected.getLong("id");
        description = "broker " + injected.get("node") + ": " + injected.get("description");
    }

    /** How many requests the fault has hit so far. */
    public long hits() {
        return state().getLong("hits");
    }

    /** The first 100 requests that the fault has hit. */
    public List<Hit> requests() {
        return Json.objects(state().getArray("requests"), Fault::parseHit);
    }

    /** False once the fault has reached its count, or was healed or replaced. */
    public boolean isActive() {
        return state().getBoolean("is_active");
    }

    /** Waits until the fault has hit a request. */
    public void await() {
        await(1);
    }

    /** Waits until the fault has hit at least that many requests. Throws if it ends sooner. */
    public void await(long hits) {
        api.get().await("wait/hits", Map.of("fault", id, "hits", hits));
    }

    @Override
    public String toString() {
        return description;
    }

    private JsonObject state() {
        return api.get().get("faults/" + id);
    }

    private static Hit parseHit(JsonObject hit) {
        var targets = Json.objects(hit.getArray("targets"), Fault::parseTarget);
        return new Hit(hit.getString("api"), hit.getString("client_id"), targets);
    }

    private static Target parseTarget(JsonObject target) {
        var partition = Json.nullableInt(target, "partition");
        return new Target(target.getString("topic"), partition, target.getString("group"));
    }
}

package klamm.junit;

import com.grack.nanojson.JsonObject;
import java.util.List;

/**
 * A partition's metadata.
 *
 * @param leader null unless a running broker leads the partition
 * @param isStale whether no broker reaches the controllers, so this is the last known state
 */
public record Partition(
        int partition,
        Integer leader,
        int leaderEpoch,
        List<Integer> replicas,
        List<Integer> isr,
        boolean isStale) {

    static Partition parse(JsonObject partition, boolean isStale) {
        return new Partition(
                partition.getInt("partition"),
                Json.nullableInt(partition, "leader"),
                partition.getInt("leader_epoch"),
                Json.integers(partition.getArray("replicas")),
                Json.integers(partition.getArray("isr")),
                isStale);
    }
}

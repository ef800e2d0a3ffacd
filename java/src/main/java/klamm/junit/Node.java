package klamm.junit;

import com.grack.nanojson.JsonObject;

/**
 * A broker or controller, and the faults that are in effect on it.
 *
 * @param role {@code broker} or {@code controller}
 * @param rack null if the node has none
 * @param isStale whether no broker reaches the controllers, so {@code isFenced} may be outdated
 */
public record Node(
        int id,
        String role,
        String rack,
        boolean isRunning,
        boolean isPaused,
        boolean isIsolated,
        boolean isDiskStalled,
        boolean isFenced,
        boolean isStale) {

    static Node parse(JsonObject node, boolean isStale) {
        return new Node(
                node.getInt("id"),
                node.getString("role"),
                node.getString("rack"),
                node.getBoolean("is_running"),
                node.getBoolean("is_paused"),
                node.getBoolean("is_isolated"),
                node.getBoolean("is_disk_stalled"),
                node.getBoolean("is_fenced"),
                isStale);
    }
}

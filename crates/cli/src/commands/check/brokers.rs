//! The next steps for a broker that is down, faulty or unreachable.

use klamm_plan::{BrokerId, BrokerStatus, Controllers, Finding, View};

use crate::engines::remedy::Remedy;
use crate::ui::table::abridged;

/// Nothing on the wire shows whether a broker has a guard.
pub(super) const UNLESS_GUARDED: &str = "unless you run klamm guard and it has paused the broker";
/// Otherwise, stopping the only in-sync replica elects one that lacks committed records.
pub(super) const NO_UNCLEAN_ELECTION: &str =
    "only if unclean.leader.election.enable is false for its topics";
/// The number of leaders that a sentence names.
const MAX_LEADERS: usize = 10;

/// Advises starting a broker that is down. Its process may still run, frozen or cut off.
pub(super) fn restart(view: &View, id: BrokerId) -> String {
    let mut partitions = view.cluster.partitions();
    let otherwise = if partitions.any(|(.., it)| it.is_offline() && it.replicas.contains(&id)) {
        // After an unclean shutdown, the broker would no longer be an eligible leader replica.
        "repair its disks or its connection to the controller, and avoid killing it: it may be \
         the last in-sync replica of the offline partitions"
    } else if view.uses_zookeeper || !matches!(view.controllers, Controllers::Quorum(_)) {
        // Only the quorum shows which fenced brokers are starting.
        "read its log, and let it finish if it is recovering its logs; otherwise, check its disks \
         and its connection to the cluster"
    } else {
        // It does not know that it was fenced, and acknowledges writes during a graceful shutdown.
        &format!(
            "then {UNLESS_GUARDED}, kill it with SIGKILL before you repair its disks or its \
             connection to the controller, because acks=1 writes to it will be lost"
        )
    };
    format!("start broker {id}. If its process is still running, {otherwise}")
}

pub(super) fn drain(id: BrokerId) -> String {
    format!("run 'klamm drain {id} --plan drain-{id}.json'")
}

pub(super) fn if_safe(id: BrokerId, action: &str) -> String {
    format!("if 'klamm check --stop {id}' then passes, {action}")
}

/// Advises draining and stopping a faulty broker, as far as its partitions can do without it.
pub(super) fn removal(view: &View, id: BrokerId, stop: &str, suspects: &str) -> String {
    if !view.drain_blockers(id).is_empty() {
        return format!(
            "check {suspects}; do not drain or {stop} it while it accepts writes, because some \
             partitions that it leads need it for their min ISR"
        );
    }
    // No drain can make `check --stop` pass for the only in-sync replica.
    let is_only_in_sync = |finding: &Finding| {
        let partition = finding.partition.as_ref();
        let partition = partition.and_then(|(name, index)| view.cluster.partition(name, *index));
        partition.is_some_and(|it| it.isr == [id])
    };
    let problems = Vec::from_iter(view.stop_problems(id));
    let only = "it is the only in-sync replica of some partitions";
    let then = if !problems.iter().any(is_only_in_sync) {
        if_safe(id, &format!("{stop} it, and check {suspects}"))
    } else if problems.iter().all(is_only_in_sync) {
        format!(
            "{only}, so check {suspects}. Or, {NO_UNCLEAN_ELECTION}, restart it gracefully, which \
             takes them offline until it returns"
        )
    } else {
        format!("{only}, and 'klamm check --stop {id}' finds more problems, so check {suspects}")
    };
    let drain = format!("{}, which can lose its latest acks=1 writes", drain(id));
    if view.brokers.get(&id).is_some_and(|it| it.is_unconfirmed) {
        // At its connection limit, Kafka leaves new connections waiting in the accept queue.
        return format!(
            "check any proxy or firewall between klamm and the broker, and whether its listener \
             has reached max.connections. If applications get no response either, {drain}. Only \
             if it is below that limit, and does not respond on its own host: {then}"
        );
    }
    format!("{drain}; {then}")
}

/// Returns the step for a hung broker that may still serve its followers.
pub(super) fn hung(view: &View, id: BrokerId) -> String {
    let links = (view.stalled_links.iter()).filter(|it| it.follower == Some(id));
    let leaders = Vec::from_iter(links.map(|it| it.leader.to_string()));
    if leaders.len() < 2 {
        return removal(view, id, "kill", "its disks and inter-broker listener");
    }
    let mut partitions = view.cluster.partitions();
    let otherwise = match partitions.any(|(.., it)| it.isr.contains(&id) && it.replicas.len() > 1) {
        true => removal(view, id, "kill", "its disks"),
        // A broker in a controlled shutdown has left the ISRs, and stopped its fetchers.
        false => "let it finish if it is stopping or starting, or else check its disks".into(),
    };
    format!(
        "if the log of broker {id} has ReplicaFetcher errors, repair its connections to the \
         inter-broker listeners of its leaders ({}). Otherwise, {otherwise}",
        abridged(&leaders, MAX_LEADERS)
    )
}

/// Returns a step for each leader that refuses this client while its successors accept it. That
/// fails no check, because applications may take another route.
pub(super) fn refusing_leaders(view: &View) -> impl Iterator<Item = Remedy> {
    let can_drain = |id: BrokerId| {
        let mut led = (view.cluster.partitions()).filter(|(.., it)| it.leader == Some(id));
        let responds = |&id: &BrokerId| view.status(id) == Some(BrokerStatus::Responding);
        led.any(|(.., it)| it.isr.iter().any(responds))
    };
    let refusing = (view.brokers.iter())
        .filter(move |&(&id, it)| it.status.is_usable() && it.has_bad_address() && can_drain(id));
    refusing.map(|(&id, _)| {
        Remedy::from(format!(
            "if applications cannot connect to broker {id} either, {}. Then check its \
             advertised.listeners, its max.connections.per.ip, and any proxy or firewall",
            drain(id)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn stopping_broker_is_not_killed() {
        for (isr, is_killed) in [(&[1, 2, 3][..], true), (&[1, 2], false)] {
            let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2, 3], isr)]));
            let link = |id| klamm_plan::StalledLink::new(BrokerId(id), Some(BrokerId(3)), "");
            view.stalled_links = [1, 2].map(link).into();
            assert_eq!(hung(&view, BrokerId(3)).contains("kill"), is_killed);
        }
    }

    #[test]
    fn refusing_leader_needs_a_reachable_successor() {
        for (refusing, steps) in [(&[1][..], 1), (&[2], 0), (&[1, 2], 0)] {
            let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2], &[1, 2])]));
            for &id in refusing {
                let broker = view.brokers.get_mut(&BrokerId(id)).unwrap();
                (broker.status, broker.is_refusing) = (BrokerStatus::Unreachable, true);
            }
            assert_eq!(refusing_leaders(&view).count(), steps, "{refusing:?}");
        }
    }

    #[test]
    fn kill_must_keep_the_min_isr() {
        for (isr, is_drained, advice) in [
            (&[1, 2, 3][..], true, "kill it, and"),
            (&[1, 2], false, "need it for their min ISR"),
            (&[1], true, "restart it gracefully"),
        ] {
            let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2, 3], isr)]));
            (view.cluster.topics.values_mut()).for_each(|topic| topic.min_isr = 2);
            view.brokers.get_mut(&BrokerId(1)).unwrap().status = BrokerStatus::Hung;
            let text = removal(&view, BrokerId(1), "kill", "its disks");
            assert!(text.contains(advice), "{text}");
            assert_eq!(text.contains("klamm drain"), is_drained, "{text}");
        }
    }

    #[test]
    fn unconfirmed_fault_suspects_the_network() {
        let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2, 3], &[1, 2, 3])]));
        for (is_unconfirmed, start) in [(true, "check any proxy"), (false, "run 'klamm drain")] {
            view.brokers.get_mut(&BrokerId(1)).unwrap().is_unconfirmed = is_unconfirmed;
            let text = removal(&view, BrokerId(1), "kill", "its disks");
            assert!(text.starts_with(start), "{text}");
        }
    }

    #[test]
    fn restart_must_spare_other_partitions() {
        for (isr, is_restarted) in [(&[2, 1, 3][..], true), (&[2, 1], false)] {
            let partitions = [
                ("t", 0, 1, &[1][..], &[1][..]),
                ("t", 1, 2, &[2, 1, 3], isr),
            ];
            let mut view = View::new(cluster(&[1, 2, 3], &partitions));
            (view.cluster.topics.values_mut()).for_each(|topic| topic.min_isr = 2);
            let text = removal(&view, BrokerId(1), "stop", "its disks");
            assert_eq!(text.contains("restart it"), is_restarted, "{text}");
        }
    }
}

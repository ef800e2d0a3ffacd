//! Logs the findings of replica probes.

use klamm_controller::Reason;
use klamm_controller::runtime::{LogComparison, ReplicaEvent};

/// The most stalled partitions that a log line names.
const MAX_NAMED_PARTITIONS: usize = 8;

pub(super) fn log(event: &ReplicaEvent) {
    match event {
        ReplicaEvent::AccessGained(broker) => {
            tracing::info!(broker = broker.0, "broker responds to replica probes");
        }
        ReplicaEvent::AccessLost(broker, error) => tracing::warn!(
            broker = broker.0,
            %error,
            "failed to read replica positions; this broker is not fenced if it hangs, and its logs \
             are not compared before an unclean election: check klamm.broker.client.config"
        ),
        ReplicaEvent::Slow(broker) => tracing::warn!(
            broker = broker.0,
            "broker is slow: it lags behind other followers or does not respond; check its disks"
        ),
        ReplicaEvent::KeepingUp(broker) => {
            tracing::info!(broker = broker.0, "broker is no longer slow");
        }
        ReplicaEvent::HungFenced(broker, stalled) => {
            let named = stalled.iter().take(MAX_NAMED_PARTITIONS);
            let named: Vec<_> = named
                .map(|(topic, index)| format!("{topic}-{index}"))
                .collect();
            tracing::warn!(
                broker = broker.0,
                why = Reason::BrokerHung.name(),
                stalled = named.join(","),
                "fencing broker: it sends heartbeats but does not replicate; check its disks"
            );
        }
        ReplicaEvent::HungNotFenced(broker, obstacle) => tracing::warn!(
            broker = broker.0,
            %obstacle,
            "broker is hung, but cannot be fenced safely; repair or stop it"
        ),
        ReplicaEvent::Readmitted(broker, reason) => {
            tracing::info!(broker = broker.0, ?reason, "readmitting broker");
        }
        ReplicaEvent::LogsCompared(comparison) => log_comparison(comparison),
        ReplicaEvent::Awaited(broker) => tracing::warn!(
            broker = broker.0,
            "unclean elections are waiting for this broker's logs, and their partitions are \
             offline; start the broker, or see \"Unclean elections\" in \
             docs/nodes/failure-detection.md"
        ),
        event => tracing::error!(?event, "unhandled replica event"),
    }
}

fn log_comparison(comparison: &LogComparison) {
    let logs = comparison.logs.iter().map(|(id, position)| match position {
        Some(position) => format!("broker {id}: {position}"),
        None => format!("broker {id}: unknown"),
    });
    tracing::info!(
        target: "klamm::leaders",
        topic = comparison.topic,
        partition = comparison.place.index.0,
        logs = logs.collect::<Vec<_>>().join("; "),
        default_leader = comparison.default_leader.0,
        leader = comparison.leader.0,
        "compared logs for an unclean election"
    );
}

//! The failure detection settings of an embedded cluster's controllers.
//!
//! No data is at stake in a test, so an embedded cluster fences a silent or hung broker sooner than
//! a production controller does by default. With Kafka's failover, only the session timeout remains.

use std::time::Duration;

use klamm_config::Properties;
use klamm_protocol::BrokerId;
use tokio::time::{sleep, timeout};

use super::{EmbeddedCluster, EmbeddedError, REQUEST_TIMEOUT_MS};

const SESSION_TIMEOUT: &str = "broker.session.timeout.ms";
const GRACE: &str = "klamm.broker.connection.loss.grace.ms";
const SILENCE_TIMEOUT: &str = "klamm.broker.silence.timeout.ms";
const STALL_TIMEOUT: &str = "klamm.broker.stall.timeout.ms";
const RECOVERY_TIMEOUT: &str = "klamm.unclean.recovery.timeout.ms";

const DEFAULT_SESSION_MS: i32 = 9_000;
/// Four times the interval between a broker's metadata fetches.
const MIN_SILENCE_MS: i32 = 2_000;
/// Four times a follower's default fetch backoff.
const MIN_STALL_MS: i32 = 4_000;
/// How often a restart checks whether its broker is fenced.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl EmbeddedCluster {
    /// Whether [`start_broker`](Self::start_broker) would now wait for the broker's old session to
    /// expire, as it does with [Kafka's failover](super::EmbeddedClusterBuilder::kafka_failover).
    pub async fn is_restart_delayed(&self, id: BrokerId) -> bool {
        let is_stopped = self.brokers.get(&id).is_some_and(|it| it.node.is_none());
        // Without a quorum, the start fails anyway.
        self.has_kafka_failover
            && is_stopped
            && self.reaches_quorum(id)
            && !self.is_fenced_by_controller(id).await
    }

    /// Delays the restart of a broker until it is fenced. Apache Kafka rejects its registration
    /// until the old session expires, whereas klamm's controller would accept it at once.
    ///
    /// Only the active controller knows when that is, because each new one renews all sessions.
    pub(super) async fn wait_for_session_expiry(&self, id: BrokerId) -> Result<(), EmbeddedError> {
        let session = session_ms(&self.broker_properties(id)?);
        let fenced = async {
            while self.is_restart_delayed(id).await {
                sleep(POLL_INTERVAL).await;
            }
        };
        // Enough for an election and a late expiry, unless the quorum keeps losing its leader.
        let limit = 2 * u64::from(session.unsigned_abs()) + u64::from(REQUEST_TIMEOUT_MS);
        if timeout(Duration::from_millis(limit), fenced).await.is_err() {
            tracing::warn!(broker = %id, "restarting a broker that no controller has fenced");
        }
        Ok(())
    }

    /// False during an election.
    async fn is_fenced_by_controller(&self, id: BrokerId) -> bool {
        let active = self.active_controller().await;
        match active.and_then(|active| self.controllers[&active].node.as_ref()) {
            Some(controller) => controller.is_fenced(id).await,
            None => false,
        }
    }
}

/// Sets the keys of failure detection that the caller has not set.
pub(super) fn set_defaults(properties: &mut Properties, has_kafka_failover: bool) {
    if has_kafka_failover {
        for key in [GRACE, SILENCE_TIMEOUT, STALL_TIMEOUT, RECOVERY_TIMEOUT] {
            set_default(properties, key, 0);
        }
        return;
    }
    let session = session_ms(properties);
    let (silence, stall) = match millis(properties, GRACE) {
        Some(0) => (0, 0),
        _ => (
            MIN_SILENCE_MS.max(session / 4),
            MIN_STALL_MS.max(session / 2),
        ),
    };
    set_default(properties, SILENCE_TIMEOUT, silence);
    set_default(properties, STALL_TIMEOUT, stall);
}

fn session_ms(properties: &Properties) -> i32 {
    millis(properties, SESSION_TIMEOUT).unwrap_or(DEFAULT_SESSION_MS)
}

/// The nodes reject a value that is not a number.
fn millis(properties: &Properties, key: &str) -> Option<i32> {
    properties.get(key)?.value.trim().parse().ok()
}

fn set_default(properties: &mut Properties, key: &str, millis: i32) {
    if properties.get(key).is_none() {
        properties.set(key, &millis.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_cluster_derives_default_failure_detection_timeouts_from_the_session_timeout() {
        for (given, has_kafka_failover, expected) in [
            (String::new(), false, "- 2250 4500 -"),
            (format!("{SESSION_TIMEOUT}=20000"), false, "- 5000 10000 -"),
            (format!("{SESSION_TIMEOUT}=1000"), false, "- 2000 4000 -"),
            (format!("{GRACE}=0"), false, "0 0 0 -"),
            (format!("{SILENCE_TIMEOUT}=7"), false, "- 7 4500 -"),
            (String::new(), true, "0 0 0 0"),
            (format!("{STALL_TIMEOUT}=7"), true, "0 0 7 0"),
        ] {
            let mut properties = Properties::parse("test", &given).unwrap();
            set_defaults(&mut properties, has_kafka_failover);
            let values = [GRACE, SILENCE_TIMEOUT, STALL_TIMEOUT, RECOVERY_TIMEOUT]
                .map(|key| properties.get(key).map_or("-", |entry| &entry.value));
            assert_eq!(
                values.join(" "),
                expected,
                "wrong failure detection timeouts for the config {given}"
            );
        }
    }
}

//! Settings for fencing a failed broker before its session expires, and for replica probes.

use std::time::Duration;

use klamm_client::{Bootstrap, ClientBuilder};
use klamm_config::{Reading, Values, Warning};

use super::ControllerSettings;

const GRACE: &str = "klamm.broker.connection.loss.grace.ms";
const SILENCE_TIMEOUT: &str = "klamm.broker.silence.timeout.ms";
const STALL_TIMEOUT: &str = "klamm.broker.stall.timeout.ms";
const RECOVERY_TIMEOUT: &str = "klamm.unclean.recovery.timeout.ms";
pub(super) const CLIENT_CONFIG: &str = "klamm.broker.client.config";
/// The value of [`ControllerSettings::connection_loss_grace`] when its key is not set.
const UNSET_GRACE: Duration = Duration::from_millis(300);
/// The lower bound on the default of `klamm.broker.stall.timeout.ms`. It is four times a follower's
/// default fetch backoff.
const MIN_DEFAULT_STALL: Duration = Duration::from_secs(4);

/// Loads the file in `klamm.broker.client.config`, and the key stores that it names.
pub(super) fn broker_client(
    reading: &mut Reading<'_>,
    warnings: &mut Vec<Warning>,
) -> Option<ClientBuilder> {
    let path = reading.values().string(CLIENT_CONFIG)?.to_owned();
    let load = || {
        let properties = klamm_client::properties::load_client(path)?;
        // Brokers are reached at the addresses in their registrations.
        ClientBuilder::from_properties(&properties, Some(Bootstrap::Brokers(Vec::new())))
    };
    let loaded = load().map_err(|error| reading.wrong(CLIENT_CONFIG, error.to_string()));
    let mut client = loaded.ok()?;
    warnings.append(&mut client.warnings);
    Some(client)
}

pub(super) fn grace(values: &Values) -> Option<Duration> {
    Some(values.duration(GRACE).unwrap_or(UNSET_GRACE)).filter(|grace| !grace.is_zero())
}

impl ControllerSettings {
    /// Returns `connection_loss_grace` only if it was set explicitly, either in `server.properties`
    /// or by a caller that changed the field from its default.
    pub(crate) fn configured_grace(&self) -> Option<Duration> {
        let is_set = self.controller.properties.contains_key(GRACE);
        self.connection_loss_grace
            .filter(|grace| is_set || *grace != UNSET_GRACE)
    }

    /// `klamm.broker.silence.timeout.ms`: the time without a fetch or heartbeat after which the
    /// controller probes a broker's listener; `None` if disabled, which is the default.
    pub(crate) fn silence_timeout(&self) -> Option<Duration> {
        self.timeout(SILENCE_TIMEOUT, None)
    }

    /// `klamm.broker.stall.timeout.ms`: the time without replication progress after which a broker
    /// is fenced as hung; `None` if disabled.
    pub(crate) fn stall_timeout(&self) -> Option<Duration> {
        let default = MIN_DEFAULT_STALL.max(self.broker_session_timeout);
        self.timeout(STALL_TIMEOUT, self.connection_loss_grace.and(Some(default)))
    }

    /// `klamm.unclean.recovery.timeout.ms`: how long an automatic unclean election waits for the
    /// logs of missing replicas; `None` if logs are not compared.
    pub(crate) fn unclean_recovery_timeout(&self) -> Option<Duration> {
        let default = self.broker_session_timeout;
        self.timeout(
            RECOVERY_TIMEOUT,
            self.connection_loss_grace.and(Some(default)),
        )
    }

    /// Whether the operator has set `klamm.unclean.recovery.timeout.ms`. Only then does it delay
    /// topics with unclean elections enabled.
    pub(crate) fn is_recovery_timeout_set(&self) -> bool {
        self.controller.properties.contains_key(RECOVERY_TIMEOUT)
    }

    /// Describes each setting with which a fault can cost more than it does by default.
    pub(crate) fn failure_detection_risks(&self) -> Vec<String> {
        const LOSS: &str = "before its session expires, and lose acknowledged acks=1 records";
        let fences_early = |timeout: &Duration| *timeout < self.broker_session_timeout;
        let probes = self.connection_loss_grace.is_some();
        let risks = [
            (
                SILENCE_TIMEOUT,
                (self.silence_timeout()).filter(|it| probes && fences_early(it)),
                format!("can fence a paused or silent broker {LOSS}"),
            ),
            (
                SILENCE_TIMEOUT,
                self.silence_timeout().filter(|_| !probes),
                format!("fences no broker while {GRACE} is 0"),
            ),
            (
                STALL_TIMEOUT,
                self.stall_timeout().filter(fences_early),
                format!("can fence a broker with a stalled disk {LOSS}"),
            ),
            (
                GRACE,
                self.configured_grace().filter(fences_early),
                format!("can fence a disconnected broker that cannot be probed {LOSS}"),
            ),
            (
                RECOVERY_TIMEOUT,
                (self.unclean_recovery_timeout()).filter(|_| self.is_recovery_timeout_set()),
                "keeps partitions offline while they wait for missing replicas, also with unclean \
                 elections enabled"
                    .to_owned(),
            ),
        ];
        let describe = |(key, value, risk): (_, Option<Duration>, _)| {
            Some(format!("{key}={} {risk}", value?.as_millis()))
        };
        risks.into_iter().filter_map(describe).collect()
    }

    /// Reads a timeout that 0 disables. The value was validated when the settings were parsed.
    fn timeout(&self, key: &str, default: Option<Duration>) -> Option<Duration> {
        let value = self.controller.properties.get(key);
        match value.and_then(|value| value.parse::<i64>().ok()) {
            None => default,
            Some(..=0) => None,
            Some(millis) => Some(Duration::from_millis(millis.unsigned_abs())),
        }
    }
}

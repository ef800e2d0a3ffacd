//! Settings for fencing a failed broker before its session expires, and for replica probes.

use std::time::Duration;

use klamm_client::{Bootstrap, ClientBuilder};
use klamm_config::{Reading, Values, Warning};

use super::millis;

const GRACE: &str = "klamm.broker.connection.loss.grace.ms";
const SILENCE_TIMEOUT: &str = "klamm.broker.silence.timeout.ms";
const STALL_TIMEOUT: &str = "klamm.broker.stall.timeout.ms";
const RECOVERY_TIMEOUT: &str = "klamm.unclean.recovery.timeout.ms";
const CLIENT_CONFIG: &str = "klamm.broker.client.config";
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

/// How a controller detects a failed broker, and compares logs before an unclean election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureDetection {
    /// Whether the controller probes a disconnected broker, and fences it if the probes fail. A
    /// grace period of 0 disables this, so that brokers are fenced only on session expiry.
    pub(crate) probes: bool,
    /// `klamm.broker.connection.loss.grace.ms`: the time after which a disconnect alone fences a
    /// broker that cannot be probed; `None` by default.
    pub(crate) connection_loss_grace: Option<Duration>,
    /// `klamm.broker.silence.timeout.ms`: the time without a fetch or heartbeat after which the
    /// controller probes a broker's listener; `None` if disabled, which is the default.
    pub(crate) silence_timeout: Option<Duration>,
    /// `klamm.broker.stall.timeout.ms`: the time without replication progress after which a broker
    /// is fenced as hung; `None` if disabled.
    pub(crate) stall_timeout: Option<Duration>,
    /// `klamm.unclean.recovery.timeout.ms`: how long an automatic unclean election waits for the
    /// logs of missing replicas; `None` if logs are not compared.
    pub(crate) unclean_recovery_timeout: Option<Duration>,
    /// Whether the operator has set `klamm.unclean.recovery.timeout.ms`. Only then does it delay
    /// topics with unclean elections enabled.
    pub(crate) is_recovery_timeout_set: bool,
    session_timeout: Duration,
}

impl FailureDetection {
    pub(super) fn new(values: &Values) -> Self {
        let session_timeout = millis(values, "broker.session.timeout.ms");
        let probes = values.duration(GRACE) != Some(Duration::ZERO);
        let default_stall = probes.then_some(MIN_DEFAULT_STALL.max(session_timeout));
        let default_recovery = probes.then_some(session_timeout);

        // A value of 0 disables each timeout.
        let timeout = |key, default: Option<Duration>| {
            values
                .duration(key)
                .or(default)
                .filter(|timeout| !timeout.is_zero())
        };
        Self {
            probes,
            connection_loss_grace: timeout(GRACE, None),
            silence_timeout: timeout(SILENCE_TIMEOUT, None),
            stall_timeout: timeout(STALL_TIMEOUT, default_stall),
            unclean_recovery_timeout: timeout(RECOVERY_TIMEOUT, default_recovery),
            is_recovery_timeout_set: values.duration(RECOVERY_TIMEOUT).is_some(),
            session_timeout,
        }
    }

    /// Describes each setting with which a fault can cost more than it does by default.
    pub(crate) fn risks(&self) -> Vec<String> {
        const LOSS: &str = "before its session expires, and lose acknowledged acks=1 records";
        let fences_early = |timeout: &Duration| *timeout < self.session_timeout;
        let risks = [
            (
                SILENCE_TIMEOUT,
                self.silence_timeout
                    .filter(|it| self.probes && fences_early(it)),
                format!("can fence a paused or silent broker {LOSS}"),
            ),
            (
                SILENCE_TIMEOUT,
                self.silence_timeout.filter(|_| !self.probes),
                format!("fences no broker while {GRACE} is 0"),
            ),
            (
                STALL_TIMEOUT,
                self.stall_timeout.filter(fences_early),
                format!("can fence a broker with a stalled disk {LOSS}"),
            ),
            (
                GRACE,
                self.connection_loss_grace.filter(fences_early),
                format!("can fence a disconnected broker that cannot be probed {LOSS}"),
            ),
            (
                RECOVERY_TIMEOUT,
                self.unclean_recovery_timeout
                    .filter(|_| self.is_recovery_timeout_set),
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
}

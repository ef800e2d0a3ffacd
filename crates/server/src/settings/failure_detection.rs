//! Settings for fencing a failed broker before its session expires.

use std::time::Duration;

use klamm_config::Values;

use super::ControllerSettings;

const GRACE: &str = "klamm.broker.connection.loss.grace.ms";
const SILENCE_TIMEOUT: &str = "klamm.broker.silence.timeout.ms";
/// The value of [`ControllerSettings::connection_loss_grace`] when its key is not set.
const UNSET_GRACE: Duration = Duration::from_millis(300);
/// The lower bound on the default of `klamm.broker.silence.timeout.ms`. It is four times the
/// interval between a broker's metadata fetches.
const MIN_DEFAULT_SILENCE: Duration = Duration::from_secs(2);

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
    /// controller probes a broker's listener; `None` if disabled. The value was validated when the
    /// settings were parsed.
    pub(crate) fn silence_timeout(&self) -> Option<Duration> {
        let value = self.controller.properties.get(SILENCE_TIMEOUT);
        match value.and_then(|value| value.parse::<i64>().ok()) {
            None => Some(MIN_DEFAULT_SILENCE.max(self.broker_session_timeout / 4)),
            Some(..=0) => None,
            Some(millis) => Some(Duration::from_millis(millis.unsigned_abs())),
        }
    }
}

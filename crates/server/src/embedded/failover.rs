//! The failure detection settings of an embedded cluster's controllers.
//!
//! No data is at stake in a test, so an embedded cluster fences a silent or hung broker sooner than
//! a production controller does by default.

use klamm_config::Properties;

const SESSION_TIMEOUT: &str = "broker.session.timeout.ms";
const GRACE: &str = "klamm.broker.connection.loss.grace.ms";
const SILENCE_TIMEOUT: &str = "klamm.broker.silence.timeout.ms";
const STALL_TIMEOUT: &str = "klamm.broker.stall.timeout.ms";

const DEFAULT_SESSION_MS: i32 = 9_000;
/// Four times the interval between a broker's metadata fetches.
const MIN_SILENCE_MS: i32 = 2_000;
/// Four times a follower's default fetch backoff.
const MIN_STALL_MS: i32 = 4_000;

/// Sets the timeouts for silent and hung brokers, unless the caller has.
pub(super) fn set_defaults(properties: &mut Properties) {
    // The controller rejects a value that is not a number.
    let millis = |key| properties.get(key)?.value.trim().parse::<i32>().ok();
    let session = millis(SESSION_TIMEOUT).unwrap_or(DEFAULT_SESSION_MS);
    let (silence, stall) = match millis(GRACE) {
        Some(0) => (0, 0),
        _ => (
            MIN_SILENCE_MS.max(session / 4),
            MIN_STALL_MS.max(session / 2),
        ),
    };
    for (key, millis) in [(SILENCE_TIMEOUT, silence), (STALL_TIMEOUT, stall)] {
        if properties.get(key).is_none() {
            properties.set(key, &millis.to_string());
        }
    }
}

use std::time::Duration;

use klamm_net::{Cause, NetError};
use tokio::time::Instant;

use crate::ClientConfig;

/// Exponential backoff with 20% jitter, so that clients that failed together do not retry together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    longest: Duration,
}

impl Backoff {
    const JITTER: f64 = 0.2;

    pub(crate) fn between_retries(config: &ClientConfig) -> Self {
        Self {
            first: config.retry_backoff,
            longest: config.retry_backoff_max,
        }
    }

    pub(crate) fn between_connects(config: &ClientConfig) -> Self {
        Self {
            first: config.reconnect_backoff,
            longest: config.reconnect_backoff_max,
        }
    }

    /// The delay after `failures` consecutive failures. One failure gives the initial backoff.
    pub(crate) fn after(&self, failures: u32) -> Duration {
        // 2^31 ms exceeds any configurable maximum.
        let doubled = self
            .first
            .saturating_mul(1 << failures.saturating_sub(1).min(31));
        let jitter = 1.0 + Self::JITTER * (2.0 * fastrand::f64() - 1.0);
        doubled.min(self.longest).mul_f64(jitter).min(self.longest)
    }
}

/// The start time and deadline of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    start: Instant,
    pub(crate) at: Instant,
}

impl Deadline {
    /// Sets the safety margin in a request's `timeout_ms`: the margin is the remaining time divided
    /// by this number. The server then times out early enough for its response to arrive before the
    /// client's deadline.
    const MARGIN_DIVISOR: u32 = 10;
    const MAX_MARGIN: Duration = Duration::from_secs(1);
    /// The maximum timeout. It is effectively infinite, but can be added to an `Instant` without
    /// overflow.
    const LONGEST: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

    pub(crate) fn after(timeout: Duration) -> Self {
        let start = Instant::now();
        Self {
            start,
            at: start + timeout.min(Self::LONGEST),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.left().is_zero()
    }

    pub(crate) fn left(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    pub(crate) fn total(&self) -> Duration {
        self.at - self.start
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Rounds the elapsed time in a timeout error up to the call's timeout if the two are close, so
    /// that the message shows the configured value.
    pub(crate) fn round_up_elapsed(&self, mut error: NetError) -> NetError {
        let total = self.total();
        if let Cause::Timeout { after, .. }
        | Cause::ConnectTimeout { after }
        | Cause::ResolveTimeout { after }
        | Cause::Throttled { after, .. } = &mut error.cause
            && *after < total
            && total - *after <= total / Self::MARGIN_DIVISOR
        {
            *after = total;
        }
        error
    }

    /// Returns the deadline for one step of a call. It is `timeout` from now, but no later than the
    /// call's own deadline.
    pub(crate) fn within(&self, timeout: Duration) -> Instant {
        self.at.min(Instant::now() + timeout.min(Self::LONGEST))
    }
}

/// Returns the `timeout_ms` to send in a request whose client-side deadline is `at`. The value is
/// slightly less than the remaining time, so that a timeout response from the server arrives before
/// the client gives up.
pub(crate) fn server_timeout_ms(at: Instant) -> i32 {
    let left = at.saturating_duration_since(Instant::now());
    let margin = (left / Deadline::MARGIN_DIVISOR).min(Deadline::MAX_MARGIN);
    i32::try_from((left - margin).as_millis())
        .unwrap_or(i32::MAX)
        .max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_maximum_with_jitter() {
        let millis = Duration::from_millis;
        let backoff = Backoff {
            first: millis(100),
            longest: millis(1_000),
        };
        for (failures, expected) in [(1, 100), (2, 200), (3, 400), (4, 800)] {
            for _ in 0..100 {
                let pause = backoff.after(failures);
                let range = millis(expected * 8 / 10)..=millis(expected * 12 / 10);
                assert!(
                    range.contains(&pause),
                    "backoff of {pause:?} after {failures} failures is outside the jitter range"
                );
            }
        }
        for failures in [5, 33, u32::MAX] {
            let pause = backoff.after(failures);
            assert!(
                (millis(800)..=millis(1_000)).contains(&pause),
                "backoff of {pause:?} after {failures} failures must be near the maximum"
            );
        }
        assert_eq!(
            Backoff {
                first: Duration::ZERO,
                longest: millis(1)
            }
            .after(9),
            Duration::ZERO
        );
    }

    #[tokio::test(start_paused = true)]
    async fn connect_timeout_error_rounds_the_elapsed_time_up_to_the_configured_timeout() {
        let second = Duration::from_secs(1);
        let reported = |deadline: &Deadline, millis| {
            let cause = Cause::ConnectTimeout {
                after: Duration::from_millis(millis),
            };
            let server = klamm_net::ServerAddress::new("broker-1", 9092);
            let error = NetError {
                server,
                cause,
                sent: false,
            };
            match deadline.round_up_elapsed(error).cause {
                Cause::ConnectTimeout { after } => after.as_millis(),
                cause => panic!("expected a connect timeout: {cause}"),
            }
        };
        let deadline = Deadline::after(second);
        for (waited, expected) in [(996, 1_000), (900, 1_000), (899, 899), (2_000, 2_000)] {
            assert_eq!(reported(&deadline, waited), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_ms_sent_to_the_broker_expires_before_the_client_deadline() {
        let after = |seconds| server_timeout_ms(Instant::now() + Duration::from_secs(seconds));
        assert_eq!(after(30), 29_000);
        assert_eq!(after(1), 900);
        assert_eq!(after(0), 1);
        assert_eq!(after(1 << 40), i32::MAX);
    }
}

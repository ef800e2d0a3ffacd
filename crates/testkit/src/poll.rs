//! Waiting for a condition, with a deadline.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The default timeout. Conditions normally hold within milliseconds, but tests must also pass on
/// an overloaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The result of one check of a condition: a `bool`, an `Option`, or a `Result` whose error is the
/// state to report on timeout.
pub trait Observation {
    /// The value that ends the wait.
    type Value;
    /// The state that was observed instead.
    type State: Debug;

    /// Returns `Ok` if the condition holds.
    fn into_result(self) -> Result<Self::Value, Self::State>;
}

impl Observation for bool {
    type Value = ();
    type State = Self;

    fn into_result(self) -> Result<(), Self> {
        self.then_some(()).ok_or(false)
    }
}

impl<T> Observation for Option<T> {
    type Value = T;
    type State = Option<()>;

    fn into_result(self) -> Result<T, Option<()>> {
        self.ok_or(None)
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;
    type State = E;

    fn into_result(self) -> Self {
        self
    }
}

/// A condition did not hold before the deadline.
#[derive(Debug, thiserror::Error)]
#[error("timed out after {timeout:?} waiting for {what}; last observed: {last}")]
pub struct TimedOut {
    what: String,
    timeout: Duration,
    last: String,
}

/// How long and how often to check a condition.
#[derive(Clone, Copy, Debug)]
pub struct Poll {
    timeout: Duration,
    interval: Duration,
}

impl Default for Poll {
    fn default() -> Self {
        Self::within(TIMEOUT)
    }
}

impl Poll {
    /// Checks every 10 ms until the timeout.
    pub const fn within(timeout: Duration) -> Self {
        let interval = Duration::from_millis(10);
        Self { timeout, interval }
    }

    /// Sets the pause between checks.
    #[must_use]
    pub const fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Repeats `check` until its condition holds. The deadline also cancels a check that hangs.
    pub async fn until<O: Observation>(
        self,
        what: &str,
        mut check: impl AsyncFnMut() -> O,
    ) -> Result<O::Value, TimedOut> {
        let deadline = Instant::now() + self.timeout;
        let mut last = None;
        while let Ok(observation) = timeout_at(deadline, check()).await {
            match observation.into_result() {
                Ok(value) => return Ok(value),
                Err(state) => last = Some(state),
            }
            if Instant::now() >= deadline {
                break;
            }
            sleep(self.interval).await;
        }
        Err(self.timed_out(what, last.as_ref().map(|state| state as _)))
    }

    /// Like [`Poll::until`], but panics on timeout.
    pub async fn eventually<O: Observation>(
        self,
        what: &str,
        check: impl AsyncFnMut() -> O,
    ) -> O::Value {
        let result = self.until(what, check).await;
        result.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Repeats `check` until its condition holds, blocking the thread.
    pub fn until_blocking<O: Observation>(
        self,
        what: &str,
        mut check: impl FnMut() -> O,
    ) -> Result<O::Value, TimedOut> {
        let start = std::time::Instant::now();
        loop {
            match check().into_result() {
                Ok(value) => return Ok(value),
                Err(state) if start.elapsed() >= self.timeout => {
                    return Err(self.timed_out(what, Some(&state)));
                }
                Err(_) => std::thread::sleep(self.interval),
            }
        }
    }

    fn timed_out(self, what: &str, last: Option<&dyn Debug>) -> TimedOut {
        TimedOut {
            what: what.to_owned(),
            timeout: self.timeout,
            last: last.map_or("no check completed".into(), |state| format!("{state:?}")),
        }
    }
}

/// [`Poll::until`] with the default timeout. Panics on timeout.
pub async fn eventually<O: Observation>(what: &str, check: impl AsyncFnMut() -> O) -> O::Value {
    Poll::default().eventually(what, check).await
}

/// [`Poll::until_blocking`] with the default timeout. Panics on timeout.
#[track_caller]
pub fn eventually_blocking<O: Observation>(what: &str, check: impl FnMut() -> O) -> O::Value {
    match Poll::default().until_blocking(what, check) {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn eventually_helper_polls_until_the_check_returns_a_value() {
        let mut values = [None, Some(1), Some(2)].into_iter();
        assert_eq!(eventually("a value", async || values.next()?).await, 1);
        let mut values = [Err("none"), Ok(1)].into_iter();
        assert_eq!(eventually_blocking("a value", || values.next().unwrap()), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn polling_helper_timeout_error_includes_the_last_observed_state() {
        let second = Duration::from_secs(1);
        let mut checks = 0;
        let check = async || {
            checks += 1;
            Err::<(), _>(checks)
        };
        let result = Poll::within(2 * second).every(second).until("Ok", check);
        assert_eq!(
            result.await.unwrap_err().to_string(),
            "timed out after 2s waiting for Ok; last observed: 3"
        );
        let result = Poll::within(Duration::ZERO).until_blocking("true", || false);
        assert_eq!(result.unwrap_err().last, "false");
    }

    #[tokio::test(start_paused = true)]
    async fn polling_helper_times_out_even_if_the_check_hangs() {
        let result = Poll::default().until("true", std::future::pending::<bool>);
        assert_eq!(result.await.unwrap_err().last, "no check completed");
    }
}

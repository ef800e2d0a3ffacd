//! The two facts about its environment that a simulation replaces in the toolkit.

use std::cell::Cell;
use std::time::SystemTime;

/// The environment of the toolkit on one thread.
#[derive(Clone, Copy)]
struct Environment {
    clock: fn() -> SystemTime,
    scale: usize,
}

thread_local! {
    static CURRENT: Cell<Environment> = const {
        Cell::new(Environment {
            clock: SystemTime::now,
            scale: 1,
        })
    };
}

/// Makes the toolkit on this thread use `clock` as its wall clock, and read a cluster as if it had
/// `scale` times its partitions.
#[cfg(feature = "testing")]
pub fn simulate(clock: fn() -> SystemTime, scale: usize) {
    CURRENT.set(Environment { clock, scale });
}

pub(super) fn wall_clock() -> SystemTime {
    (CURRENT.get().clock)()
}

/// Returns the host's time in Unix milliseconds. The age of a record needs the
/// [cluster's time](super::clock::ClusterClock) instead.
pub(super) fn wall_clock_ms() -> i64 {
    let now = wall_clock().duration_since(SystemTime::UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// The factor by which a cluster's number of partitions is multiplied.
pub(super) fn scale() -> usize {
    CURRENT.get().scale
}

//! The slow disks of an aged cluster, in which every lookup by timestamp reads an old segment.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use klamm_protocol::SmallString;

use crate::Result;

const LOOKUP_TIME: Duration = Duration::from_millis(30);
/// How long klamm reuses a result, less the time that its request may have taken to arrive.
const REUSE_TIME: Duration = Duration::from_secs(295);
/// The most requests of lookups that a broker may have to serve at a time.
const MAX_REQUESTS: usize = 2;

/// A topic and a partition index.
type Log = (SmallString, i32);

#[derive(Default)]
pub(super) struct SlowDisks(Mutex<HashMap<i32, Disk>>);

#[derive(Default)]
struct Disk {
    searched_at: HashMap<Log, Instant>,
    requests: usize,
}

impl SlowDisks {
    /// Blocks while `broker` searches `logs`. Fails if the client repeats a recent lookup, or
    /// occupies too many request handlers.
    pub(super) fn search(&self, broker: i32, logs: &[Log]) -> Result<()> {
        if logs.is_empty() {
            return Ok(());
        }

        self.disks().entry(broker).or_default().begin(logs)?;
        thread::sleep(LOOKUP_TIME * logs.len() as u32);
        self.disks().entry(broker).or_default().requests -= 1;
        Ok(())
    }

    fn disks(&self) -> MutexGuard<'_, HashMap<i32, Disk>> {
        self.0.lock().expect("counting does not panic")
    }
}

impl Disk {
    fn begin(&mut self, logs: &[Log]) -> Result<()> {
        for log @ (topic, index) in logs {
            let previous = self.searched_at.insert(log.clone(), Instant::now());
            if previous.is_some_and(|at| at.elapsed() < REUSE_TIME) {
                return Err(format!("the lookup in {topic}-{index} was repeated").into());
            }
        }

        self.requests += 1;
        if self.requests > MAX_REQUESTS {
            return Err(format!("{} requests of lookups ran at a time", self.requests).into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_lookup_or_third_request_fails() {
        let log = |index| [(SmallString::from("t"), index)];
        let mut disk = Disk::default();
        assert!(disk.begin(&log(0)).is_ok());
        assert!(disk.begin(&log(0)).is_err());
        assert!(disk.begin(&log(1)).is_ok());
        assert!(disk.begin(&log(2)).is_err());
    }
}

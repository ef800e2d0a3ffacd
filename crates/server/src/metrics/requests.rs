//! The request counts, error counts and latencies of a controller.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use klamm_protocol::{ApiKey, ApiVersion, ErrorCode};

use super::window::{Summary, Window};

/// How often each error code occurs, including NONE.
pub(crate) type ErrorCounts = BTreeMap<ErrorCode, u64>;

/// The metrics of each API that has been requested. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestMetrics(Arc<Mutex<BTreeMap<ApiKey, ApiRecorder>>>);

#[derive(Debug)]
struct ApiRecorder {
    by_version: BTreeMap<i16, u64>,
    errors: ErrorCounts,
    total_time: Window,
}

/// A snapshot of one API's metrics.
#[derive(Debug)]
pub(crate) struct ApiMetrics {
    pub(super) name: &'static str,
    /// The number of requests in each version.
    pub(super) by_version: BTreeMap<i16, u64>,
    pub(super) errors: ErrorCounts,
    pub(super) total_time: Summary,
}

impl RequestMetrics {
    /// Records a completed request. The caller must bound the APIs and versions.
    pub(crate) fn record(
        &self,
        api: ApiVersion,
        errors: &ErrorCounts,
        started: Duration,
        now: Duration,
    ) {
        let mut apis = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recorder = apis.entry(api.key).or_insert_with(|| ApiRecorder {
            by_version: BTreeMap::new(),
            errors: ErrorCounts::new(),
            total_time: Window::new(now),
        });
        *recorder.by_version.entry(api.version).or_default() += 1;
        for (error, count) in errors {
            *recorder.errors.entry(*error).or_default() += count;
        }
        recorder.total_time.record(now.saturating_sub(started), now);
    }

    pub(crate) fn snapshot(&self, now: Duration) -> Vec<ApiMetrics> {
        let mut apis = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let snapshots = apis.iter_mut().filter_map(|(key, recorder)| {
            Some(ApiMetrics {
                name: key.name()?,
                by_version: recorder.by_version.clone(),
                errors: recorder.errors.clone(),
                total_time: recorder.total_time.summary(now),
            })
        });
        snapshots.collect()
    }
}

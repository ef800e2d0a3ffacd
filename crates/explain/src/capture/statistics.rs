//! Per-connection statistics.

use std::collections::BTreeMap;

use klamm_protocol::ApiKey;

/// Requests and responses of one API in a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiCounts {
    /// The number of requests.
    pub requests: u64,
    /// Total request bytes, including size prefixes.
    pub request_bytes: u64,
    /// The number of responses.
    pub responses: u64,
    /// Total response bytes, including size prefixes.
    pub response_bytes: u64,
    /// The lowest and highest version seen.
    pub versions: Option<(i16, i16)>,
    /// Non-zero error codes and their counts.
    pub errors: BTreeMap<i16, u64>,
    /// The distribution of response latencies.
    pub latency: Latency,
}

impl ApiCounts {
    pub(super) fn version(&mut self, version: i16) {
        let (min, max) = self.versions.unwrap_or((version, version));
        self.versions = Some((min.min(version), max.max(version)));
    }

    pub(super) fn errors(&mut self, errors: &[(i16, u32)]) {
        for (code, count) in errors {
            *self.errors.entry(*code).or_default() += u64::from(*count);
        }
    }
}

/// A connection's request and response statistics for each API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<i16, ApiCounts>);

impl Counts {
    pub(super) fn of(&mut self, key: ApiKey) -> &mut ApiCounts {
        self.0.entry(key.0).or_default()
    }

    /// Iterates over the APIs seen, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (ApiKey, &ApiCounts)> {
        self.0.iter().map(|(key, counts)| (ApiKey(*key), counts))
    }
}

/// A latency histogram in nanoseconds. Minimum and maximum are exact; the median is within 2%.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    buckets: BTreeMap<u16, u64>,
    count: u64,
    bounds: Option<(u64, u64)>,
}

/// The number of histogram buckets per power of two.
const STEPS: u32 = 64;

impl Latency {
    pub(super) fn add(&mut self, nanos: u64) {
        *self.buckets.entry(bucket(nanos)).or_default() += 1;
        self.count += 1;
        let (min, max) = self.bounds.unwrap_or((nanos, nanos));
        self.bounds = Some((min.min(nanos), max.max(nanos)));
    }

    /// The minimum latency.
    pub fn min(&self) -> Option<u64> {
        self.bounds.map(|(min, _)| min)
    }

    /// The maximum latency.
    pub fn max(&self) -> Option<u64> {
        self.bounds.map(|(_, max)| max)
    }

    /// The median latency.
    pub fn median(&self) -> Option<u64> {
        let (min, max) = self.bounds?;
        let mut left = self.count.div_ceil(2);
        let (bucket, _) = self.buckets.iter().find(|(_, count)| {
            left = left.saturating_sub(**count);
            left == 0
        })?;
        Some(middle(*bucket).clamp(min, max))
    }
}

fn bucket(nanos: u64) -> u16 {
    let step = u64::from(STEPS);
    if nanos < step {
        return nanos as u16;
    }
    // Keep the highest set bit and enough lower bits to select a bucket.
    let shift = nanos.ilog2() - STEPS.ilog2();
    ((shift + 1) * STEPS + ((nanos >> shift) - step) as u32) as u16
}

/// The latency at the midpoint of a histogram bucket, in nanoseconds.
fn middle(bucket: u16) -> u64 {
    let bucket = u32::from(bucket);
    if bucket < STEPS {
        return bucket.into();
    }
    let shift = bucket / STEPS - 1;
    let low = u64::from(bucket % STEPS + STEPS) << shift;
    low + ((1 << shift) >> 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_histogram_median_has_a_bounded_relative_error() {
        for nanos in [0, 1, 63, 64, 65, 1_000, 123_456_789, u64::MAX / 3, u64::MAX] {
            let close = middle(bucket(nanos));
            assert!(
                close.abs_diff(nanos) <= nanos / 64,
                "histogram value {close} must be within 1/64 of the latency {nanos}"
            );
        }
        let mut latency = Latency::default();
        assert_eq!(latency.median(), None);
        for nanos in [5, 1_000_000, 7] {
            latency.add(nanos);
        }
        let all = (latency.min(), latency.median(), latency.max());
        assert_eq!(all, (Some(5), Some(7), Some(1_000_000)));
    }

    #[test]
    fn latency_histogram_bucket_index_never_decreases_as_latency_grows() {
        let mut last = 0;
        for exponent in 0..64 {
            for nanos in [1u64 << exponent, (1 << exponent) + (1 << exponent >> 1)] {
                assert!(bucket(nanos) >= last);
                last = bucket(nanos);
            }
        }
    }
}

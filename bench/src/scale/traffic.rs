//! Counts responses by API.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use klamm_protocol::ApiKey;

use crate::Unit;

#[derive(Clone, Default)]
pub(super) struct Traffic {
    apis: BTreeMap<ApiKey, Count>,
    /// The longest time that the mock has needed to prepare a response.
    pub(super) slowest: Duration,
}

#[derive(Clone, Copy, Default)]
struct Count {
    responses: usize,
    bytes: usize,
}

impl Traffic {
    /// Counts a response, whose `bytes` include the length prefix.
    pub(super) fn add(&mut self, api: ApiKey, bytes: usize) {
        let count = self.apis.entry(api).or_default();
        count.responses += 1;
        count.bytes += bytes;
    }

    /// Subtracts an earlier copy of these counts.
    pub(super) fn since(mut self, earlier: &Self) -> Self {
        self.apis.retain(|api, count| {
            let earlier = earlier.apis.get(api).copied().unwrap_or_default();
            count.responses -= earlier.responses;
            count.bytes -= earlier.bytes;
            count.responses > 0
        });
        self
    }

    pub(super) fn responses(&self, api: ApiKey) -> usize {
        self.apis.get(&api).map_or(0, |count| count.responses)
    }

    pub(super) fn megabytes(&self) -> f64 {
        self.apis.values().map(|it| it.bytes).sum::<usize>() as f64 / 1e6
    }
}

/// Lists each API's bytes and number of responses, the largest first.
impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut apis = Vec::from_iter(&self.apis);
        apis.sort_by_key(|(_, count)| Reverse(count.bytes));
        let entries = apis.into_iter().map(|(api, count)| {
            let name = api.name().expect("the mock serves only known APIs");
            let size = Unit::Megabytes.format(count.bytes as f64 / 1e6);
            format!("{name} {size} ({})", count.responses)
        });
        f.write_str(&Vec::from_iter(entries).join(", "))
    }
}

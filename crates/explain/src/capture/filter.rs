use std::ops::RangeInclusive;

use klamm_protocol::ApiKey;

use super::Time;
use super::message::Message;
use crate::Direction;

/// Selects messages from a capture. A criterion that is `None` or empty matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The APIs to match.
    pub apis: Vec<ApiKey>,
    /// If set, matches only requests or only responses.
    pub direction: Option<Direction>,
    /// The connection number to match.
    pub connection: Option<usize>,
    /// The client ID to match.
    pub client_id: Option<String>,
    /// The correlation ID to match.
    pub correlation_id: Option<i32>,
    /// Match only error responses and malformed or incomplete messages.
    pub errors_only: bool,
    /// The range of message numbers to match.
    pub numbers: Option<RangeInclusive<u64>>,
    /// The time range to match, in nanoseconds after the first packet.
    pub nanos: Option<RangeInclusive<u64>>,
}

impl Filter {
    /// Whether a partly read message could match the filter once it is complete. Messages are
    /// numbered on completion; `last` is the highest number assigned so far.
    pub(super) fn may_pass(&self, message: &Message, last: u64) -> bool {
        let is_numbered = self
            .numbers
            .as_ref()
            .is_none_or(|range| last < *range.end());
        self.passes_head(message) && is_numbered
    }

    /// Whether a complete message matches. `start` is the time of the first packet.
    pub(super) fn passes(&self, message: &Message, start: Time) -> bool {
        let after = message.time.since(start);
        let is_wrong = !message.errors.is_empty() || message.fault.is_some() || message.missing > 0;
        self.passes_head(message)
            && contains(self.numbers.as_ref(), message.number)
            && contains(self.nanos.as_ref(), after)
            && (!self.errors_only || is_wrong)
            && self
                .client_id
                .as_ref()
                .is_none_or(|id| message.client_id.as_deref() == Some(id))
    }

    fn passes_head(&self, message: &Message) -> bool {
        let is_of_api = message.api.is_some_and(|api| self.apis.contains(&api.key));
        (self.apis.is_empty() || is_of_api)
            && self
                .direction
                .is_none_or(|direction| direction == message.direction())
            && self
                .connection
                .is_none_or(|connection| connection == message.connection)
            && self
                .correlation_id
                .is_none_or(|id| message.correlation_id == Some(id))
    }
}

fn contains(range: Option<&RangeInclusive<u64>>, value: u64) -> bool {
    range.is_none_or(|range| range.contains(&value))
}

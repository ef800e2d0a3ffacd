//! State shared by all connections of a capture.

use std::collections::BTreeMap;

use klamm_protocol::ApiVersion;

use super::filter::Filter;
use super::message::Message;
use super::scan::Plan;
use super::{Event, Time};
use crate::Direction;
use crate::catalog::{is_readable, is_removed, message_schema};

/// The maximum number of bytes retained per message.
const MAX_MESSAGE_BYTES: usize = 128 << 20;
/// The maximum number of bytes retained across all incomplete messages.
const MAX_KEPT_BYTES: usize = 256 << 20;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) plans: Plans,
    filter: Filter,
    keeps_bytes: bool,
    kept_bytes: usize,
    number: u64,
    /// The timestamp of the first packet.
    pub(super) start: Time,
}

impl Shared {
    pub(super) fn new(filter: Filter, keeps_bytes: bool) -> Self {
        Self {
            plans: Plans::default(),
            filter,
            keeps_bytes,
            kept_bytes: 0,
            number: 0,
            start: Time::default(),
        }
    }

    /// The number of complete messages.
    pub(super) fn messages(&self) -> u64 {
        self.number
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Returns an empty buffer for a new message's raw bytes. Returns `None` if raw bytes were not
    /// requested, or if the filter already excludes the message.
    pub(super) fn begin(&self, message: &Message) -> Option<MessageBuffer> {
        let is_kept = self.keeps_bytes && self.filter.may_pass(message, self.number);
        is_kept.then(MessageBuffer::default)
    }

    pub(super) fn keep(&mut self, kept: &mut Option<MessageBuffer>, data: &[u8]) {
        let Some(kept) = kept.as_mut().filter(|kept| !kept.is_closed) else {
            return;
        };
        let room = (MAX_MESSAGE_BYTES - kept.bytes.len()).min(MAX_KEPT_BYTES - self.kept_bytes);
        kept.is_closed = data.len() > room;
        let data = &data[..data.len().min(room)];
        kept.bytes.extend_from_slice(data);
        self.kept_bytes += data.len();
    }

    /// Takes a buffer's bytes and releases its share of the memory budget.
    pub(super) fn release(&mut self, kept: MessageBuffer) -> Vec<u8> {
        self.kept_bytes -= kept.bytes.len();
        kept.bytes
    }

    /// Discards the bytes buffered for data that turned out not to be a response.
    pub(super) fn forget(&mut self, kept: Option<MessageBuffer>) {
        kept.map(|kept| self.release(kept));
    }

    pub(super) fn emit(&self, message: Message, sink: &mut dyn FnMut(Event)) {
        if self.filter.passes(&message, self.start) {
            sink(Event::Message(message));
        }
    }
}

/// The raw bytes of a message that have been buffered so far for later decoding.
#[derive(Debug, Default)]
pub(super) struct MessageBuffer {
    bytes: Vec<u8>,
    /// Whether appending has stopped, because bytes are missing from the capture or the size limit
    /// was reached.
    pub(super) is_closed: bool,
}

/// A cache of scan plans, each compiled on first use. A plan lists the steps that extract the
/// summary fields from one version of a request or response.
#[derive(Debug, Default)]
pub(super) struct Plans {
    plans: Vec<Plan>,
    indices: BTreeMap<(bool, i16, i16), Option<usize>>,
}

impl Plans {
    pub(super) fn get(&self, index: usize) -> &Plan {
        &self.plans[index]
    }

    /// Looks up the plan for scanning a request or response, and returns its index in this cache.
    /// Compiles the plan on first use. Returns `None` for an unknown API or version, or if the
    /// cache is full.
    pub(super) fn find(&mut self, api: ApiVersion, direction: Direction) -> Option<usize> {
        let key = (direction == Direction::Request, api.key.0, api.version);
        if let Some(known) = self.indices.get(&key) {
            return *known;
        }
        // Versions come from untrusted input, so the cache must be bounded.
        const MAX_PLANS: usize = 10_000;
        if self.indices.len() >= MAX_PLANS {
            return None;
        }
        let schema = message_schema(api.key, direction).filter(|_| is_readable(api, direction));
        let header = (
            direction.header_schema(),
            direction.header_version(api.key, api.version),
        );
        let plan = match schema {
            Some(schema) => {
                let valid = schema.valid_versions;
                let version = api.version.clamp(valid.min, valid.max);
                let plan = Plan::new(&[header, (schema, version)]);
                Some(if version == api.version {
                    plan
                } else {
                    plan.of_unknown_version()
                })
            }
            None => is_removed(api).then(|| Plan::header_only(header)),
        };
        let index = plan.map(|plan| {
            self.plans.push(plan);
            self.plans.len() - 1
        });
        self.indices.insert(key, index);
        index
    }
}

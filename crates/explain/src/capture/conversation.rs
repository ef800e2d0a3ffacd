//! Per-connection protocol detection, framing, and matching of responses to requests.

mod frames;
mod guesses;
mod pairing;

use std::collections::VecDeque;

use klamm_protocol::{ApiVersion, SmallString};

use super::head;
use super::message::Message;
use super::scan::Scan;
use super::shared::{MessageBuffer, Shared};
use super::statistics::Counts;
use super::tcp::{Missing, Side};
use super::{Event, Finding, Time, Tokens, What};
use guesses::Guess;

/// The maximum number of in-flight requests tracked per connection.
const MAX_IN_FLIGHT: usize = 10_000;
/// The maximum number of distinct client IDs recorded per connection.
const MAX_CLIENT_IDS: usize = 16;
/// A connection is classified as non-Kafka after this many bytes without a request.
const MAX_UNDECIDED_BYTES: u64 = 4 << 20;

/// The protocol detected on a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Carries {
    /// There is not enough data to identify the protocol.
    #[default]
    Unknown,
    /// The Kafka protocol in plaintext.
    Kafka,
    /// TLS, whose content is not decoded.
    Tls,
    /// Any other protocol.
    Other,
}

/// The Kafka protocol state of one connection.
#[derive(Debug, Default)]
pub(super) struct Conversation {
    /// The connection's number in order of appearance in the capture, starting at 1.
    pub(super) id: usize,
    pub(super) carries: Carries,
    /// Whether only the header of the unfinished first request suggests that this is Kafka.
    is_tentative: bool,
    /// Which side sends the requests, once it is known.
    pub(super) client: Option<Side>,
    incoming: [Incoming; 2],
    waiting: VecDeque<InFlight>,
    tokens: Tokens,
    undecided: u64,
    pub(super) client_ids: Vec<SmallString>,
    pub(super) software: Option<(SmallString, SmallString)>,
    /// The number of complete messages.
    pub(super) messages: u64,
    pub(super) counts: Counts,
    pub(super) totals: Totals,
}

/// Per-connection counts of missing, unmatched and malformed data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Bytes that were sent in packets that are missing from the capture.
    pub lost_bytes: u64,
    /// Bytes truncated by the snap length.
    pub cut_bytes: u64,
    /// Bytes skipped while searching for the next message.
    pub skipped_bytes: u64,
    /// Requests without a response.
    pub unanswered: u64,
    /// Responses without a request.
    pub unmatched: u64,
    /// Messages that do not match their schema.
    pub malformed: u64,
}

/// The state for splitting one direction of a connection into Kafka frames.
#[derive(Debug, Default)]
struct Incoming {
    /// The first bytes of a frame whose kind is not known yet.
    head: [u8; head::REQUEST],
    head_len: usize,
    /// The capture time of the current frame's first byte.
    head_time: Time,
    frame: Option<Frame>,
    scan: Scan,
    /// The number of bytes skipped since the frame boundary was lost; `None` while in sync.
    lost: Option<u64>,
    /// The possible starts of a response. They are tracked only while the position of the next
    /// frame is unknown, for example after missing packets.
    guesses: Vec<Guess>,
}

#[derive(Debug)]
struct Frame {
    /// The number of bytes still expected.
    left: u64,
    message: Message,
    plan: Option<usize>,
    kept: Option<MessageBuffer>,
}

/// An in-flight request.
#[derive(Debug)]
struct InFlight {
    /// The request's API, version and correlation ID. `None` if the client sent a raw SASL token
    /// instead of a request.
    head: Option<(ApiVersion, i32)>,
    sent: Time,
    number: u64,
    client_id: Option<SmallString>,
    /// For an Envelope request, the API and version of the embedded request.
    inner: Option<ApiVersion>,
}

impl Frame {
    /// Records that `len` bytes of this frame are missing from the capture.
    fn missing(&mut self, len: u64) {
        self.message.missing += len;
        self.left -= len;
        if let Some(kept) = &mut self.kept {
            kept.is_closed = true;
        }
    }
}

impl Conversation {
    /// Creates the protocol state of a new connection. `is_whole` is true if the capture includes
    /// the TCP handshake; otherwise the first frame boundary must be searched for.
    pub(super) fn new(id: usize, client: Option<Side>, is_whole: bool) -> Self {
        let mut new = Self {
            id,
            client,
            ..Self::default()
        };
        if !is_whole {
            for incoming in &mut new.incoming {
                incoming.lost = Some(0);
            }
        }
        new
    }

    fn incoming(&mut self, side: Side) -> &mut Incoming {
        &mut self.incoming[side as usize]
    }

    /// Consumes the next in-order bytes from one side.
    pub(super) fn bytes(
        &mut self,
        from: Side,
        mut data: &[u8],
        time: Time,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
    ) {
        if self.carries == Carries::Unknown {
            self.detect_protocol(from, data, shared);
            if self.carries == Carries::Unknown && self.client.is_some_and(|side| side != from) {
                // Data that the server sends before any request cannot be matched.
                self.incoming(from).lost = Some(0);
                return;
            }
        }
        while !data.is_empty() && !matches!(self.carries, Carries::Tls | Carries::Other) {
            if let Some(skipped) = self.incoming(from).lost {
                if self.client.is_some_and(|client| client != from) {
                    data = &data[self.guess(from, data, time, shared, sink)..];
                    continue;
                }
                let found = self.client.and_then(|_| head::find_request(data));
                let Some(at) = found else {
                    self.incoming(from).lost = Some(skipped + data.len() as u64);
                    return;
                };
                self.found(from, skipped + at as u64, time, sink);
                data = &data[at..];
            }
            let used = match self.incoming(from).frame {
                Some(_) => self.body(from, data, time, shared, sink),
                None => self.head(from, data, time, shared, sink),
            };
            data = &data[used..];
        }
    }

    /// Handles bytes of one side's TCP stream that are missing from the capture.
    pub(super) fn missing(
        &mut self,
        from: Side,
        len: u64,
        why: Missing,
        time: Time,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
    ) {
        match why {
            Missing::Lost => self.totals.lost_bytes += len,
            Missing::Cut => self.totals.cut_bytes += len,
        }
        if matches!(self.carries, Carries::Tls | Carries::Other) {
            return;
        }
        if why == Missing::Lost {
            self.report(from, What::Lost { bytes: len }, time, sink);
        }
        let incoming = self.incoming(from);
        let Some(frame) = &mut incoming.frame else {
            // The gap includes part of a size prefix, so the frame boundary is lost.
            incoming.lost.get_or_insert(0);
            incoming.head_len = 0;
            self.missing_in_guesses(from, len, shared);
            return;
        };
        let within = len.min(frame.left);
        frame.missing(within);
        incoming.scan.missing(within);
        if frame.left == 0 {
            self.complete(from, time, shared, sink);
        }
        if len > within {
            self.incoming(from).lost = Some(0);
        }
    }

    /// Reports incomplete frames and unanswered requests at the end of the connection.
    pub(super) fn finish(&mut self, time: Time, shared: &mut Shared, sink: &mut dyn FnMut(Event)) {
        for side in Side::BOTH {
            self.finish_guesses(side, time, shared, sink);
            let incoming = self.incoming(side);
            let there = match (&incoming.frame, incoming.head_len) {
                (Some(frame), _) => Some((frame.message.size - frame.left, frame.message.time)),
                (None, 0) => None,
                (None, len) => Some((len as u64, incoming.head_time)),
            };
            if let Some((bytes, time)) = there.filter(|_| self.carries == Carries::Kafka) {
                self.report(side, What::Ends { bytes }, time, sink);
            }
            if let Some(bytes) = self.incoming(side).lost.filter(|bytes| *bytes > 0)
                && self.carries == Carries::Kafka
            {
                self.totals.skipped_bytes += bytes;
                self.report(side, What::Skipped { bytes }, time, sink);
            }
        }
        self.unanswered(self.waiting.len(), sink);
        self.discard_frames(shared);
    }

    /// Tries to detect the protocol from these bytes.
    fn detect_protocol(&mut self, from: Side, data: &[u8], shared: &mut Shared) {
        self.undecided += data.len() as u64;
        let is_lost = self.incoming(from).lost.is_some();
        let has_request = is_lost
            && match self.client {
                Some(client) => client == from && head::find_request(data).is_some(),
                None => head::identifies_client(data, &mut shared.plans),
            };
        if has_request {
            self.carries = Carries::Kafka;
            self.client = Some(from);
        } else if head::is_tls(data) {
            self.carries = Carries::Tls;
        } else if self.undecided > MAX_UNDECIDED_BYTES {
            self.carries = Carries::Other;
        }
    }

    /// Classifies a connection whose first header was mistaken for a Kafka request.
    fn reject(&mut self, shared: &mut Shared) {
        self.carries = Carries::Other;
        self.waiting.clear();
        self.discard_frames(shared);
    }

    /// Returns the bytes of incomplete frames to the memory budget.
    fn discard_frames(&mut self, shared: &mut Shared) {
        for incoming in &mut self.incoming {
            shared.forget(incoming.frame.take().and_then(|frame| frame.kept));
        }
    }

    fn found(&mut self, from: Side, skipped: u64, time: Time, sink: &mut dyn FnMut(Event)) {
        self.incoming(from).lost = None;
        if skipped > 0 {
            self.totals.skipped_bytes += skipped;
            self.report(from, What::Skipped { bytes: skipped }, time, sink);
        }
    }

    /// Starts resynchronising after an invalid frame header.
    fn lose_sync(&mut self, from: Side, len: usize) {
        self.incoming(from).lost = Some(len as u64);
    }

    fn report(&self, from: Side, what: What, time: Time, sink: &mut dyn FnMut(Event)) {
        let is_from_client = self.client.map(|client| client == from);
        sink(Event::Finding(Finding {
            connection: self.id,
            is_from_client,
            time,
            what,
        }));
    }
}

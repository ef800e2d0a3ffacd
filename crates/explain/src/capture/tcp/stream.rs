use std::collections::BTreeMap;

use super::{MAX_DISTANCE, Side};
use crate::capture::Time;

/// The approximate memory overhead of a buffered segment.
const ENTRY_BYTES: usize = 128;

/// One direction of a connection. Positions are relative to the first sequence number seen.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// A recent sequence number and its position, used to handle wraparound.
    pub(super) anchor: Option<(u32, i64)>,
    /// The position of the next byte to deliver; `None` until the stream's start is known.
    pub(super) next: Option<i64>,
    /// The byte position in the TCP stream at which reassembly started.
    pub(super) start: i64,
    /// Whether the capture includes the start of the stream.
    pub(super) is_whole: bool,
    /// The TCP segments not yet delivered, keyed by byte position in the stream.
    pub(super) held: BTreeMap<i64, Buffered>,
    /// The highest byte position that the sender is known to have reached, judging by its sequence
    /// numbers and the peer's ACKs.
    pub(super) sent_up_to: Option<i64>,
    /// The byte position of the TCP FIN in the stream, if one was seen.
    pub(super) fin: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Buffered {
    pub(super) data: Vec<u8>,
    pub(super) len: u32,
    pub(super) ack: Option<i64>,
    pub(super) time: Time,
    /// The segment's index in capture order.
    pub(super) order: u64,
}

/// The first buffered segment of a stream.
#[derive(Clone, Copy)]
pub(super) struct Front {
    pub(super) side: Side,
    pub(super) next: i64,
    pub(super) position: i64,
    pub(super) order: u64,
    pub(super) ack: Option<i64>,
    pub(super) time: Time,
}

impl Buffered {
    pub(super) fn weight(&self) -> usize {
        self.data.len() + ENTRY_BYTES
    }
}

impl Stream {
    pub(super) fn position(&self, sequence: u32) -> Option<i64> {
        let (number, position) = self.anchor?;
        let distance = sequence.wrapping_sub(number).cast_signed();
        Some(position + i64::from(distance))
    }

    /// Converts a TCP sequence number to a stream position. The first sequence number seen is
    /// assigned position 0.
    pub(super) fn position_or_anchor(&mut self, sequence: u32) -> i64 {
        self.position(sequence).unwrap_or_else(|| {
            self.anchor = Some((sequence, 0));
            0
        })
    }

    /// Records that the sender has reached the TCP sequence number `sequence`, and returns the
    /// corresponding byte position in the stream. Returns `None` if that position is unknown or
    /// outside the maximum TCP window.
    pub(super) fn record_sent(&mut self, sequence: u32) -> Option<i64> {
        let position = self.position(sequence)?;
        let is_near = |next: i64| (position - next).abs() <= MAX_DISTANCE;
        if !self.next.is_none_or(is_near) {
            return None;
        }
        self.sent_up_to = self.sent_up_to.max(Some(position));
        Some(position)
    }

    pub(super) fn advance_to(&mut self, position: i64) {
        if let (Some((number, old)), Some(_)) = (self.anchor, self.next) {
            // Positions differ by less than one window, so the cast is safe.
            let distance = (position - old) as u32;
            self.anchor = Some((number.wrapping_add(distance), position));
        }
        self.next = Some(position);
    }

    pub(super) fn begin(&mut self, position: i64, is_whole: bool) {
        self.next = Some(position);
        self.start = position;
        self.is_whole = is_whole;
    }

    /// Whether all data up to `ack` has been delivered.
    pub(super) fn has_reached(&self, ack: Option<i64>) -> bool {
        match (ack, self.next) {
            (None, _) => true,
            // The stream has not started: wait only if it has buffered segments.
            (Some(_), None) => self.held.is_empty(),
            // FIN consumes a sequence number.
            (Some(ack), Some(next)) if self.fin == Some(next) => ack - next <= 1,
            (Some(ack), Some(next)) => ack <= next || ack - next > MAX_DISTANCE,
        }
    }
}

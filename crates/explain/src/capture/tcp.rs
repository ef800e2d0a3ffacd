//! TCP stream reassembly.
//!
//! A segment is delivered when it is next in its stream and the data that it acknowledges has been
//! delivered. A response therefore never precedes its request, whatever the packet order. Missing
//! bytes are reported as lost when the buffer limit or the end of the capture is reached.

mod stream;

use super::Time;
use super::packet::Segment;
use stream::{Buffered, Front, Stream};

/// The limit for out-of-order bytes buffered per connection.
const MAX_HELD_BYTES: usize = 4 << 20;
/// The limit for out-of-order segments buffered per connection.
const MAX_HELD_SEGMENTS: usize = 4096;
/// The number of segments to buffer when the capture lacks a stream's SYN. Reassembly then starts
/// at the lowest buffered sequence number.
const SEGMENTS_TO_BEGIN: usize = 8;
/// The maximum TCP window. Segments further from the current position are ignored.
const MAX_DISTANCE: i64 = 1 << 30;

/// One of the two ends of a connection. `A` has the lower socket address; either may be the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    A,
    B,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::A, Self::B];

    pub(super) fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }
}

/// The reason why bytes of a TCP stream are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    /// The packets are missing from the capture.
    Lost,
    /// The packet was truncated by the snap length.
    Cut,
}

/// A consumer of reassembled streams.
pub(super) trait Receive {
    /// Receives the next in-order bytes from one side.
    fn bytes(&mut self, from: Side, data: &[u8], time: Time);
    /// Handles bytes of one side's TCP stream that are missing from the capture.
    fn missing(&mut self, from: Side, len: u64, why: Missing, time: Time);
}

/// The reassembly state of one TCP connection.
#[derive(Debug, Default)]
pub(super) struct Flow {
    streams: [Stream; 2],
    held_bytes: usize,
    held_segments: usize,
    order: u64,
    /// The number of duplicate segments.
    pub(super) repeated: u64,
    /// The number of segments with out-of-range sequence numbers.
    pub(super) strays: u64,
}

impl Flow {
    fn stream(&mut self, side: Side) -> &mut Stream {
        &mut self.streams[side as usize]
    }

    /// Whether a SYN opens a new connection between the same addresses.
    pub(super) fn is_another(&self, from: Side, segment: &Segment<'_>) -> bool {
        let stream = &self.streams[from as usize];
        let position = stream.position(segment.sequence.wrapping_add(1));
        match position.zip(stream.next) {
            _ if !segment.syn => false,
            // A SYN at or just before the stream's start is reordered or retransmitted.
            Some((position, _)) if stream.is_whole => position != stream.start,
            Some((position, _)) => !(stream.start - 65_536..=stream.start).contains(&position),
            None => false,
        }
    }

    /// Delivers a TCP segment to `receiver`, or buffers it if it is out of order. `room` is the
    /// number of bytes available for buffering: the global limit minus what other connections use.
    pub(super) fn segment(
        &mut self,
        from: Side,
        segment: &Segment<'_>,
        time: Time,
        room: usize,
        receiver: &mut impl Receive,
    ) {
        self.order += 1;
        let ack = segment.ack;
        let ack = ack.and_then(|ack| self.stream(from.other()).record_sent(ack));
        let stream = self.stream(from);
        let mut sequence = segment.sequence;
        if segment.syn {
            // SYN consumes a sequence number.
            sequence = sequence.wrapping_add(1);
            let position = stream.position_or_anchor(sequence);
            if stream.next.is_none() {
                stream.begin(position, true);
            }
        }
        let is_empty = segment.len == 0;
        if segment.fin && (stream.anchor.is_some() || !is_empty) {
            let end = stream.position_or_anchor(sequence) + i64::from(segment.len);
            stream.fin = Some(end);
        }
        if is_empty {
            // A pure ACK still reveals how much its sender has sent.
            if segment.ack.is_some() && !segment.fin {
                stream.record_sent(sequence);
            }
            // A late SYN can unblock buffered segments.
            if self.held_segments > 0 {
                self.advance(receiver);
            }
            return;
        }
        let position = stream.position_or_anchor(sequence);
        let end = position + i64::from(segment.len);
        if let Some(next) = stream.next {
            if end <= next {
                self.repeated += 1;
                return;
            }
            if position - next > MAX_DISTANCE {
                self.strays += 1;
                return;
            }
            let is_next = position <= next && stream.held.is_empty();
            if is_next && self.streams[from.other() as usize].has_reached(ack) {
                self.deliver(
                    from,
                    next - position,
                    segment.data,
                    segment.len,
                    time,
                    receiver,
                );
                if self.held_segments > 0 {
                    self.advance(receiver);
                }
                return;
            }
        }
        self.hold(
            from,
            position,
            Buffered {
                data: segment.data.to_vec(),
                len: segment.len,
                ack,
                time,
                order: self.order,
            },
        );
        self.advance(receiver);
        while self.held_bytes > MAX_HELD_BYTES.min(room) || self.held_segments > MAX_HELD_SEGMENTS {
            self.skip_gap(receiver);
        }
    }

    /// The number of buffered out-of-order bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Delivers all buffered segments at the end of the connection.
    pub(super) fn finish(&mut self, time: Time, receiver: &mut impl Receive) {
        while self.held_segments > 0 {
            self.skip_gap(receiver);
        }
        for side in Side::BOTH {
            let stream = self.stream(side);
            let Some(next) = stream.next else { continue };
            // FIN consumes a sequence number, so a difference of one is not a gap.
            let sent_up_to = stream.sent_up_to.filter(|sent_up_to| sent_up_to - next > 1);
            let end = stream.fin.or(sent_up_to).map_or(next, |end| end.max(next));
            if end > next && end - next <= MAX_DISTANCE {
                stream.advance_to(end);
                let len = end.abs_diff(next);
                receiver.missing(side, len, Missing::Lost, time);
            }
        }
    }

    fn hold(&mut self, side: Side, position: i64, held: Buffered) {
        let stream = &mut self.streams[side as usize];
        match stream.held.get(&position) {
            Some(other) if other.len >= held.len && other.data.len() >= held.data.len() => {
                self.repeated += 1;
                return;
            }
            _ => {}
        }
        self.held_bytes += held.weight();
        self.held_segments += 1;
        if let Some(shorter) = stream.held.insert(position, held) {
            self.repeated += 1;
            self.let_go(&shorter);
        }
        let waiting = self.streams.iter().map(|stream| stream.held.len());
        if waiting.sum::<usize>() >= SEGMENTS_TO_BEGIN {
            self.begin();
        }
    }

    fn let_go(&mut self, held: &Buffered) {
        self.held_bytes -= held.weight();
        self.held_segments -= 1;
    }

    /// Starts reassembly for each direction whose SYN was not captured, beginning at the lowest
    /// buffered sequence number. Returns whether any direction was started.
    fn begin(&mut self) -> bool {
        let mut has_begun = false;
        for stream in &mut self.streams {
            if stream.next.is_none()
                && let Some((&position, _)) = stream.held.first_key_value()
            {
                stream.begin(position, false);
                has_begun = true;
            }
        }
        has_begun
    }

    /// Passes to `receiver` every buffered TCP segment that is no longer waiting for earlier data.
    fn advance(&mut self, receiver: &mut impl Receive) {
        loop {
            let mut is_done = true;
            for side in Side::BOTH {
                while self.advance_one(side, receiver) {
                    is_done = false;
                }
            }
            if is_done {
                return;
            }
        }
    }

    fn advance_one(&mut self, side: Side, receiver: &mut impl Receive) -> bool {
        let stream = &self.streams[side as usize];
        let Some((next, (&position, held))) = stream.next.zip(stream.held.first_key_value()) else {
            return false;
        };
        let end = position + i64::from(held.len);
        if position > next
            || !self.streams[side.other() as usize].has_reached(held.ack) && end > next
        {
            return false;
        }
        let Some((_, held)) = self.stream(side).held.pop_first() else {
            return false;
        };
        self.let_go(&held);
        if end <= next {
            self.repeated += 1;
        } else {
            self.deliver(
                side,
                next - position,
                &held.data,
                held.len,
                held.time,
                receiver,
            );
        }
        true
    }

    /// Passes a segment's payload to `receiver`, except for the first `known` bytes, which were
    /// already delivered.
    fn deliver(
        &mut self,
        side: Side,
        known: i64,
        data: &[u8],
        len: u32,
        time: Time,
        receiver: &mut impl Receive,
    ) {
        let known = usize::try_from(known).unwrap_or(0);
        let stream = self.stream(side);
        let next = stream.next.unwrap_or(stream.start);
        let new = len as usize - known;
        stream.advance_to(next + new as i64);
        let data = data.get(known..).unwrap_or_default();
        let data = &data[..data.len().min(new)];
        if !data.is_empty() {
            receiver.bytes(side, data, time);
        }
        if data.len() < new {
            let cut = (new - data.len()) as u64;
            receiver.missing(side, cut, Missing::Cut, time);
        }
    }

    /// Stops waiting for one range of missing bytes and reports it as lost, so that reassembly
    /// continues.
    fn skip_gap(&mut self, receiver: &mut impl Receive) {
        if !self.begin() {
            self.skip(receiver);
        }
        self.advance(receiver);
    }

    fn skip(&mut self, receiver: &mut impl Receive) {
        let mut fronts: Vec<Front> = Vec::with_capacity(2);
        for side in Side::BOTH {
            let stream = self.stream(side);
            if let Some((next, (&position, held))) = stream.next.zip(stream.held.first_key_value())
            {
                fronts.push(Front {
                    side,
                    next,
                    position,
                    order: held.order,
                    ack: held.ack,
                    time: held.time,
                });
            }
        }
        fronts.sort_by_key(|front| front.order);
        let Some(earliest) = fronts.first().copied() else {
            return;
        };
        // An in-order segment that is blocked on its ACK indicates a gap in the other stream.
        let (blocked, waiting): (Vec<Front>, Vec<Front>) = fronts
            .iter()
            .partition(|front| front.position <= front.next);
        match (blocked.as_slice(), waiting.first()) {
            ([one], front) => {
                let other = one.side.other();
                let until = one
                    .ack
                    .into_iter()
                    .chain(front.map(|front| front.position))
                    .min();
                let Stream { next, fin, .. } = *self.stream(other);
                // The ACK of a FIN is one past the last data byte.
                let until = until.map(|until| match fin {
                    Some(fin) if until == fin + 1 => fin,
                    _ => until,
                });
                if let Some((until, next)) = until.zip(next).filter(|(until, next)| until > next) {
                    if front.is_none() && fin.is_none() && until - next == 1 {
                        // The missing sequence number is a FIN that was not captured.
                        self.stream(other).fin = Some(next);
                        return;
                    }
                    return self.lose(other, next, until, one.time, receiver);
                }
            }
            ([], Some(_)) => {
                let Front {
                    side,
                    next,
                    position,
                    ..
                } = earliest;
                return self.lose(side, next, position, earliest.time, receiver);
            }
            _ => {}
        }
        // Both streams are blocked on each other, which valid TCP cannot cause.
        if let Some((position, held)) = self.stream(earliest.side).held.pop_first() {
            self.let_go(&held);
            let known = earliest.next - position;
            self.deliver(
                earliest.side,
                known,
                &held.data,
                held.len,
                held.time,
                receiver,
            );
        }
    }

    fn lose(&mut self, side: Side, next: i64, until: i64, time: Time, receiver: &mut impl Receive) {
        self.stream(side).advance_to(until);
        receiver.missing(side, until.abs_diff(next), Missing::Lost, time);
    }
}

//! Assigns each packet to its TCP connection, and limits the memory of all connections.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use super::connection::Connection;
use super::conversation::Carries;
use super::file::Packet;
use super::packet::{self, Parsed, Segment};
use super::shared::Shared;
use super::summary::{ConnectionSummary, Summary};
use super::tcp::Side;
use super::{Event, Options, Time};

/// The maximum number of connections that are open at once.
pub const MAX_OPEN_CONNECTIONS: usize = 50_000;
/// The maximum number of summaries that are kept of connections that are no longer tracked.
const MAX_RETIRED_SUMMARIES: usize = 50_000;
/// The limit for out-of-order data buffered across all connections.
const MAX_HELD_BYTES: usize = 128 << 20;

/// A sorted pair of socket addresses.
pub(super) type Ends = (SocketAddr, SocketAddr);

/// The state of all TCP connections in a capture. It is separate from the file reader, so that it
/// can be mutated while a packet borrows the reader's buffer.
#[derive(Debug)]
pub(super) struct Connections {
    port: Option<u16>,
    /// A closed connection keeps its slot until a new one needs it, because its last packets may
    /// be repeated or reordered.
    slots: Vec<Connection>,
    slot_by_ends: BTreeMap<Ends, usize>,
    /// The slots of the closed connections, by connection number.
    closed: BTreeMap<usize, usize>,
    /// The addresses and slot of the previous TCP segment, cached to avoid a lookup.
    last: Option<(Ends, usize)>,
    /// The number of connections so far.
    count: usize,
    shared: Shared,
    /// Has only the connections that have lost their slots.
    summary: Summary,
    held_bytes: usize,
}

impl Connections {
    pub(super) fn new(options: Options) -> Self {
        Self {
            port: options.port,
            slots: Vec::new(),
            slot_by_ends: BTreeMap::new(),
            closed: BTreeMap::new(),
            last: None,
            count: 0,
            shared: Shared::new(options.filter, options.keeps_bytes),
            summary: Summary::default(),
            held_bytes: 0,
        }
    }

    pub(super) fn packet(&mut self, packet: &Packet<'_>, sink: &mut dyn FnMut(Event)) {
        let (packets, time) = (&mut self.summary.packets, packet.time);
        packets.all += 1;
        if packets.first.is_none() {
            packets.first = Some(time);
            self.shared.start = time;
            sink(Event::Start(time));
        }
        packets.last = packets.last.max(Some(time));

        match packet::parse(packet) {
            Parsed::Tcp(segment) => {
                packets.tcp += 1;
                self.segment(&segment, time, sink);
            }
            Parsed::Fragment => packets.fragments += 1,
            Parsed::Cut => packets.cut += 1,
            Parsed::Other => packets.other += 1,
            Parsed::UnknownLink => {
                packets.unknown_link.get_or_insert(packet.link_type);
                packets.on_unknown_link += 1;
            }
        }
    }

    pub(super) fn finish(mut self, dropped: u64, sink: &mut dyn FnMut(Event)) -> Summary {
        let end = self.summary.packets.last.unwrap_or_default();
        let mut remaining = std::mem::take(&mut self.slots);
        remaining.sort_by_cached_key(Connection::number);
        for connection in remaining {
            let summary = self.summarize(connection, end, sink);
            self.summary.connections.push(summary);
        }

        let mut summary = self.summary;
        summary.packets.dropped = dropped;
        summary.messages = self.shared.messages();
        summary
            .connections
            .sort_by_cached_key(|connection| connection.number);
        summary
    }

    fn segment(&mut self, segment: &Segment<'_>, time: Time, sink: &mut dyn FnMut(Event)) {
        let (source, destination) = (segment.source, segment.destination);
        if let Some(port) = self.port
            && source.port() != port
            && destination.port() != port
        {
            self.summary.packets.filtered += 1;
            return;
        }

        let (from, ends) = if source <= destination {
            (Side::A, (source, destination))
        } else {
            (Side::B, (destination, source))
        };
        let known = match self.last {
            Some((last, slot)) if last == ends => Some(slot),
            _ => self.slot_by_ends.get(&ends).copied(),
        };
        let slot = match known.filter(|&slot| !self.slots[slot].is_another(from, segment)) {
            Some(slot) => slot,
            None if segment.reset && segment.len == 0 => {
                self.summary.packets.unrecognized += 1;
                return;
            }
            None => {
                let Some(slot) = known.or_else(|| self.available_slot()) else {
                    self.summary.packets.too_many += 1;
                    return;
                };
                let connection = self.open(ends, from, segment, time);
                self.occupy(slot, connection, time, sink);
                slot
            }
        };
        self.last = Some((ends, slot));

        let connection = &mut self.slots[slot];
        let before = connection.held_bytes();
        let room = MAX_HELD_BYTES.saturating_sub(self.held_bytes - before);
        connection.segment(from, segment, time, room, &mut self.shared, sink);
        self.held_bytes = self.held_bytes - before + connection.held_bytes();

        if connection.is_closed() {
            self.closed.insert(connection.number(), slot);
        } else if !self.closed.is_empty() && connection.is_half_closed() {
            // The first packet of the other direction may follow a FIN.
            self.closed.remove(&connection.number());
        }
    }

    /// An unused slot, or else that of the oldest closed connection.
    fn available_slot(&self) -> Option<usize> {
        match self.slots.len() {
            unused @ ..MAX_OPEN_CONNECTIONS => Some(unused),
            _ => self.closed.values().next().copied(),
        }
    }

    fn open(&mut self, ends: Ends, from: Side, segment: &Segment<'_>, time: Time) -> Connection {
        let client = match self.port {
            Some(port) if ends.1.port() == port => Some(Side::A),
            Some(_) => Some(Side::B),
            None if segment.syn && segment.ack.is_none() => Some(from),
            None if segment.syn => Some(from.other()),
            None => None,
        };

        self.count += 1;
        Connection::new(self.count, ends, client, segment.syn, time)
    }

    /// Puts a new connection in a slot, and finishes the previous one there.
    fn occupy(
        &mut self,
        slot: usize,
        connection: Connection,
        time: Time,
        sink: &mut dyn FnMut(Event),
    ) {
        let ends = connection.ends;
        match self.slots.get_mut(slot) {
            Some(occupant) => {
                let previous = std::mem::replace(occupant, connection);
                self.retire(previous, time, sink);
            }
            None => self.slots.push(connection),
        }
        self.slot_by_ends.insert(ends, slot);
    }

    fn retire(&mut self, connection: Connection, time: Time, sink: &mut dyn FnMut(Event)) {
        self.slot_by_ends.remove(&connection.ends);
        self.closed.remove(&connection.number());

        let summary = self.summarize(connection, time, sink);
        if self.summary.connections.len() < MAX_RETIRED_SUMMARIES {
            self.summary.connections.push(summary);
        } else {
            self.summary.unlisted.connections += 1;
            self.summary.unlisted.damaged += usize::from(!summary.is_sound());
        }
    }

    /// Finishes a connection, and counts its packets by what it carries.
    fn summarize(
        &mut self,
        connection: Connection,
        time: Time,
        sink: &mut dyn FnMut(Event),
    ) -> ConnectionSummary {
        self.held_bytes -= connection.held_bytes();
        let count = connection.packets;
        let summary = connection.finish(time, &mut self.shared, sink);

        let packets = &mut self.summary.packets;
        match summary.carries {
            Carries::Kafka => {}
            Carries::Tls => packets.tls += count,
            Carries::Other => packets.other_protocol += count,
            Carries::Unknown => packets.unrecognized += count,
        }
        summary
    }
}

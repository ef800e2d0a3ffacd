//! Extracts Kafka messages from pcap and pcapng files, which may be gzipped.
//!
//! [`Capture`] consumes a file in chunks and emits [`Event`]s for messages and for missing data.
//! [`Capture::finish`] returns the summary. Data passes through these layers: file blocks, packets,
//! TCP streams, frames, request/response pairs. Every layer has limits, so memory use does not
//! depend on the file size. Summaries use a fast scanner instead of the full decoder.
//!
//! `pcap-parser` parses the file's blocks, and `etherparse` the network headers. The readers of
//! `pcap-parser` pull their input, so this crate splits the pushed chunks into blocks itself.

mod connection;
mod conversation;
mod file;
mod filter;
mod gzip;
mod head;
mod message;
mod packet;
mod scan;
mod shared;
mod statistics;
mod summary;
mod tcp;
mod tokens;

use core::net::SocketAddr;
use std::collections::BTreeMap;

pub(crate) use head::RequestHead;
pub(crate) use packet::sniff_tcp;
pub(crate) use tokens::Tokens;

pub use conversation::{Carries, Totals};
pub use file::FileError;
pub use filter::Filter;
pub use message::{Fault, Finding, Kind, Message, What};
pub use statistics::{ApiCounts, Counts, Latency};
pub use summary::{ConnectionSummary, Packets, Summary};

use connection::Connection;
use file::File;
use gzip::Compression;
use packet::{Parsed, Segment};
use shared::Shared;
use tcp::Side;

/// The maximum number of tracked connections.
const MAX_CONNECTIONS: usize = 50_000;
/// The limit for out-of-order data buffered across all connections.
const MAX_HELD_BYTES: usize = 128 << 20;

/// A packet capture timestamp, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// The nanoseconds elapsed since `earlier`, saturating at 0.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// An event emitted while reading a capture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The first packet was read; this is its timestamp.
    Start(Time),
    /// A request, response or SASL token was read to its end and matches the filter.
    Message(Message),
    /// An anomaly, such as missing or malformed data.
    Finding(Finding),
}

/// Options for reading a capture.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// If set, only connections to this server port are read.
    pub port: Option<u16>,
    /// Selects the messages to emit.
    pub filter: Filter,
    /// Whether emitted messages include their raw bytes.
    pub keeps_bytes: bool,
}

/// A streaming capture reader. Call [`Capture::push`] for each chunk, then [`Capture::finish`].
#[derive(Debug)]
pub struct Capture {
    compression: Compression,
    file: File,
    rest: Connections,
}

/// The state of all TCP connections in a capture. It is separate from the file reader, so that it
/// can be mutated while a packet borrows the reader's buffer.
#[derive(Debug)]
struct Connections {
    port: Option<u16>,
    connections: Vec<Connection>,
    /// Maps a sorted pair of socket addresses to the latest connection between them, as an index
    /// into `connections`.
    latest: BTreeMap<(SocketAddr, SocketAddr), usize>,
    /// The addresses and connection index of the previous TCP segment, cached to avoid a lookup.
    last: Option<((SocketAddr, SocketAddr), usize)>,
    shared: Shared,
    packets: Packets,
    held_bytes: usize,
}

impl Capture {
    /// Creates a reader at the start of a file.
    pub fn new(options: Options) -> Self {
        Self {
            compression: Compression::default(),
            file: File::default(),
            rest: Connections {
                port: options.port,
                connections: Vec::new(),
                latest: BTreeMap::new(),
                last: None,
                shared: Shared::new(options.filter, options.keeps_bytes),
                packets: Packets::default(),
                held_bytes: 0,
            },
        }
    }

    /// Consumes the next chunk of the file. Reading cannot continue after an error.
    pub fn push(&mut self, bytes: &[u8], mut sink: impl FnMut(Event)) -> Result<(), FileError> {
        self.take(bytes, &mut sink)
    }

    /// Parses the next chunk of the capture file.
    ///
    /// This hot path is split out of `push` to keep it non-generic. Generic code would be compiled
    /// at the calling crate's optimisation level instead of this crate's.
    fn take(&mut self, bytes: &[u8], sink: &mut dyn FnMut(Event)) -> Result<(), FileError> {
        let Self {
            compression,
            file,
            rest,
        } = self;
        compression.push(bytes, &mut |content| {
            file.push(content, &mut |packet| rest.packet(&packet, sink))
        })
    }

    /// Processes any buffered data and returns the capture's summary. Set `is_whole` if the entire
    /// file was pushed; a truncated file is then reported as an error.
    pub fn finish(
        self,
        is_whole: bool,
        mut sink: impl FnMut(Event),
    ) -> (Summary, Result<(), FileError>) {
        let Self {
            mut compression,
            file,
            rest,
        } = self;
        let end = match is_whole {
            true => compression.finish().and(file.finish()),
            false => Ok(()),
        };
        (rest.finish(file.dropped, &mut sink), end)
    }
}

impl Connections {
    fn packet(&mut self, packet: &file::Packet<'_>, sink: &mut dyn FnMut(Event)) {
        let (packets, time) = (&mut self.packets, packet.time);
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
                packets.other += 1;
            }
        }
    }

    fn segment(&mut self, segment: &Segment<'_>, time: Time, sink: &mut dyn FnMut(Event)) {
        let (source, destination) = (segment.source, segment.destination);
        if let Some(port) = self.port
            && source.port() != port
            && destination.port() != port
        {
            self.packets.filtered += 1;
            return;
        }
        let from = if source <= destination {
            Side::A
        } else {
            Side::B
        };
        let ends = match from {
            Side::A => (source, destination),
            Side::B => (destination, source),
        };
        let known = match self.last {
            Some((last, index)) if last == ends => Some(index),
            _ => self.latest.get(&ends).copied(),
        };
        let known = known.filter(|index| !self.connections[*index].is_another(from, segment));
        let index = match known {
            Some(index) => index,
            None if segment.reset && segment.len == 0 => return,
            None => {
                let Some(index) = self.open(ends, from, segment, time, sink) else {
                    return;
                };
                index
            }
        };
        self.last = Some((ends, index));
        let connection = &mut self.connections[index];
        let before = connection.held_bytes();
        let room = MAX_HELD_BYTES.saturating_sub(self.held_bytes - before);
        connection.segment(from, segment, time, room, &mut self.shared, sink);
        self.held_bytes = self.held_bytes - before + connection.held_bytes();
    }

    /// Starts tracking a connection, and finishes any previous one between the same addresses.
    /// Returns the new connection's index, or `None` if the connection limit is reached.
    fn open(
        &mut self,
        ends: (SocketAddr, SocketAddr),
        from: Side,
        segment: &Segment<'_>,
        time: Time,
        sink: &mut dyn FnMut(Event),
    ) -> Option<usize> {
        if let Some(index) = self.latest.get(&ends) {
            let connection = &mut self.connections[*index];
            self.held_bytes -= connection.held_bytes();
            connection.finish(time, &mut self.shared, sink);
        }
        let index = self.connections.len();
        if index >= MAX_CONNECTIONS {
            self.packets.too_many += 1;
            return None;
        }
        let client = match self.port {
            Some(port) if ends.1.port() == port => Some(Side::A),
            Some(_) => Some(Side::B),
            None if segment.syn && segment.ack.is_none() => Some(from),
            None if segment.syn => Some(from.other()),
            None => None,
        };
        let connection = Connection::new(index + 1, ends, client, segment.syn, time);
        self.connections.push(connection);
        self.latest.insert(ends, index);
        Some(index)
    }

    fn finish(mut self, dropped: u64, sink: &mut dyn FnMut(Event)) -> Summary {
        self.packets.dropped = dropped;
        let end = self.packets.last.unwrap_or_default();
        for connection in &mut self.connections {
            connection.finish(end, &mut self.shared, sink);
        }
        Summary {
            packets: self.packets,
            messages: self.shared.messages(),
            connections: self
                .connections
                .into_iter()
                .map(Connection::into_summary)
                .collect(),
        }
    }
}

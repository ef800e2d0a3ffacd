//! Extracts Kafka messages from pcap and pcapng files, which may be gzipped.
//!
//! [`Capture`] consumes a file in chunks and emits [`Event`]s for messages and for missing data.
//! [`Capture::finish`] returns the summary. Data passes through these layers: file blocks, packets,
//! TCP streams, frames, request/response pairs. Every layer has limits, so memory use does not
//! depend on the file size. Summaries use a fast scanner instead of the full decoder.
//!
//! `pcap-parser` parses the file's blocks, and `etherparse` the network headers. The readers of
//! `pcap-parser` pull their input, so this crate splits the pushed chunks into blocks itself.
//!
//! A connection counts as open until it is reset, or until each captured direction has sent a FIN.
//! The summary lists up to 100,000 connections. Further closed ones are only decoded and counted.
//!
//! A packet that was captured both inside and outside a tunnel counts once. A connection whose
//! first request has a removed version and no client ID looks like another protocol, and is listed
//! as one.

mod connection;
mod connections;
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

pub(crate) use head::RequestHead;
pub(crate) use packet::sniff_tcp;
pub(crate) use tokens::Tokens;

pub use connections::MAX_OPEN_CONNECTIONS;
pub use conversation::{Carries, Totals};
pub use file::FileError;
pub use filter::Filter;
pub use message::{Fault, Finding, Kind, Message, What};
pub use statistics::{ApiCounts, Counts, Latency};
pub use summary::{ConnectionSummary, Packets, Summary, Unlisted};

use connections::Connections;
use file::File;
use gzip::Compression;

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

impl Capture {
    /// Creates a reader at the start of a file.
    pub fn new(options: Options) -> Self {
        Self {
            compression: Compression::default(),
            file: File::default(),
            rest: Connections::new(options),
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

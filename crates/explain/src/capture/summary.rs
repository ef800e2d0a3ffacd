use core::net::SocketAddr;

use klamm_protocol::SmallString;

use super::Time;
use super::conversation::{Carries, Totals};
use super::message::Finding;
use super::statistics::Counts;

/// Statistics for a whole capture.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Packet counts.
    pub packets: Packets,
    /// The number of Kafka messages.
    pub messages: u64,
    /// The connections, in order of first appearance.
    pub connections: Vec<ConnectionSummary>,
}

/// The packet counts and time range of a capture.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Packets {
    /// The total number of packets.
    pub all: u64,
    /// TCP packets.
    pub tcp: u64,
    /// IP fragments, which are not reassembled.
    pub fragments: u64,
    /// Packets truncated within their headers.
    pub cut: u64,
    /// Packets that are not TCP, or that have an unsupported link type.
    pub other: u64,
    /// The pcap `LINKTYPE_` value of the first packet with an unsupported link type, if any.
    pub unknown_link: Option<u32>,
    /// Packets excluded by the port filter.
    pub filtered: u64,
    /// Packets ignored because the maximum number of tracked connections was reached.
    pub too_many: u64,
    /// Packets that the capture tool reported as dropped.
    pub dropped: u64,
    /// The timestamp of the first packet.
    pub first: Option<Time>,
    /// The timestamp of the last packet.
    pub last: Option<Time>,
}

/// Statistics for one TCP connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSummary {
    /// The connection number, starting at 1.
    pub number: usize,
    /// The client's address.
    pub client: SocketAddr,
    /// The server's address.
    pub server: SocketAddr,
    /// The detected protocol.
    pub carries: Carries,
    /// The captured TCP payload bytes from the client, excluding retransmissions.
    pub client_bytes: u64,
    /// The captured TCP payload bytes from the server, excluding retransmissions.
    pub server_bytes: u64,
    /// The timestamp of the first packet.
    pub first: Time,
    /// The timestamp of the last packet.
    pub last: Time,
    /// Up to 16 distinct client IDs from the connection's requests.
    pub client_ids: Vec<SmallString>,
    /// The name and version of the client's software, from ApiVersions.
    pub software: Option<(SmallString, SmallString)>,
    /// Request and response statistics for each API.
    pub counts: Counts,
    /// Counts of missing, unmatched and malformed data.
    pub totals: Totals,
    /// The number of duplicate TCP segments, such as retransmissions.
    pub repeated_segments: u64,
    /// The number of TCP segments ignored because their sequence numbers were out of range.
    pub stray_segments: u64,
    /// The connection's first 20 anomalies, such as missing or malformed data. If all of those are
    /// notices, the first later error replaces the last one.
    pub findings: Vec<Finding>,
    /// The number of further anomalies that were only counted, because the `findings` list was
    /// full.
    pub more_findings: u64,
}

impl Summary {
    /// Whether all Kafka connections are free of missing and malformed data.
    pub fn is_sound(&self) -> bool {
        let mut connections = self.connections.iter();
        connections.all(|connection| {
            connection.carries != Carries::Kafka
                || connection.totals.lost_bytes == 0
                    && !connection.findings.iter().any(Finding::is_bad)
        })
    }
}

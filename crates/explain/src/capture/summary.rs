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
    /// The connections that `connections` has no room for.
    pub unlisted: Unlisted,
}

/// Closed connections that were decoded, but whose statistics were not kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unlisted {
    /// The number of connections.
    pub connections: usize,
    /// The number of them that have missing or malformed Kafka data.
    pub damaged: usize,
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
    /// Packets that are not TCP, which includes unsupported tunnels.
    pub other: u64,
    /// Packets that have an unsupported link type.
    pub on_unknown_link: u64,
    /// The pcap `LINKTYPE_` value of the first packet with an unsupported link type, if any.
    pub unknown_link: Option<u32>,
    /// Packets excluded by the port filter.
    pub filtered: u64,
    /// Packets ignored because the maximum number of open connections was reached.
    pub too_many: u64,
    /// Packets of TLS connections.
    pub tls: u64,
    /// Packets of connections that carry another protocol.
    pub other_protocol: u64,
    /// Packets of connections whose protocol is unknown, for example because they have no data.
    pub unrecognized: u64,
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
    /// Whether the capture has a Kafka message, no connection was ignored, and all Kafka
    /// connections are free of missing and malformed data.
    pub fn is_sound(&self) -> bool {
        self.messages > 0
            && self.packets.too_many == 0
            && self.unlisted.damaged == 0
            && self.connections.iter().all(ConnectionSummary::is_sound)
    }

    /// The number of connections, including the unlisted ones.
    pub fn connection_count(&self) -> usize {
        self.connections.len() + self.unlisted.connections
    }
}

impl ConnectionSummary {
    pub(super) fn is_sound(&self) -> bool {
        let is_damaged = self.totals.lost_bytes > 0 || self.findings.iter().any(Finding::is_bad);
        self.carries != Carries::Kafka || !is_damaged
    }
}

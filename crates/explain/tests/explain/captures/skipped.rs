//! Captures of which a part, or everything, is not decoded.

use klamm_explain::capture::{MAX_OPEN_CONNECTIONS, Unlisted};
use klamm_explain::{html, text};
use klamm_protocol::ApiKey;

use super::build::{
    ACK, Connection, FIN, RST, SYN, Segment, add_packet, conversations, latest, pcap, pcap_header,
};
use super::read;

#[test]
fn capture_without_kafka_is_not_sound_and_counts_each_packet_by_cause() {
    let mut segments = Vec::new();
    let payloads = [&b"\x16\x03\x01\x02\x00"[..], b"GET / HTTP/1.1\r\n", b""];
    for (port, payload) in (40_000..).zip(payloads) {
        let mut connection = Connection::open(port, [1, 2]);
        connection.send(true, payload, 1_448);
        segments.extend(connection.segments);
    }
    let mut file = pcap(&segments);
    let mut gre = segments[0].ethernet();
    gre[23] = 47;
    add_packet(&mut file, 100, &gre);
    add_packet(&mut file, 100, &gre[..20]);

    let summary = read(&file).summary;
    let page = html::decoded(file.into(), &html::Ask::default());

    assert!(!summary.is_sound());
    assert_eq!(
        text::skipped_packets(&summary.packets),
        "TLS: 3 packets; another protocol over TCP: 3 packets; TCP without a recognisable \
         request: 2 packets; not TCP, or an unsupported tunnel: 1 packet; truncated headers: 1 \
         packet"
    );
    assert!(!page.is_sound);
    assert!(page.html.contains("no Kafka message (TLS: 3 packets;"));
    assert!(!read(&pcap_header(1)).summary.is_sound());
}

/// Adds connections from other hosts, on which the client sends packets with these flags.
fn add_connections(file: &mut Vec<u8>, hosts: std::ops::Range<usize>, flags: &[u8]) {
    let first = Connection::open(1_000, [1, 2]).segments.remove(0);
    let mut packets: Vec<_> = flags
        .iter()
        .map(|&flags| {
            Segment {
                flags,
                ..first.clone()
            }
            .ethernet()
        })
        .collect();

    for host in hosts {
        for packet in &mut packets {
            packet[26..30].copy_from_slice(&(0x0b00_0000 + host as u32).to_be_bytes());
            add_packet(file, 0, packet);
        }
    }
}

fn add_segments(file: &mut Vec<u8>, segments: &[Segment]) {
    for segment in segments {
        add_packet(file, 0, &segment.ethernet());
    }
}

#[test]
fn closed_connections_do_not_count_towards_the_limit() {
    const HALF: usize = MAX_OPEN_CONNECTIONS / 2;
    let mut lasting = Connection::open(50_000, [1, 2]);
    lasting.exchange(latest(ApiKey::METADATA), 1, 1_448);
    let (start, end) = lasting.segments.split_at(3);

    let mut file = pcap(start);
    add_connections(&mut file, 0..HALF, &[SYN, FIN | ACK]);
    add_connections(&mut file, HALF..2 * HALF, &[SYN, RST]);
    add_segments(&mut file, &conversations(2, 3, 1_448));
    add_segments(&mut file, end);
    let shown = read(&file);

    assert!(shown.summary.is_sound());
    assert_eq!(shown.messages.len(), 14);
    assert_eq!(shown.messages[13].answers, Some(1));
    let numbers = shown.summary.connections.iter().map(|listed| listed.number);
    assert!(numbers.eq(1..=MAX_OPEN_CONNECTIONS + 3));
}

#[test]
fn capture_with_too_many_open_connections_is_not_sound() {
    let mut kafka = Connection::open(50_000, [1, 2]);
    kafka.exchange(latest(ApiKey::METADATA), 1, 1_448);
    let mut file = pcap(&kafka.segments);
    add_connections(&mut file, 0..MAX_OPEN_CONNECTIONS, &[SYN]);

    let summary = read(&file).summary;

    assert_eq!((summary.messages, summary.packets.too_many), (2, 1));
    assert!(!summary.is_sound());
}

#[test]
fn damage_in_an_unlisted_connection_is_not_sound() {
    // Each SYN reuses the ports of the previous connection.
    let syn = Connection::open(40_000, [0, 0]).segments.remove(0);
    let reconnect = |number: u32| Segment {
        sequence: number * 10,
        ..syn.clone()
    };
    let mut segments: Vec<_> = (1..=50_000).map(reconnect).collect();
    let mut damaged = conversations(1, 3, 1_448);
    damaged.remove(4);
    segments.extend(damaged);
    segments.push(reconnect(1));

    let summary = read(&pcap(&segments)).summary;

    let expected = Unlisted {
        connections: 1,
        damaged: 1,
    };
    assert_eq!(summary.unlisted, expected);
    assert_eq!(summary.connection_count(), 50_002);
    assert!(!summary.is_sound());
}

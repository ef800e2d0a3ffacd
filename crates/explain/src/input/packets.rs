//! Handles hex dumps of whole network packets and of TCP streams, as tcpdump and Wireshark print
//! them.

use std::time::Duration;

use etherparse::{IpNumber, Ipv4Header, TcpHeader};

use super::dump::{Block, Turn};
use super::{Origin, ParseError, Parsed};
use crate::capture::sniff_tcp;

/// The pcap `LINKTYPE_` value of packets without a link layer.
const RAW_IP: u32 = 101;
/// The most bytes of a stream in one packet, whose length has 16 bits.
const MAX_SEGMENT_BYTES: usize = 60_000;

/// Converts parsed hex dumps to the bytes to decode. A dump of one network packet yields its TCP
/// payload, and dumps of several packets yield a pcap file. A single dump of other data yields its
/// bytes unchanged.
pub(super) fn extract(mut blocks: Vec<Block<'_>>) -> Result<Parsed, ParseError> {
    let tcp = blocks.iter().find_map(|block| sniff_tcp(&block.bytes));
    match (blocks.get(1), tcp) {
        (None, None) => Ok(Parsed::plain(
            blocks.pop().map(|block| block.bytes).unwrap_or_default(),
        )),
        (None, Some((_, payload))) => Ok(Parsed::plain(payload.to_vec())),
        (Some(_), Some((link_type, _))) => {
            let mut file = pcap_header(link_type);
            for block in &blocks {
                let time = timestamp(block.heading).unwrap_or_default();
                add_packet(&mut file, time, &block.bytes);
            }
            Ok(Parsed {
                bytes: file,
                origin: Origin::Packets,
            })
        }
        (Some(second), None) => Err(ParseError::Dump {
            line: second.line,
            reason: "a second dump starts here; decode one at a time",
        }),
    }
}

/// Converts both directions of a TCP stream to a pcap file, with placeholders for the addresses
/// and times. It has no handshake, because the dump does not show which side is the client.
pub(super) fn from_stream(turns: &[Turn]) -> Parsed {
    const PORTS: [u16; 2] = [1, 2];

    let mut file = pcap_header(RAW_IP);
    let mut sent = [0_u32; 2];
    for turn in turns {
        let (from, to) = (turn.direction, 1 - turn.direction);
        for data in turn.bytes.chunks(MAX_SEGMENT_BYTES) {
            let mut tcp = TcpHeader::new(PORTS[from], PORTS[to], sent[from], u16::MAX);
            tcp.ack = true;
            tcp.acknowledgment_number = sent[to];
            sent[from] = sent[from].wrapping_add(data.len() as u32);

            let len = (tcp.header_len() + data.len()) as u16;
            let ip = Ipv4Header::new(len, 1, IpNumber::TCP, [0; 4], [0; 4])
                .expect("a segment of MAX_SEGMENT_BYTES fits in an IPv4 packet");
            let packet = [&ip.to_bytes()[..], &tcp.to_bytes(), data].concat();
            add_packet(&mut file, Duration::ZERO, &packet);
        }
    }

    Parsed {
        bytes: file,
        origin: Origin::Stream,
    }
}

fn pcap_header(link_type: u32) -> Vec<u8> {
    // Magic for nanosecond timestamps, version 2.4, two reserved words, snap length, link type.
    let header = [0xa1b2_3c4d, 0x0002_0004, 0, 0, 1 << 18, link_type];
    header.map(u32::to_be_bytes).concat()
}

fn add_packet(file: &mut Vec<u8>, time: Duration, packet: &[u8]) {
    let len = packet.len() as u32;
    let header = [time.as_secs() as u32, time.subsec_nanos(), len, len];
    file.extend(header.map(u32::to_be_bytes).as_flattened());
    file.extend(packet);
}

/// Parses the time in tcpdump's packet summary: `12:30:59.123456`, or seconds since the epoch.
fn timestamp(heading: &str) -> Option<Duration> {
    // With -tttt, the date comes first.
    heading.split_whitespace().take(2).find_map(|word| {
        let (whole, fraction) = word.split_once('.')?;
        let seconds = whole.split(':').try_fold(0u32, |sum, part| {
            sum.checked_mul(60)?.checked_add(part.parse().ok()?)
        })?;
        Some(Duration::new(
            seconds.into(),
            format!("{fraction:0<9.9}").parse().ok()?,
        ))
    })
}

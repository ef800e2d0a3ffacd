//! Handles hex dumps of whole network packets, as tcpdump and Wireshark print them.

use std::time::Duration;

use super::dump::Block;
use super::{ParseError, Parsed};
use crate::capture::sniff_tcp;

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
        (Some(_), Some((link_type, _))) => Ok(Parsed {
            bytes: pcap(link_type, &blocks),
            is_packets: true,
        }),
        (Some(second), None) => Err(ParseError::Dump {
            line: second.line,
            reason: "a second dump starts here; decode one at a time",
        }),
    }
}

fn pcap(link_type: u32, packets: &[Block<'_>]) -> Vec<u8> {
    // Magic for nanosecond timestamps, version 2.4, two reserved words, snap length, link type.
    let header = [0xa1b2_3c4d, 0x0002_0004, 0, 0, 1 << 18, link_type];
    let mut file = header.map(u32::to_be_bytes).concat();
    for packet in packets {
        let time = timestamp(packet.heading).unwrap_or_default();
        let len = packet.bytes.len() as u32;
        let header = [time.as_secs() as u32, time.subsec_nanos(), len, len];
        file.extend(header.map(u32::to_be_bytes).as_flattened());
        file.extend(&packet.bytes);
    }
    file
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

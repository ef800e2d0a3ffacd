//! The classic pcap format: a file header followed by packets.

use pcap_parser::nom::{self, IResult, Needed};
use pcap_parser::{
    LegacyPcapBlock, PcapError, PcapHeader, parse_pcap_frame, parse_pcap_frame_be,
    parse_pcap_frame_modified, parse_pcap_header,
};

use super::Packet;
use crate::capture::Time;

/// The length of the file header.
pub(super) const HEADER_BYTES: usize = 24;
/// Masks out the upper bits of the link type, which describe the frame check sequence.
const LINK_TYPE_MASK: u32 = 0x0fff_ffff;

#[derive(Debug)]
pub(super) struct Pcap {
    header: PcapHeader,
}

/// Whether `bytes` is a file header, or the start of one.
pub(super) fn may_be_header(bytes: &[u8]) -> bool {
    matches!(
        parse_pcap_header(bytes),
        Ok(_) | Err(nom::Err::Incomplete(_))
    )
}

impl Pcap {
    pub(super) fn new(header: &[u8]) -> Option<Self> {
        let (_, header) = parse_pcap_header(header).ok()?;
        Some(Self { header })
    }

    /// The length of the packet at the start of `bytes`, or a lower bound if it is incomplete.
    pub(super) fn needed(&self, bytes: &[u8]) -> usize {
        match self.parse(bytes) {
            Ok((rest, _)) => bytes.len() - rest.len(),
            Err(nom::Err::Incomplete(Needed::Size(more))) => bytes.len().saturating_add(more.get()),
            Err(_) => bytes.len() + 1,
        }
    }

    pub(super) fn packet<'a>(&self, block: &'a [u8]) -> Result<Packet<'a>, String> {
        let (_, packet) = self.parse(block).map_err(|_| "invalid packet header")?;

        let unit = if self.header.is_nanosecond_precision() {
            1
        } else {
            1_000
        };
        let nanos = u64::from(packet.ts_sec) * 1_000_000_000 + u64::from(packet.ts_usec) * unit;

        Ok(Packet {
            time: Time(nanos),
            link_type: self.header.network.0.cast_unsigned() & LINK_TYPE_MASK,
            data: packet.data,
            length: packet.origlen,
        })
    }

    fn parse<'a>(
        &self,
        bytes: &'a [u8],
    ) -> IResult<&'a [u8], LegacyPcapBlock<'a>, PcapError<&'a [u8]>> {
        if self.header.is_bigendian() {
            parse_pcap_frame_be(bytes)
        } else if self.header.is_modified_format() {
            parse_pcap_frame_modified(bytes)
        } else {
            parse_pcap_frame(bytes)
        }
    }
}

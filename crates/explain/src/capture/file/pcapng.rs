//! The pcapng format: sections of blocks, each with a leading and a trailing length.

use pcap_parser::traits::PcapNGPacketBlock;
use pcap_parser::{
    BOM_MAGIC, EPB_MAGIC, IDB_MAGIC, ISB_MAGIC, InterfaceDescriptionBlock,
    InterfaceStatisticsBlock, OptionCode, PcapNGOption, SHB_MAGIC, SPB_MAGIC, SimplePacketBlock,
    parse_block_be, parse_block_le,
};

use super::{Block, Packet};
use crate::capture::Time;
use crate::words;

/// The minimum block length.
const BLOCK_BYTES: usize = 12;
/// The maximum number of network interfaces in a section, far above that of any real capture.
const MAX_INTERFACES: usize = 10_000;
/// The type of the obsolete packet block, which `pcap-parser` does not know.
const OLD_PACKET: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Pcapng {
    is_big_endian: bool,
    interfaces: Vec<Interface>,
    /// The last timestamp seen, used for packets without one.
    last: Time,
}

#[derive(Debug)]
struct Interface {
    link_type: u32,
    snap_length: u32,
    resolution: Resolution,
    /// Seconds to add to each timestamp.
    offset: i64,
    /// The highest cumulative count of dropped packets in this interface's statistics blocks.
    dropped: u64,
}

/// The timestamp resolution of an interface.
#[derive(Clone, Copy, Debug)]
enum Resolution {
    /// `Decimal(n)`: timestamps are in units of 10^-n seconds.
    Decimal(u32),
    /// `Binary(n)`: timestamps are in units of 2^-n seconds.
    Binary(u32),
}

pub(super) fn is_magic(bytes: [u8; 4]) -> bool {
    // This block type reads the same in both byte orders.
    u32::from_be_bytes(bytes) == SHB_MAGIC
}

impl Pcapng {
    /// The length of the block at the start of `bytes`, or a lower bound if it is incomplete.
    ///
    /// `pcap-parser` reports a corrupt length within a block as a need for more input, so it gets
    /// only complete blocks.
    pub(super) fn needed(&self, bytes: &[u8]) -> Result<usize, String> {
        if bytes.len() < BLOCK_BYTES {
            return Ok(BLOCK_BYTES);
        }

        let len = word(bytes, 4, self.is_big_endian_block(bytes)?) as usize;
        if len < BLOCK_BYTES || !len.is_multiple_of(4) {
            return Err(format!("invalid block length {}", words::bytes(len)));
        }
        Ok(len)
    }

    pub(super) fn block<'a>(&mut self, block: &'a [u8]) -> Result<Block<'a>, String> {
        self.is_big_endian = self.is_big_endian_block(block)?;
        let len = word(block, block.len() - 4, self.is_big_endian);
        if len as usize != block.len() {
            return Err(format!(
                "leading block length ({}) differs from trailing length ({len})",
                words::bytes(block.len())
            ));
        }

        let kind = word(block, 0, self.is_big_endian);
        let parsed = match kind {
            SHB_MAGIC => {
                self.interfaces.clear();
                return Ok(Block::Nothing);
            }
            OLD_PACKET => {
                return Err("obsolete packet block; convert the file with editcap".into());
            }
            IDB_MAGIC | EPB_MAGIC | SPB_MAGIC | ISB_MAGIC if self.is_big_endian => {
                parse_block_be(block)
            }
            IDB_MAGIC | EPB_MAGIC | SPB_MAGIC | ISB_MAGIC => parse_block_le(block),
            _ => return Ok(Block::Nothing),
        };
        let Ok((_, parsed)) = parsed else {
            let len = words::bytes(len);
            return Err(format!("a block of type {kind} does not fit in its {len}"));
        };

        match parsed {
            pcap_parser::Block::InterfaceDescription(block) => self.add_interface(&block),
            pcap_parser::Block::EnhancedPacket(block) => {
                let interface = self.find(block.if_id)?;
                let units = u64::from(block.ts_high) << 32 | u64::from(block.ts_low);
                let packet = Packet {
                    time: interface.time(units),
                    link_type: interface.link_type,
                    data: &block.data[..block.packet_data().len()],
                    length: block.origlen,
                };
                self.last = packet.time;
                Ok(Block::Packet(packet))
            }
            pcap_parser::Block::SimplePacket(block) => self.simple_packet(&block),
            pcap_parser::Block::InterfaceStatistics(block) => Ok(self.statistics(&block)),
            _ => Ok(Block::Nothing),
        }
    }

    /// The byte order of a block. A section header declares its own.
    fn is_big_endian_block(&self, block: &[u8]) -> Result<bool, String> {
        if word(block, 0, false) != SHB_MAGIC {
            return Ok(self.is_big_endian);
        }

        [false, true]
            .into_iter()
            .find(|&is_big_endian| word(block, 8, is_big_endian) == BOM_MAGIC)
            .ok_or_else(|| "section header has an invalid byte-order magic".into())
    }

    fn add_interface<'a>(
        &mut self,
        block: &InterfaceDescriptionBlock<'_>,
    ) -> Result<Block<'a>, String> {
        if self.interfaces.len() == MAX_INTERFACES {
            return Err(format!("more than {MAX_INTERFACES} interfaces"));
        }

        let resolution = match u32::from(block.if_tsresol) {
            digits @ ..0x80 => Resolution::Decimal(digits),
            bits => Resolution::Binary(bits & 0x7f),
        };
        let offset = self.option(&block.options, OptionCode::IfTsoffset);
        self.interfaces.push(Interface {
            link_type: block.linktype.0.cast_unsigned(),
            snap_length: block.snaplen,
            resolution,
            offset: offset.cast_signed(),
            dropped: 0,
        });
        Ok(Block::Nothing)
    }

    fn simple_packet<'a>(&self, block: &SimplePacketBlock<'a>) -> Result<Block<'a>, String> {
        let interface = self.find(0)?;
        let mut captured = block.packet_data().len();
        if interface.snap_length > 0 {
            captured = captured.min(interface.snap_length as usize);
        }

        Ok(Block::Packet(Packet {
            time: self.last,
            link_type: interface.link_type,
            data: &block.data[..captured],
            length: block.origlen,
        }))
    }

    /// Returns the increase in an interface's dropped packets.
    fn statistics<'a>(&mut self, block: &InterfaceStatisticsBlock<'_>) -> Block<'a> {
        let by_interface = self.option(&block.options, OptionCode::IsbIfDrop);
        let by_system = self.option(&block.options, OptionCode::IsbOsDrop);
        let dropped = by_interface.saturating_add(by_system);

        let Some(interface) = self.interfaces.get_mut(block.if_id as usize) else {
            return Block::Nothing;
        };
        let more = dropped.saturating_sub(interface.dropped);
        interface.dropped += more;
        Block::Dropped(more)
    }

    fn find(&self, index: u32) -> Result<&Interface, String> {
        self.interfaces
            .get(index as usize)
            .ok_or_else(|| format!("packet refers to undefined interface {index}"))
    }

    /// The value of a 64-bit option, whose default is 0.
    fn option(&self, options: &[PcapNGOption<'_>], code: OptionCode) -> u64 {
        let option = options.iter().find(|option| option.code == code);
        let value = option.and_then(|option| option.as_u64_le().ok());

        // `pcap-parser` ignores the section's byte order in the values of options.
        match value {
            Some(value) if self.is_big_endian => value.swap_bytes(),
            value => value.unwrap_or(0),
        }
    }
}

/// Reads an integer of a block's header or trailer, whose length the caller has checked.
fn word(block: &[u8], at: usize, is_big_endian: bool) -> u32 {
    let bytes = block[at..].first_chunk().copied().unwrap_or_default();
    if is_big_endian {
        u32::from_be_bytes(bytes)
    } else {
        u32::from_le_bytes(bytes)
    }
}

impl Interface {
    fn time(&self, units: u64) -> Time {
        const SECOND: u128 = 1_000_000_000;
        let units = u128::from(units);
        let nanos = match self.resolution {
            Resolution::Decimal(digits @ 0..=9) => units * 10u128.pow(9 - digits),
            Resolution::Decimal(digits) => 10u128
                .checked_pow(digits - 9)
                .map_or(0, |divisor| units / divisor),
            Resolution::Binary(bits) => (units * SECOND) >> bits,
        };
        let shifted = i128::try_from(nanos)
            .unwrap_or(i128::MAX)
            .saturating_add(i128::from(self.offset) * 1_000_000_000);
        Time(u64::try_from(shifted.max(0)).unwrap_or(u64::MAX))
    }
}

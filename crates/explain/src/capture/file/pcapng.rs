//! The pcapng format: sections of blocks, each with a leading and a trailing length.

use super::{Block, Endian, Packet};
use crate::capture::Time;
use crate::words;

/// The minimum block length.
const BLOCK_BYTES: usize = 12;
/// The maximum number of network interfaces in a section, far above that of any real capture.
const MAX_INTERFACES: usize = 10_000;

const SECTION: u32 = 0x0a0d_0d0a;
const INTERFACE: u32 = 1;
const OLD_PACKET: u32 = 2;
const SIMPLE_PACKET: u32 = 3;
const STATISTICS: u32 = 5;
const PACKET: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Pcapng {
    endian: Endian,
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
    u32::from_be_bytes(bytes) == SECTION
}

impl Pcapng {
    pub(super) fn needed(&self, bytes: &[u8]) -> Result<usize, String> {
        if bytes.len() < BLOCK_BYTES {
            return Ok(BLOCK_BYTES);
        }
        let endian = if self.endian.u32(bytes, 0) == SECTION {
            section_endian(bytes)?
        } else {
            self.endian
        };
        let len = endian.u32(bytes, 4) as usize;
        if len < BLOCK_BYTES || !len.is_multiple_of(4) {
            return Err(format!("invalid block length {}", words::bytes(len)));
        }
        Ok(len)
    }

    pub(super) fn block<'a>(&mut self, block: &'a [u8]) -> Result<Block<'a>, String> {
        let kind = self.endian.u32(block, 0);
        if kind == SECTION {
            self.endian = section_endian(block)?;
            self.interfaces.clear();
        }
        let len = self.endian.u32(block, block.len() - 4);
        if len as usize != block.len() {
            return Err(format!(
                "leading block length ({}) differs from trailing length ({len})",
                words::bytes(block.len())
            ));
        }
        let body = &block[8..block.len() - 4];
        match kind {
            INTERFACE => self.interface(body),
            PACKET => self.packet(body, self.endian.u32(body, 0), 20),
            OLD_PACKET => self.packet(body, self.endian.u16(body, 0).into(), 20),
            SIMPLE_PACKET => self.simple_packet(body),
            STATISTICS => Ok(self.statistics(body)),
            _ => Ok(Block::Nothing),
        }
    }

    fn interface<'a>(&mut self, body: &[u8]) -> Result<Block<'a>, String> {
        if body.len() < 8 {
            return Err("interface description block is too short".into());
        }
        if self.interfaces.len() == MAX_INTERFACES {
            return Err(format!("more than {MAX_INTERFACES} interfaces"));
        }
        let mut interface = Interface {
            link_type: self.endian.u16(body, 0).into(),
            snap_length: self.endian.u32(body, 4),
            resolution: Resolution::Decimal(6),
            offset: 0,
            dropped: 0,
        };
        for (code, value) in self.options(&body[8..]) {
            match (code, value) {
                (9, [unit]) if unit & 0x80 != 0 => {
                    interface.resolution = Resolution::Binary(u32::from(unit & 0x7f));
                }
                (9, [unit]) => interface.resolution = Resolution::Decimal(u32::from(*unit)),
                (14, value) if value.len() == 8 => {
                    interface.offset = self.endian.u64(value, 0).cast_signed();
                }
                _ => {}
            }
        }
        self.interfaces.push(interface);
        Ok(Block::Nothing)
    }

    /// Parses the body of a pcapng packet block. The packet data starts at byte `at`, after the
    /// interface ID, timestamp, captured length and original length.
    fn packet<'a>(
        &mut self,
        body: &'a [u8],
        interface: u32,
        at: usize,
    ) -> Result<Block<'a>, String> {
        let captured = self.endian.u32(body, 12) as usize;
        let data = body.get(at..).and_then(|data| data.get(..captured));
        let Some(data) = data else {
            return Err(format!(
                "a packet of {} does not fit in a block of {}",
                words::bytes(captured),
                body.len()
            ));
        };
        let interface = self.find(interface)?;
        let high = u64::from(self.endian.u32(body, 4));
        let units = high << 32 | u64::from(self.endian.u32(body, 8));
        let time = interface.time(units);
        let packet = Packet {
            time,
            link_type: interface.link_type,
            data,
            length: self.endian.u32(body, 16),
        };
        self.last = time;
        Ok(Block::Packet(packet))
    }

    fn simple_packet<'a>(&mut self, body: &'a [u8]) -> Result<Block<'a>, String> {
        let length = self.endian.u32(body, 0);
        let interface = self.find(0)?;
        let data = body.get(4..).unwrap_or_default();
        let mut captured = (length as usize).min(data.len());
        if interface.snap_length > 0 {
            captured = captured.min(interface.snap_length as usize);
        }
        Ok(Block::Packet(Packet {
            time: self.last,
            link_type: interface.link_type,
            data: &data[..captured],
            length,
        }))
    }

    /// Parses interface statistics and returns the increase in dropped packets.
    fn statistics<'a>(&mut self, body: &[u8]) -> Block<'a> {
        const DROPPED_BY_INTERFACE: u16 = 5;
        const DROPPED_BY_SYSTEM: u16 = 7;
        let mut dropped = 0u64;
        for (code, value) in self.options(body.get(12..).unwrap_or_default()) {
            if matches!(code, DROPPED_BY_INTERFACE | DROPPED_BY_SYSTEM) && value.len() == 8 {
                dropped = dropped.saturating_add(self.endian.u64(value, 0));
            }
        }
        let index = self.endian.u32(body, 0) as usize;
        match self.interfaces.get_mut(index) {
            Some(interface) => {
                let more = dropped.saturating_sub(interface.dropped);
                interface.dropped = interface.dropped.max(dropped);
                Block::Dropped(more)
            }
            None => Block::Nothing,
        }
    }

    fn find(&self, index: u32) -> Result<&Interface, String> {
        self.interfaces
            .get(index as usize)
            .ok_or_else(|| format!("packet refers to undefined interface {index}"))
    }

    /// Iterates over option codes and values, stopping at a truncated option.
    fn options<'a>(&self, mut bytes: &'a [u8]) -> impl Iterator<Item = (u16, &'a [u8])> + use<'a> {
        let endian = self.endian;
        std::iter::from_fn(move || {
            let header: [u8; 4] = *bytes.first_chunk()?;
            let code = endian.u16(&header, 0);
            let len = usize::from(endian.u16(&header, 2));
            let value = bytes.get(4..4 + len)?;
            bytes = bytes.get(4 + len.next_multiple_of(4)..).unwrap_or_default();
            (code != 0).then_some((code, value))
        })
    }
}

/// Reads the byte order from a section header.
fn section_endian(block: &[u8]) -> Result<Endian, String> {
    const ORDER: u32 = 0x1a2b_3c4d;
    [Endian::Little, Endian::Big]
        .into_iter()
        .find(|endian| endian.u32(block, 8) == ORDER)
        .ok_or_else(|| "section header has an invalid byte-order magic".into())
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

//! A streaming reader for pcap and pcapng files.

mod pcap;
mod pcapng;

use thiserror::Error;

use pcap::Pcap;
use pcapng::Pcapng;

use super::Time;

/// The size limit for a packet or block. Real packets are at most 256 KiB.
const MAX_BLOCK_BYTES: usize = 16 << 20;

/// A fatal error in a capture file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FileError {
    /// The file has no pcap or pcapng magic number.
    #[error("not a pcap or pcapng file")]
    NoCapture,
    /// The file is gzipped, and its content has no pcap or pcapng magic number.
    #[error("the file is compressed with gzip, and contains no pcap or pcapng file")]
    NoCaptureInGzip,
    /// The file is gzipped, and cannot be decompressed to its end.
    #[error("the gzip data is truncated or corrupt")]
    Gzip,
    /// The file is corrupt.
    #[error("byte {offset}: {what}")]
    Broken {
        /// The byte position in the file of the corrupt header, packet or block.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
    /// The file is truncated.
    #[error("the packet or block at byte {offset} is truncated: {there} of {needed} bytes")]
    Cut {
        /// The byte position in the file of the incomplete packet or block.
        offset: u64,
        /// The number of bytes of the truncated packet or block that the file contains.
        there: usize,
        /// The minimum number of bytes expected.
        needed: usize,
    },
}

/// A captured packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Packet<'a> {
    pub(super) time: Time,
    /// The pcap `LINKTYPE_` value, which identifies the link-layer header.
    pub(super) link_type: u32,
    pub(super) data: &'a [u8],
    /// The packet length before truncation to the snap length.
    pub(super) length: u32,
}

/// A streaming parser for a pcap or pcapng file. It accepts chunks of any size and buffers at most
/// one incomplete packet.
#[derive(Debug, Default)]
pub(super) struct File {
    format: Option<Format>,
    kept: Vec<u8>,
    /// The position in the file of the next unparsed byte.
    offset: u64,
    /// The number of dropped packets reported by the capture tool.
    pub(super) dropped: u64,
}

#[derive(Debug)]
enum Format {
    Pcap(Pcap),
    Pcapng(Pcapng),
}

/// The content of one parsed unit of a capture file, such as a header or a packet.
enum Block<'a> {
    Packet(Packet<'a>),
    Dropped(u64),
    Nothing,
}

impl File {
    /// Consumes the next chunk of the file, and calls `packet` for each complete packet. Stops at
    /// the first error.
    pub(super) fn push(
        &mut self,
        mut input: &[u8],
        packet: &mut impl FnMut(Packet<'_>),
    ) -> Result<(), FileError> {
        while !self.kept.is_empty() {
            let needed = self.needed(&self.kept)?;
            let missing = needed.saturating_sub(self.kept.len());
            if missing > 0 {
                let (taken, rest) = input.split_at(missing.min(input.len()));
                self.kept.extend_from_slice(taken);
                input = rest;
                if taken.len() < missing {
                    return Ok(());
                }
                continue;
            }
            let mut block = std::mem::take(&mut self.kept);
            self.block(&block, packet)?;
            block.clear();
            self.kept = block;
            break;
        }
        loop {
            let needed = self.needed(input)?;
            if input.len() < needed {
                self.kept.extend_from_slice(input);
                return Ok(());
            }
            let (block, rest) = input.split_at(needed);
            self.block(block, packet)?;
            input = rest;
        }
    }

    /// Checks that the file does not end within a header, packet or pcapng block.
    pub(super) fn finish(&self) -> Result<(), FileError> {
        let there = self.kept.len();
        if self.format.is_some() && there == 0 {
            return Ok(());
        }
        match self.needed(&self.kept) {
            Ok(needed) => Err(FileError::Cut {
                offset: self.offset,
                there,
                needed,
            }),
            Err(error) => Err(error),
        }
    }

    /// Returns the length of the header, packet or pcapng block at the start of `bytes`. If the
    /// result exceeds `bytes.len()`, it is only a lower bound: call again with more data.
    fn needed(&self, bytes: &[u8]) -> Result<usize, FileError> {
        let needed = match &self.format {
            Some(Format::Pcap(pcap)) => Ok(pcap.needed(bytes)),
            Some(Format::Pcapng(pcapng)) => pcapng.needed(bytes),
            None => match bytes.first_chunk() {
                None => Ok(4),
                Some(magic) if pcapng::is_magic(*magic) => Pcapng::default().needed(bytes),
                Some(_) if pcap::may_be_header(bytes) => Ok(pcap::HEADER_BYTES),
                Some(_) => return Err(FileError::NoCapture),
            },
        };
        match needed {
            Ok(needed) if needed > MAX_BLOCK_BYTES => Err(self.broken(format!(
                "block size {needed} exceeds the limit of {MAX_BLOCK_BYTES} bytes"
            ))),
            Ok(needed) => Ok(needed),
            Err(what) => Err(self.broken(what)),
        }
    }

    /// Parses one complete pcap header, pcap packet or pcapng block.
    fn block(
        &mut self,
        block: &[u8],
        packet: &mut impl FnMut(Packet<'_>),
    ) -> Result<(), FileError> {
        let is_pcapng = block.first_chunk().copied().is_some_and(pcapng::is_magic);
        if self.format.is_none() && is_pcapng {
            self.format = Some(Format::Pcapng(Pcapng::default()));
        }

        let read = match &mut self.format {
            Some(Format::Pcap(pcap)) => pcap.packet(block).map(Block::Packet),
            Some(Format::Pcapng(pcapng)) => pcapng.block(block),
            None => {
                let pcap = Pcap::new(block).ok_or(FileError::NoCapture)?;
                self.format = Some(Format::Pcap(pcap));
                Ok(Block::Nothing)
            }
        };
        match read {
            Ok(Block::Packet(read)) => packet(read),
            Ok(Block::Dropped(count)) => self.dropped = self.dropped.saturating_add(count),
            Ok(Block::Nothing) => {}
            Err(what) => return Err(self.broken(what)),
        }
        self.offset += block.len() as u64;
        Ok(())
    }

    fn broken(&self, what: impl Into<String>) -> FileError {
        FileError::Broken {
            offset: self.offset,
            what: what.into(),
        }
    }
}

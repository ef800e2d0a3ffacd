//! Compression codecs. Decompression is bounded by an explicit output limit.

#[cfg(feature = "compression")]
mod gzip;
#[cfg(feature = "compression")]
mod lz4;
#[cfg(feature = "compression")]
mod snappy;
#[cfg(feature = "compression")]
mod zstandard;

#[cfg(feature = "compression")]
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{BuildError, Compression, RecordsError};

/// How many bytes the records of one batch may have after decompression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DecompressLimit(pub usize);

impl DecompressLimit {
    /// 64 MiB, which exceeds Apache Kafka's default `fetch.max.bytes` of 50 MiB and so covers
    /// common configurations.
    pub const DEFAULT: Self = Self(64 << 20);
}

impl Default for DecompressLimit {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// A compression type and level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Codec {
    /// The compression type.
    pub compression: Compression,
    /// The compression level, or `None` for the codec's default. Gzip accepts 1 to 9, and zstd
    /// accepts [`Codec::ZSTD_LEVELS`]. Snappy has no levels. LZ4 accepts 1 to 17, as in Kafka, but
    /// always uses the fast encoder.
    pub level: Option<i32>,
}

impl Codec {
    /// The valid zstd levels, matching Kafka's `compression.zstd.level`.
    pub const ZSTD_LEVELS: core::ops::RangeInclusive<i32> = -131_072..=22;

    /// Creates a codec that uses the compression type's default level.
    pub const fn new(compression: Compression) -> Self {
        Self {
            compression,
            level: None,
        }
    }

    /// Creates a codec with an explicit level, which is validated when a batch is built.
    pub const fn with_level(compression: Compression, level: i32) -> Self {
        Self {
            compression,
            level: Some(level),
        }
    }

    /// Validates the compression level.
    pub(super) fn check(self) -> Result<(), BuildError> {
        let Some(level) = self.level else {
            return Ok(());
        };
        let known = match self.compression {
            Compression::None | Compression::Snappy => false,
            Compression::Gzip => (1..=9).contains(&level),
            Compression::Lz4 => (1..=17).contains(&level),
            Compression::Zstd => Self::ZSTD_LEVELS.contains(&level),
        };
        let compression = self.compression;
        if known {
            Ok(())
        } else {
            Err(BuildError::Level { compression, level })
        }
    }
}

impl From<Compression> for Codec {
    fn from(compression: Compression) -> Self {
        Self::new(compression)
    }
}

/// A decompression failure.
#[cfg(feature = "compression")]
enum Fault {
    /// The output would exceed the limit.
    Limit,
    /// The compressed data is corrupt.
    Broken(String),
}

#[cfg(feature = "compression")]
fn broken(reason: impl ToString) -> Fault {
    Fault::Broken(reason.to_string())
}

/// Decompresses all of `input`. `magic` is the format version of the enclosing batch or message,
/// which determines whether the LZ4 header checksum is verified.
///
/// The output buffer needs at most twice `limit` while it grows. The codec itself needs less than
/// 64 KiB. The zstd C library also keeps about 160 KiB of its own tables.
pub(super) fn decompress(
    compression: Compression,
    magic: i8,
    input: &[u8],
    limit: DecompressLimit,
) -> Result<Vec<u8>, RecordsError> {
    #[cfg(not(feature = "compression"))]
    {
        let _ = (magic, input, limit);
        Err(RecordsError::NotBuiltIn(compression))
    }
    #[cfg(feature = "compression")]
    {
        let result = match compression {
            // Callers normally read uncompressed records in place.
            Compression::None => Ok(input.to_vec()),
            Compression::Gzip => gzip::decompress(input, limit.0),
            Compression::Snappy => snappy::decompress(input, limit.0),
            Compression::Lz4 => lz4::decompress(input, magic == 0, limit.0),
            Compression::Zstd => zstandard::decompress(input, limit.0),
        };
        let mut output = result.map_err(|fault| match fault {
            Fault::Limit => RecordsError::Limit {
                compression,
                limit: limit.0,
            },
            Fault::Broken(reason) => RecordsError::Decompress {
                compression,
                reason,
            },
        })?;
        // The output may be long-lived, so release excess capacity.
        if output.capacity() / 2 > output.len() {
            output.shrink_to_fit();
        }
        Ok(output)
    }
}

/// Compresses `input` into a new buffer that starts with `head` zero bytes, reserved for a header.
pub(super) fn compress(codec: Codec, input: &[u8], head: usize) -> Result<Vec<u8>, BuildError> {
    let compression = codec.compression;
    #[cfg(not(feature = "compression"))]
    {
        let _ = (input, head);
        Err(BuildError::NotBuiltIn(compression))
    }
    #[cfg(feature = "compression")]
    {
        let result = match compression {
            Compression::None => {
                let mut out = buffer(head, input.len());
                out.extend_from_slice(input);
                Ok(out)
            }
            Compression::Gzip => gzip::compress(input, codec.level, head),
            Compression::Snappy => snappy::compress(input, head),
            Compression::Lz4 => lz4::compress(input, head),
            Compression::Zstd => zstandard::compress(input, codec.level, head),
        };
        let mut out = result.map_err(|reason| BuildError::Compress {
            compression,
            reason,
        })?;
        // Codecs reserve for the worst case, often several times the actual size.
        out.shrink_to_fit();
        Ok(out)
    }
}

/// Reserves space for `more` additional bytes in `output`. The resulting length must not exceed
/// `limit`. The capacity doubles but is capped at `limit`, so a reallocation needs at most twice
/// that much memory.
#[cfg(feature = "compression")]
fn grow(output: &mut Vec<u8>, more: usize, limit: usize) {
    if output.capacity() - output.len() < more {
        let doubled = output.capacity().saturating_mul(2).min(limit);
        output.reserve_exact(more.max(doubled.saturating_sub(output.len())));
    }
}

/// Allocates a buffer with `head` zero bytes, reserved for a header, and capacity for `len` more.
#[cfg(feature = "compression")]
fn buffer(head: usize, len: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(head + len);
    out.resize(head, 0);
    out
}

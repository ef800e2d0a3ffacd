//! Decoding of primitive types.

use bytes::Bytes;

use super::{DecodeError, Fixed, STRING_MAX};
use crate::{SmallString, Uuid};

mod arrays;

/// Reads primitive types from the front of a frame.
///
/// Byte arrays and long strings share the frame's buffer.
///
/// Allocation is bounded for untrusted input. An array is allocated only if the frame has enough
/// bytes left for its elements, not counting bytes that enclosing arrays still need. Generated code
/// asserts at compile time that an element's in-memory size is at most 64 times its minimum encoded
/// size. Total allocation is therefore at most 64 times the frame length.
#[derive(Debug)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    rest: &'a [u8],
    /// The number of input bytes reserved for array elements that are allocated but not yet read.
    /// Each such element reserves its minimum encoded size. A nested array cannot count these bytes
    /// when its length is validated.
    promised: usize,
}

impl<'a> Reader<'a> {
    /// A reader at the start of `frame`.
    #[inline]
    pub fn new(frame: &'a Bytes) -> Self {
        Self {
            frame,
            rest: frame,
            promised: 0,
        }
    }

    /// How many bytes are left.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// How many bytes were read.
    #[inline]
    pub fn position(&self) -> usize {
        self.frame.len() - self.rest.len()
    }

    #[inline(always)]
    fn take<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        match self.rest.split_first_chunk::<N>() {
            Some((chunk, rest)) => {
                self.rest = rest;
                Ok(*chunk)
            }
            None => Err(truncated(N, self.rest.len())),
        }
    }

    /// Reads a group of adjacent fixed-size fields, `N` bytes in total, with one bounds check.
    #[inline(always)]
    pub fn fixed<const N: usize>(&mut self) -> Result<Fixed<N>, DecodeError> {
        Ok(Fixed::from_bytes(self.take()?))
    }

    /// Skips the next byte if it is 0. Returns whether it did.
    #[inline(always)]
    pub(super) fn skip_zero(&mut self) -> bool {
        match self.rest {
            [0, rest @ ..] => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }

    /// Reads a byte that is 0 for false and anything else for true.
    #[inline]
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.take::<1>()?[0] != 0)
    }

    /// Reads an 8-bit integer.
    #[inline]
    pub fn i8(&mut self) -> Result<i8, DecodeError> {
        Ok(i8::from_be_bytes(self.take()?))
    }

    /// Reads a big-endian 16-bit integer.
    #[inline]
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        Ok(i16::from_be_bytes(self.take()?))
    }

    /// Reads a big-endian unsigned 16-bit integer.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        Ok(u16::from_be_bytes(self.take()?))
    }

    /// Reads a big-endian 32-bit integer.
    #[inline]
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        Ok(i32::from_be_bytes(self.take()?))
    }

    /// Reads a big-endian unsigned 32-bit integer.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_be_bytes(self.take()?))
    }

    /// Reads a big-endian 64-bit integer.
    #[inline]
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        Ok(i64::from_be_bytes(self.take()?))
    }

    /// Reads a big-endian IEEE 754 double.
    #[inline]
    pub fn f64(&mut self) -> Result<f64, DecodeError> {
        Ok(f64::from_be_bytes(self.take()?))
    }

    /// Reads a UUID: 16 bytes.
    #[inline]
    pub fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        Ok(Uuid::from_bytes(self.take()?))
    }

    /// Reads an unsigned varint of at most 5 bytes.
    #[inline(always)]
    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        match self.rest {
            [byte, rest @ ..] if *byte < 0x80 => {
                self.rest = rest;
                Ok(u32::from(*byte))
            }
            _ => self.long_unsigned_varint(),
        }
    }

    #[inline(never)]
    fn long_unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let value = self.long_varint(5)?;
        u32::try_from(value).map_err(|_| DecodeError::VarintTooLong(5))
    }

    /// Reads a zigzag-encoded varint of at most 5 bytes.
    #[inline]
    pub fn varint(&mut self) -> Result<i32, DecodeError> {
        let value = self.unsigned_varint()?;
        Ok((value >> 1) as i32 ^ -((value & 1) as i32))
    }

    /// Reads a zigzag-encoded varint of at most 10 bytes.
    #[inline]
    pub fn varlong(&mut self) -> Result<i64, DecodeError> {
        let value = self.long_varint(10)?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    fn long_varint(&mut self, max_len: u8) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for index in 0..max_len {
            let [byte] = self.take::<1>()?;
            let group = u64::from(byte & 0x7f);
            let shift = u32::from(index) * 7;
            // The tenth group has room for one bit only.
            if shift == 63 && group > 1 {
                return Err(DecodeError::VarintTooLong(max_len));
            }
            value |= group << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong(max_len))
    }

    /// Reads `len` bytes without copying. The result shares the frame's buffer.
    #[inline(always)]
    pub fn bytes(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        let start = self.position();
        self.skip(len)?;
        Ok(self.frame.slice(start..start + len))
    }

    #[inline(always)]
    fn string(&mut self, len: usize, into: &mut SmallString) -> Result<(), DecodeError> {
        if len > SmallString::INLINE_MAX {
            return self.long_string(len, into);
        }
        let text = self.rest;
        self.skip(len)?;
        if into.set_short(text, len) {
            Ok(())
        } else {
            Err(DecodeError::Utf8)
        }
    }

    #[inline(never)]
    fn long_string(&mut self, len: usize, into: &mut SmallString) -> Result<(), DecodeError> {
        if len > STRING_MAX {
            return Err(DecodeError::StringTooLong(len));
        }
        let text = self.bytes(len)?;
        *into = SmallString::try_from(text).map_err(|_| DecodeError::Utf8)?;
        Ok(())
    }

    /// Skips `len` bytes.
    #[inline]
    pub fn skip(&mut self, len: usize) -> Result<(), DecodeError> {
        match self.rest.split_at_checked(len) {
            Some((_, rest)) => {
                self.rest = rest;
                Ok(())
            }
            None => Err(truncated(len, self.rest.len())),
        }
    }

    /// Reads a string's length prefix, and returns `None` for a null string. The prefix is a varint
    /// of the length plus one if `compact` is set, and an int16 otherwise.
    #[inline(always)]
    pub fn string_len(&mut self, compact: bool) -> Result<Option<usize>, DecodeError> {
        if compact {
            self.compact_len()
        } else {
            length(i64::from(self.i16()?))
        }
    }

    /// Reads the length prefix of a byte array or array, and returns `None` for null. The prefix is
    /// a varint of the length plus one if `compact` is set, and an int32 otherwise.
    #[inline(always)]
    pub fn len(&mut self, compact: bool) -> Result<Option<usize>, DecodeError> {
        if compact {
            self.compact_len()
        } else {
            length(i64::from(self.i32()?))
        }
    }

    #[inline(always)]
    fn compact_len(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok((self.unsigned_varint()? as usize).checked_sub(1))
    }

    /// Reads a string that is not null. `what` names the field in the error.
    #[inline(never)]
    pub fn required_string(
        &mut self,
        what: &'static str,
        compact: bool,
        into: &mut SmallString,
    ) -> Result<(), DecodeError> {
        match self.string_len(compact)? {
            Some(len) => self.string(len, into),
            None => Err(DecodeError::Null(what)),
        }
    }

    /// Reads a string that may be null.
    #[inline(never)]
    pub fn nullable_string(
        &mut self,
        compact: bool,
        into: &mut Option<SmallString>,
    ) -> Result<(), DecodeError> {
        match self.string_len(compact)? {
            Some(len) => self.string(len, into.get_or_insert_default()),
            None => {
                *into = None;
                Ok(())
            }
        }
    }

    /// Reads a non-nullable `bytes` or `records` field. `what` names the field in the error.
    #[inline(always)]
    pub fn required_bytes(
        &mut self,
        what: &'static str,
        compact: bool,
        into: &mut Bytes,
    ) -> Result<(), DecodeError> {
        let len = self.required_len(what, compact)?;
        *into = self.bytes(len)?;
        Ok(())
    }

    /// Reads a nullable `bytes` or `records` field.
    #[inline(always)]
    pub fn nullable_bytes(
        &mut self,
        compact: bool,
        into: &mut Option<Bytes>,
    ) -> Result<(), DecodeError> {
        *into = match self.len(compact)? {
            Some(len) => Some(self.bytes(len)?),
            None => None,
        };
        Ok(())
    }

    /// Reads the length prefix of a non-nullable byte array or array.
    #[inline(always)]
    pub fn required_len(
        &mut self,
        what: &'static str,
        compact: bool,
    ) -> Result<usize, DecodeError> {
        self.len(compact)?.ok_or(DecodeError::Null(what))
    }

    /// Reads the presence byte of a nullable struct. Returns `false` if the struct is null.
    #[inline]
    pub fn marker(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? >= 0)
    }

    /// Reads the varint that says whether a nullable struct in a tagged field is present. Returns
    /// `false` if the struct is null.
    #[inline]
    pub fn tagged_marker(&mut self) -> Result<bool, DecodeError> {
        Ok(self.unsigned_varint()? > 0)
    }
}

#[cold]
fn truncated(needed: usize, left: usize) -> DecodeError {
    DecodeError::Truncated { needed, left }
}

#[inline]
fn length(value: i64) -> Result<Option<usize>, DecodeError> {
    match value {
        -1 => Ok(None),
        0.. => Ok(Some(value as usize)),
        _ => Err(DecodeError::NegativeLength(value)),
    }
}

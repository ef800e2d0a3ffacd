//! Output buffering for the writer.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;

use super::gapped::Elsewhere;
use super::{EncodeError, Writer};

/// The size of the encoder's staging buffer on the stack, which fits most messages.
pub(super) const BLOCK: usize = 512;

/// The maximum number of bytes to preallocate from an estimate of the output size.
const EXPECT_MAX: usize = 1 << 20;

/// The output buffer of a [`Writer`].
///
/// Bytes go into `block`, a fixed-size staging buffer that is flushed to a heap buffer when full.
/// This makes writes cheap: bounds checks compare against a constant, the heap buffer is never
/// zeroed, and the message size need not be computed in advance.
#[derive(Debug)]
pub struct Sink<'m> {
    pub(super) block: [u8; BLOCK],
    /// The heap buffer, which receives the encoded bytes when the staging buffer is flushed.
    buf: Vec<u8>,
    error: Option<EncodeError>,
    /// The zero-copy threshold: byte arrays of at least this size are referenced instead of copied.
    share_min: usize,
    /// The byte arrays that are referenced instead of copied, each with its position in the output.
    shares: Vec<(usize, &'m Bytes)>,
    /// The positions and sizes of records that are sent separately, such as from a file.
    elsewhere: Option<Box<Elsewhere<'m>>>,
}

impl<'m> Sink<'m> {
    /// The zero-copy threshold: byte arrays of at least this many bytes are referenced instead of
    /// copied into the output. Smaller ones are cheaper to copy.
    pub const SHARE_MIN: usize = 1024;

    #[inline(always)]
    pub(super) const fn new() -> Self {
        Self {
            block: [0; BLOCK],
            buf: Vec::new(),
            error: None,
            share_min: Self::SHARE_MIN,
            shares: Vec::new(),
            elsewhere: None,
        }
    }

    /// Creates a sink that omits record data, so that the caller can send that data straight from a
    /// file. `lens` has one entry for each non-null field of type `records`. `Some(len)` omits
    /// `len` bytes, and `None` encodes the field normally.
    pub(super) fn around(lens: &'m [Option<usize>]) -> Self {
        Self {
            elsewhere: Some(Box::new(Elsewhere::new(lens))),
            ..Self::new()
        }
    }

    #[inline(always)]
    pub(super) fn writer(&mut self) -> Writer<'_, 'm> {
        Writer::new(self)
    }

    /// Records an encoding error, unless there already is one. Writing continues, so callers need
    /// no error branch.
    #[cold]
    #[inline(never)]
    pub(super) fn refuse(&mut self, error: EncodeError) {
        self.error.get_or_insert(error);
    }

    /// Returns the first recorded error.
    pub(super) fn check(&self) -> Result<(), EncodeError> {
        match self.error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Moves the first `at` bytes of the staging buffer to the heap buffer.
    #[cold]
    #[inline(never)]
    pub(super) fn flush(&mut self, at: usize) {
        if self.buf.capacity() == 0 {
            self.buf.reserve(4 * BLOCK);
        }
        self.buf.extend_from_slice(&self.block[..at]);
    }

    /// Preallocates the heap buffer for an estimated `len` further bytes of output, plus the `at`
    /// bytes that are waiting in the staging buffer.
    pub(super) fn expect(&mut self, at: usize, len: usize) {
        let len = at + len.min(EXPECT_MAX);
        if len > BLOCK {
            // Add slack, because elements vary in size.
            self.buf.reserve(len + len / 8);
        }
    }

    /// Appends the first `at` bytes of the staging buffer, and then `bytes`, to the heap buffer.
    #[cold]
    #[inline(never)]
    pub(super) fn append(&mut self, at: usize, bytes: &[u8]) {
        self.flush(at);
        self.buf.extend_from_slice(bytes);
    }

    /// The number of encoded bytes already moved to the heap buffer.
    #[inline]
    pub(super) fn flushed(&self) -> usize {
        self.buf.len()
    }

    /// Widens the one-byte placeholder at position `start` to `gap` bytes, and returns those bytes.
    /// This makes room for a size whose varint needs more than one byte. All later output is
    /// shifted. The staging buffer must have been flushed.
    pub(super) fn widen(&mut self, start: usize, gap: usize) -> &mut [u8] {
        let end = self.buf.len();
        self.buf.resize(end + gap - 1, 0);
        self.buf.copy_within(start + 1..end, start + gap);
        &mut self.buf[start..start + gap]
    }

    /// Whether a byte array of `len` bytes is referenced instead of copied into the output.
    #[inline(always)]
    pub(super) fn shares(&self, len: usize) -> bool {
        len >= self.share_min
    }

    /// Appends `bytes` to the output by reference, without copying. `at` is the current write
    /// position in the staging buffer.
    #[inline(never)]
    pub(super) fn share(&mut self, at: usize, bytes: &'m Bytes) {
        if self.shares.len() == self.shares.capacity() {
            // Grow quickly: such messages typically share one batch per partition.
            self.shares.reserve(8 * self.shares.len().max(2));
        }
        self.shares.push((self.buf.len() + at, bytes));
    }

    /// Whether this sink can omit record data, which the caller then sends separately, for example
    /// from a file.
    #[inline(always)]
    pub(super) fn has_elsewhere(&self) -> bool {
        self.elsewhere.is_some()
    }

    /// Advances to the message's next field of type `records`. `Some(len)` means that the caller
    /// sends the field's `len` bytes separately, for example from a file. `None` means that the
    /// field must be encoded normally.
    pub(super) fn next_elsewhere(&mut self) -> Option<usize> {
        // Tagged fields contain neither shared buffers nor gaps.
        let is_tagged = self.share_min == usize::MAX;
        self.elsewhere.as_mut().filter(|_| !is_tagged)?.next()
    }

    /// Leaves a gap of `len` bytes in the output. The caller fills it with record data while
    /// sending, for example from a file. `at` is the current write position in the staging buffer.
    pub(super) fn leave(&mut self, at: usize, len: usize) {
        let (position, shared) = (self.buf.len() + at, self.shares.len());
        if let Some(elsewhere) = &mut self.elsewhere {
            elsewhere.leave(position, shared, len);
        }
    }

    /// Removes and returns the list of gaps in the output. Each gap gives the position and size of
    /// record data that the caller must send from a file.
    pub(super) fn take_elsewhere(&mut self) -> Elsewhere<'m> {
        self.elsewhere
            .take()
            .map_or_else(Elsewhere::default, |it| *it)
    }

    /// Sets the minimum size of byte arrays that are referenced instead of copied. Returns the
    /// previous minimum.
    pub(super) fn set_share_min(&mut self, len: usize) -> usize {
        core::mem::replace(&mut self.share_min, len)
    }

    /// Returns the total message length in bytes, including referenced byte arrays and record data
    /// that the caller sends separately. `at` is the number of bytes still in the staging buffer.
    pub(super) fn len(&self, at: usize) -> usize {
        let shared = self.shares.iter().map(|(_, bytes)| bytes.len());
        let elsewhere = self.elsewhere.as_ref().map_or(0, |it| it.len());
        self.buf.len() + at + shared.sum::<usize>() + elsewhere
    }

    /// Overwrites the first four bytes of the output, which hold a frame's length prefix.
    pub(super) fn set_start(&mut self, bytes: [u8; 4]) {
        let start = match self.buf.first_chunk_mut() {
            Some(start) => Some(start),
            None => self.block.first_chunk_mut(),
        };
        if let Some(start) = start {
            *start = bytes;
        }
    }

    /// Finishes encoding, and returns the encoded bytes and a list of zero-copy byte arrays. Those
    /// arrays were not copied into the output, so each comes with the position at which it belongs.
    /// `at` is the number of bytes still in the staging buffer.
    #[inline(always)]
    pub(super) fn finish(&mut self, at: usize) -> (Bytes, Vec<(usize, &'m Bytes)>) {
        let bytes = if self.buf.is_empty() {
            Bytes::copy_from_slice(&self.block[..at])
        } else {
            self.finish_long(at)
        };
        (bytes, take(&mut self.shares))
    }

    #[inline(never)]
    fn finish_long(&mut self, at: usize) -> Bytes {
        let end = &self.block[..at];
        let len = self.buf.len() + at;
        if len <= 4 * BLOCK {
            // A short copy is cheaper than shrinking the buffer.
            let mut bytes = Vec::with_capacity(len);
            bytes.extend_from_slice(&self.buf);
            bytes.extend_from_slice(end);
            return Bytes::from(bytes);
        }
        let mut buf = take(&mut self.buf);
        buf.reserve_exact(at);
        buf.extend_from_slice(end);
        buf.shrink_to_fit();
        Bytes::from(buf)
    }
}

//! Output buffering for the writer.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;

use super::gapped::Elsewhere;
use super::{EncodeError, Writer};

/// The size of a sink's stack-allocated block, which holds most messages.
pub(super) const BLOCK: usize = 512;

/// The maximum speculative reservation in bytes.
const EXPECT_MAX: usize = 1 << 20;

/// The output buffer of a [`Writer`].
///
/// Bytes go into a fixed-size block, which is flushed to a heap buffer when full. Bounds checks
/// compare against a constant, the buffer is never zeroed, and no sizing pass is needed.
#[derive(Debug)]
pub struct Sink<'m> {
    pub(super) block: [u8; BLOCK],
    /// The bytes already flushed from the block.
    buf: Vec<u8>,
    error: Option<EncodeError>,
    /// The current size threshold for sharing instead of copying.
    share_min: usize,
    /// Byte arrays and records that are not copied, each with its position in the buffer.
    shares: Vec<(usize, &'m Bytes)>,
    /// The gaps for external records, if any.
    elsewhere: Option<Box<Elsewhere<'m>>>,
}

impl<'m> Sink<'m> {
    /// The minimum size of a shared buffer. Smaller buffers are cheaper to copy.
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

    /// Creates a sink that leaves gaps for external records.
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

    /// Moves the first `at` bytes of the block into the buffer.
    #[cold]
    #[inline(never)]
    pub(super) fn flush(&mut self, at: usize) {
        if self.buf.capacity() == 0 {
            self.buf.reserve(4 * BLOCK);
        }
        self.buf.extend_from_slice(&self.block[..at]);
    }

    /// Reserves memory for `len` bytes after the first `at` of the block.
    pub(super) fn expect(&mut self, at: usize, len: usize) {
        let len = at + len.min(EXPECT_MAX);
        if len > BLOCK {
            // Add slack, because elements vary in size.
            self.buf.reserve(len + len / 8);
        }
    }

    /// Flushes the first `at` bytes of the block, then appends `bytes` to the buffer.
    #[cold]
    #[inline(never)]
    pub(super) fn append(&mut self, at: usize, bytes: &[u8]) {
        self.flush(at);
        self.buf.extend_from_slice(bytes);
    }

    /// How many bytes came before those in the block.
    #[inline]
    pub(super) fn flushed(&self) -> usize {
        self.buf.len()
    }

    /// Widens the byte at `start` to `gap` bytes. The block must have been flushed.
    pub(super) fn widen(&mut self, start: usize, gap: usize) -> &mut [u8] {
        let end = self.buf.len();
        self.buf.resize(end + gap - 1, 0);
        self.buf.copy_within(start + 1..end, start + gap);
        &mut self.buf[start..start + gap]
    }

    /// Whether bytes of such a length are shared.
    #[inline(always)]
    pub(super) fn shares(&self, len: usize) -> bool {
        len >= self.share_min
    }

    /// Inserts a shared buffer at position `at` of the block.
    #[inline(never)]
    pub(super) fn share(&mut self, at: usize, bytes: &'m Bytes) {
        if self.shares.len() == self.shares.capacity() {
            // Grow quickly: such messages typically share one batch per partition.
            self.shares.reserve(8 * self.shares.len().max(2));
        }
        self.shares.push((self.buf.len() + at, bytes));
    }

    /// Whether the message may have external records.
    #[inline(always)]
    pub(super) fn has_elsewhere(&self) -> bool {
        self.elsewhere.is_some()
    }

    /// The size of the next records field, if its records are external.
    pub(super) fn next_elsewhere(&mut self) -> Option<usize> {
        // Tagged fields contain neither shared buffers nor gaps.
        let is_tagged = self.share_min == usize::MAX;
        self.elsewhere.as_mut().filter(|_| !is_tagged)?.next()
    }

    /// Leaves a gap of `len` bytes at position `at` of the block.
    pub(super) fn leave(&mut self, at: usize, len: usize) {
        let (position, shared) = (self.buf.len() + at, self.shares.len());
        if let Some(elsewhere) = &mut self.elsewhere {
            elsewhere.leave(position, shared, len);
        }
    }

    /// Takes the recorded gaps.
    pub(super) fn take_elsewhere(&mut self) -> Elsewhere<'m> {
        self.elsewhere
            .take()
            .map_or_else(Elsewhere::default, |it| *it)
    }

    /// Sets the sharing threshold and returns the previous one.
    pub(super) fn set_share_min(&mut self, len: usize) -> usize {
        core::mem::replace(&mut self.share_min, len)
    }

    /// The total length, including shared buffers, gaps and `at` bytes in the block.
    pub(super) fn len(&self, at: usize) -> usize {
        let shared = self.shares.iter().map(|(_, bytes)| bytes.len());
        let elsewhere = self.elsewhere.as_ref().map_or(0, |it| it.len());
        self.buf.len() + at + shared.sum::<usize>() + elsewhere
    }

    /// Overwrites the first four bytes.
    pub(super) fn set_start(&mut self, bytes: [u8; 4]) {
        let start = match self.buf.first_chunk_mut() {
            Some(start) => Some(start),
            None => self.block.first_chunk_mut(),
        };
        if let Some(start) = start {
            *start = bytes;
        }
    }

    /// Returns the encoded bytes, including `at` bytes from the block, and the shared buffers.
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

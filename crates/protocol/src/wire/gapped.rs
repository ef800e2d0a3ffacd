//! Frames with gaps for zero-copy record transfer.

use alloc::vec::Vec;

use super::segments::framed;
use super::sink::Sink;
use super::{EncodeError, Segments, Writer};

/// An encoded message with gaps for external records, which are sent separately, such as from a
/// file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gapped {
    /// For each gap, the possibly empty data before it and the gap's size in bytes.
    pub gaps: Vec<(Segments, usize)>,
    /// The possibly empty data after the last gap.
    pub last: Segments,
}

impl Gapped {
    /// Collects the output of `write`, with an int32 length prefix.
    ///
    /// `elsewhere` has one entry per non-null records field, in wire order. `Some(len)` ignores the
    /// field's value and leaves a gap of `len` bytes; `None` encodes the value.
    pub fn write_framed<'m>(
        elsewhere: &'m [Option<usize>],
        write: impl for<'w> FnOnce(Writer<'w, 'm>) -> Writer<'w, 'm>,
    ) -> Result<Self, EncodeError> {
        let mut sink = Sink::around(elsewhere);
        let at = framed(&mut sink, write);
        let elsewhere = sink.take_elsewhere();
        if elsewhere.fields != elsewhere.lens.len() {
            sink.refuse(EncodeError::Elsewhere {
                said: elsewhere.lens.len(),
                fields: elsewhere.fields,
            });
        }
        sink.check()?;
        let (buf, shares) = sink.finish(at);
        let (mut taken, mut shares_taken) = (0, 0);
        let mut up_to = |position: usize, shared: usize| {
            let shares = shares[shares_taken..shared].iter();
            let segments = Segments {
                buf: buf.slice(taken..position),
                shared: shares
                    .map(|(at, bytes)| (at - taken, (*bytes).clone()))
                    .collect(),
            };
            (taken, shares_taken) = (position, shared);
            segments
        };
        let gaps = elsewhere.gaps.iter();
        let gaps = gaps
            .map(|gap| (up_to(gap.position, gap.shared), gap.len))
            .collect();
        let last = up_to(buf.len(), shares.len());
        Ok(Self { gaps, last })
    }

    /// The whole length, in bytes, gaps included.
    #[expect(clippy::len_without_is_empty, reason = "a frame is never empty")]
    pub fn len(&self) -> usize {
        let before = self.gaps.iter().map(|(before, gap)| before.len() + gap);
        before.sum::<usize>() + self.last.len()
    }
}

/// Tracks the gaps for external records during encoding.
#[derive(Debug, Default)]
pub(super) struct Elsewhere<'m> {
    lens: &'m [Option<usize>],
    /// The number of records fields written.
    fields: usize,
    gaps: Vec<Gap>,
}

#[derive(Debug)]
struct Gap {
    /// The gap's position in the output buffer.
    position: usize,
    /// The number of shared buffers before the gap.
    shared: usize,
    len: usize,
}

impl<'m> Elsewhere<'m> {
    pub(super) fn new(lens: &'m [Option<usize>]) -> Self {
        Self {
            lens,
            ..Self::default()
        }
    }

    /// The size of the next records field, if its records are external.
    pub(super) fn next(&mut self) -> Option<usize> {
        let len = self.lens.get(self.fields).copied().flatten();
        self.fields += 1;
        len
    }

    pub(super) fn leave(&mut self, position: usize, shared: usize, len: usize) {
        self.gaps.push(Gap {
            position,
            shared,
            len,
        });
    }

    /// The length of all gaps.
    pub(super) fn len(&self) -> usize {
        self.gaps.iter().map(|gap| gap.len).sum()
    }
}

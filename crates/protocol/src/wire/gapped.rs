//! Encoded frames that omit record data, so that the caller can send it straight from a file.

use alloc::vec::Vec;

use super::segments::framed;
use super::sink::Sink;
use super::{EncodeError, Segments, Writer};

/// An encoded message with gaps in place of its record data. The caller supplies that data while
/// sending, for example by zero-copy transfer from a log segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gapped {
    /// The gaps, in wire order. Each gap is a `records` field whose data the caller sends
    /// separately. An entry holds the encoded bytes that precede the gap, which may be empty, and
    /// the gap's size in bytes.
    pub gaps: Vec<(Segments, usize)>,
    /// The encoded bytes that follow the last omitted record data. This part may be empty.
    pub last: Segments,
}

impl Gapped {
    /// Encodes a frame with an int32 length prefix by calling `write`. Omits the record data that
    /// the caller sends separately, such as from a file.
    ///
    /// `elsewhere` has one entry for each non-null field of type `records`, in wire order.
    /// `Some(len)` ignores the field's value and leaves a gap of `len` bytes. `None` encodes the
    /// value normally.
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

    /// The frame length in bytes, including the records that are sent separately.
    #[expect(clippy::len_without_is_empty, reason = "a frame is never empty")]
    pub fn len(&self) -> usize {
        let before = self.gaps.iter().map(|(before, gap)| before.len() + gap);
        before.sum::<usize>() + self.last.len()
    }
}

/// Tracks the gaps that the encoder leaves in a message. The caller fills each gap with record data
/// while sending, for example from a file.
#[derive(Debug, Default)]
pub(super) struct Elsewhere<'m> {
    lens: &'m [Option<usize>],
    /// How many of the message's fields of type `records` have been written so far.
    fields: usize,
    gaps: Vec<Gap>,
}

#[derive(Debug)]
struct Gap {
    /// The position in the output buffer at which the record data was omitted.
    position: usize,
    /// The number of zero-copy byte arrays that precede this gap in the message. It is used to
    /// split the list of those arrays at the gap.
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

    /// Advances to the message's next field of type `records`. `Some(len)` means that the caller
    /// sends the field's `len` bytes separately, for example from a file. `None` means that the
    /// field must be encoded normally.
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

    /// The total size in bytes of the records that are sent separately.
    pub(super) fn len(&self) -> usize {
        self.gaps.iter().map(|gap| gap.len).sum()
    }
}

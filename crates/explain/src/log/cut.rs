use bytes::{Buf, Bytes, BytesMut};
use klamm_protocol::records::BatchHeader;

use crate::words::{self, does};

/// The largest batch that is buffered; a larger declared size counts as corruption. Brokers accept
/// 1 MiB by default.
const MAX_BATCH_BYTES: usize = 256 << 20;

/// The combined size of a batch's `BaseOffset` and `BatchLength` fields (Kafka's `LOG_OVERHEAD`).
/// `BatchLength` does not count these bytes.
pub(super) const BEFORE_LENGTH: usize = 12;
/// The byte position just after a batch's magic byte, which is the same for magic 0, 1 and 2.
const MAGIC_END: usize = 17;
/// The minimum value of the length field, indexed by magic.
const MIN_LENGTHS: [usize; 3] = [14, 22, BatchHeader::LEN - BEFORE_LENGTH];

/// Splits a segment into batches.
///
/// After each [`Cutter::feed`], call [`Cutter::next_batch`] until it returns `None`. Call
/// [`Cutter::finish`] at the end of the segment.
#[derive(Debug, Default)]
pub struct Cutter {
    bytes: BytesMut,
    /// The byte position in the segment file at which the buffer `bytes` starts.
    at: u64,
    stopped: Option<Stopped>,
}

/// An undecoded batch and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The byte position in the segment.
    pub at: u64,
    /// The raw batch.
    pub bytes: Bytes,
}

/// Data after the last complete batch of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tail {
    /// Preallocated space that contains only zeros.
    Zeros {
        /// The byte position in the segment.
        at: u64,
        /// The number of zero bytes.
        len: u64,
    },
    /// A truncated batch.
    Cut {
        /// The available part of the batch.
        piece: Piece,
        /// The declared size; `None` if the header is too short to contain it.
        needed: Option<usize>,
    },
    /// Data that does not start with a valid batch header.
    Broken {
        /// The byte position in the segment.
        at: u64,
        /// The number of bytes up to the end of the segment.
        len: u64,
        /// The reason why the header is invalid.
        why: String,
    },
}

#[derive(Debug)]
struct Stopped {
    why: String,
    at: u64,
    len: u64,
    only_zeros: bool,
}

impl Cutter {
    /// Consumes the next chunk of the segment.
    pub fn feed(&mut self, bytes: &[u8]) {
        match &mut self.stopped {
            Some(stopped) => {
                stopped.len += bytes.len() as u64;
                stopped.only_zeros &= is_zeroed(bytes);
            }
            None => self.bytes.extend_from_slice(bytes),
        }
    }

    /// Returns the next complete batch.
    pub fn next_batch(&mut self) -> Option<Piece> {
        if self.stopped.is_some() {
            return None;
        }
        match batch_len(&self.bytes) {
            Ok(Some(len)) if len <= self.bytes.len() => {
                let at = self.at;
                self.at += len as u64;
                let bytes = self.bytes.split_to(len).freeze();
                Some(Piece { at, bytes })
            }
            Ok(_) => None,
            Err(why) => {
                let rest = std::mem::take(&mut self.bytes);
                self.stopped = Some(Stopped {
                    why,
                    at: self.at,
                    len: rest.len() as u64,
                    only_zeros: is_zeroed(&rest),
                });
                None
            }
        }
    }

    /// Whether splitting has stopped at an invalid batch header. Any later bytes are counted but
    /// not parsed.
    pub fn has_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    /// Returns any data after the last complete batch.
    pub fn finish(mut self) -> Option<Tail> {
        if let Some(Stopped {
            why,
            at,
            len,
            only_zeros,
        }) = self.stopped
        {
            return Some(if only_zeros {
                Tail::Zeros { at, len }
            } else {
                Tail::Broken { at, len, why }
            });
        }
        let left = self.bytes.remaining();
        if left == 0 {
            return None;
        }
        let (at, len) = (self.at, left as u64);
        if is_zeroed(&self.bytes) {
            return Some(Tail::Zeros { at, len });
        }
        let needed = batch_len(&self.bytes).ok().flatten();
        let bytes = self.bytes.split().freeze();
        let piece = Piece { at, bytes };
        Some(Tail::Cut { piece, needed })
    }
}

/// Whether all bytes are zero. Compares many at a time, because a preallocated segment can end in a
/// gigabyte of zeros.
fn is_zeroed(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    bytes
        .chunks(ZEROS.len())
        .all(|block| ZEROS.starts_with(block))
}

/// The size of the batch at the start of `bytes`; `None` if more input is needed.
fn batch_len(bytes: &[u8]) -> Result<Option<usize>, String> {
    let Some((before, [magic])) = bytes.get(..MAGIC_END).and_then(|b| b.split_last_chunk()) else {
        return Ok(None);
    };
    let declared = before[BEFORE_LENGTH - 4..].first_chunk();
    let declared = declared.copied().map_or(0, i32::from_be_bytes);
    let Some(&least) = MIN_LENGTHS.get(usize::from(*magic)) else {
        let magic = *magic as i8;
        return Err(format!("invalid magic {magic}; expected 0, 1 or 2"));
    };
    let len = match usize::try_from(declared) {
        Ok(len) if len >= least => BEFORE_LENGTH + len,
        _ => {
            return Err(format!(
                "batch length declares that {} follow{}; the minimum is {least}",
                words::bytes(declared),
                does(declared)
            ));
        }
    };
    if len > MAX_BATCH_BYTES {
        return Err(format!(
            "batch size {len} is too large; the limit is {MAX_BATCH_BYTES}"
        ));
    }
    Ok(Some(len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EMPTY_BATCH;

    fn cut(segment: &[u8], step: usize) -> (Vec<Piece>, Option<Tail>) {
        let mut cutter = Cutter::default();
        let mut pieces = Vec::new();
        for chunk in segment.chunks(step) {
            cutter.feed(chunk);
            while let Some(piece) = cutter.next_batch() {
                pieces.push(piece);
            }
        }
        (pieces, cutter.finish())
    }

    #[test]
    fn log_segment_is_split_into_the_same_batches_for_any_read_size() {
        let segment = EMPTY_BATCH.repeat(3);
        for step in [1, 7, 61, 62, 1000] {
            let (pieces, tail) = cut(&segment, step);
            let places: Vec<u64> = pieces.iter().map(|piece| piece.at).collect();
            assert_eq!(
                places,
                [0, 61, 122],
                "wrong batch positions with read size {step}"
            );
            assert!(pieces.iter().all(|piece| piece.bytes[..] == EMPTY_BATCH));
            assert_eq!(tail, None);
        }
    }

    #[test]
    fn unparsable_bytes_at_the_end_of_a_log_segment_are_classified_by_cause() {
        for step in [1, 1000] {
            for len in 1..EMPTY_BATCH.len() {
                let segment = [&EMPTY_BATCH[..], &EMPTY_BATCH[..len]].concat();
                let (pieces, tail) = cut(&segment, step);
                assert_eq!(pieces.len(), 1);
                // The base offset is 0, so the first bytes of the batch are all zero.
                let expected = if len <= 8 + 3 {
                    Tail::Zeros {
                        at: 61,
                        len: len as u64,
                    }
                } else {
                    Tail::Cut {
                        piece: Piece {
                            at: 61,
                            bytes: segment[61..].to_vec().into(),
                        },
                        needed: (len >= MAGIC_END).then_some(61),
                    }
                };
                assert_eq!(
                    tail,
                    Some(expected),
                    "batch truncated to {len} bytes was misclassified"
                );
            }
            let zeros = [&EMPTY_BATCH[..], &[0; 100]].concat();
            assert_eq!(cut(&zeros, step).1, Some(Tail::Zeros { at: 61, len: 100 }));
            let mut broken = EMPTY_BATCH.repeat(2);
            broken[61 + 16] = 9;
            let why = "invalid magic 9; expected 0, 1 or 2".to_owned();
            let expected = Tail::Broken {
                at: 61,
                len: 61,
                why,
            };
            assert_eq!(cut(&broken, step).1, Some(expected));
            broken[61 + 16] = 2;
            broken[61 + 8] = 0x7f;
            let Some(Tail::Broken { why, .. }) = cut(&broken, step).1 else {
                panic!("expected a 2 GB batch length to be reported as corrupt")
            };
            assert!(
                why.ends_with("the limit is 268435456"),
                "error must state the batch size limit: {why}"
            );
        }
    }
}

//! An incremental scanner that extracts only the fields needed for summaries: error codes, client
//! ID and software, Produce `acks`, and the API embedded in an Envelope.
//!
//! Each schema is compiled once into a [`Plan`]. Other strings, byte arrays and records are
//! skipped, so the cost depends on the number of fields and not on the payload size. Input may be
//! split anywhere, even within a field.

mod plan;

use klamm_protocol::{ApiKey, ApiVersion, SmallString};

pub(super) use plan::Plan;
use plan::{Form, Op};

/// Extracted strings are truncated to this length.
const MAX_TEXT_BYTES: usize = 255;
/// The maximum number of distinct error codes recorded per message.
const MAX_CODES: usize = 32;

/// A field that the scanner extracts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    ErrorCode,
    Acks,
    ClientId,
    SoftwareName,
    SoftwareVersion,
    /// The API key and version of the request embedded in an Envelope request.
    Inner,
}

/// The fields extracted from one captured message for the capture summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Extracted {
    /// Non-zero error codes and their counts.
    pub(super) errors: Vec<(i16, u32)>,
    pub(super) acks: Option<i16>,
    pub(super) client_id: Option<SmallString>,
    pub(super) software_name: Option<SmallString>,
    pub(super) software_version: Option<SmallString>,
    /// For an Envelope request, the API and version of the embedded request.
    pub(super) inner: Option<ApiVersion>,
}

/// How far the scanner has read a message, or why it stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Within,
    /// All fields were read; `left_over` counts trailing bytes.
    Done { left_over: u64 },
    /// Scanning was abandoned because bytes are missing from the capture or the version is unknown.
    Lost,
    /// A length or varint is invalid.
    Broken,
}

/// An incremental scanner for one captured message. It extracts the few fields that the capture
/// summary needs, such as error codes, and skips the rest.
#[derive(Clone, Debug, Default)]
pub(super) struct Scan {
    at: usize,
    /// The stack of nested arrays being scanned, innermost last. In each entry, the `usize` is the
    /// index of the instruction at which the next element starts. The `u64` counts the elements
    /// after the current one.
    loops: Vec<(usize, u64)>,
    /// The number of tagged fields left to skip in the current struct.
    tags: u64,
    /// The number of bytes left to skip.
    skip: u64,
    /// The string being extracted and its remaining length.
    text: Option<(Target, u64)>,
    kept_text: Vec<u8>,
    /// The first bytes of an integer that is split across chunks.
    carry: [u8; 10],
    carried: usize,
    pub(super) progress: Progress,
    pub(super) findings: Extracted,
}

impl Scan {
    /// Resets the scanner for a new message.
    pub(super) fn reset(&mut self) {
        let (loops, kept_text) = (
            std::mem::take(&mut self.loops),
            std::mem::take(&mut self.kept_text),
        );
        *self = Self {
            loops,
            kept_text,
            ..Self::default()
        };
        self.loops.clear();
        self.kept_text.clear();
    }

    /// Consumes the next bytes of the message.
    pub(super) fn push(&mut self, plan: &Plan, mut input: &[u8]) {
        while self.progress == Progress::Within {
            if self.skip > 0 {
                let taken = self.skip.min(input.len() as u64);
                self.skip -= taken;
                input = &input[taken as usize..];
                if self.skip > 0 {
                    return;
                }
            }
            if let Some((kept, left)) = self.text {
                let taken = left.min(input.len() as u64) as usize;
                let room = MAX_TEXT_BYTES - self.kept_text.len();
                self.kept_text.extend_from_slice(&input[..taken.min(room)]);
                input = &input[taken..];
                self.text = Some((kept, left - taken as u64));
                if left > taken as u64 {
                    return;
                }
                self.text = None;
                self.keep_text(kept);
            }
            if !self.step(plan, &mut input) {
                break;
            }
        }
        if let Progress::Done { left_over } = &mut self.progress {
            *left_over += input.len() as u64;
        }
    }

    /// Handles `len` bytes of the message that are missing from the capture.
    pub(super) fn missing(&mut self, len: u64) {
        match &mut self.progress {
            // A gap inside skipped data is harmless.
            Progress::Within if self.skip >= len => self.skip -= len,
            Progress::Done { left_over } => *left_over += len,
            progress => *progress = Progress::Lost,
        }
    }

    /// Advances the scan through the message's fields. Returns `false` if more input is needed.
    fn step(&mut self, plan: &Plan, input: &mut &[u8]) -> bool {
        if self.tags > 0 {
            return self.tag(input);
        }
        let Some(op) = plan.ops.get(self.at) else {
            self.progress = Progress::Done { left_over: 0 };
            return true;
        };
        match *op {
            Op::Skip(len) => self.skip = len.into(),
            Op::Number(kept) => match self.fixed::<2>(input) {
                Some(bytes) => self.keep_number(kept, i16::from_be_bytes(bytes)),
                None => return false,
            },
            Op::Sized(form) => match self.length(form, input) {
                Some(len) => self.skip = len,
                None => return false,
            },
            Op::Text(form, kept) => match self.length(form, input) {
                Some(len) => self.text = Some((kept, len)),
                None => return false,
            },
            Op::FixedArray(form, size) => match self.length(form, input) {
                Some(count) => self.skip = count.saturating_mul(size.into()),
                None => return false,
            },
            Op::Array(form, end) => match self.length(form, input) {
                Some(0) => self.at = end,
                Some(count) => self.loops.push((self.at + 1, count - 1)),
                None => return false,
            },
            Op::End => match self.loops.last_mut() {
                Some((start, left)) if *left > 0 => {
                    *left -= 1;
                    self.at = *start;
                    return true;
                }
                _ => {
                    self.loops.pop();
                }
            },
            Op::Nullable(end) => match self.fixed::<1>(input) {
                Some([marker]) if marker.cast_signed() < 0 => self.at = end,
                Some(_) => {}
                None => return false,
            },
            Op::Tags => match self.varint(input) {
                Some(count) => self.tags = count,
                None => return false,
            },
            Op::Unknown => self.progress = Progress::Lost,
            Op::UnlessUnsupported => match self.fixed::<2>(input) {
                Some(bytes) => {
                    const UNSUPPORTED_VERSION: i16 = 35;
                    let code = i16::from_be_bytes(bytes);
                    self.keep_number(Target::ErrorCode, code);
                    if code == UNSUPPORTED_VERSION {
                        // The rest of the response is encoded as version 0.
                        self.progress = Progress::Lost;
                    }
                }
                None => return false,
            },
        }
        self.at += 1;
        true
    }

    /// Skips one tagged field: tag, size and data.
    fn tag(&mut self, input: &mut &[u8]) -> bool {
        // Read both varints in one step, so that no state is needed between them.
        let Some((taken, size)) = self.peek(input, |bytes| {
            let (tag_len, _) = varint(bytes)?;
            let (len, size) = varint(&bytes[tag_len..])?;
            Some((tag_len + len, size))
        }) else {
            return false;
        };
        self.consume(taken, input);
        self.tags -= 1;
        self.skip = size;
        true
    }

    fn fixed<const N: usize>(&mut self, input: &mut &[u8]) -> Option<[u8; N]> {
        let value = self.peek(input, |bytes| bytes.first_chunk().copied())?;
        self.consume(N, input);
        Some(value)
    }

    fn varint(&mut self, input: &mut &[u8]) -> Option<u64> {
        let (taken, value) = self.peek(input, varint)?;
        self.consume(taken, input);
        Some(value)
    }

    /// Reads a length or count, treating null as 0.
    fn length(&mut self, form: Form, input: &mut &[u8]) -> Option<u64> {
        let len = match form {
            Form::Compact => self.varint(input)?.cast_signed() - 1,
            Form::Int16 => i16::from_be_bytes(self.fixed(input)?).into(),
            Form::Int32 => i32::from_be_bytes(self.fixed(input)?).into(),
        };
        if len < -1 {
            self.progress = Progress::Broken;
        }
        Some(u64::try_from(len).unwrap_or(0))
    }

    /// Parses an integer that may be split across input chunks, without consuming it. `read`
    /// receives any bytes saved from the previous chunk, followed by `input`. If the integer is
    /// still incomplete, saves `input` for the next call and returns `None`.
    fn peek<T>(&mut self, input: &mut &[u8], read: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
        if self.carried == 0 {
            if let Some(value) = read(input) {
                return Some(value);
            }
        } else {
            let mut joined = self.carry;
            let room = &mut joined[self.carried..];
            let taken = room.len().min(input.len());
            room[..taken].copy_from_slice(&input[..taken]);
            if let Some(value) = read(&joined[..self.carried + taken]) {
                return Some(value);
            }
        }
        let room = &mut self.carry[self.carried..];
        if input.len() >= room.len() {
            // No valid integer is this long.
            self.progress = Progress::Broken;
            return None;
        }
        room[..input.len()].copy_from_slice(input);
        self.carried += input.len();
        *input = &[];
        None
    }

    /// Consumes the bytes that [`Scan::peek`] read.
    fn consume(&mut self, len: usize, input: &mut &[u8]) {
        let from_carry = std::mem::take(&mut self.carried).min(len);
        *input = &input[len - from_carry..];
    }

    fn keep_number(&mut self, kept: Target, value: i16) {
        match kept {
            Target::Acks => self.findings.acks = Some(value),
            _ if value == 0 => {}
            _ => {
                let errors = &mut self.findings.errors;
                match errors.iter().position(|(code, _)| *code == value) {
                    Some(index) => errors[index].1 = errors[index].1.saturating_add(1),
                    None if errors.len() < MAX_CODES => errors.push((value, 1)),
                    None => {}
                }
            }
        }
    }

    fn keep_text(&mut self, kept: Target) {
        if kept == Target::Inner {
            self.findings.inner = self
                .kept_text
                .first_chunk()
                .map(|[k0, k1, v0, v1]| ApiVersion {
                    key: ApiKey(i16::from_be_bytes([*k0, *k1])),
                    version: i16::from_be_bytes([*v0, *v1]),
                });
            self.kept_text.clear();
            return;
        }
        let text = SmallString::from(&*String::from_utf8_lossy(&self.kept_text));
        self.kept_text.clear();
        let place = match kept {
            Target::ClientId => &mut self.findings.client_id,
            Target::SoftwareName => &mut self.findings.software_name,
            _ => &mut self.findings.software_version,
        };
        *place = Some(text);
    }
}

/// Reads an unsigned varint of at most 5 bytes, and returns its length and value.
fn varint(bytes: &[u8]) -> Option<(usize, u64)> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(5).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some((index + 1, value));
        }
    }
    None
}

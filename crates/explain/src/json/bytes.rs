//! Streaming formatters for hex, base64 and JSON lines.

use std::fmt;
use std::io;
use std::ops::Range;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use serde::ser::{Serialize, Serializer};

use crate::text::escape_json;

/// The number of bytes converted to hex at a time.
const STEP: usize = 3 << 10;

/// Displays bytes as lower-case hex. Each byte of a secret appears as `**`.
pub(super) struct Hex<'a> {
    bytes: &'a [u8],
    hidden: Vec<Range<usize>>,
}

impl<'a> Hex<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        Self::without(bytes, Vec::new())
    }

    /// Formats `bytes` as hex, masking the ranges in `hidden`, which must be sorted.
    pub(super) fn without(bytes: &'a [u8], hidden: Vec<Range<usize>>) -> Self {
        Self { bytes, hidden }
    }
}

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = |range: Range<usize>, f: &mut fmt::Formatter<'_>| {
            let mut steps = self.bytes[range].chunks(STEP);
            steps.try_for_each(|step| f.write_str(&hex::encode(step)))
        };
        let mut at = 0;
        for range in &self.hidden {
            digits(at..range.start, f)?;
            range.clone().try_for_each(|_| f.write_str("**"))?;
            at = range.end;
        }
        digits(at..self.bytes.len(), f)
    }
}

impl Serialize for Hex<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Base64 with padding.
pub(crate) struct Base64<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Base64<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Base64Display::new(self.0, &BASE64_STANDARD).fmt(f)
    }
}

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Displays a value as compact JSON followed by a newline.
pub(super) struct Line<T>(pub(super) T);

impl<T: Serialize> fmt::Display for Line<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        serde_json::to_writer(Pieces(f), &self.0).map_err(|_| fmt::Error)?;
        f.write_str("\n")
    }
}

/// Adapts a formatter to the `io::Write` interface that `serde_json` needs.
struct Pieces<'a, 'b>(&'a mut fmt::Formatter<'b>);

impl io::Write for Pieces<'_, '_> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        // `serde_json` never splits a character across writes.
        let text = std::str::from_utf8(piece).map_err(io::Error::other)?;
        self.0
            .write_str(&escape_json(text))
            .map_err(io::Error::other)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_and_base64_encodings_are_correct_across_chunk_boundaries() {
        let bytes: Vec<u8> = (0..=255).cycle().take(2 * STEP + 2).collect();
        for len in (0..10).chain(STEP - 2..STEP + 3).chain([2 * STEP + 2]) {
            let bytes = &bytes[..len];
            assert_eq!(
                Hex::of(bytes).to_string(),
                hex::encode(bytes),
                "wrong hex encoding of {len} bytes"
            );
            let base64 = Base64(bytes).to_string();
            assert_eq!(
                base64.len(),
                len.div_ceil(3) * 4,
                "wrong base64 length for {len} bytes"
            );
            assert_eq!(
                crate::input::base64(&base64).as_deref(),
                Ok(bytes),
                "base64 of {len} bytes must round-trip"
            );
            assert_eq!(
                base64.matches('=').count(),
                (3 - len % 3) % 3,
                "wrong base64 padding for {len} bytes"
            );
        }
        let hidden = vec![0..1, 2..3];
        assert_eq!(Hex::without(b"abc", hidden).to_string(), "**62**");
    }
}

//! Character encoding detection for text inputs.

use std::borrow::Cow;

const UTF8_BOM: &[u8] = b"\xEF\xBB\xBF";

/// An input is not text in a supported encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// UTF-16 with an odd length or an unpaired surrogate.
    #[error("the input is truncated or invalid UTF-16; save it as UTF-8")]
    InvalidUtf16,
    /// The decoded text contains U+0000.
    #[error(
        "line {line} contains a NUL character, so the input is binary, UTF-32 or in mixed \
         encodings; save it as UTF-8"
    )]
    Nul {
        /// The line number, starting at 1.
        line: usize,
    },
}

/// Decodes UTF-8 or UTF-16 of either byte order, with or without a byte order mark.
///
/// Other input is read as ISO-8859-1, the encoding of Java's properties files. A byte order mark is
/// removed from the start of any line, because concatenating files leaves one there.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let mut text = match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // Every format that klamm reads starts with an ASCII character.
        [1..=0x7F, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=0x7F, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => utf8_or_latin1(bytes),
    };
    if let Some((before, _)) = text.split_once('\0') {
        let line = before.split('\n').count();
        return Err(TextError::Nul { line });
    }
    if text.contains("\n\u{feff}") {
        text = text.replace("\n\u{feff}", "\n").into();
    }
    Ok(text)
}

/// Like [`decode_text`], but falls back to UTF-8 or ISO-8859-1 instead of returning an error.
///
/// Prefer [`decode_text`]. If a configuration file is decoded with the wrong encoding, its keys are
/// not recognized and its settings have no effect.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    decode_text(bytes).unwrap_or_else(|_| utf8_or_latin1(bytes))
}

fn utf8_or_latin1(bytes: &[u8]) -> Cow<'_, str> {
    let bytes = bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes);
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, TextError> {
    let (pairs, []) = bytes.as_chunks() else {
        return Err(TextError::InvalidUtf16);
    };
    char::decode_utf16(pairs.iter().copied().map(unit))
        .collect::<Result<_, _>>()
        .map_err(|_| TextError::InvalidUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn utf8_and_utf16_files_are_decoded_with_and_without_a_bom() {
        for text in ["", "a", "#\u{4e00}\r\na=\u{e9}\u{1F600}\n"] {
            for bom in ["", "\u{feff}"] {
                let input = format!("{bom}{text}");
                for bytes in [
                    encode(&input, u16::to_le_bytes),
                    encode(&input, u16::to_be_bytes),
                    input.into_bytes(),
                ] {
                    assert_eq!(
                        decode_text(&bytes).unwrap(),
                        text,
                        "wrong text decoded from {bytes:?}"
                    );
                    assert_eq!(decode(&bytes), text);
                }
            }
        }
    }

    #[test]
    fn text_decoder_accepts_latin1_and_strips_a_bom_in_the_middle_of_a_file() {
        assert_eq!(decode_text(b"a=\xE9").unwrap(), "a=\u{e9}");
        assert_eq!(decode_text(b"a\n\xEF\xBB\xBFb").unwrap(), "a\nb");
    }

    #[test]
    fn text_decoder_rejects_invalid_utf16_and_nul_characters() {
        for (bytes, error) in [
            (&b"\xFF\xFEa\0b"[..], TextError::InvalidUtf16),
            (b"a\0\x3D\xD8", TextError::InvalidUtf16),
            (b"\xFF\xFE\0\0a\0\0\0", TextError::Nul { line: 1 }),
            (b"a=1\nb\0=\0", TextError::Nul { line: 2 }),
        ] {
            assert_eq!(decode_text(bytes), Err(error));
        }
    }
}

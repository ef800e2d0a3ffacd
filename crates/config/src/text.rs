//! Turns the bytes of an input into text.
//!
//! Text is UTF-8, or UTF-16 with a byte order mark. The three functions differ in what they reject.

use std::borrow::Cow;
use std::char::REPLACEMENT_CHARACTER;

/// An input is not text in a supported encoding. Lines are counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// A line has bytes that could not be decoded.
    #[error("line {line} has a character that is not valid UTF-8; save the file as UTF-8")]
    Undecodable {
        /// The first such line.
        line: usize,
    },
    /// A line contains U+0000.
    #[error(
        "line {line} contains a NUL character, as binary data and UTF-16 without a byte order \
         mark do; save the file as UTF-8"
    )]
    Nul {
        /// The first such line.
        line: usize,
    },
}

/// Decodes a format without comments, in which every character counts.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = decode_commented(bytes)?;
    require_decoded(&text)?;
    Ok(text)
}

/// Decodes a format whose comments may be in another encoding. Undecodable bytes become U+FFFD,
/// which the parser must reject outside comments.
pub fn decode_commented(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let mut text = decode_lossy(bytes);
    if let Some(line) = line_of('\0', &text) {
        return Err(TextError::Nul { line });
    }

    // Concatenating files leaves a byte order mark at the start of a line.
    if text.contains('\u{feff}') {
        text = text
            .trim_start_matches('\u{feff}')
            .replace("\n\u{feff}", "\n")
            .replace("\r\u{feff}", "\r")
            .into();
    }
    Ok(text)
}

/// Decodes a format such as PEM, whose parser validates its blocks and ignores everything else.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    let (text, _encoding, _had_errors) = encoding_rs::UTF_8.decode(bytes);
    text
}

/// Fails if decoding has replaced any bytes of `text`.
pub fn require_decoded(text: &str) -> Result<(), TextError> {
    match line_of(REPLACEMENT_CHARACTER, text) {
        Some(line) => Err(TextError::Undecodable { line }),
        None => Ok(()),
    }
}

/// The number of the first line that contains `character`. A line ends in LF, CR or CRLF.
fn line_of(character: char, text: &str) -> Option<usize> {
    let (before, _) = text.split_once(character)?;
    Some(1 + before.matches(['\n', '\r']).count() - before.matches("\r\n").count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Properties, PropertiesErrorKind};

    const LINE_ENDS: [&str; 3] = ["\n", "\r\n", "\r"];

    fn encode(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    fn latin1(text: &str) -> Vec<u8> {
        text.chars().map(|c| u8::try_from(c).unwrap()).collect()
    }

    #[test]
    fn utf8_and_marked_utf16_are_decoded() {
        for text in ["", "a", "#\u{4e00}\r\na=\u{e9}\u{1F600}\n"] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.as_bytes(),
                marked.as_bytes(),
                &encode(&marked, u16::to_le_bytes),
                &encode(&marked, u16::to_be_bytes),
            ] {
                assert_eq!(decode_text(bytes).unwrap(), text, "{bytes:?}");
            }
        }
    }

    #[test]
    fn byte_order_mark_of_a_concatenated_file_is_removed() {
        assert_eq!(decode_text("\u{feff}\u{feff}a".as_bytes()).unwrap(), "a");

        for end in LINE_ENDS {
            let text = format!("a{end}\u{feff}b");
            assert_eq!(decode_text(text.as_bytes()).unwrap(), format!("a{end}b"));
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_line() {
        use TextError::{Nul, Undecodable};

        for end in LINE_ENDS {
            let text = format!("a=1{end}{end}b=\u{e9}{end}");
            let marked = encode(&format!("\u{feff}{text}"), u16::to_le_bytes);
            let utf32 = format!("\u{feff}{text}")
                .chars()
                .flat_map(|c| u32::from(c).to_le_bytes())
                .collect();
            for (bytes, error) in [
                (latin1(&text), Undecodable { line: 3 }),
                ([&marked[..], b"c"].concat(), Undecodable { line: 4 }),
                (encode(&text, u16::to_le_bytes), Nul { line: 1 }),
                (encode(&text, u16::to_be_bytes), Nul { line: 1 }),
                (utf32, Nul { line: 1 }),
                ([text.as_bytes(), &marked].concat(), Nul { line: 4 }),
            ] {
                assert_eq!(decode_text(&bytes), Err(error), "{bytes:?}");
            }
        }
    }

    #[test]
    fn properties_may_have_another_encoding_only_in_comments() {
        for end in LINE_ENDS {
            let parse = |lines: &str| {
                let bytes = latin1(&lines.replace('\n', end));
                Properties::parse("file", &decode_commented(&bytes).unwrap())
            };

            let properties = parse("# Z\u{fc}rich \u{e9}\n! \u{f0}\na=\\u00e9\\uFFFD").unwrap();
            assert_eq!(properties.get("a").unwrap().value, "\u{e9}\u{fffd}");

            for entry in ["a=\u{e9}", "\u{e9}=1", "a=1\\\n#\u{e9}"] {
                let error = parse(&format!("# \u{e9}\n{entry}\nb=2")).unwrap_err();
                assert_eq!(
                    (error.line, error.kind),
                    (2, PropertiesErrorKind::Undecodable)
                );
            }
        }
    }
}

//! Input handling: textual notations for bytes, and format detection.

mod dump;
mod form;
mod literal;
mod notation;
mod packets;

use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{DecodeError, Engine};
use thiserror::Error;

pub use form::{Form, START_BYTES, base_offset};
pub use notation::{Origin, ParseError, Parsed, is_text, parse, parse_or_base64};

/// An error in hexadecimal or base64 text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum InputError {
    /// An invalid character.
    #[error("{character:?} at character {at} is not a {form}")]
    Character {
        /// The kind of character that was expected.
        form: &'static str,
        /// The character found.
        character: char,
        /// The character position, starting at 1.
        at: usize,
    },
    /// The text ends within a byte, as with an odd number of hexadecimal digits.
    #[error("the input ends in the middle of a byte")]
    Cut,
}

/// Parses plain hexadecimal digits. Whitespace, `:`, `-`, `,`, `0x` and `\x` are allowed between
/// bytes. Use [`parse`] for hex dumps with offsets.
pub fn hex(text: &str) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::with_capacity(text.len() / 2);
    let mut high: Option<u8> = None;
    let mut chars = text.chars().enumerate().peekable();
    while let Some((at, c)) = chars.next() {
        if high.is_none() {
            if c.is_whitespace() || matches!(c, ':' | '-' | ',') {
                continue;
            }
            let is_mark = matches!(c, '0' | '\\');
            if is_mark
                && chars
                    .peek()
                    .is_some_and(|(_, next)| matches!(next, 'x' | 'X'))
            {
                chars.next();
                continue;
            }
        }
        let digit = c.to_digit(16).ok_or(InputError::Character {
            form: "hexadecimal digit",
            character: c,
            at: at + 1,
        })? as u8;
        match high.take() {
            Some(high) => bytes.push(high << 4 | digit),
            None => high = Some(digit),
        }
    }
    if high.is_some() {
        Err(InputError::Cut)
    } else {
        Ok(bytes)
    }
}

/// Parses standard or URL-safe base64. Padding is optional and whitespace is ignored.
pub fn base64(text: &str) -> Result<Vec<u8>, InputError> {
    const BASE64: GeneralPurpose =
        GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

    let digits = || text.chars().enumerate().filter(|(_, c)| !c.is_whitespace());
    // One byte for each character, so that an error's offset identifies the character.
    let standard: String = digits()
        .map(|(_, c)| match c {
            '-' => '+',
            '_' => '/',
            c if c.is_ascii() => c,
            _ => '?',
        })
        .collect();

    BASE64
        .decode(standard.trim_end_matches('='))
        .map_err(|error| {
            let invalid = match error {
                DecodeError::InvalidByte(offset, _) => digits().nth(offset),
                _ => None,
            };
            invalid.map_or(InputError::Cut, |(at, character)| InputError::Character {
                form: "base64 digit",
                character,
                at: at + 1,
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_hex_notations_are_parsed() {
        for text in [
            "00 2b ff",
            "002bFF",
            "0x00,0x2b,0xff",
            "\\x00\\x2b\\xff",
            "00:2b:ff\n",
        ] {
            assert_eq!(
                hex(text),
                Ok(vec![0, 0x2b, 0xff]),
                "wrong bytes parsed from hex: {text}"
            );
        }
        assert_eq!(hex(""), Ok(vec![]));
        assert_eq!(hex("0"), Err(InputError::Cut));
        assert_eq!(
            hex("00 xy").unwrap_err().to_string(),
            "'x' at character 4 is not a hexadecimal digit"
        );
        assert!(hex("0 0").is_err());
    }

    #[test]
    fn standard_and_url_safe_base64_are_parsed() {
        for (text, bytes) in [
            ("", &b""[..]),
            ("Zg==", b"f"),
            ("Zg", b"f"),
            ("Zm9v\nYmFy", b"foobar"),
            ("__8=", &[0xff, 0xff]),
            ("//8", &[0xff, 0xff]),
        ] {
            assert_eq!(
                base64(text).as_deref(),
                Ok(bytes),
                "wrong bytes parsed from base64: {text}"
            );
        }
        assert_eq!(base64("Z"), Err(InputError::Cut));
        assert!(base64("Zg==Zg").is_err());
        assert_eq!(
            base64("Zm\n9é").unwrap_err().to_string(),
            "'é' at character 5 is not a base64 digit"
        );
        assert!(base64("Z!").is_err());
    }
}

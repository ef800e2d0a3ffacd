//! Detects the notation in which a text represents bytes, and parses it.

use thiserror::Error;

use super::{InputError, base64, dump, hex, literal, packets};

/// The bytes that a text represents.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Parsed {
    /// The bytes to decode.
    pub bytes: Vec<u8>,
    /// What the text showed.
    pub origin: Origin,
}

/// What the text of an input shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The bytes themselves.
    Bytes,
    /// Several network packets. The bytes are a pcap file that contains them.
    Packets,
    /// Both directions of a TCP stream. The bytes are a pcap file without real addresses or times.
    Stream,
}

impl Origin {
    /// Whether the text was converted to a pcap file.
    pub fn is_capture(self) -> bool {
        self != Self::Bytes
    }
}

/// The reason why a text could not be parsed as bytes.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseError {
    /// Invalid hexadecimal or base64 digits.
    #[error(transparent)]
    Digits(#[from] InputError),
    /// An invalid or ambiguous hex dump.
    #[error("line {line} of the hex dump: {reason}")]
    Dump {
        /// The line number, starting at 1.
        line: usize,
        /// The problem with that line.
        reason: &'static str,
    },
    /// An array element that is not a byte.
    #[error("array element {index} is {text:?}; expected -128 to 255, or 0x00 to 0xff")]
    Element {
        /// The position in the array, starting at 1.
        index: usize,
        /// The first characters of the element.
        text: String,
    },
    /// An invalid or ambiguous array or string literal.
    #[error("{0}")]
    Literal(&'static str),
}

/// Parses plain hex, a hex dump with offsets, or a byte array or string literal from source code.
///
/// A hex dump of one network packet yields its TCP payload. A dump of several packets, or of both
/// directions of a TCP stream, yields a pcap file.
pub fn parse(text: &str) -> Result<Parsed, ParseError> {
    if text.contains('\r') && !text.contains('\n') {
        return parse(&text.replace('\r', "\n"));
    }
    let bytes = if dump::is_dump(text) {
        return match dump::turns(text) {
            Some(turns) => Ok(packets::from_stream(&turns?)),
            None => packets::extract(dump::parse(text)?),
        };
    } else if literal::is_string(text) {
        literal::string(text)?
    } else if text.contains(literal::OPENERS) {
        literal::array(text)?
    } else {
        match hex(text) {
            Err(_) if text.contains(',') => literal::elements(text)?,
            result => result?,
        }
    };
    Ok(Parsed::plain(bytes))
}

/// Like [`parse`], but also accepts base64.
pub fn parse_or_base64(text: &str) -> Result<Parsed, ParseError> {
    parse(text).or_else(|error| {
        // Mistyped hex is often valid base64. Real base64 has no spaces within a line, and starts
        // with `0` only for a first byte that no frame, batch or capture has.
        let resembles_hex = text.trim_start().starts_with('0')
            || text.lines().any(|line| line.trim().contains(' '));
        match base64(text) {
            Ok(bytes) if !resembles_hex => Ok(Parsed::plain(bytes)),
            _ => Err(error),
        }
    })
}

/// Whether a file that begins with `start` is text rather than binary.
pub fn is_text(start: &[u8]) -> bool {
    let is_printable = |byte: &u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
    match start {
        [] => false,
        // UTF-16 with a byte order mark.
        [0xff, 0xfe, first, 0, ..] | [0xfe, 0xff, 0, first, ..] => is_printable(first),
        // UTF-16 without one: every other byte is 0.
        [0, rest @ ..] | rest @ [_, 0, ..] => {
            rest.len() >= 16
                && rest
                    .as_chunks()
                    .0
                    .iter()
                    .all(|[low, high]| low.is_ascii() && is_printable(low) && *high == 0)
        }
        _ => {
            // `start` may end in the middle of a character.
            let error = std::str::from_utf8(start).err();
            error.is_none_or(|error| error.error_len().is_none()) && start.iter().all(is_printable)
        }
    }
}

impl Parsed {
    /// Bytes that stand for themselves.
    pub fn plain(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            origin: Origin::Bytes,
        }
    }
}

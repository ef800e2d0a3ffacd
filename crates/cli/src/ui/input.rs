//! Size-limited reading of files and standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The length of Kafka's longest string.
const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// Reads a file of at most `limit` bytes. A larger regular file is rejected without reading it.
pub(crate) fn file(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if file.metadata()?.len() > limit {
        return Err(too_long(limit));
    }
    limited(file, limit)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub(crate) fn text(bytes: Vec<u8>) -> io::Result<String> {
    klamm_config::decode_text(&bytes)
        .map(String::from)
        .map_err(io::Error::other)
}

/// Like [`text`], for JSON. It rejects overlong strings, because a parser's error would quote one
/// in full, at several times its size.
pub(crate) fn json_text(bytes: Vec<u8>) -> io::Result<String> {
    let text = text(bytes)?;
    let (mut line, mut length, mut in_string, mut is_escaped) = (1, 0, false, false);
    for byte in text.bytes() {
        if byte == b'"' && !is_escaped {
            (in_string, length) = (!in_string, 0);
        } else if in_string {
            length += 1;
        } else if byte == b'\n' {
            line += 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
        if length > MAX_STRING_BYTES {
            return Err(io::Error::other(format!(
                "the string on line {line} is unterminated, or longer than {MAX_STRING_BYTES} bytes"
            )));
        }
    }
    Ok(text)
}

/// Reads a source to its end, and fails as soon as it exceeds `limit` bytes.
pub(crate) fn limited(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source
        .take(limit.saturating_add(1))
        .read_to_end(&mut bytes)?;
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > limit {
        return Err(too_long(limit));
    }
    Ok(bytes)
}

/// The error for an input of more than `limit` bytes.
pub(crate) fn too_long(limit: u64) -> io::Error {
    const MIB: u64 = 1 << 20;
    let limit = match limit % MIB {
        0 => format!("{} MiB", limit / MIB),
        _ => format!("{limit} bytes"),
    };
    io::Error::other(format!("the input exceeds the limit of {limit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_rejected_at_the_size_limit() {
        let error =
            limited(io::repeat(b'x'), 1_000).expect_err("input above the limit should be rejected");
        assert_eq!(
            error.to_string(),
            "the input exceeds the limit of 1000 bytes"
        );
        assert_eq!(
            limited(&b"1234"[..], 4).expect("input at the limit should be accepted"),
            b"1234"
        );
    }

    #[test]
    fn overlong_json_string_is_rejected_without_its_text() {
        let longest = "x".repeat(MAX_STRING_BYTES);
        let valid = format!(r#"["\\", {}"{longest}"]"#, "1,".repeat(MAX_STRING_BYTES));
        assert!(json_text(valid.into_bytes()).is_ok());
        let error = json_text(format!("[\n\"\\\"{longest}\"]").into_bytes()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the string on line 2 is unterminated, or longer than 32767 bytes"
        );
    }
}

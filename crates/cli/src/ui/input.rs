//! Reads input files, and quotes them in errors.

use std::fs::File;
use std::io;
use std::path::Path;

use klamm_config::{limit_exceeded, read_limited};

/// Reads a file of at most `limit` bytes. A larger regular file is rejected without reading it.
pub(crate) fn file(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if file.metadata()?.len() > limit {
        return Err(limit_exceeded(limit));
    }
    read_limited(file, limit)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub(crate) fn text(bytes: Vec<u8>) -> io::Result<String> {
    klamm_config::decode_text(&bytes)
        .map(String::from)
        .map_err(io::Error::other)
}

/// Leaves out the middle of a long message. A parser's error quotes a string in full, and has the
/// position at its end.
pub(crate) fn shortened(message: &str) -> String {
    const KEPT_CHARS: usize = 150;

    let head = message.char_indices().nth(KEPT_CHARS);
    let tail = message.char_indices().nth_back(KEPT_CHARS);
    match head.zip(tail) {
        Some(((head, _), (tail, _))) if head < tail => {
            format!("{}...{}", &message[..head], &message[tail..])
        }
        _ => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_about_a_long_string_keeps_its_cause_and_position() {
        let json = format!("\n\"{}\"", "é".repeat(100_000));
        let error = serde_json::from_str::<i32>(&json).unwrap_err().to_string();

        let message = shortened(&error);
        assert!(message.len() < 1_000, "{message}");
        assert!(message.starts_with("invalid type: string"), "{message}");
        assert!(message.contains("expected i32 at line 2"), "{message}");
        assert_eq!(shortened("expected a value"), "expected a value");
    }
}

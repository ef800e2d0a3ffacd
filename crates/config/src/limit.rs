//! Size-limited reads from a source that the caller has opened.

use std::io::{self, Read};

/// Reads `source` to its end, and fails as soon as it exceeds `limit` bytes.
pub fn read_limited(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source
        .take(limit.saturating_add(1))
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(limit_exceeded(limit));
    }
    Ok(bytes)
}

/// The error for an input of more than `limit` bytes.
pub fn limit_exceeded(limit: u64) -> io::Error {
    const MIB: u64 = 1 << 20;

    let limit = match limit % MIB {
        0 => format!("{} MiB", limit / MIB),
        _ => format!("{limit} bytes"),
    };
    let message = format!("the input exceeds the limit of {limit}");
    io::Error::new(io::ErrorKind::FileTooLarge, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_rejected_at_the_size_limit() {
        let error = read_limited(io::repeat(b'x'), 1_000).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the input exceeds the limit of 1000 bytes"
        );
        assert_eq!(read_limited(&b"1234"[..], 4).unwrap(), b"1234");
    }
}

//! Singular and plural forms for messages.

use std::fmt::Display;

/// Formats a count with its singular or plural noun: `1 byte`, `2 batches`, `2 entries`.
pub fn count<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    if count == N::from(1) {
        return format!("1 {noun}");
    }
    match noun.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{count} {stem}ies"),
        _ if noun.ends_with("ch") => format!("{count} {noun}es"),
        _ => format!("{count} {noun}s"),
    }
}

/// Formats a byte count: `1 byte`, `2 bytes`.
pub(crate) fn bytes<N: Display + PartialEq + From<u8>>(len: N) -> String {
    count(len, "byte")
}

/// Returns `is` for a count of one, otherwise `are`.
pub(crate) fn are<N: PartialEq + From<u8>>(count: N) -> &'static str {
    if count == N::from(1) { "is" } else { "are" }
}

/// The verb suffix for a count: `s` for one, otherwise empty.
pub(crate) fn does<N: PartialEq + From<u8>>(count: N) -> &'static str {
    if count == N::from(1) { "s" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pluralization_uses_the_singular_only_for_a_count_of_one() {
        assert_eq!(count(1u64, "batch"), "1 batch");
        assert_eq!(count(0usize, "batch"), "0 batches");
        assert_eq!(count(2i64, "entry"), "2 entries");
        assert_eq!(count(2u8, "day"), "2 days");
        assert_eq!(bytes(1usize), "1 byte");
        assert_eq!(bytes(-1i32), "-1 bytes");
        assert_eq!((are(1usize), are(0usize)), ("is", "are"));
        assert_eq!((does(1usize), does(2usize)), ("s", ""));
    }
}

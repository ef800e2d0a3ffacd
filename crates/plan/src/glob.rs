//! The patterns that select topics and settings.

use wildmatch::WildMatch;

/// Whether all of `text` matches `pattern`, in which `*` stands for any characters and `?` for one.
pub fn matches_glob(pattern: &str, text: &str) -> bool {
    WildMatch::new(pattern).matches(text)
}

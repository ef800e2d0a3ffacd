//! Escapes untrusted text for terminals and for JSON.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Escapes control characters, line separators and bidirectional formatting characters.
pub fn printable(text: &str) -> Cow<'_, str> {
    replace(text, needs_escape, |out, c| out.extend(c.escape_default()))
}

/// Escapes the unprintable characters that JSON allows in strings, and that `serde_json` therefore
/// leaves: DEL, C1 controls and bidirectional controls.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    replace(
        json,
        |c| c > '~' && needs_escape(c),
        |out, c| {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        },
    )
}

/// Whether a character could control a terminal, break a line or reorder the text around it.
pub(crate) fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace(
    text: &str,
    matches: impl Fn(char) -> bool,
    escape: impl Fn(&mut String, char),
) -> Cow<'_, str> {
    if !text.contains(&matches) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if matches(c) {
            escape(&mut out, c);
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

//! Escaping of untrusted text for terminals, shells, logs and JSON.

use std::borrow::Cow;
use std::fmt::Write as _;

use klamm_explain::text::needs_escape;
use serde::Serialize;

/// Escapes control characters, line separators and bidirectional formatting characters.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    replace(text, needs_escape, |out, c| out.extend(c.escape_default()))
}

/// Like [`printable`], but also escapes whitespace, for a field of a space-separated line.
pub(crate) fn word(text: &str) -> String {
    replace(&printable(text), char::is_whitespace, |out, c| {
        out.extend(c.escape_unicode())
    })
    .into_owned()
}

/// Quotes a word for a POSIX shell.
pub(crate) fn quoted(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.,:/".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    format!("'{}'", word.replace('\'', r"'\''")).into()
}

/// Serializes one line of JSON that is safe to print. Parsing it yields the original strings.
pub(crate) fn json_line(document: &impl Serialize) -> String {
    let json = serde_json::to_string(document).expect("reports serialize to JSON");
    escape_json(&json).into_owned() + "\n"
}

/// Escapes the unprintable characters that JSON allows in strings.
pub(crate) fn escape_json(json: &str) -> Cow<'_, str> {
    replace(
        json,
        |c| c > ' ' && needs_escape(c),
        |out, c| {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        },
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn quoted_argument_round_trips_through_the_shell() {
        for word in [
            "orders",
            "",
            "a b",
            "it's",
            "$(echo x)",
            "`x`;*",
            "[::1]:9092",
        ] {
            let script = format!("printf %s. {}", quoted(word));
            let output = std::process::Command::new("sh")
                .args(["-c", &script])
                .output();
            assert_eq!(output.unwrap().stdout, format!("{word}.").as_bytes());
        }
    }

    #[test]
    fn control_and_bidirectional_characters_are_escaped_in_every_format() {
        let text = "a\x1b\x07\r\n\x7f\u{9b}\u{61c}\u{200f}\u{2028}\u{202e}\u{2066}";
        let json = json_line(&text);
        for escaped in [&*printable(text), &word(text), json.trim_end()] {
            assert!(escaped.chars().all(|c| c.is_ascii_graphic()), "{escaped:?}");
        }
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        assert_eq!(printable("Zürich 東"), "Zürich 東");
    }
}

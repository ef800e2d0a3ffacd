//! Escaping of untrusted text for terminals, shells, logs and JSON.

use std::borrow::Cow;

pub(crate) use klamm_explain::text::{escape_json, printable};
use serde::Serialize;

/// Like [`printable`], but also escapes whitespace, for a field of a space-separated line.
pub(crate) fn word(text: &str) -> String {
    let mut word = String::with_capacity(text.len());
    for c in printable(text).chars() {
        if c.is_whitespace() {
            word.extend(c.escape_unicode());
        } else {
            word.push(c);
        }
    }
    word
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

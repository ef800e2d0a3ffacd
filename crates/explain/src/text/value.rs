use std::borrow::Cow;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

use super::printable;
use crate::node::COMPACT;
use crate::words::count;
use crate::{Node, Value};

/// The maximum number of characters of a value that must fit on a line.
const MAX_CHARS: usize = 60;

/// Formats a decoded value followed by its interpretation, such as an error name or a date.
pub(crate) fn shown(node: &Node) -> String {
    shown_up_to(node, MAX_CHARS)
}

/// Like [`shown`], with at most `max_chars` characters of a string.
pub(crate) fn shown_up_to(node: &Node, max_chars: usize) -> String {
    let value = plain(node, max_chars);
    match &node.note {
        Some(note) if value.is_empty() => note.to_string(),
        Some(note) => format!("{value} ({note})"),
        None => value.into_owned(),
    }
}

/// Formats only a node's decoded value, omitting annotations such as the name of an error code.
pub(crate) fn shown_value(node: &Node) -> String {
    plain(node, MAX_CHARS).into_owned()
}

/// Explains the compact length that a node starts with: its meaning, and its value on the wire.
pub(crate) fn compact_length(node: &Node) -> Option<String> {
    // A node with children has its length in the first of them.
    if node.encoding != COMPACT || !node.children.is_empty() {
        return None;
    }

    let len = match node.value {
        Value::None => return None,
        Value::Null => return Some("Null is stored as 0.".to_owned()),
        Value::Int(len) => len as usize,
        Value::Count(len) => len,
        _ => node.len - node.prefix,
    };
    Some(format!("Compact length {len} is stored as {}.", len + 1))
}

fn plain(node: &Node, max_chars: usize) -> Cow<'static, str> {
    match &node.value {
        Value::None => "".into(),
        Value::Null => "null".into(),
        Value::Bool(value) => value.to_string().into(),
        Value::Int(value) => value.to_string().into(),
        Value::Float(value) => value.to_string().into(),
        Value::Uuid(id) => base64_url(id).into(),
        Value::Text(text) => quoted(text, max_chars).into(),
        Value::Bytes(bytes) => bytes_shown(bytes).into(),
        Value::Opened(bytes) => count(bytes.len(), "byte").into(),
        Value::Count(elements) if node.ty == "tagged fields" => {
            if *elements == 0 {
                "none".into()
            } else {
                count(*elements, "field").into()
            }
        }
        Value::Count(elements) => count(*elements, "element").into(),
        Value::Hidden(len) => format!("(hidden, {})", count(*len, "byte")).into(),
    }
}

fn quoted(text: &str, max_chars: usize) -> String {
    let mut out = String::from("\"");
    for (index, c) in text.chars().enumerate() {
        if index == max_chars {
            out.push_str(&format!("\"… ({})", count(text.len(), "byte")));
            return out;
        }
        if c == '"' || c == '\\' {
            out.push('\\');
        }
        out.push_str(&printable(c.encode_utf8(&mut [0; 4])));
    }
    out.push('"');
    out
}

/// Formats bytes as a string if they are printable UTF-8, and otherwise as hex.
pub(crate) fn bytes_shown(bytes: &[u8]) -> String {
    let is_text = |text: &str| !text.is_empty() && !text.chars().any(char::is_control);
    match std::str::from_utf8(bytes) {
        Ok(text) if is_text(text) => quoted(text, MAX_CHARS),
        _ if bytes.is_empty() => "empty".to_owned(),
        _ if bytes.len() > MAX_CHARS / 3 => {
            format!(
                "{}… ({})",
                hex::encode(&bytes[..MAX_CHARS / 3]),
                count(bytes.len(), "byte")
            )
        }
        _ => hex::encode(bytes),
    }
}

/// A UUID as Kafka writes it: base64 with `-` and `_`, without padding.
pub(crate) fn base64_url(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_bidirectional_characters_are_escaped() {
        for (text, shown) in [
            ("a\u{1b}[31mb", "a\\u{1b}[31mb"),
            ("a\u{202e}b", "a\\u{202e}b"),
            ("a\u{2066}b\u{2028}", "a\\u{2066}b\\u{2028}"),
            ("Grüße \"ß\"", "Grüße \"ß\""),
        ] {
            assert_eq!(printable(text), shown);
            assert_eq!(
                quoted(text, MAX_CHARS),
                format!("\"{}\"", shown.replace('"', "\\\""))
            );
        }
    }
}

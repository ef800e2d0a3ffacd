//! Parses byte arrays and string literals as programming languages write and print them.

use super::{ParseError, hex};

pub(super) const OPENERS: [char; 4] = ['[', '{', '(', '<'];
const CLOSERS: [char; 4] = [']', '}', ')', '>'];
const QUOTES: [char; 2] = ['"', '\''];

/// Whether the text is a string literal. Quotes in a JSON key or a comment do not count.
pub(super) fn is_string(text: &str) -> bool {
    text.split_once(QUOTES)
        .is_some_and(|(before, _)| !before.contains(['{', '/', '#']) || text.contains("\\x"))
}

/// Parses an array such as `[0, -56]`, `[]byte{0x0, 0xc8}` or `<Buffer 00 c8>`.
pub(super) fn array(text: &str) -> Result<Vec<u8>, ParseError> {
    let code = strip_comments(text)
        .replace("(byte)", "")
        .replace(".toByte()", "")
        .replace(".toByte", "");
    // The declared type may contain brackets too.
    let value = match code.split_once('=') {
        Some((declaration, value)) if !declaration.contains(',') => value,
        _ => &code,
    };
    if value.matches(OPENERS).count() != value.matches(CLOSERS).count() {
        return Err(ParseError::Literal("the array has unbalanced brackets"));
    }
    let mut lists = value
        .split(OPENERS)
        .skip(1)
        .filter_map(|part| part.split_once(CLOSERS));
    // Skip a length or element type that directly precedes the list, as in `[2]byte{0, 1}`.
    let (list, after) = match (lists.next(), lists.next(), lists.next()) {
        (Some(list), None, _) => list,
        (Some((prefix, between)), Some(list), None)
            if words(prefix).count() <= 1 && !between.contains(',') =>
        {
            list
        }
        _ => return Err(ParseError::Literal("expected exactly one array of bytes")),
    };
    let before = value.split(OPENERS).next().unwrap_or_default();
    let is_number = |text: &str| {
        words(text)
            .next()
            .is_some_and(|word| hex(word).is_ok() || element(word).is_some())
    };
    if is_number(before) || is_number(after) {
        return Err(ParseError::Literal("there are bytes outside the brackets"));
    }
    match list.strip_prefix("Buffer ") {
        _ if list.contains("...") => Err(ParseError::Literal("the array is abbreviated with ...")),
        Some(digits) => Ok(hex(digits)?),
        None => elements(list),
    }
}

fn strip_comments(text: &str) -> String {
    let mut code = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(['/', '#']) {
        code.extend([&rest[..start], " "]);
        let end = match &rest.as_bytes()[start..] {
            [b'/', b'*', ..] => "*/",
            [b'/', b'/', ..] | [b'#', ..] => "\n",
            _ => return code + &rest[start..],
        };
        rest = rest[start..].split_once(end).map_or("", |(_, rest)| rest);
    }
    code + rest
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(|c: char| c == ',' || c.is_whitespace())
        .filter(|word| !word.is_empty())
}

/// Parses the elements of a byte array literal. Elements without `0x` are normally decimal. The
/// whole list is read as hexadecimal if every element has two digits and at least one is not valid
/// decimal, as in `00, 2b`.
pub(super) fn elements(list: &str) -> Result<Vec<u8>, ParseError> {
    let is_pair = |word: &str| word.len() == 2 && !word.starts_with('-');
    if words(list).all(is_pair) && words(list).any(|word| element(word).is_none()) {
        return Ok(hex(list)?);
    }
    let parse = |(word, index): (&str, usize)| {
        element(word).ok_or_else(|| ParseError::Element {
            index,
            text: word.chars().take(20).collect(),
        })
    };
    words(list).zip(1..).map(parse).collect()
}

fn element(word: &str) -> Option<u8> {
    let word = word.trim_end_matches("u8").trim_end_matches('_');
    let digits = word.strip_prefix('-').unwrap_or(word);
    let magnitude = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => u8::from_str_radix(&digits[2..], 16).ok()?,
        // A leading zero means octal in some languages and padding in others.
        [b'0', _, ..] => return None,
        _ => digits.parse().ok()?,
    };
    if word.starts_with('-') {
        (magnitude <= 128).then_some(magnitude.wrapping_neg())
    } else {
        Some(magnitude)
    }
}

/// Parses one or more concatenated string literals. A string with neither escapes nor a `b` prefix
/// is read as hex digits.
pub(super) fn string(text: &str) -> Result<Vec<u8>, ParseError> {
    let (before, mut rest) = text.split_at(text.find(QUOTES).unwrap_or(0));
    let is_byte_string = before.ends_with('b');
    let may_be_rust = is_byte_string && rest.starts_with('"');
    let mut bytes = Vec::new();
    while rest.starts_with(QUOTES) {
        let after = unquote(rest, may_be_rust, &mut bytes).map_err(ParseError::Literal)?;
        rest = after.trim_start_matches(|c: char| c.is_whitespace() || "+\\b".contains(c));
    }
    if rest.starts_with("...") {
        return Err(ParseError::Literal("the string is abbreviated with ..."));
    }
    // Node.js names the encoding in a second string: `Buffer.from("00", "hex")`.
    let is_hex = rest.split(QUOTES).nth(1) == Some("hex");
    if before.contains('\\') || rest.contains('\\') || (rest.contains(QUOTES) && !is_hex) {
        return Err(ParseError::Literal("expected exactly one quoted string"));
    }
    let has_escapes = text
        .lines()
        .any(|line| line.trim_end_matches('\\').contains('\\'));
    if is_byte_string || has_escapes {
        Ok(bytes)
    } else {
        Ok(hex(&String::from_utf8_lossy(&bytes))?)
    }
}

/// Appends the content of the literal at the start of `text`, and returns the text after it.
fn unquote<'a>(
    text: &'a str,
    may_be_rust: bool,
    bytes: &mut Vec<u8>,
) -> Result<&'a str, &'static str> {
    let (quote, mut rest) = text.as_bytes().split_at(1);
    loop {
        let (byte, len) = match rest {
            [] | [b'\n', ..] => return Err("the string has no closing quote on its line"),
            [byte, after @ ..] if *byte == quote[0] => return Ok(&text[text.len() - after.len()..]),
            [b'\\', b'0', b'0'..=b'7', ..] if may_be_rust => {
                return Err(
                    "\\0 before a digit is octal in Python but not in Rust; use \\x escapes",
                );
            }
            [b'\\', after @ ..] => {
                let (byte, len) = escape(after)
                    .ok_or("the string has an unsupported escape; use \\x00 to \\xff")?;
                (byte, 1 + len)
            }
            [byte, ..] if byte.is_ascii() => (*byte, 1),
            _ => return Err("the string has a non-ASCII character; use \\x escapes"),
        };
        bytes.push(byte);
        rest = &rest[len..];
    }
}

/// Returns the value and length of the escape sequence that follows a backslash.
fn escape(text: &[u8]) -> Option<(u8, usize)> {
    let number =
        |digits: &[u8], radix| u8::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok();
    Some(match *text.first()? {
        b'x' => (number(text.get(1..3)?, 16)?, 3),
        // Above ASCII, the bytes would depend on the string's encoding.
        b'u' => (number(text.get(1..5)?, 16).filter(u8::is_ascii)?, 5),
        b'0'..=b'7' => {
            let len = text
                .iter()
                .take(3)
                .take_while(|digit| matches!(digit, b'0'..=b'7'))
                .count();
            (number(&text[..len], 8)?, len)
        }
        b'a' => (0x07, 1),
        b'b' => (0x08, 1),
        b't' => (b'\t', 1),
        b'n' => (b'\n', 1),
        b'v' => (0x0b, 1),
        b'f' => (0x0c, 1),
        b'r' => (b'\r', 1),
        b'e' => (0x1b, 1),
        byte @ (b'\\' | b'"' | b'\'') => (byte, 1),
        _ => return None,
    })
}

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::providers::Resolution;
use crate::table::is_secret;

/// The line number of an entry that does not come from the file.
pub(crate) const OVERRIDE_LINE: u32 = 0;

/// The entries of a `.properties` file, in the order of the file.
///
/// The format is that of `java.util.Properties`: `#` and `!` begin comments; a key ends at the
/// first `=`, `:` or blank that is not escaped; a backslash at the end of a line continues it;
/// `\t`, `\n`, `\r`, `\f` and `\uXXXX` are escapes, and any other escaped character stands for
/// itself. Blanks at the end of a value belong to it.
#[derive(Clone, PartialEq, Eq)]
pub struct Properties {
    file: String,
    pub(crate) entries: Vec<Property>,
    /// The outcome of resolving config provider references, for each key whose value has any.
    pub(crate) resolutions: BTreeMap<String, Resolution>,
}

impl fmt::Debug for Properties {
    /// Shows config provider references instead of their values.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let as_written = |entry: &Property| Property {
            value: self.template(&entry.key).unwrap_or(&entry.value).to_owned(),
            ..entry.clone()
        };
        f.debug_struct("Properties")
            .field("file", &self.file)
            .field("entries", &Vec::from_iter(self.iter().map(as_written)))
            .finish()
    }
}

/// One entry of a properties file.
#[derive(Clone, PartialEq, Eq)]
pub struct Property {
    /// The key, unescaped.
    pub key: String,
    /// The value, unescaped; trailing blanks included.
    pub value: String,
    /// The line that the entry begins on, starting at 1, or 0 if the entry was set with
    /// `Properties::set` instead of in the file.
    pub line: u32,
}

impl fmt::Debug for Property {
    /// Values of secret keys are left out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = if is_secret(&self.key) {
            "[hidden]"
        } else {
            &self.value
        };
        write!(f, "{}: {:?} = {value:?}", self.line, self.key)
    }
}

/// A syntax error in a properties file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {kind}")]
pub struct PropertiesError {
    /// The name of the properties file, for messages.
    pub file: String,
    /// The line that the entry begins on; the first line is 1.
    pub line: u32,
    /// The kind of error.
    pub kind: PropertiesErrorKind,
}

/// The kinds of syntax error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesErrorKind {
    /// A `\u` that is not followed by four hexadecimal digits.
    #[error("\\u must be followed by four hexadecimal digits (a backslash itself is written \\\\)")]
    UnicodeEscape,
    /// A `\u` escape encodes half of a UTF-16 surrogate pair, and the other half is missing.
    #[error("\\u{0:04X} is half of a surrogate pair: write both halves, or the character itself")]
    LoneSurrogate(u16),
    /// A key or value has bytes that [could not be decoded](crate::decode_commented).
    ///
    /// The advice omits a conversion of the file, because Apache Kafka would still read it as
    /// ISO-8859-1, and so get another value.
    #[error("a character is not valid UTF-8: write it as \\uXXXX, which Apache Kafka reads too")]
    Undecodable,
}

impl Properties {
    /// Parses the text of a file. `file` is the name used in messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, PropertiesError> {
        let mut entries = Vec::new();
        for logical in LogicalLines::new(text) {
            let fail = |kind| PropertiesError {
                file: file.to_owned(),
                line: logical.line,
                kind,
            };
            if logical.text.contains(char::REPLACEMENT_CHARACTER) {
                return Err(fail(PropertiesErrorKind::Undecodable));
            }

            let (key, value) = split(&logical.text);
            let key = unescape(key).map_err(fail)?;
            let value = unescape(value).map_err(fail)?;
            entries.push(Property {
                key,
                value,
                line: logical.line,
            });
        }
        Ok(Self {
            file: file.to_owned(),
            entries,
            resolutions: BTreeMap::new(),
        })
    }

    /// Creates an empty set of properties, for a client without a properties file.
    pub fn empty() -> Self {
        Self {
            file: String::new(),
            entries: Vec::new(),
            resolutions: BTreeMap::new(),
        }
    }

    /// Overrides the value of a key. The new entry has line number 0.
    pub fn set(&mut self, key: &str, value: &str) {
        self.resolutions.remove(key);
        self.entries.retain(|entry| entry.key != key);
        self.entries.push(Property {
            key: key.to_owned(),
            value: value.to_owned(),
            line: OVERRIDE_LINE,
        });
    }

    /// Returns a copy with only the entries for which `keep` returns true.
    #[must_use]
    pub fn filtered(&self, keep: impl Fn(&Property) -> bool) -> Self {
        let entries = self
            .entries
            .iter()
            .filter(|entry| keep(entry))
            .cloned()
            .collect();
        Self {
            file: self.file.clone(),
            entries,
            resolutions: self.resolutions.clone(),
        }
    }

    /// The name of the file, as the caller gave it.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// The effective entry for a key, which is the last one.
    pub fn get(&self, key: &str) -> Option<&Property> {
        self.entries.iter().rev().find(|entry| entry.key == key)
    }

    /// The effective entry of each key, in order of the key's first appearance.
    pub fn effective(&self) -> impl Iterator<Item = &Property> {
        let last: BTreeMap<&str, &Property> = self
            .entries
            .iter()
            .map(|entry| (&*entry.key, entry))
            .collect();
        let mut seen = BTreeSet::new();
        let mut keys = self.entries.iter().map(|entry| entry.key.as_str());
        let next = move || keys.find(|key| seen.insert(*key));
        std::iter::from_fn(next).map(move |key| last[key])
    }

    /// Every entry in the order of the file, repeated keys included.
    pub fn iter(&self) -> impl Iterator<Item = &Property> {
        self.entries.iter()
    }
}

/// A line of the file with its continuation lines joined; escapes are still in it.
struct LogicalLine {
    text: String,
    line: u32,
}

struct LogicalLines<'a> {
    rest: Option<&'a str>,
    line: u32,
}

impl<'a> LogicalLines<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            rest: Some(text),
            line: 0,
        }
    }

    /// The next line as it is in the file, without its terminator (`\n`, `\r` or `\r\n`).
    fn natural_line(&mut self) -> Option<&'a str> {
        let rest = self.rest?;
        self.line += 1;
        match rest.find(['\n', '\r']) {
            Some(end) => {
                let after = &rest[end..];
                let skip = if after.starts_with("\r\n") { 2 } else { 1 };
                self.rest = Some(&after[skip..]);
                Some(&rest[..end])
            }
            None => {
                self.rest = None;
                Some(rest)
            }
        }
    }
}

impl Iterator for LogicalLines<'_> {
    type Item = LogicalLine;

    fn next(&mut self) -> Option<LogicalLine> {
        loop {
            let first = self.natural_line()?.trim_start_matches(is_blank);
            if first.is_empty() || first.starts_with(['#', '!']) {
                continue;
            }
            let line = self.line;
            let mut text = String::new();
            let mut part = first;
            while let Some(continued) = continued(part) {
                text.push_str(continued);
                match self.natural_line() {
                    Some(next) => part = next.trim_start_matches(is_blank),
                    None => part = "",
                }
            }
            // As in Java, a comment may begin after continuation lines that hold nothing.
            if text.is_empty() && part.starts_with(['#', '!']) {
                continue;
            }
            text.push_str(part);
            if !text.is_empty() {
                return Some(LogicalLine { text, line });
            }
        }
    }
}

/// Strips the continuation backslash, if the line ends in an odd number of backslashes.
fn continued(line: &str) -> Option<&str> {
    let backslashes = line.bytes().rev().take_while(|&byte| byte == b'\\').count();
    if backslashes % 2 == 1 {
        line.strip_suffix('\\')
    } else {
        None
    }
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\x0C')
}

/// Splits a line into its key and value, both still escaped.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c| {
        let ends = !escaped && (matches!(c, '=' | ':') || is_blank(c));
        escaped = c == '\\' && !escaped;
        ends
    });
    let Some(end) = end else { return (line, "") };
    let rest = line[end..].trim_start_matches(is_blank);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (&line[..end], rest.trim_start_matches(is_blank))
}

fn unescape(text: &str) -> Result<String, PropertiesErrorKind> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(backslash) = rest.find('\\') {
        out.push_str(&rest[..backslash]);
        let mut after = rest[backslash + 1..].chars();
        match after.next() {
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('f') => out.push('\x0C'),
            Some('u') => {
                let (c, used) = unicode(&rest[backslash..])?;
                out.push(c);
                rest = &rest[backslash + used..];
                continue;
            }
            Some(other) => out.push(other),
            None => {}
        }
        rest = after.as_str();
    }
    out.push_str(rest);
    Ok(out)
}

/// Decodes a `\uXXXX` escape, or two that form a surrogate pair. Returns the character and the
/// number of bytes consumed.
fn unicode(text: &str) -> Result<(char, usize), PropertiesErrorKind> {
    let first = unit(text).ok_or(PropertiesErrorKind::UnicodeEscape)?;
    if let Some(c) = char::from_u32(u32::from(first)) {
        return Ok((c, 6));
    }
    let second = text.get(6..).and_then(unit);
    let mut decoded = char::decode_utf16([first].into_iter().chain(second));
    match decoded.next() {
        Some(Ok(c)) => Ok((c, 12)),
        _ => Err(PropertiesErrorKind::LoneSurrogate(first)),
    }
}

fn unit(text: &str) -> Option<u16> {
    let digits = text.strip_prefix("\\u")?.get(..4)?;
    if digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        u16::from_str_radix(digits, 16).ok()
    } else {
        None
    }
}

#[cfg(test)]
mod tests;

//! Kafka's checkpoint file format: a version line, an entry count, then one line per entry.

use crate::error::LogError;
use crate::storage::Dir;

/// Maximum checkpoint file size: enough for a million partitions with 249-character topic names.
const MAX_LEN: usize = 512 * 1024 * 1024;
const VERSION: &str = "0";

/// Reads the entries of a checkpoint file. Returns no entries if the file is missing or empty.
/// Apache Kafka creates an empty file before its first checkpoint.
pub(crate) fn read<T>(
    dir: &dyn Dir,
    name: &str,
    entry: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, LogError> {
    let bytes = dir.read_small(name, MAX_LEN);
    let bytes = bytes.map_err(LogError::io("read", dir.file(name)))?;
    let bytes = bytes.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    parse(&text, entry).map_err(|problem| LogError::Unreadable {
        file: dir.file(name),
        problem,
    })
}

fn parse<T>(text: &str, entry: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines = (1..).zip(text.lines());
    let mut line = |what: &str| {
        lines
            .next()
            .ok_or_else(|| format!("unexpected end of file before {what}"))
    };
    let (_, version) = line("the version in line 1")?;
    if version.trim() != VERSION {
        return Err(format!(
            "unsupported version {version:?}, expected {VERSION}"
        ));
    }
    let (_, count) = line("the count in line 2")?;
    let count: usize = count
        .trim()
        .parse()
        .map_err(|_| format!("invalid entry count in line 2: {count:?}"))?;
    let mut entries = Vec::new();
    for (number, line) in lines.filter(|(_, line)| !line.is_empty()) {
        let read =
            entry(line).ok_or_else(|| format!("invalid entry in line {number}: {line:?}"))?;
        entries.push(read);
    }
    if entries.len() != count {
        let found = entries.len();
        return Err(format!("expected {count} entries (line 2), found {found}"));
    }
    Ok(entries)
}

/// Atomically replaces a checkpoint file.
pub(crate) fn write(
    dir: &dyn Dir,
    name: &str,
    entries: impl ExactSizeIterator<Item = String>,
) -> Result<(), LogError> {
    let mut text = format!("{VERSION}\n{}\n", entries.len());
    for entry in entries {
        text.push_str(&entry);
        text.push('\n');
    }
    let written = dir.replace(name, text.as_bytes());
    written.map_err(LogError::io("write", dir.file(name)))
}

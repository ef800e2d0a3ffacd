//! Reads the shipped files with shorter durations.

use std::fs;
use std::path::Path;
use std::time::Duration;

/// Stands for a minute. A check or an election takes its real time, which must still fit into the
/// five minutes that the rule about the election looks back.
pub(crate) const MINUTE: Duration = Duration::from_secs(4);

/// Reads a file of the repository, and scales the durations that are written like `15m` or `2h`.
pub(crate) fn read_scaled(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let text = fs::read_to_string(root.join(path)).unwrap();
    let is_separator = |c: char| !c.is_alphanumeric();
    let words = text.split_inclusive(is_separator).map(|chunk| {
        let word = chunk.trim_end_matches(is_separator);
        match minutes(word) {
            Some(count) => format!("{}s{}", (count * MINUTE).as_secs(), &chunk[word.len()..]),
            None => chunk.to_owned(),
        }
    });
    words.collect()
}

fn minutes(word: &str) -> Option<u32> {
    match word.strip_suffix('h') {
        Some(hours) => Some(60 * hours.parse::<u32>().ok()?),
        None => word.strip_suffix('m')?.parse().ok(),
    }
}

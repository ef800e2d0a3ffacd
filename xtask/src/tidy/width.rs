//! Line width and trailing spaces, where rustfmt does not enforce them.

use super::Finding;
use super::source::{Source, code};

/// The maximum width of a line of code, or of a comment's text.
const MAX_COLUMNS: usize = 100;

pub(super) fn check(source: &Source, findings: &mut Vec<Finding>) {
    if !is_code(source) {
        return;
    }
    let mut find = |line, rule, text| {
        findings.push(Finding {
            path: source.path.clone(),
            line,
            rule,
            text,
        });
    };
    for (number, line) in source.lines() {
        let columns = match comment(line) {
            Some(text) => text.chars().count(),
            None if source.is_test(number) => 0,
            // String literals do not count: an unbroken message can be searched for.
            None => line.chars().count().min(code(line).chars().count()),
        };
        if columns > MAX_COLUMNS {
            find(
                number,
                "wide-line",
                format!("{columns} columns; break it at {MAX_COLUMNS}"),
            );
        }
        if line.ends_with([' ', '\t']) && !source.is_test(number) {
            find(
                number,
                "trailing-space",
                "trailing whitespace; remove it".into(),
            );
        }
    }
}

/// The text of a line that is a comment as a whole.
fn comment(line: &str) -> Option<&str> {
    let markers = ["///", "//!", "//", "#", "*"];
    let line = line.trim_start();
    let text = markers
        .iter()
        .find_map(|marker| line.strip_prefix(marker))?;
    Some(text.trim_start())
}

/// Whether the file is source code. Prose, data and lock files have no width limit.
fn is_code(source: &Source) -> bool {
    let name = source.name();
    match name.rsplit_once('.') {
        Some((_, extension)) => matches!(extension, "rs" | "java" | "toml" | "sh"),
        // Scripts without an extension.
        None => source.text.starts_with("#!"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(path: &str, text: String) -> Vec<&'static str> {
        let mut findings = Vec::new();
        check(&Source::new(path.into(), text), &mut findings);
        findings.iter().map(|finding| finding.rule).collect()
    }

    #[test]
    fn wide_lines_are_reported() {
        assert_eq!(rules("a.rs", "é".repeat(101)), ["wide-line"]);
        assert_eq!(rules("a.rs", "é".repeat(100)), [""; 0]);
        assert_eq!(
            rules("a.rs", format!("    /// {}", "x".repeat(100))),
            [""; 0]
        );
        assert_eq!(
            rules("a.rs", format!("    /// {}", "x".repeat(101))),
            ["wide-line"]
        );
        assert_eq!(rules("a.rs", "x \n".into()), ["trailing-space"]);
        assert_eq!(rules("a.md", "é".repeat(101)), [""; 0]);
        assert_eq!(
            rules("bench/run", format!("#!/bin/sh\n{}", "x".repeat(101))),
            ["wide-line"]
        );
    }
}

//! Relative Markdown links, and the paths of manual pages that source files mention.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::source::Source;

/// The tests of the lints mention pages that do not exist.
const LINTS: &str = "xtask/src/tidy/";

/// `paths` lists every file of the repository, and `sources` has those that are text.
pub(super) fn check(paths: &[String], sources: &[Source], findings: &mut Vec<Finding>) {
    let pages = sources.iter().filter(|source| is_markdown(source));
    let anchors: BTreeMap<_, _> = pages.map(|page| (&*page.path, anchors(page))).collect();
    let problem = |directory: &str, target: &str, own_path: &str| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = match file {
            "" => Some(own_path.to_owned()),
            _ => resolve(directory, file),
        };
        let Some(path) = path.filter(|path| exists(paths, path)) else {
            return Some(format!("{file} does not exist; correct the path"));
        };
        let is_missing = |known: &BTreeSet<String>| !anchor.is_empty() && !known.contains(anchor);
        let is_broken = anchors.get(path.as_str()).is_some_and(is_missing);
        is_broken.then(|| format!("{path} has no heading #{anchor}; correct the anchor"))
    };
    for source in sources.iter().filter(|it| !it.path.starts_with(LINTS)) {
        let (directory, _) = source.path.rsplit_once('/').unwrap_or_default();
        let mut find = |line, directory, target| {
            findings.extend(
                problem(directory, target, &source.path).map(|text| Finding {
                    path: source.path.clone(),
                    line,
                    rule: "broken-link",
                    text,
                }),
            );
        };
        if is_markdown(source) {
            for (number, line) in prose(source) {
                relative_links(line).for_each(|target| find(number, directory, target));
            }
        }
        for (number, line) in source.lines() {
            mentioned_pages(line).for_each(|page| find(number, "", page));
        }
    }
}

fn is_markdown(source: &Source) -> bool {
    source.path.ends_with(".md")
}

/// Whether the path is a file, or a directory that has files.
fn exists(paths: &[String], path: &str) -> bool {
    let mut remainders = paths.iter().filter_map(|file| file.strip_prefix(path));
    remainders.any(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The path from the root, or `None` if it leaves the repository.
fn resolve(directory: &str, relative: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in directory.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// The lines outside fenced code blocks.
fn prose(page: &Source) -> impl Iterator<Item = (usize, &str)> {
    let mut in_block = false;
    page.lines().filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        !in_block && !is_fence
    })
}

/// The targets of a line's links and images, except URLs and those in code spans.
fn relative_links(line: &str) -> impl Iterator<Item = &str> {
    line.split('`')
        .step_by(2)
        .flat_map(|text| text.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|target| !target.contains(':'))
}

/// The paths in a line that have the form `docs/...md`, without any leading `../`.
fn mentioned_pages(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-".contains(c))
        .map(|word| word.trim_matches(['.', '/']))
        .filter(|word| word.starts_with("docs/") && word.ends_with(".md"))
}

/// The anchors that GitHub derives from a page's headings.
fn anchors(page: &Source) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(page).filter(|(_, line)| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let mut base = title.replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        // Repeated headings are numbered.
        let (mut anchor, mut number) = (base.clone(), 0);
        while !anchors.insert(anchor) {
            number += 1;
            anchor = format!("{base}-{number}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Elect\n## `--output json`\n## Elect\n```sh\n# Comment\n```\n";

    /// The number of findings in a file beside `docs/reference/elect.md` and `docs/a.png`.
    fn count(path: &str, text: &str) -> usize {
        let sources = [
            Source::new("docs/reference/elect.md".into(), PAGE.into()),
            Source::new(path.into(), text.into()),
        ];
        let paths = [&sources[0].path, path, "docs/a.png"].map(String::from);
        let mut findings = Vec::new();
        check(&paths, &sources, &mut findings);
        findings.len()
    }

    #[test]
    fn broken_links_and_anchors_are_reported() {
        for (text, expected) in [
            ("[`a`](../reference/elect.md) ![b](../a.png)", 0),
            ("[a](../reference) [b](https://example.org/a.md)", 0),
            ("[a](../reference/elect.md#--output-json)", 0),
            ("[a](../reference/elect.md#elect-1)", 0),
            ("# Top\n[a](#top)", 0),
            ("`[a](b)`\n```\n[a](b)\n```", 0),
            ("[`a`](elect.md) ![b](a.png)", 2),
            ("[a](../ref)", 1),
            ("[a](../../../reference/elect.md)", 1),
            ("[a](../reference/elect.md#comment)", 1),
            ("[a](#elect)", 1),
        ] {
            assert_eq!(count("docs/guides/a.md", text), expected, "{text}");
        }
    }

    #[test]
    fn missing_pages_in_source_are_reported() {
        for (text, expected) in [
            ("// See docs/reference/elect.md.", 0),
            ("// See https://example.org/docs/elect.md.", 0),
            ("// See docs/elect.md.", 1),
            (r#"include_str!("../../docs/elect.md")"#, 1),
        ] {
            assert_eq!(count("crates/cli/src/a.rs", text), expected, "{text}");
        }
    }
}

//! Project lints that rustc and clippy do not cover. Each finding names its fix.

mod bans;
mod layers;
mod licenses;
mod links;
mod module_layers;
mod modules;
mod seam;
mod source;
mod suites;
mod width;

use std::fmt;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::process::output;
use source::Source;

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    /// The file, from the root.
    path: String,
    /// The line, counted from 1; 0 for the whole file.
    line: usize,
    /// The rule's name.
    rule: &'static str,
    /// What is wrong, and what to do instead.
    text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            path,
            line,
            rule,
            text,
        } = self;
        match line {
            0 => write!(f, "{path}: {text} [{rule}]"),
            _ => write!(f, "{path}:{line}: {text} [{rule}]"),
        }
    }
}

/// Runs every lint and prints the findings. Returns whether there were none.
pub(crate) fn run(root: &Path) -> Result<bool, String> {
    let paths = files(root)?;
    let mut sources = Vec::new();
    for path in &paths {
        // Binary files are skipped.
        if let Ok(text) = fs::read_to_string(root.join(path)) {
            sources.push(Source::new(path.clone(), text));
        }
    }
    let mut findings = Vec::new();
    for source in &sources {
        bans::check(source, &mut findings);
        module_layers::check(source, &mut findings);
        seam::check(source, &mut findings);
        width::check(source, &mut findings);
    }
    links::check(&paths, &sources, &mut findings);
    modules::check(&sources, &mut findings);
    suites::check(&sources, &mut findings);
    let metadata = metadata(root)?;
    layers::check(&metadata, &sources, &mut findings);
    licenses::check(root, &metadata, &mut findings);
    findings.sort();
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => println!("tidy: {} files checked, no findings", sources.len()),
        count => println!("tidy: {count} findings in {} files", sources.len()),
    }
    Ok(findings.is_empty())
}

/// Every file that git has or would add.
fn files(root: &Path) -> Result<Vec<String>, String> {
    let list = output(
        Command::new("git")
            .args([
                "ls-files",
                "-z",
                "--cached",
                "--others",
                "--exclude-standard",
            ])
            .current_dir(root),
    )?;
    let mut paths: Vec<String> = list.split('\0').map(str::to_owned).collect();
    paths.retain(|path| root.join(path).is_file());
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// The output of `cargo metadata` for the workspace.
fn metadata(root: &Path) -> Result<serde_json::Value, String> {
    let text = output(
        Command::new("cargo")
            .args([
                "metadata",
                "--no-deps",
                "--format-version",
                "1",
                "--offline",
            ])
            .current_dir(root),
    )?;
    serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))
}

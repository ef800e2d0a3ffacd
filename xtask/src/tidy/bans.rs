//! Banned words that rustc and clippy do not check, each with its replacement.

use super::Finding;
use super::source::{Source, code};

/// The lines that a ban applies to.
enum Scope {
    /// Every line of every text file.
    AllText,
    /// Non-test Rust code under `crates/`.
    Product,
    /// Non-test Rust code of the [`PURE`] crates.
    Pure,
    /// Non-test Rust code of the binary, with its strings.
    Messages,
}

struct Ban {
    rule: &'static str,
    words: &'static [&'static str],
    instead: &'static str,
    scope: Scope,
}

const BANS: &[Ban] = &[
    Ban {
        rule: "unfinished",
        words: &["TODO", "FIXME", "XXX"],
        instead: "file an issue",
        scope: Scope::AllText,
    },
    Ban {
        rule: "machine-path",
        words: &["/root/", "/home/"],
        instead: "use a path relative to the repository",
        scope: Scope::AllText,
    },
    Ban {
        rule: "hidden",
        words: &["doc(hidden)"],
        instead: "document the item, or put a hook for tests behind the feature `testing`",
        scope: Scope::Product,
    },
    Ban {
        rule: "compat",
        words: &["#[deprecated", "mod compat"],
        instead: "replace the old item, and keep no code for old programs",
        scope: Scope::Product,
    },
    Ban {
        rule: "get-prefix",
        words: &["fn get_"],
        instead: "drop the prefix",
        scope: Scope::Product,
    },
    Ban {
        rule: "pure",
        words: &["SystemTime", "Instant::now", "std::env", "rand", "fastrand"],
        instead: "take the value as an argument",
        scope: Scope::Pure,
    },
    Ban {
        rule: "pure",
        words: &["std::fs", "std::net", "std::thread", "std::process"],
        instead: "leave I/O and concurrency to the caller",
        scope: Scope::Pure,
    },
    Ban {
        rule: "pure",
        words: &["HashMap", "HashSet"],
        instead: "use a B-tree, whose iteration order is deterministic",
        scope: Scope::Pure,
    },
    Ban {
        rule: "printed-command",
        words: &[
            "\"klamm apply",
            "\"klamm balance",
            "\"klamm check",
            "\"klamm drain",
            "\"klamm elect",
            "\"klamm quorum",
            "\"klamm reassignments",
            "\"klamm recover",
            "\"klamm restore",
            "\"klamm roll",
            "\"klamm transfer",
            ".sh {",
            ".sh --",
        ],
        instead: "build the command with `ui::command`, which adds the connection flags",
        scope: Scope::Messages,
    },
];

/// The crates without clock, socket, file, thread or randomness.
const PURE: &[&str] = &[
    "schema",
    "protocol",
    "config",
    "metadata",
    "controller",
    "raft",
    "coordinator",
    "replica",
    "explain",
    "plan",
    "transaction",
    "group",
    "guard",
];

/// Files of pure crates that read schemas at build time.
const IMPURE: &[&str] = &["crates/schema/src/load.rs", "crates/protocol/build.rs"];

/// This file, which contains every banned word.
const SELF: &str = "xtask/src/tidy/bans.rs";

pub(super) fn check(source: &Source, findings: &mut Vec<Finding>) {
    if source.path == SELF || source.name() == "Cargo.lock" {
        return;
    }
    let crate_name = source.crate_name().filter(|_| source.is_rust());
    let is_pure = crate_name.is_some_and(|name| PURE.contains(&name))
        && !IMPURE.contains(&source.path.as_str());
    for (number, line) in source.lines() {
        let product_code = (crate_name.is_some() && !source.is_test(number)).then(|| code(line));
        let has_messages = crate_name == Some("cli")
            && product_code
                .as_ref()
                .is_some_and(|it| !it.trim().is_empty());
        for ban in BANS {
            let text = match ban.scope {
                Scope::AllText => Some(line),
                Scope::Product => product_code.as_deref(),
                Scope::Pure => product_code.as_deref().filter(|_| is_pure),
                Scope::Messages => has_messages.then_some(line),
            };
            let Some(text) = text else { continue };
            for word in ban.words.iter().filter(|word| contains(text, word)) {
                findings.push(Finding {
                    path: source.path.clone(),
                    line: number,
                    rule: ban.rule,
                    text: format!("`{word}` is not allowed here; {}", ban.instead),
                });
            }
        }
    }
}

/// Whether `text` contains `word`, other than as part of a longer identifier.
fn contains(text: &str, word: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let starts = word.starts_with(is_name);
    let ends = word.ends_with(is_name) && !word.ends_with('_');
    text.match_indices(word).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = text[at + word.len()..].chars().next();
        let within = starts && before.is_some_and(is_name) || ends && after.is_some_and(is_name);
        !within
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bans_apply_only_in_their_scope() {
        let pure = "crates/raft/src/lib.rs";
        let cli = "crates/cli/src/main.rs";
        for (path, text, expected) in [
            (cli, r#"say("klamm drain 1");"#, Some("printed-command")),
            (cli, r#"say("run 'klamm drain 1'");"#, None),
            (cli, "/// Like kafka-topics.sh --list.", None),
            (pure, "use std::collections::HashMap;", Some("pure")),
            (pure, "let now = Instant::now();", Some("pure")),
            (pure, "let operand = 1; // HashMap", None),
            (pure, "std::thread_local! {}", None),
            (pure, "#[doc(hidden)]", Some("hidden")),
            (pure, "#[deprecated(note = \"x\")]", Some("compat")),
            (pure, "fn get_it() {}", Some("get-prefix")),
            ("crates/raft/src/tests.rs", "Instant::now();", None),
            ("crates/net/src/lib.rs", "Instant::now();", None),
            ("crates/schema/src/load.rs", "use std::fs;", None),
            ("docs/a.md", "It is a TODO.", Some("unfinished")),
            ("docs/a.md", "It is in TODOS.", None),
        ] {
            let mut findings = Vec::new();
            check(&Source::new(path.into(), text.into()), &mut findings);
            let rules: Vec<_> = findings.iter().map(|finding| finding.rule).collect();
            assert_eq!(rules, expected.as_slice(), "{path}: {text}");
        }
    }
}

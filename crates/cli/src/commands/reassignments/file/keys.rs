//! The keys of a reassignment file that klamm does not know. Kafka's tool ignores them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::de::IgnoredAny;

use super::File;
use crate::commands::reassignments::MAX_NAMED;
use crate::ui::errors::Problem;
use crate::ui::input::shortened;
use crate::ui::output::Output;
use crate::ui::table::abridged;

/// The most edits that turn a misspelt key into `log_dirs`, apart from its case and punctuation.
const MAX_TYPOS: usize = 2;

pub(super) type UnknownKeys = BTreeMap<String, IgnoredAny>;

impl File {
    /// Warns of the unknown keys, and fails if one of them was probably meant to move a replica.
    pub(in crate::commands::reassignments) fn check_keys(
        &self,
        path: &Path,
        out: &Output,
    ) -> Result<(), Problem> {
        let keys = self.unknown_keys();
        if let Some(key) = keys.iter().find(|key| resembles_log_dirs(key)) {
            return Err(Problem::misuse(format!("cannot use {}", path.display()))
                .because(format!(
                    "the key \"{}\" is misspelt or misplaced, so it would move no replica",
                    shortened(key)
                ))
                .next("write \"log_dirs\" in each entry of \"partitions\", or remove the key"));
        }

        if !keys.is_empty() {
            let names = abridged(keys.into_iter().map(shortened), MAX_NAMED);
            out.warn(&format!(
                "ignored unknown keys in {}: {names}",
                path.display()
            ));
        }
        Ok(())
    }

    fn unknown_keys(&self) -> BTreeSet<&str> {
        self.partitions
            .iter()
            .flat_map(|entry| entry.unknown.keys())
            .chain(self.unknown.keys())
            .map(String::as_str)
            .collect()
    }
}

fn resembles_log_dirs(key: &str) -> bool {
    let mut letters = key.to_ascii_lowercase();
    letters.retain(|character| character.is_ascii_alphabetic());

    letters.contains("logdir")
        || ["dir", "dirs", "directory", "directories"].contains(&letters.as_str())
        || strsim::osa_distance(&letters, "logdirs") <= MAX_TYPOS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_variants_of_log_dirs_resemble_it() {
        let variants = "log.dirs logDirs log_dir log-dirs logdirs Log_dirs logs_dirs log_dris \
                        log_directories dirs";
        for key in variants.split(' ') {
            assert!(resembles_log_dirs(key), "{key}");
        }
        for key in ["comment", "observers", "logs", "leader", "direction", ""] {
            assert!(!resembles_log_dirs(key), "{key}");
        }
    }

    #[test]
    fn unknown_keys_are_found_in_the_entries_and_beside_them() {
        let entry = r#"{"topic":"t","partition":0,"replicas":[1],"log_dirs":["/a"],"isr":[1]}"#;
        let text = format!(r#"{{"version":1,"partitions":[{entry}],"log_dirs":["/a"]}}"#);
        let file: File = serde_json::from_str(&text).unwrap();
        assert_eq!(file.unknown_keys(), ["isr", "log_dirs"].into());
    }
}

//! Hashes what a run does, so that a refactoring can prove that it has changed nothing.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

/// The hashes of one run, or the sums of several. They do not depend on the order of the runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    /// All requests and responses, with their times.
    requests: u64,
    /// The saved files, each time that a klamm process has ended.
    files: u64,
    /// The events. They contain messages, so a new wording changes this hash.
    events: u64,
}

impl Digest {
    pub(crate) fn add_request(&mut self, exchange: impl Hash) {
        add_hash(&mut self.requests, exchange);
    }

    /// Adds the plans and journals that are in the `scratch` directory at this `time`.
    pub(crate) fn add_files(&mut self, scratch: &Path, time: impl Hash) {
        let mut directories = vec![scratch.to_owned()];
        while let Some(directory) = directories.pop() {
            let entries = std::fs::read_dir(directory).expect("the scratch directory is readable");
            for path in entries.flatten().map(|entry| entry.path()) {
                if path.is_dir() {
                    directories.push(path);
                } else if path.extension().is_some_and(|suffix| suffix == "json") {
                    let content = std::fs::read_to_string(&path).expect("a saved file is text");
                    let file = format!("{}\n{content}", path.display());
                    add_hash(&mut self.files, (&time, without(scratch, &file)));
                }
            }
        }
    }

    pub(crate) fn add_events(&mut self, scratch: &Path, events: &[String]) {
        for (index, event) in events.iter().enumerate() {
            add_hash(&mut self.events, (index, without(scratch, event)));
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.requests = self.requests.wrapping_add(other.requests);
        self.files = self.files.wrapping_add(other.files);
        self.events = self.events.wrapping_add(other.events);
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "requests {:016x}, files {:016x}, events {:016x}",
            self.requests, self.files, self.events
        )
    }
}

fn add_hash(sum: &mut u64, value: impl Hash) {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    *sum = sum.wrapping_add(hasher.finish());
}

/// Removes the name of the `scratch` directory from `text`, because that name is random.
fn without(scratch: &Path, text: &str) -> String {
    text.replace(&*scratch.to_string_lossy(), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(content: &str, message: &str) -> Digest {
        let scratch = crate::scratch_directory();
        let path = scratch.path().join("host/plan.json");
        std::fs::create_dir(scratch.path().join("host")).unwrap();
        std::fs::write(&path, content).unwrap();

        let mut digest = Digest::default();
        digest.add_files(scratch.path(), 0);
        digest.add_events(scratch.path(), &[format!("{}: {message}", path.display())]);
        digest
    }

    #[test]
    fn files_and_messages_have_separate_hashes_that_ignore_the_directory() {
        let original = digest_of("{}", "saved");
        assert_eq!(original, digest_of("{}", "saved"));

        let reworded = digest_of("{}", "written");
        assert!(reworded.files == original.files && reworded.events != original.events);

        let changed = digest_of("[]", "saved");
        assert!(changed.files != original.files && changed.events == original.events);
    }
}

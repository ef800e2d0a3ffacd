//! Reads what the brokers log during a sample.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};

use klamm_harness::Nodes;

use super::cluster::BROKERS;

/// What a follower logs before a partition's name on UNKNOWN_LEADER_EPOCH and on
/// NOT_LEADER_OR_FOLLOWER.
const BACKOFF_MESSAGES: [&str; 2] = [
    "has a smaller leader epoch for partition ",
    "is not the leader for partition ",
];

/// The log of each broker, from some point in time.
pub(super) struct Logs(Vec<File>);

impl Logs {
    pub(super) fn from_now(nodes: &Nodes) -> io::Result<Self> {
        let mut files = Vec::new();
        for id in BROKERS {
            let mut file = File::open(nodes.config_file(id).with_extension("log"))?;
            file.seek(SeekFrom::End(0))?;
            files.push(file);
        }
        Ok(Self(files))
    }

    pub(super) fn read(self) -> io::Result<Vec<String>> {
        self.0.into_iter().map(io::read_to_string).collect()
    }
}

/// Counts the partitions for which any follower has logged a backoff.
pub(super) fn count_backoffs(text: &str) -> usize {
    let tails = BACKOFF_MESSAGES
        .iter()
        .flat_map(|it| text.split(it).skip(1));
    let partitions = tails.filter_map(|it| it.split([' ', ',']).next());
    partitions.collect::<HashSet<_>>().len()
}

/// Returns the size without the DEBUG lines, which only the benchmark enables.
pub(super) fn bytes_at_default_level(text: &str) -> usize {
    let lines = text.split_inclusive('\n');
    lines
        .filter(|it| !it.contains("] DEBUG "))
        .map(str::len)
        .sum()
}

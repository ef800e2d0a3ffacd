//! The controllers' memory, file descriptors and disk use.
//!
//! They are sampled every two seconds. Controller 101 is frozen instead of killed or stopped, so
//! that no restart hides a leak, and its growth is checked in runs of at least 30 minutes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use klamm_harness::Nodes;

use crate::deployment::{CONTROLLERS, LONG_LIVED};

pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// A shorter run is mostly warm-up: the connections that a network partition orphans stay open for
/// ten minutes.
const MIN_TREND_DURATION: Duration = Duration::from_secs(30 * 60);

struct Resource {
    name: &'static str,
    /// The limit of every sample.
    limit: u64,
    /// The limit of the growth from the second third of the run to the last.
    growth_limit: u64,
}

const RESOURCES: [Resource; 4] = [
    Resource {
        name: "resident memory (KiB)",
        limit: 64 * 1024,
        growth_limit: 8 * 1024,
    },
    // Excludes the pages of the binary, which the kernel loads and evicts as it likes.
    Resource {
        name: "anonymous memory (KiB)",
        limit: 16 * 1024,
        // The cache of the log's end takes more than half an hour to fill.
        growth_limit: 4 * 1024,
    },
    Resource {
        name: "file descriptors",
        limit: 128,
        growth_limit: 8,
    },
    Resource {
        name: "metadata directory (KiB)",
        limit: 512,
        growth_limit: 64,
    },
];

/// The series of each index into `RESOURCES` and each controller.
#[derive(Default)]
pub(crate) struct Samples(BTreeMap<(usize, u32), Vec<u64>>);

impl Samples {
    pub(crate) fn take(&mut self, nodes: &Nodes) {
        for id in CONTROLLERS {
            for (resource, value) in sample(nodes, id).into_iter().flatten().enumerate() {
                self.0.entry((resource, id)).or_default().push(value);
            }
        }
    }

    pub(crate) fn assert_bounded(&self, duration: Duration) {
        assert_eq!(self.0.len(), RESOURCES.len() * CONTROLLERS.len());
        for (&(resource, id), series) in &self.0 {
            let resource = &RESOURCES[resource];
            let what = format!("{} of controller {id}", resource.name);
            let peak = *series.iter().max().unwrap();
            assert!(
                peak <= resource.limit,
                "{what} reached {peak}, over the limit"
            );
            if id == LONG_LIVED && duration >= MIN_TREND_DURATION {
                // A leak raises the minimum, whereas the peaks depend on the role and the faults.
                let [_, before, after] = thirds(series).map(|sorted| sorted[0]);
                let is_flat = after <= before + resource.growth_limit;
                assert!(
                    is_flat,
                    "possible leak: {what} grew from {before} to {after}"
                );
            }
        }
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| minimum / median / maximum in each third of the run |")?;
        for (&(resource, id), series) in &self.0 {
            write!(f, "| {} | {id} |", RESOURCES[resource].name)?;
            for sorted in thirds(series) {
                let [min, median, max] = [0, 1, 2].map(|it| sorted[(sorted.len() - 1) * it / 2]);
                write!(f, " {min} / {median} / {max} |")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Splits a series in three, and sorts each part.
fn thirds(series: &[u64]) -> [Vec<u64>; 3] {
    [0, 1, 2].map(|third| {
        let mut part = series[series.len() * third / 3..series.len() * (third + 1) / 3].to_vec();
        part.sort_unstable();
        part
    })
}

/// Measures `RESOURCES`, if the controller is running.
fn sample(nodes: &Nodes, id: u32) -> Option<[u64; RESOURCES.len()]> {
    let process = format!("/proc/{}", nodes.process_id(id)?);
    let status = fs::read_to_string(format!("{process}/status")).ok()?;
    let kib = |field: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        value.split_whitespace().next()?.parse().ok()
    };
    Some([
        kib("VmRSS:")?,
        kib("RssAnon:")?,
        fs::read_dir(format!("{process}/fd")).ok()?.count() as u64,
        size(&nodes.data_dir(id)) / 1024,
    ])
}

/// The size of a file or a directory tree. A file that was just deleted counts as empty.
fn size(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

//! The plans that `klamm drain` keeps beside the journals, by cluster and brokers, unless `--plan`
//! names a file.
//!
//! Several clusters can have the same id. A file whose topics a cluster lacks is left alone, and
//! that cluster gets a file with a number.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use klamm_plan::{BrokerId, Cluster, Plan};

use crate::ui::command;
use crate::ui::state::default_file;
use crate::ui::table::id_list;

/// A longer list of ids, as of a large rack, could exceed the limit on a file's name.
const MAX_IDS_LENGTH: usize = 100;

/// A drain that this user has not restored.
pub(crate) struct SavedDrain {
    pub(crate) brokers: BTreeSet<BrokerId>,
    pub(crate) path: PathBuf,
}

/// Returns the file for a drain of `brokers`, unless the user has no state directory. `cluster` must
/// have all topics.
pub(crate) fn path(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Option<PathBuf> {
    let first = first_path(&cluster.id, brokers)?;
    let numbered = |number: u64| match number {
        1 => first.clone(),
        _ => first.with_extension(format!("cluster-{number}.json")),
    };

    // The restore of another cluster may have freed a lower number since the drain.
    let mut numbers: BTreeSet<_> = files(&cluster.id).filter_map(cluster_number).collect();
    numbers.insert(1);

    let mut foreign = BTreeSet::new();
    for number in numbers {
        match read(&numbered(number)) {
            Some(plan) if plan.has_only_foreign_topics(cluster) => {
                foreign.insert(number);
            }
            Some(plan) if !plan.moves().is_empty() => return Some(numbered(number)),
            // An empty plan shows no cluster, and the command reports an unreadable file.
            Some(_) | None => {}
        }
    }
    (1..).find(|number| !foreign.contains(number)).map(numbered)
}

/// Returns the file of the first cluster with this id in which `brokers` are drained.
pub(crate) fn first_path(cluster_id: &str, brokers: &BTreeSet<BrokerId>) -> Option<PathBuf> {
    let mut ids = id_list(brokers).replace(',', "-");
    if ids.len() > MAX_IDS_LENGTH {
        ids = format!("crc{:08x}", crc32c::crc32c(ids.as_bytes()));
    }

    // A cluster id can end like a list of brokers, but has no dot in a file's name.
    let stem = default_file("drain", cluster_id)?;
    Some(stem.with_extension(format!("{ids}.json")))
}

/// Lists the readable drains of `cluster`, in the order in which to restore them.
pub(crate) fn list(cluster: &Cluster) -> Vec<SavedDrain> {
    let mut drains = Vec::new();
    for file in files(&cluster.id) {
        if let Some(plan) = read(&file) {
            let brokers = plan.drained();
            if path(cluster, &brokers).as_ref() != Some(&file) {
                continue;
            }

            // A later drain reorders the partitions that it shares with an earlier one.
            let modified = fs::metadata(&file).and_then(|metadata| metadata.modified());
            let rank = (
                plan.has_reordered_partition(cluster),
                Reverse(modified.ok()),
            );
            drains.push((
                rank,
                SavedDrain {
                    brokers,
                    path: file,
                },
            ));
        }
    }

    drains.sort_by_key(|(rank, _)| *rank);
    drains.into_iter().map(|(_, drain)| drain).collect()
}

/// Returns the commands that end the drains of `brokers`. A broker without a saved drain gets one
/// too, because its plan may be on another host.
pub(crate) fn restore_commands(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Vec<String> {
    let mut drains: Vec<_> = list(cluster)
        .into_iter()
        .map(|drain| drain.brokers)
        .filter(|saved| !saved.is_disjoint(brokers))
        .collect();
    for &id in brokers {
        if !drains.iter().any(|saved| saved.contains(&id)) {
            drains.push([id].into());
        }
    }

    drains.iter().map(restore_command).collect()
}

/// Builds the command that restores the saved drain of exactly these `brokers`.
pub(crate) fn restore_command(brokers: &BTreeSet<BrokerId>) -> String {
    command::planned(&format!("restore {}", id_list(brokers)))
}

/// Lists the files of the drains of all clusters with this id.
fn files(cluster_id: &str) -> impl Iterator<Item = PathBuf> {
    let stem = default_file("drain", cluster_id).unwrap_or_default();
    let entries = stem.parent().and_then(|dir| fs::read_dir(dir).ok());

    let paths = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let prefix = format!("{}.", stem.with_extension("").display());
    paths.filter(move |file| file.to_string_lossy().starts_with(&prefix))
}

/// Returns the number in a name such as `drain-ID.1.cluster-2.json`.
fn cluster_number(file: PathBuf) -> Option<u64> {
    let (_, rest) = file.file_name()?.to_str()?.split_once(".cluster-")?;
    rest.strip_suffix(".json")?.parse().ok()
}

/// Reads a plan without its lock, which a running command may hold.
fn read(file: &Path) -> Option<Plan> {
    let text = file.is_file().then(|| fs::read_to_string(file))?.ok()?;
    Plan::from_json(&text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(cluster_id: &str, ids: impl IntoIterator<Item = i32>) -> String {
        let path = first_path(cluster_id, &ids.into_iter().map(BrokerId).collect()).unwrap();
        path.file_name().unwrap().to_str().unwrap().to_owned()
    }

    #[test]
    fn name_keeps_the_cluster_apart_from_the_brokers() {
        assert_eq!(name("c", [1, 2]), "drain-c.1-2.json");
        assert_eq!(name("c-1", [2]), "drain-c-1.2.json");
        assert_eq!(name("../c.1", [2]), "drain-___c_1.2.json");
    }

    #[test]
    fn large_rack_gets_a_short_name() {
        assert!(name("c", 1001..1100).len() < 30);
        assert_ne!(name("c", 1001..1100), name("c", 1001..1101));
    }
}

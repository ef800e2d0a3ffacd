//! Keeps the original replica lists in a file that `--execute` accepts.
//!
//! The file is beside the journal, because the executed file may be a pipe, or in a read-only
//! directory. Its name has a checksum of the targets, by which a repeated command finds it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use klamm_client::leadership::Reassigner;
use klamm_plan::{Assignment, ReplicaDirs, View};

use super::NOT_STARTED;
use crate::commands::reassignments::MAX_NAMED;
use crate::commands::reassignments::file::{File, Targets};
use crate::commands::reassignments::report::list;
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::table::abridged;

/// Returns the rollback file of `targets`, and writes it unless an earlier run of the same
/// reassignment has. There is none if the partitions had their targets from the start.
pub(super) fn keep(
    prepared: &Reassigner<'_>,
    targets: &Targets,
    dirs: &ReplicaDirs,
    journal: &Path,
) -> Result<Option<PathBuf>, Problem> {
    if targets.is_empty() {
        return Ok(None);
    }
    let (checksum, originals) = (checksum(targets, dirs), prepared.originals());
    let path = |number| numbered(journal, checksum, number);
    let count = (1..).take_while(|&it| path(it).exists()).count();
    let mut original_dirs = prepared.original_dirs();
    let file = File::new(&prepared.view().cluster, &originals, Vec::new());
    let file = file
        .with_log_dirs(&original_dirs)
        .keeping_order(&prepared.report().in_place);
    original_dirs.retain(|replica, _| dirs.contains_key(replica));

    // The same targets may be executed again from other replicas.
    let latest = (count > 0).then(|| path(count));
    if originals.is_empty()
        || latest.as_ref().is_some_and(|it| {
            covers(it, &originals, targets)
                && covers_dirs(it, &original_dirs)
                && has_same_topics(it, &file)
        })
    {
        return Ok(latest);
    }
    let path = path(count + 1);
    match create(&path, &json_line(&file)) {
        Ok(()) => Ok(Some(path)),
        Err(error) => Err(Problem::failure(NOT_STARTED)
            .because(format!("failed to write {}: {error}", path.display()))
            .next("make that directory writable, or pass --journal with a file in another one")),
    }
}

/// Whether a run of `targets` has begun before.
pub(super) fn exists(targets: &Targets, dirs: &ReplicaDirs, journal: &Path) -> bool {
    numbered(journal, checksum(targets, dirs), 1).exists()
}

/// Lists what the operator must do before `--execute` accepts the rollback file.
pub(super) fn prerequisites(prepared: &Reassigner<'_>, targets: &Targets) -> Vec<String> {
    let cluster = &prepared.view().cluster;
    let (mut brokers, mut topics) = (BTreeSet::new(), BTreeSet::new());
    let in_place = prepared.report().in_place;
    for original in prepared.originals() {
        if in_place.contains(&original.partition) {
            continue;
        }
        if let Some(target) = targets.get(&original.partition)
            && let Some((name, topic)) = cluster.topics.get_key_value(&original.partition.0)
            && original.replicas.len() < target.len().min(topic.min_isr)
        {
            topics.insert(name);
        }
        brokers.extend(original.replicas);
    }
    let cordoned = brokers
        .iter()
        .filter(|&&id| prepared.view().is_cordoned(id));
    let down = brokers
        .iter()
        .filter(|id| !cluster.brokers.contains_key(id));
    let mut steps = Vec::from_iter(cordoned.map(|id| format!("uncordon broker {id}")));
    steps.extend(down.map(|id| format!("start broker {id}")));
    steps.extend(cordoned_dirs(prepared));
    if !topics.is_empty() {
        let topics = abridged(topics, MAX_NAMED);
        steps.push(format!(
            "lower min.insync.replicas of {topics} to the old number of replicas"
        ));
    }
    steps
}

/// Returns a step for each cordoned directory to which a replica would return.
fn cordoned_dirs(prepared: &Reassigner<'_>) -> BTreeSet<String> {
    let view = prepared.view();
    let mut steps = BTreeSet::new();
    for (replica, path) in prepared.original_dirs() {
        let broker = replica.1;
        let is_cordoned = view
            .replica_dir(&replica)
            .is_some_and(|dir| dir.is_cordoned);
        if is_cordoned && !view.is_cordoned(broker) {
            steps.insert(format!("uncordon {path} of broker {broker}"));
        }
    }
    steps
}

/// Whether the rollback file at `path` returns a partition from its target to fewer racks.
pub(super) fn loses_racks(path: &Path, view: &View, targets: &Targets) -> bool {
    // The undo itself reports a file that cannot be read.
    let Ok(originals) = File::read(path).and_then(|file| file.targets(path)) else {
        return false;
    };

    targets.iter().any(|(id, target)| {
        let original = originals.get(id);
        original.is_some_and(|original| view.loses_racks(target, original))
    })
}

/// Whether the file has the same replicas as `originals`. A drain may have changed their order,
/// also that of a partition which already has its target replicas.
fn covers(path: &Path, originals: &[Assignment], targets: &Targets) -> bool {
    let Ok(stored) = File::read(path).and_then(|it| it.targets(path)) else {
        return false;
    };
    originals.iter().all(|it| {
        let is_in = |lists: &Targets| {
            let list = lists.get(&it.partition).map(BTreeSet::from_iter);
            list == Some(BTreeSet::from_iter(&it.replicas))
        };
        is_in(&stored) || stored.contains_key(&it.partition) && is_in(targets)
    })
}

/// Whether the file returns these replicas to the same directories, unless it removes them.
fn covers_dirs(path: &Path, originals: &ReplicaDirs) -> bool {
    let stored = File::read(path).and_then(|file| Ok((file.targets(path)?, file.log_dirs(path)?)));
    let Ok((lists, dirs)) = stored else {
        return false;
    };

    originals.iter().all(|(replica @ (id, broker), original)| {
        let is_removed = lists.get(id).is_some_and(|list| !list.contains(broker));
        is_removed || dirs.get(replica) == Some(original)
    })
}

/// Whether none of the topics of `new` has been recreated since the file was written.
fn has_same_topics(path: &Path, new: &File) -> bool {
    File::read(path).is_ok_and(|old| {
        (new.topic_ids.iter()).all(|(name, id)| old.topic_ids.get(name).is_none_or(|it| it == id))
    })
}

fn numbered(journal: &Path, checksum: u32, number: usize) -> PathBuf {
    journal.with_extension(format!("rollback-{checksum:08x}-{number}.json"))
}

fn checksum(targets: &Targets, dirs: &ReplicaDirs) -> u32 {
    let lists = targets
        .iter()
        .map(|((name, index), replicas)| format!("{name} {index} {}\n", list(Some(replicas))));
    let dirs = dirs
        .iter()
        .map(|(((name, index), broker), path)| format!("{name} {index} {broker} {path}\n"));

    lists
        .chain(dirs)
        .fold(0, |sum, line| crc32c::crc32c_append(sum, line.as_bytes()))
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let directory = path.parent().unwrap_or(&path);
    fs::create_dir_all(directory)?;
    let mut file = fs::File::create_new(&path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    #[cfg(unix)]
    fs::File::open(directory)?.sync_all()?;
    Ok(())
}

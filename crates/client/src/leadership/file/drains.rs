//! The default files of drains: one for each cluster and set of brokers, in one directory.
//!
//! They also hold the demotions of refused brokers, and so the evidence that no later comparison can
//! find: a compaction and a failed trial. Every comparison reads them.
//!
//! Several clusters can have the same id. A file whose topics a cluster lacks is left alone, and
//! that cluster gets a file with a number.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use klamm_plan::{
    BrokerId, Cluster, Operation, Plan, Refusal, Refusals, State, Subject, Unverified,
};

use super::{Kind, PlanFile, PlanFileError, read, require_regular};

/// A longer list of ids, as of a large rack, could exceed the limit on a file's name.
const MAX_IDS_LENGTH: usize = 100;

/// A directory with the default files of drains. Its methods block.
///
/// The default value has no directory. A run then sees and saves only its own file.
#[derive(Clone, Debug, Default)]
pub struct DrainFiles {
    directory: Option<PathBuf>,
    /// The files that the run has open, and whose records it handles itself.
    own: Vec<PathBuf>,
    recopied: BTreeSet<BrokerId>,
}

/// What `klamm restore` takes to return a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrainFile {
    /// The ids of these brokers, which select their default file if there is one.
    Default(BTreeSet<BrokerId>),
    /// A file that the operator has named.
    Named(PathBuf),
}

/// The evidence in the default files of one cluster.
#[derive(Default)]
pub(crate) struct Recorded {
    pub(crate) compacted: BTreeSet<BrokerId>,
    pub(crate) failed: BTreeSet<BrokerId>,
    /// The file that drains each of these brokers, if one does.
    pub(crate) files: BTreeMap<BrokerId, DrainFile>,
    /// The unreadable files, and the compactions that have just been closed.
    pub(crate) doubts: Vec<Unverified>,
}

impl DrainFiles {
    /// Uses the files in `directory`, which is created when the first one is needed.
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory: Some(directory),
            ..Self::default()
        }
    }

    /// Ignores the file at `path`, because it is the run's own.
    #[must_use]
    pub fn except(mut self, path: &Path) -> Self {
        self.own.push(path.to_owned());
        self
    }

    /// Ignores the recorded compactions of `brokers`, which have copied their replicas again.
    #[must_use]
    pub fn with_recopied(mut self, brokers: &BTreeSet<BrokerId>) -> Self {
        self.recopied.extend(brokers);
        self
    }

    /// Returns the file for a drain of `brokers`, if there is a directory. `cluster` must have all
    /// topics.
    pub fn path(&self, cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Option<PathBuf> {
        let first = self.first_path(&cluster.id, brokers)?;
        let numbered = |number: u64| match number {
            1 => first.clone(),
            _ => first.with_extension(format!("cluster-{number}.json")),
        };

        // The restore of another cluster may have freed a lower number since the drain.
        let paths = self.paths(&prefix(&cluster.id));
        let mut numbers: BTreeSet<_> = paths.iter().filter_map(|path| number_of(path)).collect();
        numbers.insert(1);

        let mut foreign = BTreeSet::new();
        for number in numbers {
            match read_plan(&numbered(number)) {
                Ok(plan) if plan.has_only_foreign_topics(cluster) => {
                    foreign.insert(number);
                }
                Ok(plan) if !plan.moves().is_empty() => return Some(numbered(number)),
                // An empty plan shows no cluster, and the command reports an unreadable file.
                Ok(_) | Err(_) => {}
            }
        }
        (1..).find(|number| !foreign.contains(number)).map(numbered)
    }

    /// Returns the file of the first cluster with this id in which `brokers` are drained.
    fn first_path(&self, cluster_id: &str, brokers: &BTreeSet<BrokerId>) -> Option<PathBuf> {
        let ids: Vec<_> = brokers.iter().map(ToString::to_string).collect();
        let mut ids = ids.join("-");
        if ids.len() > MAX_IDS_LENGTH {
            ids = format!("crc{:08x}", crc32c::crc32c(ids.as_bytes()));
        }

        let name = format!("{}{ids}.json", prefix(cluster_id));
        Some(self.directory.as_ref()?.join(name))
    }

    /// Lists the readable files of `cluster`, each with its plan.
    pub fn list(&self, cluster: &Cluster) -> Vec<(PathBuf, Plan)> {
        self.read_all(cluster)
            .filter_map(|(path, plan)| Some((path, plan.ok()?)))
            .collect()
    }

    /// Ends the recorded compactions of the [recopied](Self::with_recopied) brokers in every file.
    pub fn confirm_copies(&self, cluster: &Cluster) -> Result<(), PlanFileError> {
        if self.recopied.is_empty() {
            return Ok(());
        }

        for (path, plan) in self.list(cluster) {
            update(&path, &plan, |plan| {
                for &broker in &self.recopied {
                    plan.refusals_mut().confirm_copy(broker);
                }
            })?;
        }
        Ok(())
    }

    /// [Closes](Plan::close_stale) the stale files, and returns a warning for each compaction that
    /// ends with them.
    pub fn close_stale(&self, cluster: &Cluster) -> Vec<Unverified> {
        let files = self.list(cluster).into_iter();
        files
            .flat_map(|(path, mut plan)| close_stale(&path, &mut plan, cluster))
            .collect()
    }

    /// Notes which refused brokers a run has left first in no list, so that their restore on another
    /// host ends their evidence. If that cannot be saved, the evidence only lasts longer.
    pub(crate) fn note_demoted(&self, cluster: &Cluster) {
        for (path, plan) in self.list(cluster) {
            let _ = update(&path, &plan, |plan| {
                plan.refusals_mut().note_demoted(cluster)
            });
        }
    }

    /// Returns how a restore names the file at `path`, which holds `plan`.
    pub fn name_of(&self, path: &Path, plan: &Plan) -> DrainFile {
        let is_in_directory = path
            .parent()
            .zip(self.directory.as_deref())
            .is_some_and(|(parent, directory)| is_same_path(parent, directory));
        let is_default = path.file_name().is_some_and(|name| {
            name.to_string_lossy()
                .starts_with(&prefix(plan.cluster_id()))
        });

        if is_in_directory && is_default {
            DrainFile::Default(plan.drained())
        } else {
            DrainFile::Named(path.to_owned())
        }
    }

    /// Whether a file of any cluster holds a refused broker. This needs no request.
    pub(crate) fn may_hold_refusals(&self) -> bool {
        let holds_refusal = |plan: Plan| !plan.refusals().is_empty();
        self.paths("drain-")
            .iter()
            .any(|path| read_plan(path).is_ok_and(holds_refusal))
    }

    /// Opens the file of a drain of `broker` alone, and closes what is stale in it.
    pub(crate) fn open(
        &self,
        cluster: &Cluster,
        broker: BrokerId,
    ) -> Result<PlanFile, PlanFileError> {
        let path = self.path(cluster, &[broker].into());
        let (directory, path) = self
            .directory
            .as_ref()
            .zip(path)
            .ok_or(PlanFileError::NoDirectory)?;
        fs::create_dir_all(directory)?;

        let mut file = PlanFile::open(path)?;
        file.close_stale(cluster);
        Ok(file)
    }

    /// Records a compaction in the file of `broker`, unless that is the run's own.
    pub(crate) fn record_compaction(
        &self,
        cluster: &Cluster,
        broker: BrokerId,
    ) -> Result<(), Unverified> {
        let path = self.path(cluster, &[broker].into());
        let Some(path) = path.filter(|path| !self.is_own(path)) else {
            return Ok(());
        };
        if read_plan(&path).is_ok_and(|plan| plan.refusals().may_be_compacted(broker)) {
            return Ok(());
        }

        let saved = self.open(cluster, broker).and_then(|mut file| {
            let stored = file.plan().cloned();
            let mut plan = stored.unwrap_or_else(|| Plan::without_changes(cluster, broker));
            plan.refusals_mut().record(broker, &Refusal::compaction());
            plan.refusals_mut().note_demoted(cluster);
            file.save(&plan)
        });
        saved.map_err(|error| {
            let subject = format!("that later commands know of the compaction on broker {broker}");
            let reason = format!("failed to save {}: {error}", path.display());
            Unverified::new(None, subject, reason)
        })
    }

    /// Returns the evidence that is not stale.
    pub(crate) fn recorded(&self, cluster: &Cluster) -> Recorded {
        let mut recorded = Recorded::default();
        for (path, plan) in self.read_all(cluster) {
            let mut plan = match plan {
                Ok(plan) if plan.refusals().is_empty() => continue,
                Ok(plan) => plan,
                Err(error) => {
                    let subject = format!("the refusals in {}", path.display());
                    let item = Unverified::new(None, subject, error.to_string());
                    recorded.doubts.push(item);
                    continue;
                }
            };
            recorded
                .doubts
                .extend(close_stale(&path, &mut plan, cluster));

            for (broker, refusal) in plan.refusals().iter() {
                let is_compacted = refusal.may_be_compacted && !self.recopied.contains(&broker);
                recorded.compacted.extend(is_compacted.then_some(broker));
                recorded
                    .failed
                    .extend(refusal.failed_trial.then_some(broker));

                if (is_compacted || refusal.failed_trial) && plan.drained().contains(&broker) {
                    let name = DrainFile::Default(plan.drained());
                    recorded.files.insert(broker, name);
                }
            }
        }
        recorded
    }

    fn is_own(&self, path: &Path) -> bool {
        self.own.iter().any(|own| is_same_path(own, path))
    }

    /// Reads the files that belong to `cluster`, and those that may because they are unreadable.
    fn read_all<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = (PathBuf, Result<Plan, PlanFileError>)> + 'a {
        let is_current = |path: &Path, plan: &Plan| match plan.operation() {
            Operation::Drain(brokers) => {
                let is_in_place = self.path(cluster, brokers).as_deref() == Some(path);
                is_in_place && plan.verify_cluster(cluster).is_ok()
            }
            _ => false,
        };

        self.paths(&prefix(&cluster.id))
            .into_iter()
            .filter(|path| !self.is_own(path))
            .filter_map(move |path| match read_plan(&path) {
                Ok(plan) if !is_current(&path, &plan) => None,
                result => Some((path, result)),
            })
    }

    /// Lists the files whose names begin with `prefix`. Earlier releases have left `.ended-` copies.
    fn paths(&self, prefix: &str) -> Vec<PathBuf> {
        let entries = self.directory.iter().flat_map(fs::read_dir).flatten();

        let mut paths = Vec::new();
        for entry in entries.flatten() {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name.starts_with(prefix) && name.ends_with(".json") && !name.contains(".ended-") {
                paths.push(entry.path());
            }
        }
        paths.sort();
        paths
    }
}

impl PlanFile {
    /// [Closes](Plan::close_stale) what is stale in the stored plan, and returns a warning for each
    /// compaction that ends. If the file cannot be written, a later command closes it again.
    pub fn close_stale(&mut self, cluster: &Cluster) -> Vec<Unverified> {
        let Some(mut plan) = self.plan.clone() else {
            return Vec::new();
        };

        let closed = plan.close_stale(cluster);
        if self.plan.as_ref() != Some(&plan) && self.save(&plan).is_err() {
            self.plan = Some(plan);
        }
        unconfirmed_copies(&closed)
    }

    /// Saves the `plan` of a [default file](DrainFiles), or deletes that file if the plan has been
    /// restored and records no compaction.
    pub fn save_default(&mut self, plan: &Plan) -> Result<(), PlanFileError> {
        if plan.state() != State::Restored || !plan.refusals().is_empty() {
            return self.save(plan);
        }

        self.file.remove()?;
        self.plan = None;
        Ok(self.file.sync_directory()?)
    }
}

/// Returns a warning for each compaction among the `closed` refusals.
pub(crate) fn unconfirmed_copies(closed: &Refusals) -> Vec<Unverified> {
    let compacted = closed
        .iter()
        .filter(|(_, refusal)| refusal.may_be_compacted);
    compacted
        .map(|(broker, _)| {
            let subject = Subject::CopiedAgain(broker);
            let reason = "it has been restored elsewhere, so this host no longer refuses it";
            Unverified::new(None, subject, reason)
        })
        .collect()
}

/// Closes what is stale in `plan`, and in its default file at `path`. If that file is locked or
/// cannot be written, a later command closes it again.
fn close_stale(path: &Path, plan: &mut Plan, cluster: &Cluster) -> Vec<Unverified> {
    let _ = update(path, plan, |stored| drop(stored.close_stale(cluster)));
    unconfirmed_copies(&plan.close_stale(cluster))
}

/// Applies `change` to the default file at `path`. It takes the lock only if that changes the plan
/// which was `read` from it.
fn update(path: &Path, read: &Plan, change: impl Fn(&mut Plan)) -> Result<(), PlanFileError> {
    let mut changed = read.clone();
    change(&mut changed);
    if changed == *read {
        return Ok(());
    }

    let mut file = PlanFile::open(path)?;
    let Some(mut plan) = file.plan().cloned() else {
        return Ok(());
    };
    change(&mut plan);
    file.save_default(&plan)
}

/// Either path may not exist yet.
fn is_same_path(a: &Path, b: &Path) -> bool {
    let resolve = |path| fs::canonicalize(path).or_else(|_| std::path::absolute(path));
    matches!((resolve(a), resolve(b)), (Ok(a), Ok(b)) if a == b)
}

/// A cluster id can end like a list of brokers, but has no dot in a file's name.
fn prefix(cluster_id: &str) -> String {
    let name = cluster_id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    format!("drain-{name}.")
}

/// Returns the number in a name such as `drain-ID.1.cluster-2.json`.
fn number_of(path: &Path) -> Option<u64> {
    let (_, rest) = path.file_name()?.to_str()?.split_once(".cluster-")?;
    rest.strip_suffix(".json")?.parse().ok()
}

/// Reads a plan without its lock, which a running command may hold.
fn read_plan(path: &Path) -> Result<Plan, PlanFileError> {
    require_regular(path)?;
    read(&File::open(path)?, &[Kind::Plan], Plan::from_json)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(cluster_id: &str, ids: impl IntoIterator<Item = i32>) -> String {
        let files = DrainFiles::new(PathBuf::new());
        let path = files.first_path(cluster_id, &ids.into_iter().map(BrokerId).collect());
        path.unwrap().to_str().unwrap().to_owned()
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

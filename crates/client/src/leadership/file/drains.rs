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

use klamm_plan::{BrokerId, Cluster, Operation, Plan, State, Unverified};

use super::{Kind, PlanFile, PlanFileError, read, require_regular};

/// A longer list of ids, as of a large rack, could exceed the limit on a file's name.
const MAX_IDS_LENGTH: usize = 100;

/// A directory with the default files of drains. Its methods block.
///
/// The default value has no directory. A run then sees only its own file, and without one it
/// demotes no refused broker, because nothing could undo that.
#[derive(Clone, Debug, Default)]
pub struct DrainFiles {
    directory: Option<PathBuf>,
    /// The run's own file, whose records it handles itself.
    own: Option<PathBuf>,
    recopied: BTreeSet<BrokerId>,
}

/// The file from which a broker is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrainFile {
    /// The default file of these brokers.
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
    pub(crate) unreadable: Vec<Unverified>,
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
        self.own = fs::canonicalize(path).ok();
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
    pub fn first_path(&self, cluster_id: &str, brokers: &BTreeSet<BrokerId>) -> Option<PathBuf> {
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
            if !self.recopied.iter().any(|&id| plan.refusals().contains(id)) {
                continue;
            }

            let mut file = PlanFile::open(path)?;
            let mut plan = file.plan().cloned().unwrap_or(plan);
            let mut refusals = plan.refusals().clone();
            self.recopied.iter().for_each(|&id| refusals.remove(id));
            plan.set_refusals(refusals);
            file.save_default(&plan)?;
        }
        Ok(())
    }

    /// Whether a file of any cluster holds a refused broker. This needs no request.
    pub(crate) fn may_hold_refusals(&self) -> bool {
        let holds_refusal = |plan: Plan| !plan.refused_brokers().is_empty();
        self.paths("drain-")
            .iter()
            .any(|path| read_plan(path).is_ok_and(holds_refusal))
    }

    /// Opens the file of a drain of `broker` alone, if there is a directory.
    pub(crate) fn open(
        &self,
        cluster: &Cluster,
        broker: BrokerId,
    ) -> Result<Option<PlanFile>, PlanFileError> {
        let Some((directory, path)) = self
            .directory
            .as_ref()
            .zip(self.path(cluster, &[broker].into()))
        else {
            return Ok(None);
        };

        fs::create_dir_all(directory)?;
        PlanFile::open(path).map(Some)
    }

    pub(crate) fn recorded(&self, cluster: &Cluster) -> Recorded {
        let mut recorded = Recorded::default();
        for (path, plan) in self.read_all(cluster) {
            let plan = match plan {
                Ok(plan) => plan,
                Err(error) => {
                    let subject = format!("the refusals in {}", path.display());
                    let item = Unverified::new(None, subject, error.to_string());
                    recorded.unreadable.push(item);
                    continue;
                }
            };

            let mut compacted: BTreeSet<_> = cluster.brokers.keys().copied().collect();
            compacted
                .retain(|id| plan.refusals().may_be_compacted(*id) && !self.recopied.contains(id));

            // A broker that has got its leaders back elsewhere has been accepted there.
            let mut failed = plan.failed_leaders();
            if !failed.is_empty() && plan.has_ended_elsewhere(cluster) {
                failed.clear();
            }

            for id in &(&compacted | &failed) & &plan.drained() {
                recorded
                    .files
                    .insert(id, DrainFile::Default(plan.drained()));
            }
            recorded.compacted.extend(compacted);
            recorded.failed.extend(failed);
        }
        recorded
    }

    /// Reads the files that belong to `cluster`, and those that may because they are unreadable.
    fn read_all<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = (PathBuf, Result<Plan, PlanFileError>)> + 'a {
        let is_own = |path: &Path| self.own.is_some() && fs::canonicalize(path).ok() == self.own;
        let is_current = |path: &Path, plan: &Plan| match plan.operation() {
            Operation::Drain(brokers) => {
                let is_in_place = self.path(cluster, brokers).as_deref() == Some(path);
                is_in_place && plan.verify_cluster(cluster).is_ok()
            }
            _ => false,
        };

        self.paths(&prefix(&cluster.id))
            .into_iter()
            .filter(move |path| !is_own(path))
            .filter_map(move |path| match read_plan(&path) {
                Ok(plan) if !is_current(&path, &plan) => None,
                result => Some((path, result)),
            })
    }

    /// Lists the files whose names begin with `prefix`, except those that were set aside.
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

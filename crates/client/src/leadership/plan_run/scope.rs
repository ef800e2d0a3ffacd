//! The partitions that a drain selects.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_plan::{PartitionId, View};

use super::{LogDirError, TopicFilter};
use crate::BrokerId;

/// The partitions that a drain selects, including hidden ones and those created later.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    topics: TopicFilter,
    log_dirs: Option<LogDirs>,
}

#[derive(Clone, Debug)]
struct LogDirs {
    broker: BrokerId,
    paths: Vec<PathBuf>,
    /// The partitions that any view has shown in these directories.
    partitions: BTreeSet<PartitionId>,
}

impl Scope {
    pub(super) fn new(topics: TopicFilter) -> Self {
        Self {
            topics,
            log_dirs: None,
        }
    }

    /// Selects only the partitions whose replica on `broker` is in one of the directories `paths`.
    pub(super) fn limit_to_log_dirs(
        &mut self,
        view: &View,
        broker: BrokerId,
        paths: &[PathBuf],
    ) -> Result<(), LogDirError> {
        let state = view.brokers.get(&broker);
        let dirs = state.and_then(|state| state.log_dirs.as_ref());
        let dirs = dirs.ok_or(LogDirError::Unreported(broker))?;

        for path in paths.iter().cloned() {
            let Some(dir) = dirs.iter().find(|dir| Path::new(&dir.path) == path) else {
                let known = dirs.iter().map(|dir| dir.path.clone()).collect();
                return Err(LogDirError::Unknown {
                    broker,
                    path,
                    known,
                });
            };
            if let Some(code) = dir.error {
                return Err(LogDirError::Failed { broker, path, code });
            }
        }

        self.log_dirs = Some(LogDirs {
            broker,
            paths: paths.to_vec(),
            partitions: BTreeSet::new(),
        });
        self.update(view);
        Ok(())
    }

    /// Adds the partitions that `view` shows in the selected log directories.
    pub(super) fn update(&mut self, view: &View) {
        if let Some(selected) = &mut self.log_dirs
            && let Some(broker) = view.brokers.get(&selected.broker)
        {
            for dir in broker.log_dirs.iter().flatten() {
                let is_same = |path: &PathBuf| Path::new(&dir.path) == path;
                if selected.paths.iter().any(is_same) {
                    selected.partitions.extend(dir.replicas.keys().cloned());
                }
            }
        }
    }

    pub(super) fn contains(&self, topic: &str, index: i32) -> bool {
        let is_in = |dirs: &LogDirs| dirs.partitions.contains(&(topic.into(), index));
        self.topics.includes(topic)
            && !self.topics.excludes(topic)
            && self.log_dirs.as_ref().is_none_or(is_in)
    }
}

#[cfg(test)]
mod tests {
    use klamm_plan::{Cluster, LogDir};

    use super::*;

    /// Broker 1 has these partitions of `t` in `/a` and in `/b`.
    fn view(dirs: [&[i32]; 2]) -> View {
        let mut view = View::new(Cluster::new("c"));
        let dirs = ["/a", "/b"].into_iter().zip(dirs).map(|(path, indexes)| {
            let mut dir = LogDir::default();
            dir.path = path.to_owned();
            dir.replicas
                .extend(indexes.iter().map(|&index| (("t".into(), index), 0)));
            dir
        });
        view.brokers.entry(BrokerId(1)).or_default().log_dirs = Some(dirs.collect());
        view
    }

    #[test]
    fn drain_log_dir_filter_includes_partitions_created_in_that_dir_after_planning() {
        let before = view([&[0], &[1]]);
        let mut scope = Scope::new(TopicFilter::default());
        scope
            .limit_to_log_dirs(&before, BrokerId(1), &["/b".into()])
            .unwrap();
        scope.update(&view([&[0, 2], &[1, 3]]));
        assert_eq!(
            [0, 1, 2, 3].map(|index| scope.contains("t", index)),
            [false, true, false, true]
        );
    }
}

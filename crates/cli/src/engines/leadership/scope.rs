//! The partitions and brokers that a command's flags select.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_client::{Admin, DescribeClusterOptions};
use klamm_plan::{BrokerId, PartitionId, PlanError, View};
use tokio::sync::OnceCell;

use super::no_topic_matches;
use crate::connect::read_problem;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, any_matches, none_matches};

/// The partitions that a drain selects, including hidden ones and those created later.
#[derive(Clone)]
pub(crate) struct Scope {
    topics: Vec<TopicArg>,
    excluded: Vec<TopicArg>,
    log_dirs: Option<LogDirs>,
}

#[derive(Clone)]
struct LogDirs {
    broker: BrokerId,
    paths: Vec<PathBuf>,
    /// The partitions that any view has shown in these directories.
    partitions: BTreeSet<PartitionId>,
}

impl Scope {
    /// Selects the topics that match `topics` but not `excluded`. An argument that matches no topic
    /// is an error in `topics`, and a warning in `excluded`.
    pub(crate) fn new(
        view: &View,
        topics: &[TopicArg],
        excluded: &[TopicArg],
        out: &Output,
    ) -> Result<Self, Problem> {
        require_matches(view, topics)?;
        warn_if_unmatched(view, excluded, out);
        Ok(Self {
            topics: topics.to_vec(),
            excluded: excluded.to_vec(),
            log_dirs: None,
        })
    }

    /// Selects only the partitions whose replica on `broker` is in one of the directories `paths`.
    pub(crate) fn limit_to_log_dirs(
        &mut self,
        view: &View,
        broker: BrokerId,
        paths: &[PathBuf],
    ) -> Result<(), Problem> {
        let whole_broker = "drain the whole broker instead, without --log-dir";
        let Some(dirs) = view.brokers.get(&broker).and_then(|b| b.log_dirs.as_ref()) else {
            let what = format!("broker {broker} did not report its log directories");
            return Err(Problem::failure(what).next(whole_broker));
        };
        for path in paths {
            let shown = path.display();
            let Some(dir) = dirs.iter().find(|dir| Path::new(&dir.path) == path) else {
                let known: Vec<_> = dirs.iter().map(|dir| dir.path.as_str()).collect();
                let what = format!("broker {broker} has no log directory {shown}");
                return Err(Problem::failure(what).next(format!("use one of {}", known.join(", "))));
            };
            if let Some(code) = dir.error {
                let what = format!("log directory {shown} of broker {broker} has failed: {code}");
                return Err(Problem::failure(what)
                    .because(
                        "a failed directory lists no replicas; Kafka moves their leaders itself",
                    )
                    .next(format!("run 'klamm check', or {whole_broker}")));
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
                if selected
                    .paths
                    .iter()
                    .any(|path| Path::new(&dir.path) == path)
                {
                    selected.partitions.extend(dir.replicas.keys().cloned());
                }
            }
        }
    }

    pub(crate) fn contains(&self, topic: &str, index: i32) -> bool {
        let is_in = |dirs: &LogDirs| dirs.partitions.contains(&(topic.into(), index));
        any_matches(&self.topics, topic)
            && none_matches(&self.excluded, topic)
            && self.log_dirs.as_ref().is_none_or(is_in)
    }
}

/// The brokers that a command names by id or by rack.
pub(crate) struct BrokerSelection {
    ids: Vec<BrokerId>,
    racks: Vec<String>,
    /// A plan and the name of its file must agree, even if a rack changes.
    resolved: OnceCell<BTreeSet<BrokerId>>,
}

impl BrokerSelection {
    pub(crate) fn new(ids: &[BrokerId], racks: &[String]) -> Self {
        Self {
            ids: ids.to_vec(),
            racks: racks.to_vec(),
            resolved: OnceCell::new(),
        }
    }

    /// Returns the brokers. Only the first call reads the racks.
    pub(crate) async fn resolve(&self, admin: &Admin) -> Result<&BTreeSet<BrokerId>, Problem> {
        let read = async || {
            let mut brokers = BTreeSet::from_iter(self.ids.iter().copied());
            for rack in &self.racks {
                brokers.extend(brokers_in_rack(admin, rack, []).await?);
            }
            Ok(brokers)
        };
        self.resolved.get_or_try_init(read).await
    }
}

/// Returns the brokers in `rack`, including those that are already `known`, and fails if it has
/// none. Fenced brokers count, so that a rack has the same members after one of them fails.
pub(crate) async fn brokers_in_rack(
    admin: &Admin,
    rack: &str,
    known: impl IntoIterator<Item = BrokerId>,
) -> Result<BTreeSet<BrokerId>, Problem> {
    let options = DescribeClusterOptions {
        include_fenced: true,
        ..Default::default()
    };
    let cluster = admin.describe_cluster(options).await;
    let brokers = cluster.map_err(|error| read_problem(error.into()))?.brokers;
    let listed = brokers.iter().filter(|it| it.rack.as_deref() == Some(rack));
    let members = BTreeSet::from_iter(listed.map(|it| it.id).chain(known));
    if members.is_empty() {
        return Err(plan_problem(PlanError::UnknownRack(rack.to_owned())));
    }
    Ok(members)
}

/// Fails if a `--topic` argument matches no topic.
pub(crate) fn require_matches(view: &View, topics: &[TopicArg]) -> Result<(), Problem> {
    let unmatched = topics.iter().find(|arg| is_unmatched(view, arg));
    unmatched.map_or(Ok(()), |arg| Err(no_topic_matches(arg)))
}

/// Warns of each `--exclude-topic` argument that matches no topic.
pub(crate) fn warn_if_unmatched(view: &View, excluded: &[TopicArg], out: &Output) {
    for arg in excluded.iter().filter(|arg| is_unmatched(view, arg)) {
        out.warn(&format!("--exclude-topic {arg} matches no topic"));
    }
}

fn is_unmatched(view: &View, arg: &TopicArg) -> bool {
    !view.topic_names().any(|name| arg.matches(name))
}

#[cfg(test)]
mod tests {
    use klamm_plan::LogDir;

    use super::*;
    use crate::connect::testing::cluster;

    /// Broker 1 has these partitions of `t` in `/a` and in `/b`.
    fn view(dirs: [&[i32]; 2]) -> View {
        let mut view = View::new(cluster(&[1], &[]));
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
        let mut scope = Scope::new(&before, &[], &[], &Output::detect()).unwrap();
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

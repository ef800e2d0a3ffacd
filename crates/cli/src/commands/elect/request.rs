use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::leadership::WaveOptions;
use klamm_client::{TopicPartition, TopicSelection};
use klamm_plan::Cluster;
use klamm_plan::policy::Overrides;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::{TopicArg, patterns};
use crate::ui::saved_drains;

use super::args::{ElectArgs, ElectionType};

const SELECT_ONE: &str =
    "specify exactly one of --topic, --all-topic-partitions and --path-to-json-file";

/// The validated arguments of `klamm elect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) election: ElectionType,
    pub(crate) scope: Scope,
    pub(crate) excluded: Vec<TopicArg>,
    pub(crate) overrides: Overrides,
    pub(crate) skip_unavailable: bool,
    pub(crate) dry_run: bool,
    pub(crate) batch_size: Option<NonZeroUsize>,
    pub(crate) pause: Duration,
    pub(crate) is_paced: bool,
    /// Whether `--pace` was given, although it is the default.
    pub(crate) requires_pace: bool,
    pub(crate) stop_if_degraded: bool,
    pub(crate) strict: bool,
    pub(crate) wait: Option<Duration>,
    pub(crate) plan_file: Option<PathBuf>,
}

/// The partitions to elect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Every partition in the cluster that needs an election of the requested type.
    All,
    /// Partitions that the user listed by topic name and partition number. Their existence has not
    /// been checked.
    Listed(Vec<TopicPartition>),
    /// Partitions that must be looked up in metadata, as for a topic pattern or `--partition all`.
    Selected(Selection),
    /// Partitions listed in a file; `None` is standard input.
    File(Option<PathBuf>),
}

/// Topic and partition criteria that need cluster metadata to resolve to a list of partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    pub(crate) topics: Vec<TopicArg>,
    pub(crate) partitions: PartitionSet,
}

impl Request {
    /// Validates the combination of flags, following Apache Kafka's tool.
    pub(crate) fn new(args: &ElectArgs) -> Result<Self, Problem> {
        let scope = scope(args)?;
        let request = Self {
            election: args.election_type,
            scope,
            excluded: args.exclude_topic.clone(),
            overrides: args.overrides.overrides(),
            skip_unavailable: args.skip_unavailable,
            dry_run: args.execution.dry_run,
            batch_size: args.execution.batch_size,
            pause: args.execution.pause.unwrap_or_default(),
            is_paced: args.pace.is_paced(&args.execution),
            requires_pace: args.pace.pace,
            stop_if_degraded: args.stop_if_degraded,
            strict: args.strict,
            wait: args.execution.wait,
            plan_file: args.plan.clone(),
        };
        if request.election == ElectionType::Unclean
            && (request.wait.is_some() || request.plan_file.is_some())
        {
            return Err(Problem::misuse(
                "--wait and --plan require --election-type preferred",
            ));
        }
        if request.election == ElectionType::Unclean && request.skip_unavailable {
            return Err(Problem::misuse(
                "--skip-unavailable requires --election-type preferred",
            ));
        }
        if request.election == ElectionType::Unclean && request.requires_pace {
            return Err(
                Problem::misuse("--pace cannot be used with an unclean election")
                    .because(
                        "its partitions have no leader, so waiting would only prolong their outage",
                    )
                    .next("remove --pace"),
            );
        }
        Ok(request)
    }

    /// Whether to name the brokers that appear drained, which needs the metadata of all topics.
    /// With `--skip-unavailable`, the election is a scheduled one, and expects maintenance.
    pub(crate) fn reports_drains(&self) -> bool {
        let reads_all_topics = matches!(self.scope.topics(), TopicSelection::All);
        reads_all_topics && self.election == ElectionType::Preferred && !self.skip_unavailable
    }

    pub(crate) fn wave_options(&self) -> WaveOptions {
        let mut options = WaveOptions::default();
        options.batch_size = self.batch_size.unwrap_or(options.batch_size);
        options.pause = self.pause;
        options.strict = self.strict;
        options.pace = self.is_paced;
        options.checks_only_selected = !matches!(self.scope, Scope::All);
        options.overrides = self.overrides.clone();
        options.leader_wait = self.wait;
        options.drain_files = saved_drains::files();
        options.excluded_topics = patterns(&self.excluded);
        if !self.dry_run {
            options.wait = self.wait.unwrap_or_default();
        }
        options
    }

    /// Rejects options that need topic metadata, which controllers do not serve.
    pub(crate) fn check_for_controllers(&self) -> Result<(), Problem> {
        let broker = "use --bootstrap-server with a broker";
        let (what, next) = match &self.scope {
            _ if self.dry_run => ("--dry-run", broker.to_owned()),
            _ if self.requires_pace => ("--pace", broker.to_owned()),
            _ if self.wait.is_some() => ("--wait", broker.to_owned()),
            _ if self.stop_if_degraded => ("--stop-if-degraded", broker.to_owned()),
            _ if self.strict => ("--strict", broker.to_owned()),
            _ if self.plan_file.is_some() => ("--plan", broker.to_owned()),
            _ if !self.excluded.is_empty() => ("--exclude-topic", broker.to_owned()),
            Scope::Selected(_) => (
                "a topic pattern, or --topic without partition numbers,",
                format!("{broker}, or name topics and partitions"),
            ),
            Scope::All if self.election == ElectionType::Unclean => (
                "an unclean election of all partitions",
                format!("{broker}, or name topics and partitions"),
            ),
            Scope::All if self.batch_size.is_some() => (
                "--batch-size with --all-topic-partitions",
                format!("{broker}, or leave --batch-size out"),
            ),
            _ => return Ok(()),
        };
        Err(
            Problem::misuse(format!("{what} does not work with --bootstrap-controller"))
                .because("controllers do not serve topic metadata")
                .next(next),
        )
    }
}

impl Scope {
    /// The topics whose metadata is fetched.
    pub(crate) fn topics(&self) -> TopicSelection {
        match self {
            Self::Listed(partitions) => {
                let names: BTreeSet<_> = partitions.iter().map(|tp| tp.topic.clone()).collect();
                TopicSelection::named(names)
            }
            Self::All | Self::Selected(_) | Self::File(_) => TopicSelection::All,
        }
    }

    /// Whether a selected topic was given by its name, rather than by a pattern.
    pub(crate) fn has_name(&self, topic: &str) -> bool {
        match self {
            Self::All => false,
            Self::Selected(it) => it.topics.iter().any(|arg| arg.name() == Some(topic)),
            Self::Listed(_) | Self::File(_) => true,
        }
    }

    /// Removes the topics that were fetched only to match them against patterns.
    pub(crate) fn narrow(&self, mut cluster: Cluster) -> Cluster {
        if let Self::Selected(selection) = self {
            cluster.topics.retain(|name, _| selection.names(name));
        }
        cluster
    }
}

fn scope(args: &ElectArgs) -> Result<Scope, Problem> {
    let has_topic = !args.topic.is_empty();
    let given = [
        (has_topic, "--topic"),
        (args.all_topic_partitions, "--all-topic-partitions"),
        (args.path_to_json_file.is_some(), "--path-to-json-file"),
    ];
    let given: Vec<_> = given
        .iter()
        .filter(|(given, _)| *given)
        .map(|(_, flag)| *flag)
        .collect();
    match given[..] {
        [] if args.partition.is_some() => {
            return Err(Problem::misuse("--partition without --topic")
                .next("specify the topic with --topic"));
        }
        [] => return Err(missing_selection(args)),
        [flag] if !has_topic && args.partition.is_some() => {
            return Err(
                Problem::misuse(format!("--partition cannot be used with {flag}"))
                    .next("use --partition only with --topic"),
            );
        }
        [_] => {}
        _ => {
            return Err(Problem::misuse(format!(
                "{} cannot be used together",
                given.join(" and ")
            ))
            .next(SELECT_ONE));
        }
    }
    if args.all_topic_partitions {
        return Ok(Scope::All);
    }
    if let Some(path) = &args.path_to_json_file {
        return Ok(Scope::File((path.as_os_str() != "-").then(|| path.clone())));
    }
    topics(args)
}

/// Shows the recommended command, unless the other arguments rule out a checked election.
fn missing_selection(args: &ElectArgs) -> Problem {
    let problem = Problem::misuse("no partitions are selected");
    if args.election_type == ElectionType::Unclean || command::is_for_controllers() {
        return problem.next(SELECT_ONE);
    }
    let mut recommended = "elect --all-topic-partitions".to_owned();
    if args.execution.dry_run {
        recommended += " --dry-run";
    }
    problem
        .next(format!(
            "{SELECT_ONE}. This command returns all partitions to their preferred leaders"
        ))
        .commands(vec![command::planned(&recommended)])
}

fn topics(args: &ElectArgs) -> Result<Scope, Problem> {
    let topics = &args.topic;
    let partition = args.partition.as_ref();
    let is_unclean = args.election_type == ElectionType::Unclean;

    let names: Option<Vec<&str>> = topics.iter().map(TopicArg::name).collect();
    match (names.as_deref(), partition) {
        // A forgotten flag must not widen an election that can lose records.
        (Some([name]), None) if is_unclean => Err(Problem::misuse(format!(
            "--topic {name} needs --partition for an unclean election"
        ))
        .next("specify a partition, such as --partition 0, or --partition all")),
        (Some(names), Some(set @ PartitionSet::Numbers(_))) => {
            let mut listed: Vec<_> = set.of(names).collect();
            listed.sort();
            listed.dedup();
            Ok(Scope::Listed(listed))
        }
        _ => Ok(Scope::Selected(Selection {
            topics: topics.to_vec(),
            partitions: partition.cloned().unwrap_or(PartitionSet::All),
        })),
    }
}

impl Selection {
    /// Returns the partitions that `--topic` and `--partition` select. A topic pattern matches only
    /// existing partitions. A partition given by exact topic name and number is included even if it
    /// does not exist, so that the server returns an error for it.
    pub(crate) fn select(&self, cluster: &Cluster) -> Vec<TopicPartition> {
        let found = cluster
            .partitions()
            .filter(|(name, _, p)| self.partitions.contains(p.index) && self.names(name))
            .map(|(name, _, p)| TopicPartition::new(name.clone(), p.index));
        let names: Vec<_> = self.topics.iter().filter_map(TopicArg::name).collect();
        let mut selected: Vec<_> = found.chain(self.partitions.of(&names)).collect();
        selected.sort();
        selected.dedup();
        selected
    }

    /// Whether the selection includes `topic`.
    fn names(&self, topic: &str) -> bool {
        self.topics.iter().any(|arg| arg.matches(topic))
    }

    /// The names and patterns that match no topic.
    pub(crate) fn unmatched<'a>(&'a self, cluster: &Cluster) -> Vec<&'a TopicArg> {
        let matched = |topic: &TopicArg| cluster.topics.keys().any(|name| topic.matches(name));
        self.topics.iter().filter(|topic| !matched(topic)).collect()
    }
}

#[cfg(test)]
mod tests;

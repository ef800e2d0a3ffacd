//! `klamm reassignments --generate`: prints a reassignment file.

mod log_dirs;
mod min_isr;
mod rebalance;

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Args};
use klamm_client::Admin;
use klamm_client::leadership::{ExecuteOptions, Reassigner, find_unfit, read_view};
use klamm_plan::{
    Assignment, BrokerId, BrokerStatus, Filling, Partition, PartitionId, PlacementObstacle,
    ReassignmentGoal, View,
};

use super::file::{self, File};
use super::volume::Volume;
use super::{MAX_NAMED, ReassignmentsArgs, effort, journal, throttle, unfinished};
use crate::connect::{Target, UNREACHABLE_ADVICE, block_on, broker_target, read_problem};
use crate::engines::leadership::{no_topic_matches, warn_if_unmatched};
use crate::engines::remedy::goals::level_factors;
use crate::ui::command;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::escape::quoted;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::number::{between, node_id};
use crate::ui::output::{Output, show};
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::TopicArg;
use crate::ui::progress::reading;
use crate::ui::saved_drains;
use crate::ui::table::{abridged, plural};

const NO_FILE: &str = "no reassignment was generated";
/// The name in the printed command if standard output is not a file.
const DEFAULT_FILE: &str = "reassignment.json";
/// The number of metadata records that Apache Kafka's controller allows for one request.
const MAX_CHANGES: usize = 10_000;

#[derive(Debug, Args)]
#[command(next_help_heading = "Generating")]
#[command(group = ArgGroup::new("goal").multiple(true))]
#[command(group = ArgGroup::new("generating")
    .args(["generate", "replication_factor", "allow_lower"])
    .args(["remove_broker", "add_broker", "rebalance", "max_bytes", "exclude_topic"])
    .args(["remove_log_dir", "exclude_broker"])
    .multiple(true)
    .conflicts_with_all(["cancel", "stuck", "dry_run", "yes", "wait", "output", "execute"]))]
pub(super) struct GenerateArgs {
    /// Print a reassignment file, without changing the cluster.
    ///
    /// Standard error shows the bytes that each broker will receive, the leader changes, an estimate
    /// of the duration at --throttle, and the command that executes the file.
    #[arg(long, requires = "goal", group = "throttled")]
    pub(super) generate: bool,

    /// Add replicas to the partitions that have fewer than this; requires --topic or --all.
    #[arg(long, value_name = "N", value_parser = between(1, i16::MAX as usize))]
    #[arg(group = "goal", requires = "generate")]
    replication_factor: Option<usize>,

    /// Also remove replicas from the partitions that have more than --replication-factor.
    ///
    /// Keeps the leader, the in-sync replicas and the racks, in that order of priority. A factor
    /// below min.insync.replicas is refused.
    #[arg(long, requires = "replication_factor", conflicts_with = "add_broker")]
    allow_lower: bool,

    /// Replace the replicas of this broker; may be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    #[arg(group = "goal", requires = "generate")]
    remove_broker: Vec<BrokerId>,

    /// Give this broker its share of the replicas and preferred leaders; may be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    #[arg(group = "goal", requires = "generate")]
    #[arg(conflicts_with_all = ["replication_factor", "remove_broker"])]
    add_broker: Vec<BrokerId>,

    /// Move this log directory's replicas to the broker's other disks; may be repeated.
    #[arg(long, value_name = "ID:PATH", value_delimiter = ',', value_parser = file::parse_log_dir)]
    #[arg(group = "goal", requires = "generate")]
    #[arg(conflicts_with_all = ["replication_factor", "allow_lower", "rebalance", "max_bytes"])]
    #[arg(conflicts_with_all = ["remove_broker", "add_broker"])]
    remove_log_dir: Vec<(BrokerId, String)>,

    /// Spread each partition over the racks, and even out the brokers, with few copies.
    ///
    /// Evens out the bytes, the replicas and each topic, and then the disks of each broker. A
    /// larger disk gets a larger share. The file is empty if the moves would gain little.
    #[arg(long, group = "goal", requires = "generate")]
    #[arg(conflicts_with_all = ["replication_factor", "allow_lower"])]
    #[arg(conflicts_with_all = ["remove_broker", "add_broker"])]
    rebalance: bool,

    /// Limit --rebalance to its most useful moves, which copy at most this much: 500GB, 2TiB.
    ///
    /// A later run continues the rebalance.
    #[arg(long, value_name = "SIZE", value_parser = throttle::parse_size, requires = "rebalance")]
    #[arg(conflicts_with_all = ["replication_factor", "allow_lower"])]
    #[arg(conflicts_with_all = ["remove_broker", "add_broker"])]
    max_bytes: Option<u64>,

    /// Leave out topics that match this name or pattern; may be repeated.
    #[arg(long, value_name = "PATTERN", requires = "generate")]
    exclude_topic: Vec<TopicArg>,

    /// Give this broker no new replica; may be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    #[arg(requires = "generate")]
    exclude_broker: Vec<BrokerId>,
}

pub(super) fn run(args: &ReassignmentsArgs, out: &Output) -> Result<Exit, Problem> {
    if args.placement.replication_factor.is_some() && args.topic.is_empty() && !args.all {
        return Err(
            Problem::misuse("--replication-factor requires --topic or --all")
                .next("run 'klamm check' to list the topics with too few replicas"),
        );
    }
    let flags = &args.placement;
    if let Some(id) = flags
        .add_broker
        .iter()
        .find(|id| flags.exclude_broker.contains(id))
    {
        return Err(
            Problem::misuse(format!("broker {id} cannot be both added and excluded"))
                .next("remove it from --add-broker or from --exclude-broker"),
        );
    }
    let target = broker_target(&args.connection, out)?;
    let (file, instructions) = block_on(async {
        let result = Interrupt::new().race(generate(args, &target, out)).await;
        result.map_err(|by| Problem::interrupted(by, NO_FILE))?
    })?;
    let json = file.to_json();
    if json.len() as u64 > file::MAX_BYTES {
        let limit = file::MAX_BYTES >> 20;
        return Err(Problem::failure(NO_FILE)
            .because(format!("it would exceed the limit of {limit} MiB"))
            .next("generate smaller files with --topic"));
    }
    show(&json, out)?;
    out.talk(instructions.trim_end());
    Ok(Exit::Done)
}

/// Returns the file, and the text for standard error.
async fn generate(
    args: &ReassignmentsArgs,
    target: &Target,
    out: &Output,
) -> Result<(File, String), Problem> {
    let admin = target.connect().await?;
    let view = reading(&admin, out, read_view(&admin, Default::default())).await;
    let mut view = view.map_err(read_problem)?;
    journal::mention(args, &view.cluster.id, out);
    let goal = goal(args);
    min_isr::read_for_lowering(&admin, &mut view, &goal)
        .await
        .map_err(read_problem)?;
    let dir_settings = log_dirs::require_removable(&admin, &mut view, &goal).await?;
    mark_unfit(&admin, &mut view, &goal, out).await;
    let filling = place(args, &goal, &view, out)?;
    let assignments = &filling.assignments;
    let effect = filling.rebalance.as_ref();
    let overrides = min_isr::overrides(&admin, &mut view, assignments).await?;
    view.unverified
        .extend(effect.into_iter().flat_map(rebalance::unverified));
    args.strict.enforce(&view.unverified, out)?;
    log_dirs::advise_cordons(&view, &goal, &dir_settings, out);
    let file = File::new(&view.cluster, assignments, overrides)
        .with_log_dirs(&filling.log_dirs)
        .keeping_order(&filling.in_place(&view))
        .with_goal(goal);
    rebalance::warn(&filling, out);
    let volume = Volume::new(&view, assignments);
    let table = match effect {
        Some(effect) => rebalance::table(&filling, effect, &volume, &view, out.talk_look()),
        None => volume.table(out.talk_look()) + &log_dirs::effects(&filling),
    };
    if assignments.is_empty() {
        let cause = why_empty(args, &filling);
        let text = format!("{table}\nnothing to execute: {cause}");
        return Ok((file, text.trim_start_matches('\n').to_owned()));
    }
    volume.require_space(NO_FILE)?;
    for warning in volume.warnings() {
        out.warn(&warning);
    }
    let rack_losses = view.rack_losses(assignments);
    if !rack_losses.is_empty() {
        let names = rack_losses
            .iter()
            .map(|(name, index)| format!("{name}-{index}"));
        out.warn(&format!(
            "the file puts partitions into fewer racks, so --execute refuses it: {}",
            abridged(names, MAX_NAMED)
        ));
    }
    if let Some(factor) = args.placement.replication_factor {
        warn_if_too_low(&view, assignments, factor, out);
    }
    if assignments.len() > MAX_CHANGES {
        out.warn(&format!(
            "kafka-reassign-partitions.sh cannot execute more than {MAX_CHANGES} partitions at \
             once; use klamm, or generate smaller files with --topic"
        ));
    }
    let throttle = args.throttle_or_default().unsigned_abs();
    let dir_moves = filling.dir_moves(&view);
    let has_copies = assignments.iter().any(|new| !new.adding.is_empty());
    let mut summary = String::new();
    if has_copies || dir_moves.is_empty() {
        summary += &(effort::describe(&view, assignments, throttle) + "\n");
    }
    if !dir_moves.is_empty() {
        summary += &(effort::describe_dir_moves(&dir_moves, throttle) + "\n");
    }
    if let Some(effect) = effect {
        summary += &rebalance::achievements(&filling, effect);
    }
    let text = format!(
        "{table}\n{summary}{} to reassign; the cluster is unchanged. {}",
        plural(assignments.len(), "partition"),
        next_step(args, !rack_losses.is_empty(), out.talk_look().width)
    );
    Ok((file, text))
}

/// Finds the unfit replicas, which a lower replication factor removes first.
async fn mark_unfit(admin: &Admin, view: &mut View, goal: &ReassignmentGoal, out: &Output) {
    let Some(factor) = goal.replication_factor.filter(|_| goal.allow_lower) else {
        return;
    };

    let is_lowered = |name: &str, partition: &Partition| {
        partition.replicas.len() > factor && goal.selects(name, partition.index)
    };
    let mut options = ExecuteOptions::default();
    options.drain_files = saved_drains::files();
    for result in reading(admin, out, find_unfit(admin, view, &options, is_lowered)).await {
        view.cluster.unfit.add(&result.unfit);
    }
}

fn why_empty(args: &ReassignmentsArgs, filling: &Filling) -> String {
    if let Some(effect) = &filling.rebalance {
        return rebalance::why_empty(filling, effect);
    }

    let cause = if !args.placement.remove_log_dir.is_empty() {
        "the log directories have no replica of the selected partitions"
    } else if args.placement.add_broker.is_empty() {
        "the selected partitions already meet the goal, or are being reassigned to replicas that do"
    } else {
        "the brokers already have their share, as far as their racks and disks allow"
    };
    cause.to_owned()
}

fn goal(args: &ReassignmentsArgs) -> ReassignmentGoal {
    let (mut goal, flags) = (ReassignmentGoal::default(), &args.placement);
    goal.remove_brokers.extend(&flags.remove_broker);
    goal.add_brokers.extend(&flags.add_broker);
    goal.excluded_brokers.extend(&flags.exclude_broker);
    goal.remove_log_dirs
        .extend(flags.remove_log_dir.iter().cloned());
    goal.rebalance = flags.rebalance;
    goal.max_bytes = flags.max_bytes;
    (goal.replication_factor, goal.allow_lower) = (flags.replication_factor, flags.allow_lower);
    goal.topics = args.topic.iter().map(ToString::to_string).collect();
    goal.excluded_topics = flags
        .exclude_topic
        .iter()
        .map(ToString::to_string)
        .collect();
    if let Some(PartitionSet::Numbers(numbers)) = &args.partition {
        goal.partitions.extend(numbers);
    }
    goal
}

fn next_step(args: &ReassignmentsArgs, loses_racks: bool, width: Option<usize>) -> String {
    let throttle = args.throttle_or_default();
    let flags = args.kept_flags();

    let file = output_file();
    let advice = match file {
        Some(_) => "Next step:".to_owned(),
        None => format!("Save the JSON as {DEFAULT_FILE}, and run:"),
    };
    let file = quoted(file.as_deref().unwrap_or(DEFAULT_FILE));
    let execute = command::klamm(&format!(
        "reassignments --execute {file} --throttle {throttle}{flags}"
    ));
    if !loses_racks {
        return format!("{advice}\n{}", command::wrapped(&execute, "    ", width));
    }

    let commands = [
        "# to keep the racks, add or repair a broker in the missing one, and generate again"
            .to_owned(),
        "# alternative: to accept fewer racks, and so less protection if one fails".to_owned(),
        format!("{execute} --expect {}", Reassigner::RACK_KEY),
    ];
    let lines = commands.map(|line| command::wrapped(&line, "    ", width));
    format!("{advice}\n{}", lines.concat())
}

/// Returns the file to which standard output is redirected. Only Linux reveals it.
fn output_file() -> Option<String> {
    let path = std::fs::read_link("/proc/self/fd/1").ok()?;
    if !path.is_file() {
        return None;
    }
    path.to_str().map(str::to_owned)
}

fn warn_if_too_low(view: &View, assignments: &[Assignment], factor: usize, out: &Output) {
    let mut topics = BTreeSet::from_iter(assignments.iter().map(|it| &it.partition.0));
    topics.retain(|&name| view.cluster.topics[name].min_isr >= factor);
    if !topics.is_empty() {
        out.warn(&format!(
            "the factor does not exceed min.insync.replicas of {}, so a restart of any replica \
             will block writes with acks=all; choose a higher factor",
            abridged(topics, MAX_NAMED)
        ));
    }
}

fn place(
    args: &ReassignmentsArgs,
    goal: &ReassignmentGoal,
    view: &View,
    out: &Output,
) -> Result<Filling, Problem> {
    let named = &goal.remove_brokers | &goal.add_brokers;
    view.require_nodes(&(&named | &goal.excluded_brokers))
        .map_err(plan_problem)?;
    validate_selection(args, view)?;
    warn_if_unmatched(view, &args.placement.exclude_topic, out);
    if goal.add_brokers.is_empty() && goal.remove_log_dirs.is_empty() {
        warn_of_unused_brokers(view, goal, out);
    }
    note_higher_factors(view, goal, out);
    let journal = journal::read(args, view, out);
    if journal.is_empty() {
        unfinished::warn(view, out);
    }
    let placed = goal.place(view, &journal);
    let filling = placed.map_err(|obstacles| impossible(args, view, goal, &obstacles))?;
    rebalance::require_donor(goal, view, &journal, args)?;
    rebalance::require_sizes(goal, &filling)?;
    for id in &filling.short_of_space {
        out.warn(&format!(
            "broker {id} may get less than its share, because further replicas would fill its \
             disks to 90%"
        ));
    }
    Ok(filling)
}

fn impossible(
    args: &ReassignmentsArgs,
    view: &View,
    goal: &ReassignmentGoal,
    obstacles: &BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>,
) -> Problem {
    let mut hidden = obstacles
        .keys()
        .map(|obstacle| unreachable_candidates(view, goal, obstacle));
    if let Some(brokers) = hidden.find(|brokers| !brokers.is_empty()) {
        let cause = format!(
            "klamm cannot connect to these brokers, so they get no new replicas: {}",
            abridged(brokers, MAX_NAMED)
        );
        return Problem::failure(NO_FILE)
            .because(cause)
            .next(UNREACHABLE_ADVICE);
    }

    let extra = obstacles.get(&PlacementObstacle::ExtraReplicas);
    let topics = BTreeSet::from_iter(extra.into_iter().flatten().map(|(name, _)| name.as_str()));
    let Some(mut remedy) =
        level_factors(view, goal, &args.kept_flags(), |name| topics.contains(name))
    else {
        let lacks_brokers = obstacles
            .keys()
            .any(|obstacle| matches!(obstacle, PlacementObstacle::TooFewBrokers(_)));
        let alternative = if lacks_brokers && !goal.excluded_brokers.is_empty() {
            "or name fewer brokers with --exclude-broker"
        } else {
            "--exclude-topic leaves a topic out instead"
        };
        return refusal(NO_FILE, obstacles, alternative);
    };
    remedy
        .commands
        .push("# after that file, repeat the command that has failed".to_owned());
    refusal(NO_FILE, obstacles, &remedy.advice).commands(remedy.commands)
}

/// Returns the brokers that would remove `obstacle` if this client could connect to them.
fn unreachable_candidates(
    view: &View,
    goal: &ReassignmentGoal,
    obstacle: &PlacementObstacle,
) -> BTreeSet<BrokerId> {
    let mut candidates = &view.cluster.broker_ids() - &goal.remove_brokers;
    candidates.retain(|&id| {
        view.is_usable(id) && !view.is_cordoned(id) && !goal.excluded_brokers.contains(&id)
    });

    let mut needed = match *obstacle {
        PlacementObstacle::TooFewBrokers(factor) if factor <= candidates.len() => candidates,
        PlacementObstacle::UnusableBroker(id) => [id].into(),
        _ => BTreeSet::new(),
    };
    needed.retain(|&id| view.status(id) == Some(BrokerStatus::Unreachable));
    needed
}

fn note_higher_factors(view: &View, goal: &ReassignmentGoal, out: &Output) {
    let Some(factor) = goal.replication_factor.filter(|_| !goal.allow_lower) else {
        return;
    };
    let partitions = view.cluster.partitions().filter(|(.., it)| !it.reassigning);
    let higher = partitions
        .filter(|(name, _, it)| it.replicas.len() > factor && goal.selects(name, it.index));
    if let count @ 1.. = higher.count() {
        out.note(&format!(
            "without --allow-lower, the factor of {} stays above {factor}",
            plural(count, "partition")
        ));
    }
}

fn warn_of_unused_brokers(view: &View, goal: &ReassignmentGoal, out: &Output) {
    let mut unused: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (&id, broker) in &view.brokers {
        let is_named = goal.remove_brokers.contains(&id) || goal.excluded_brokers.contains(&id);
        if !view.accepts_replicas(id) && !is_named {
            let state = if view.is_cordoned(id) {
                "cordoned"
            } else {
                broker.status.name()
            };
            unused.entry(state).or_default().push(id);
        }
    }
    for (state, ids) in unused {
        out.warn(&format!(
            "{state} brokers get no new replicas: {}",
            abridged(ids, MAX_NAMED)
        ));
    }

    let rackless = goal.rackless_brokers(view);
    if !rackless.is_empty() {
        out.warn(&format!(
            "brokers without a broker.rack get no new replicas, because others have one: {}",
            abridged(rackless, MAX_NAMED)
        ));
    }
}

/// Fails if a selected topic or partition does not exist, or if a topic that is selected by name
/// could only reach the replication factor with `--allow-lower`.
fn validate_selection(args: &ReassignmentsArgs, view: &View) -> Result<(), Problem> {
    for arg in &args.topic {
        if !view.topic_names().any(|name| arg.matches(name)) {
            return Err(no_topic_matches(arg));
        }
    }
    for (name, topic) in &view.cluster.topics {
        let Some(arg) = args.topic.iter().find(|it| it.matches(name)) else {
            continue;
        };
        if let Some(PartitionSet::Numbers(numbers)) = &args.partition
            && let Some(index) =
                (numbers.iter()).find(|&&it| view.cluster.partition(name, it).is_none())
        {
            return Err(
                Problem::failure(format!("partition {name}-{index} does not exist"))
                    .next("list partitions with 'klamm leaders --partitions'"),
            );
        }
        let selected =
            (topic.partitions.iter()).filter(|it| args.selects(name, it.index) && !it.reassigning);
        if let (TopicArg::Name(_), Some(factor)) = (arg, args.placement.replication_factor)
            && let Some(current) = selected.map(|it| it.replicas.len()).min()
            && current > factor
            && !args.placement.allow_lower
        {
            return Err(Problem::failure(NO_FILE)
                .because(format!("topic {name} has {current} replicas"))
                .next("add --allow-lower to remove replicas, or choose a higher factor"));
        }
    }
    Ok(())
}

/// Explains why partitions cannot be reassigned. `alternative` is the last of the next steps.
pub(super) fn refusal(
    what: &str,
    obstacles: &BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>,
    alternative: &str,
) -> Problem {
    let causes = obstacles.iter().map(|(obstacle, partitions)| {
        let names = partitions
            .iter()
            .map(|(name, index)| format!("{name}-{index}"));
        format!("{obstacle}: {}", abridged(names, MAX_NAMED))
    });
    // The caller knows the commands for extra replicas.
    let others = obstacles
        .keys()
        .filter(|it| **it != PlacementObstacle::ExtraReplicas);
    let steps = others.map(|obstacle| match obstacle {
        PlacementObstacle::NoLeader => "bring the leaders back as 'klamm check' advises".to_owned(),
        PlacementObstacle::Reassigning => {
            "run 'klamm reassignments', and wait for those reassignments or cancel them".to_owned()
        }
        PlacementObstacle::AbsentReplica(id) => {
            format!(
                "start broker {id}, or generate with --remove-broker {id} if it is lost for good"
            )
        }
        PlacementObstacle::CordonedReplica(id) => {
            format!("uncordon broker {id}, or generate with --remove-broker {id}")
        }
        PlacementObstacle::TooFewBrokers(_) => "add or repair brokers".to_owned(),
        PlacementObstacle::MissingRack(id) => format!("set broker.rack, and restart broker {id}"),
        PlacementObstacle::UnknownBroker(id) => format!("start broker {id}, or correct its id"),
        PlacementObstacle::UnusableBroker(id) => {
            format!(
                "make sure that klamm can connect to broker {id}, uncordon it, or repair it as \
                 'klamm check' advises"
            )
        }
        PlacementObstacle::NoDiskSpace(id) => {
            format!("add a disk to broker {id}, or first move replicas to other brokers")
        }
        PlacementObstacle::Hidden => "grant DESCRIBE on the topics".to_owned(),
        PlacementObstacle::OutOfSyncReplica(_) | PlacementObstacle::UnderMinIsr => {
            "repair the cluster as 'klamm check' advises".to_owned()
        }
        PlacementObstacle::TooFewReplicas => {
            "keep more replicas, or first lower the topic's min.insync.replicas".to_owned()
        }
        _ => "correct the file".to_owned(),
    });
    let mut steps = Vec::from_iter(steps);
    steps.dedup();
    steps.push(alternative.to_owned());
    Problem::failure(what)
        .because(Vec::from_iter(causes).join("\n"))
        .next(steps.join("; "))
}

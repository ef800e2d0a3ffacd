//! Changes the configs that a reassignment file needs. `kafka-configs.sh` would take one JVM for
//! each topic.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use klamm_client::leadership::read_view;
use klamm_client::{Admin, ConfigResource, ConfigSource, DescribeConfigsOptions};
use klamm_plan::{BrokerId, Partition, View};

use super::ReassignmentsArgs;
use super::config_changes::{Changes, INCOMPLETE};
use super::file::{File, MIN_ISR, Override};
use crate::connect::{block_on, broker_target, read_problem};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;
use crate::ui::progress::reading;

const RATE: &str = "follower.replication.throttled.rate";
const REPLICAS: &str = "follower.replication.throttled.replicas";

#[derive(Debug, Args)]
#[command(next_help_heading = "Single steps, for use with kafka-reassign-partitions.sh")]
#[group(multiple = false)]
#[group(conflicts_with_all = ["selection", "partition", "cancel", "dry_run", "yes", "wait"])]
#[group(conflicts_with_all = ["output", "generate", "goal", "exclude_topic", "execute", "journal"])]
#[group(conflicts_with = "exclude_broker")]
pub(super) struct ConfigArgs {
    /// Limit the file's new replicas to --throttle, even while an old replica's broker is down.
    #[arg(long, value_name = "FILE", group = "throttled")]
    set_throttle: Option<PathBuf>,

    /// Lower min.insync.replicas of the file's topics that would reject writes during the copy.
    #[arg(long, value_name = "FILE", conflicts_with = "throttle")]
    lower_min_isr: Option<PathBuf>,

    /// Restore the min.insync.replicas that the file recorded.
    #[arg(long, value_name = "FILE", conflicts_with = "throttle")]
    restore_min_isr: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    SetThrottle,
    LowerMinIsr,
    RestoreMinIsr,
}

impl ConfigArgs {
    pub(super) fn action(&self) -> Option<(Action, &Path)> {
        let flags = [
            (Action::SetThrottle, &self.set_throttle),
            (Action::LowerMinIsr, &self.lower_min_isr),
            (Action::RestoreMinIsr, &self.restore_min_isr),
        ];
        (flags.into_iter()).find_map(|(action, path)| Some((action, path.as_deref()?)))
    }
}

pub(super) fn run(
    action: Action,
    path: &Path,
    args: &ReassignmentsArgs,
    out: &Output,
) -> Result<Exit, Problem> {
    let target = broker_target(&args.connection, out)?;
    let file = File::read(path)?;
    file.check_keys(path, out)?;
    if action != Action::SetThrottle && file.min_isr_overrides.is_empty() {
        return Err(
            Problem::misuse(format!("{} records no {MIN_ISR}", path.display()))
                .next("pass the file that was generated with this step, or use kafka-configs.sh"),
        );
    }
    let work = async {
        let admin = target.connect().await?;
        let view = reading(&admin, out, read_view(&admin, Default::default())).await;
        let view = view.map_err(read_problem)?;
        file.require_cluster(path, &view.cluster.id)?;
        args.strict.enforce(&view.unverified, out)?;
        let changes = match action {
            Action::SetThrottle => plan_throttle(&view, &file, args.throttle_or_default())?,
            _ => plan_min_isr(&admin, &view, &file.min_isr_overrides, action).await?,
        };
        changes.apply(&admin, out).await
    };
    block_on(async {
        let result = Interrupt::new().race(work).await;
        result.map_err(|by| Problem::interrupted(by, INCOMPLETE).next("repeat this command"))?
    })
}

/// Throttles the new replicas. `kafka-reassign-partitions.sh --verify` removes these settings.
fn plan_throttle(view: &View, file: &File, rate: i64) -> Result<Changes, Problem> {
    let mut topics: BTreeMap<&str, BTreeSet<(i32, BrokerId)>> = BTreeMap::new();
    for entry in &file.partitions {
        let (name, index) = (entry.topic.as_str(), entry.partition);
        let Some(now) = view.cluster.partition(name, index) else {
            return Err(Problem::failure("no throttle was set")
                .because(format!("partition {name}-{index} does not exist"))
                .next("check the cluster's address, or remove the partition from the file"));
        };
        let target = entry.replicas.iter().copied().map(BrokerId);
        let new = target.filter(|id| !now.replicas.contains(id));
        (topics.entry(name).or_default()).extend(new.map(|id| (index, id)));
    }
    // A topic's list replaces that of its running reassignments, so it must include them.
    for ((name, index), running) in &view.reassignments {
        if let Some(replicas) = topics.get_mut(name.as_str()) {
            replicas.extend(running.adding.iter().map(|&id| (*index, id)));
        }
    }
    topics.retain(|_, replicas| !replicas.is_empty());
    let mut changes = Changes::default();
    let targets = BTreeSet::from_iter(file.partitions.iter().flat_map(|it| &it.replicas));
    let receivers = BTreeSet::from_iter(topics.values().flatten().map(|&(_, id)| id));
    for id in receivers.into_iter().filter(|id| targets.contains(&id.0)) {
        match view.is_usable(id) {
            true => changes.plan(ConfigResource::broker(id), RATE, Some(rate)),
            false => changes.fail(ConfigResource::broker(id), "down or faulty"),
        }
    }
    for (name, replicas) in topics {
        let list = Vec::from_iter(replicas.iter().map(|(index, id)| format!("{index}:{id}")));
        changes.plan(ConfigResource::topic(name), REPLICAS, Some(list.join(",")));
    }
    Ok(changes)
}

async fn plan_min_isr(
    admin: &Admin,
    view: &View,
    overrides: &[Override],
    action: Action,
) -> Result<Changes, Problem> {
    let resources = Vec::from_iter(overrides.iter().map(|it| ConfigResource::topic(&*it.topic)));
    let options = DescribeConfigsOptions {
        keys: Some(vec![MIN_ISR.into()]),
        ..Default::default()
    };
    let described = admin.describe_configs(&resources, &options).await;
    let described = described.map_err(|error| read_problem(error.into()))?;
    let mut changes = Changes::default();
    for (recorded, resource) in overrides.iter().zip(resources) {
        let configs = described[&resource].as_ref().map_err(ToString::to_string);
        let value = configs.and_then(|configs| {
            let own = (configs.get(MIN_ISR)).filter(|it| it.source == ConfigSource::DynamicTopic);
            let own = own.and_then(|it| it.value.as_ref()?.parse().ok());
            new_min_isr(view, recorded, own, action).map_err(str::to_owned)
        });
        match value {
            Ok(value) => changes.plan(resource, MIN_ISR, value),
            Err(cause) => changes.fail(resource, cause),
        }
    }
    Ok(changes)
}

/// Returns the value that replaces a topic's `own` one, or why a change would be unsafe.
fn new_min_isr(
    view: &View,
    recorded: &Override,
    own: Option<usize>,
    action: Action,
) -> Result<Option<usize>, &'static str> {
    let topic = view.cluster.topics.get(recorded.topic.as_str());
    let partitions = &topic.ok_or("not in the metadata")?.partitions;
    if own != recorded.original && own != Some(recorded.temporary) {
        return Err("min.insync.replicas has changed since the file was generated");
    }
    if partitions.iter().any(Partition::is_offline) {
        return Err("an offline partition would lose its eligible leader replicas");
    }
    let is_copying = partitions.iter().any(|it| it.reassigning);
    let is_capped = (partitions.iter()).any(|it| it.replicas.len() <= recorded.temporary);
    match action {
        Action::RestoreMinIsr if is_copying => Err("a reassignment is still running"),
        Action::RestoreMinIsr => Ok(recorded.original),
        _ if is_capped || is_copying => Ok(Some(recorded.temporary)),
        _ => Err("replicas were added since the file was generated"),
    }
}

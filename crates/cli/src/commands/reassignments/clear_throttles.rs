//! `klamm reassignments --clear-throttles`: removes the throttles that any tool has left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::leadership::{Poller, ViewOptions, read_view};
use klamm_client::{
    Admin, ConfigResource, ConfigResourceKind, ConfigSource, DescribeConfigsOptions, ErrorCode,
};
use klamm_plan::advice::ReassignmentTraces;
use klamm_plan::{ConfigValues, ReassignmentJournal, TemporaryConfig, Unverified, View};

use super::config_changes::{Changes, INCOMPLETE};
use super::file::MIN_ISR;
use super::{MAX_NAMED, ReassignmentsArgs, by_cause, journal};
use crate::connect::{block_on, broker_target, read_problem};
use crate::engines::remedy::topic_flag;
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, show};
use crate::ui::progress::reading;
use crate::ui::table::{Align, Look, Table, abridged};
use crate::ui::unfinished::describe;

const RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const LEADER_LIST: &str = "leader.replication.throttled.replicas";
const LISTS: [&str; 2] = [LEADER_LIST, "follower.replication.throttled.replicas"];
/// The resources in one DescribeConfigs request.
const BATCH_SIZE: usize = 1_000;
/// How long the brokers may take to apply the removal.
const PROPAGATION_TIME: Duration = Duration::from_secs(30);
const UNCHANGED: &str = "no throttle was removed";

/// The values that each resource has set for itself.
type Configs = BTreeMap<ConfigResource, BTreeMap<&'static str, String>>;

pub(super) fn run(args: &ReassignmentsArgs, out: &Output) -> Result<Exit, Problem> {
    let target = broker_target(&args.connection, out)?;
    block_on(async {
        let work = async { clear(&target.connect().await?, args, out).await };
        let result = Interrupt::new().race(Box::pin(work)).await;
        result.map_err(|by| Problem::interrupted(by, INCOMPLETE).next("repeat this command"))?
    })
}

async fn clear(admin: &Admin, args: &ReassignmentsArgs, out: &Output) -> Result<Exit, Problem> {
    let view = read_idle_view(admin, args, out).await?;
    let (resources, mut unverified) = resources(&view);
    let (throttles, denied) = read(admin, &resources, &[&RATES[..], &LISTS].concat()).await?;
    unverified.extend(denied);
    args.strict.enforce(&unverified, out)?;

    if throttles.is_empty() {
        return show("no throttles found\n", out).map(|()| Exit::Done);
    }
    show(&table(&throttles, out.look()), out)?;
    warn_of_unfinished_run(admin, &view, &throttles, out).await?;
    out.talk("To set them again after their removal, run:");
    out.commands(&setting_commands(&throttles));
    if args.dry_run {
        return show("dry run: nothing was changed\n", out).map(|()| Exit::Done);
    }

    let throttled: Vec<_> = throttles.keys().cloned().collect();
    let reread = async || {
        let (values, _) = read(admin, &throttled, &[&RATES[..], &LISTS].concat()).await?;
        Ok::<_, Problem>(values)
    };
    if !args.yes {
        if !out.confirm("Remove these throttles?").await {
            return Err(Problem::failure(UNCHANGED).because("the removal was not confirmed"));
        }
        // The prompt may have been open for a long time.
        read_idle_view(admin, args, out).await?;
        if reread().await? != throttles {
            return Err(Problem::failure(UNCHANGED)
                .because("the throttles changed during the prompt")
                .next("repeat this command"));
        }
    }

    let mut changes = Changes::default();
    for (resource, values) in &throttles {
        for key in values.keys() {
            changes.plan(resource.clone(), key, None::<&str>);
        }
    }
    changes.apply(admin, out).await?;

    let mut poller = Poller::new(PROPAGATION_TIME);
    while poller.tick().await {
        if reread().await?.is_empty() {
            return Ok(Exit::Done);
        }
    }
    Err(Problem::failure("the brokers still report throttles")
        .because("they have not applied the removal, or another tool has set them again")
        .next("pause any tool that manages these configs, and repeat this command"))
}

/// Reads the cluster, and fails if anything may still need its throttle.
async fn read_idle_view(
    admin: &Admin,
    args: &ReassignmentsArgs,
    out: &Output,
) -> Result<View, Problem> {
    let mut options = ViewOptions::default();
    (options.for_changes, options.replication) = (false, false);
    let view = reading(admin, out, read_view(admin, options)).await;
    let mut view = view.map_err(read_problem)?;

    if !journal::read(args, &view, out).is_empty() {
        journal::mention(args, &view.cluster.id, out);
        return Err(Problem::failure(UNCHANGED)
            .because("an --execute is unfinished, and removes its own throttles")
            .next("finish that run, or back out with --cancel, and repeat this command"));
    }

    let moving = view.dir_moves().map(|dir_move| dir_move.partition);
    let running: BTreeSet<_> = view.reassignments.keys().cloned().chain(moving).collect();
    if !running.is_empty() {
        let names = running
            .iter()
            .map(|(name, index)| format!("{name}-{index}"));
        return Err(Problem::failure(UNCHANGED)
            .because(format!(
                "these partitions are being reassigned or moved: {}",
                abridged(names, MAX_NAMED)
            ))
            .next("wait with 'klamm reassignments --wait 24h', and repeat this command"));
    }

    let unknown = view.unknown_dir_moves(&ReassignmentJournal::default(), |_, _| true);
    view.unverified.extend(unknown);
    Ok(view)
}

/// Returns the resources that can have a throttle, and what cannot be verified. Only a broker
/// itself reports its rates.
fn resources(view: &View) -> (Vec<ConfigResource>, Vec<Unverified>) {
    let mut resources = vec![ConfigResource::broker_default()];
    let mut unverified = view.unverified.clone();
    for id in view.cluster.broker_ids() {
        if view.is_configurable(id) {
            resources.push(ConfigResource::broker(id));
        } else {
            let subject = format!("that broker {id} has no throttle rate");
            unverified.push(Unverified::new(Some(id), subject, "it is down or faulty"));
        }
    }

    let topics: BTreeSet<_> = view.topic_names().cloned().collect();
    resources.extend(topics.into_iter().map(ConfigResource::topic));
    (resources, unverified)
}

/// Returns the resources' own values of `keys`, and the resources that this user may not describe.
async fn read(
    admin: &Admin,
    resources: &[ConfigResource],
    keys: &[&'static str],
) -> Result<(Configs, Vec<Unverified>), Problem> {
    let options = DescribeConfigsOptions {
        keys: Some(keys.iter().map(|&key| key.into()).collect()),
        ..Default::default()
    };
    let mut configs = Configs::new();
    let mut denied = Vec::new();
    let mut failed = Vec::new();

    for batch in resources.chunks(BATCH_SIZE) {
        let described = admin.describe_configs(batch, &options).await;
        for (resource, result) in described.map_err(|error| read_problem(error.into()))? {
            let entries = match result {
                Ok(entries) => entries,
                Err(error) => {
                    match error.code {
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                        ErrorCode::TOPIC_AUTHORIZATION_FAILED => denied.push(resource),
                        _ => failed.push((resource.to_string(), error.to_string())),
                    }
                    continue;
                }
            };

            let source = own_source(&resource);
            for &key in keys {
                match entries.get(key).filter(|entry| entry.source == source) {
                    None => {}
                    Some(entry) if let Some(value) = &entry.value => {
                        let values = configs.entry(resource.clone()).or_default();
                        values.insert(key, value.to_string());
                    }
                    Some(_) => {
                        let cause = "the broker hides its rates, as before Kafka 2.6";
                        failed.push((resource.to_string(), cause.to_owned()));
                    }
                }
            }
        }
    }

    if !failed.is_empty() {
        return Err(Problem::failure("failed to read the throttles")
            .because(by_cause(failed.into_iter()).join("\n"))
            .next(
                "check that this user has DESCRIBE_CONFIGS on the cluster, and run 'klamm check'",
            ));
    }
    let unverified = (!denied.is_empty()).then(|| {
        let subject = format!("the throttled replicas of {}", abridged(denied, MAX_NAMED));
        Unverified::new(None, subject, "this user lacks DESCRIBE_CONFIGS")
    });
    Ok((configs, unverified.into_iter().collect()))
}

fn own_source(resource: &ConfigResource) -> ConfigSource {
    match resource.kind {
        ConfigResourceKind::Topic => ConfigSource::DynamicTopic,
        _ if resource.name.is_empty() => ConfigSource::DynamicBrokerDefault,
        _ => ConfigSource::DynamicBroker,
    }
}

/// The throttles are the cluster's only trace of an `--execute` whose journal is elsewhere.
async fn warn_of_unfinished_run(
    admin: &Admin,
    view: &View,
    throttles: &Configs,
    out: &Output,
) -> Result<(), Problem> {
    if let Some(traces) = ReassignmentTraces::find(view) {
        out.warn(&format!(
            "{}. Without the throttles, 'klamm check' no longer reports that",
            describe(&traces)
        ));
    }

    let listed: Vec<_> = throttles
        .iter()
        .filter(|(_, values)| values.contains_key(LEADER_LIST))
        .map(|(topic, _)| topic.clone())
        .collect();
    let mut values = ConfigValues::new();
    for (topic, own) in read(admin, &listed, &[MIN_ISR]).await?.0 {
        let name = topic.name.to_string();
        let list = throttles[&topic][LEADER_LIST].clone();
        values.insert(TemporaryConfig::LeaderReplicas(name.clone()), list);
        values.insert(TemporaryConfig::MinIsr(name), own[MIN_ISR].clone());
    }

    let lowered: Vec<_> = ReassignmentJournal::default()
        .unrecorded_min_isrs(&values)
        .into_iter()
        .filter(|min_isr| min_isr.looks_lowered)
        .map(|min_isr| format!("{} ({})", min_isr.topic, min_isr.value))
        .collect();
    if !lowered.is_empty() {
        out.warn(&format!(
            "an interrupted --execute may have lowered {MIN_ISR} of these topics, so check that \
             it is the intended value: {}",
            abridged(lowered, MAX_NAMED)
        ));
    }
    Ok(())
}

fn table(throttles: &Configs, look: Look) -> String {
    let mut table = Table::new(&[
        ("RESOURCE", Align::Left),
        ("CONFIG", Align::Left),
        ("VALUE", Align::Text),
    ]);
    for (resource, values) in throttles {
        for (&key, value) in values {
            table.row(vec![resource.to_string().into(), key.into(), value.into()]);
        }
    }
    table.render(look)
}

fn setting_commands(throttles: &Configs) -> Vec<String> {
    let mut commands = Vec::new();
    for (resource, values) in throttles {
        let entity = match own_source(resource) {
            ConfigSource::DynamicTopic => topic_flag(&resource.name),
            ConfigSource::DynamicBrokerDefault => "--broker-defaults".to_owned(),
            _ => format!("--broker {}", resource.name),
        };
        // Brackets keep the commas of a list within its value.
        let assignments: Vec<_> = values
            .iter()
            .map(|(key, value)| {
                if LISTS.contains(key) {
                    format!("{key}=[{value}]")
                } else {
                    format!("{key}={value}")
                }
            })
            .collect();
        let args = format!(
            "--alter {entity} --add-config {}",
            quoted(&assignments.join(","))
        );
        commands.push(command::kafka("kafka-configs.sh", &args));
    }
    commands
}

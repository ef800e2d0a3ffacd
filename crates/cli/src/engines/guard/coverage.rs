//! Lists everything that would keep the guard from handling a fault now, each with its remedy.

use klamm_guard::{Fault, Refusal};

use super::Driver;
use super::broker::Broker;
use super::controllers::Controllers;
use super::disk::Disk;
use crate::ui::table::plural;

/// The most refusals that are listed for one fault. Each topic can cause one.
const MAX_REFUSALS: usize = 10;
/// The most topics that a warning names.
const MAX_TOPICS: usize = 10;
const CHECK_CONNECTION: &str = "check that node, the network and the broker's credentials";

/// The obstacles for each fault. A fault that has none is covered.
pub(super) type Coverage = [(Fault, Vec<String>); 3];

pub(super) fn assess(driver: &Driver) -> Coverage {
    Fault::ALL.map(|fault| {
        let mut obstacles = on_host(driver, fault);
        match &driver.broker {
            Some(broker) => {
                obstacles.extend(in_rules(driver, broker, fault));
                obstacles.extend(in_network(driver, broker, fault));
            }
            None => obstacles.push("the guard has found no broker process".to_owned()),
        }
        (fault, obstacles)
    })
}

/// The topics that stay unwritable even after the failover of a covered fault.
pub(super) fn uncovered_topics(driver: &Driver) -> Vec<String> {
    let broker = driver.broker.as_ref();
    broker.map(Broker::dependent_topics).unwrap_or_default()
}

pub(super) fn topic_warning(topics: &[String]) -> Option<String> {
    (!topics.is_empty()).then(|| {
        format!(
            "a failover cannot restore acks=all writes to {}, including {}; \
             use more replicas than min.insync.replicas",
            plural(topics.len(), "topic"),
            topics[..topics.len().min(MAX_TOPICS)].join(", ")
        )
    })
}

fn on_host(driver: &Driver, fault: Fault) -> Vec<String> {
    let broker = driver.broker.as_ref();
    let mut obstacles = Vec::new();
    if fault == Fault::Exit && broker.is_some_and(|it| it.sustains_namespace) {
        let text = "the broker's exit would end its PID namespace, and kill the guard; \
                    share a PID namespace that outlives the broker";
        obstacles.push(text.to_owned());
    }
    if fault != Fault::Exit
        && let Some(error) = broker.and_then(|it| it.setup.probe_error())
    {
        obstacles.push(format!("the probe failed: {error}; {CHECK_CONNECTION}"));
    }
    if fault == Fault::HungDisk {
        obstacles.extend(driver.config.memory_lock.clone().err());
        let errors = driver.disks.iter().filter_map(Disk::write_error);
        obstacles.extend(errors.map(|it| format!("{it}; check the disk and the guard's user")));
    }
    obstacles
}

fn in_rules(driver: &Driver, broker: &Broker, fault: Fault) -> Vec<String> {
    let refusals = broker.refusals(fault, |_| true);
    let listed = refusals.iter().take(MAX_REFUSALS);
    let mut obstacles = Vec::from_iter(listed.map(|it| match remedy(driver, fault, it) {
        Some(remedy) => format!("{it}; {remedy}"),
        None => it.to_string(),
    }));
    if let omitted @ 1.. = refusals.len() - obstacles.len() {
        obstacles.push(format!("further topics that need this broker: {omitted}"));
    }
    obstacles
}

fn in_network(driver: &Driver, broker: &Broker, fault: Fault) -> Vec<String> {
    let Some(failures) = driver.rehearsals.failures() else {
        let text = "the guard has not verified its credentials on a new connection yet";
        return Vec::from_iter(broker.epoch().map(|_| text.to_owned()));
    };
    let controllers = failures.controllers.iter();
    let mut errors = Vec::from_iter(controllers.map(|(at, it)| format!("controller {at}: {it}")));
    // An unreachable broker matters only if a partition needs it.
    let brokers = &failures.brokers;
    let is_reachable = |id| !brokers.contains_key(&id);
    if !brokers.is_empty()
        && broker.refusals(fault, is_reachable) != broker.refusals(fault, |_| true)
    {
        errors.extend(brokers.iter().map(|(id, it)| format!("broker {id}: {it}")));
    }
    let describe = |error| format!("failed to probe {error}; {CHECK_CONNECTION}");
    errors.into_iter().map(describe).collect()
}

/// The next step, unless the refusal includes one or ends by itself.
fn remedy(driver: &Driver, fault: Fault, refusal: &Refusal) -> Option<&'static str> {
    let is_denied = driver
        .controllers
        .as_ref()
        .is_some_and(Controllers::is_denied);
    let has_elr = driver
        .check_metadata()
        .is_ok_and(|it| it.image.features().elr_enabled());
    Some(match refusal {
        Refusal::MinIsr { .. } if fault == Fault::HungDisk && driver.disks.len() > 1 => {
            "bring its other replicas back in sync; if they all are, add a replica, because a \
             pause stops all log directories"
        }
        Refusal::MinIsr { .. } if fault != Fault::Exit && !has_elr => {
            "bring its other replicas back in sync; if they all are, add a replica or enable \
             eligible.leader.replicas.version"
        }
        Refusal::MinIsr { .. } | Refusal::UncleanElection(_) => {
            "bring its other replicas back in sync"
        }
        Refusal::NoMajority if is_denied => "allow the broker's principal DESCRIBE on the cluster",
        Refusal::NoMajority => {
            "check klamm quorum status, which must list at least three caught-up voters"
        }
        Refusal::UnprobedDirectory { .. } => "restart the guard with the running broker's log.dirs",
        Refusal::StaleMetadata => "check klamm quorum status",
        _ => return None,
    })
}

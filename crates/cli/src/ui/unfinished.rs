//! The sentences about drains and reassignments whose files may be on another host.

use std::collections::BTreeSet;

use klamm_plan::BrokerId;
use klamm_plan::advice::ReassignmentTraces;

use crate::ui::names::{GUIDE, MAX_TOPICS, name_nodes};
use crate::ui::table::abridged;

pub(crate) fn describe(traces: &ReassignmentTraces) -> String {
    format!(
        "a reassignment may be unfinished: some partitions of {} have surplus replicas, and a \
         replication throttle is idle on {}",
        abridged(&traces.topics, MAX_TOPICS),
        name_nodes("broker", &traces.throttled)
    )
}

/// Has no command, because only the journal shows which replicas are the surplus ones.
pub(crate) fn continue_elsewhere(drained: &BTreeSet<BrokerId>) -> String {
    format!(
        "if a reassignment is unfinished, repeat its --execute command, unless it is still \
         running. Do that as the same user on the same host, because its journal is there. Until \
         it has finished, change no replicas, throttles or min ISRs, and do not balance{}. If that \
         journal is lost, or no reassignment is unfinished, see \"An unfinished reassignment\" in \
         {GUIDE}",
        drain_caution(drained)
    )
}

/// Returns a further sentence for the continuation of a reassignment, if a broker is `drained`.
pub(crate) fn drain_caution(drained: &BTreeSet<BrokerId>) -> String {
    if drained.is_empty() {
        return String::new();
    }

    let brokers = name_nodes("broker", drained);
    format!(". The run can undo a drain, so first finish any maintenance of {brokers}")
}

pub(crate) fn restore(drained: &BTreeSet<BrokerId>) -> String {
    format!(
        "{}, for maintenance or because klamm has refused it. After the maintenance or the repair, \
         restore it",
        appear_drained(drained)
    )
}

pub(crate) fn keep_drained(drained: &BTreeSet<BrokerId>) -> String {
    format!(
        "{}, and the nodes differ, as when a roll has rejected a broker. Do not return leadership \
         until they agree, and then check again. If they must differ for good, see \"A drained \
         broker\" in {GUIDE}",
        appear_drained(drained)
    )
}

fn appear_drained(drained: &BTreeSet<BrokerId>) -> String {
    let verb = if drained.len() == 1 {
        "appears"
    } else {
        "appear"
    };
    format!("{} {verb} drained", name_nodes("broker", drained))
}

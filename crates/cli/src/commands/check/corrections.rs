//! The next steps for the risks from maintenance.

use klamm_plan::Correction;

use crate::engines::remedy::{Remedy, topic_flag};
use crate::ui::command;

const THROTTLE_RATES: &str =
    "leader.replication.throttled.rate,follower.replication.throttled.rate";

/// Returns one step for each kind of correction, with the commands for all of that kind.
pub(super) fn steps<'a>(corrections: impl Iterator<Item = &'a Correction>) -> Vec<Remedy> {
    let mut steps: Vec<Remedy> = Vec::new();
    for (advice, command) in corrections.filter_map(describe) {
        match steps.iter_mut().find(|step| step.advice == advice) {
            Some(step) if step.commands.contains(&command) => {}
            Some(step) => step.commands.push(command),
            None => steps.push(Remedy {
                advice: advice.to_owned(),
                commands: vec![command],
            }),
        }
    }
    steps
}

/// Returns the advice and the command. Those for leadership are dry runs, because a broker that is
/// about to stop, or that fails as a leader, looks healthy while it only follows.
fn describe(correction: &Correction) -> Option<(&'static str, String)> {
    let alter = |args: String| command::kafka("kafka-configs.sh", &format!("--alter {args}"));
    Some(match correction {
        Correction::Elect => (
            "if a roll is unfinished, continue it. Otherwise, preview a preferred election, and \
             then replace --dry-run with --pace --plan FILE, which tests an idle broker first:",
            command::klamm("elect --election-type preferred --all-topic-partitions --dry-run"),
        ),
        Correction::Reorder => (
            "a broker may be drained for maintenance, or because it failed as a leader. Once it is \
             ready, continue its roll, or restore its plan file with --pace. If there is no such \
             file, preview a balance, with --exclude-broker for brokers that must stay drained, \
             and then replace --dry-run with --pace --plan FILE:",
            command::klamm("balance --dry-run"),
        ),
        Correction::RemoveThrottle(id) => (
            "a throttle can keep a restarted broker from catching up. If a reassignment was \
             interrupted, finish it with its tool, which also clears the topics' lists of \
             throttled replicas. Otherwise, unless the rate is intended, remove it (a cluster-wide \
             one with --broker-defaults):",
            alter(format!("--broker {id} --delete-config {THROTTLE_RATES}")),
        ),
        Correction::RaiseMinIsr(topic, value) => (
            "if reassignments --execute was interrupted, repeat it, because it knows the original \
             min ISR. Otherwise, unless the lower one is intended, raise it while all replicas are \
             in sync:",
            alter(format!(
                "{} --add-config min.insync.replicas={value}",
                topic_flag(topic)
            )),
        ),
        Correction::AddReplicas(topic, factor) => (
            "with the default min ISR, a restart would block writes to some of these topics. Unless \
             the lower one is intended, plan more replicas first, which may need another broker:",
            command::klamm(&format!(
                "reassignments --generate --replication-factor {factor} {}",
                topic_flag(topic)
            )),
        ),
        Correction::AwaitReassignment => (
            "check that the reassignments make progress:",
            command::klamm("reassignments"),
        ),
        _ => return None,
    })
}

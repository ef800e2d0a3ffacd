//! The next steps for the risks from maintenance.

use klamm_plan::{BrokerId, Correction};

use crate::engines::leadership::{Fault, Procedure};
use crate::engines::remedy::{Remedy, topic_flag};
use crate::ui::command;

const THROTTLE_RATES: &str =
    "leader.replication.throttled.rate,follower.replication.throttled.rate";

/// Returns one step for each kind of correction, with the commands for all of that kind.
pub(super) fn steps<'a>(corrections: impl Iterator<Item = &'a Correction>) -> Vec<Remedy> {
    let mut steps: Vec<Remedy> = Vec::new();
    for correction in corrections {
        if let Correction::AlignRetention {
            broker, is_drained, ..
        } = *correction
        {
            let step = align_retention(broker, is_drained);
            steps.retain(|other| other.advice != step.advice);
            // This comes first, because the other steps can elect the broker.
            steps.insert(0, step);
        }

        let Some((advice, command)) = describe(correction) else {
            continue;
        };
        match steps.iter_mut().find(|step| step.advice == advice) {
            Some(step) => {
                let new = command.filter(|it| !step.commands.contains(it));
                step.commands.extend(new);
            }
            None => steps.push(Remedy {
                advice: advice.to_owned(),
                commands: Vec::from_iter(command),
            }),
        }
    }
    steps
}

fn align_retention(broker: BrokerId, is_drained: bool) -> Remedy {
    let mut procedure = Procedure::new(broker, Fault::Retention, is_drained);
    procedure.last_step = match is_drained {
        true => "return its leadership only with --pace --strict, which compares its logs",
        false => "repeat this check",
    };
    Remedy {
        advice: format!(
            "if a roll of the retention is unfinished, continue or revert it. If not, {}",
            procedure.advice()
        ),
        commands: procedure.lines(),
    }
}

/// Returns the advice and the command. Those for leadership are dry runs, because a broker that is
/// about to stop, or that fails as a leader, looks healthy while it only follows.
fn describe(correction: &Correction) -> Option<(&'static str, Option<String>)> {
    let alter = |args: String| command::kafka("kafka-configs.sh", &format!("--alter {args}"));
    let (advice, command) = match correction {
        Correction::Elect => (
            "if a roll or a reassignment was interrupted, or a command has refused this broker, \
             repeat that command with its file. \
             Otherwise, preview a preferred election, and then replace --dry-run with \
             --plan FILE:",
            command::planned("elect --all-topic-partitions --dry-run"),
        ),
        Correction::Reorder => (
            "if a roll or a reassignment was interrupted, repeat its command, and do not balance. \
             If a broker was drained, restore its plan file with --pace --strict once it is ready. \
             Otherwise, preview a balance, with --exclude-broker for brokers that are being \
             retired or must stay drained, and then replace --dry-run with --plan FILE:",
            command::planned("balance --dry-run"),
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
        Correction::StoreMinIsr(value) => (
            "before you finalize the upgrade, store the brokers' min ISR as the cluster's default:",
            alter(format!(
                "--broker-defaults --add-config min.insync.replicas={value}"
            )),
        ),
        other => return Some((advice_without_command(other)?, None)),
    };
    Some((advice, Some(command)))
}

/// Only the operator knows which release or value is the intended one.
fn advice_without_command(correction: &Correction) -> Option<&'static str> {
    Some(match correction {
        Correction::FinishRoll => {
            "if a roll is unfinished, continue or revert it. Otherwise, correct the nodes that differ, \
             and roll them with --expect"
        }
        Correction::Finalize => {
            "finalizing cannot be undone; once all controllers are upgraded too, and you will not \
             downgrade, follow docs/guides/upgrading-kafka.md"
        }
        Correction::ReviewOverride => {
            "if the file's value is the intended one, change the dynamic value with kafka-configs.sh; \
             otherwise, update the file"
        }
        _ => return None,
    })
}

//! The one procedure for a broker that would delete or reject records: drain it, correct it, list
//! its incomplete replicas, copy them again, and restore it.

use klamm_client::leadership::{Admission, AdmissionStep, Deferral, DrainFile};
use klamm_client::{BrokerId, TopicPartition};
use klamm_plan::{Cluster, Gap};
use serde_json::json;

use super::overrides::override_lines;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::{command, saved_drains};

pub(super) const GRANT: &str = "grant this user DESCRIBE_CONFIGS on the cluster";

/// The number of partitions in a printed deletion, which must fit on a command line.
const MAX_DELETIONS: usize = 50;

/// Why a broker must not lead.
#[derive(Clone, Copy)]
pub(crate) enum Fault<'a> {
    /// Its settings do harm only while it leads.
    Limits,
    /// Its retention deletes records even while it follows.
    Retention,
    /// So does its cleanup policy, which may leave no gap.
    CleanupPolicy,
    /// These of its replicas lack records.
    Gaps(&'a [Gap]),
    /// It may have compacted these replicas.
    Compacted(&'a [TopicPartition]),
}

impl Fault<'_> {
    /// Returns the fault of a broker whose values of `keys` delete records even while it follows.
    pub(crate) fn of_deletion<'k>(keys: impl IntoIterator<Item = &'k str>) -> Self {
        if keys.into_iter().any(|key| key == "log.cleanup.policy") {
            Self::CleanupPolicy
        } else {
            Self::Retention
        }
    }
}

/// The next steps for a refused broker.
pub(crate) struct Procedure<'a> {
    pub(crate) broker: BrokerId,
    fault: Fault<'a>,
    /// Whether the broker must be drained, because Kafka's rebalancer can elect it.
    pub(crate) needs_drain: bool,
    /// The file in which a command has demoted it.
    saved_in: Option<&'a DrainFile>,
    /// Whether the user must first be allowed to read the brokers' settings.
    pub(crate) needs_broker_configs: bool,
    /// What the operator does in the end.
    pub(crate) last_step: &'static str,
    /// Whether the refused command is a restore, which takes `--recopied`.
    is_restore: bool,
    /// The lines that offer to accept the broker as it is.
    override_lines: Vec<String>,
}

impl<'a> Procedure<'a> {
    pub(crate) fn new(broker: BrokerId, fault: Fault<'a>, is_drained: bool) -> Self {
        // A broker with other limits may have been leading its own partitions for a long time.
        let needs_drain = !is_drained && !matches!(fault, Fault::Limits);
        Self {
            broker,
            fault,
            needs_drain,
            saved_in: None,
            needs_broker_configs: false,
            last_step: "repeat this command",
            is_restore: false,
            override_lines: Vec::new(),
        }
    }

    /// Returns the procedure for an admission that has found a fault in the settings or the logs.
    pub(crate) fn of(admission: &'a Admission, cluster: &Cluster) -> Option<Self> {
        let broker = admission.broker;
        let has_replicas = cluster
            .partitions()
            .any(|(.., partition)| partition.replicas.contains(&broker));
        let fault = match admission.step {
            _ if !admission.compacted.is_empty() => Fault::Compacted(&admission.compacted),
            Some(AdmissionStep::Settings) if admission.deletes_as_follower() && has_replicas => {
                Fault::of_deletion(admission.settings.iter().copied())
            }
            Some(AdmissionStep::Settings) => Fault::Limits,
            _ if admission.is_admitted() && !admission.gaps.is_empty() => {
                Fault::Gaps(&admission.gaps)
            }
            _ => return None,
        };

        // The other replicas of a broker with gaps may lead.
        let saved_in = admission.saved_in.as_ref();
        let is_demoted = saved_in.is_some() && matches!(fault, Fault::Gaps(_));
        Some(Self {
            needs_broker_configs: admission.deferral == Some(Deferral::MissingPermission),
            saved_in,
            ..Self::new(broker, fault, is_demoted || !cluster.prefers(broker))
        })
    }

    /// Adapts the steps to a command that records a compaction in its plan.
    pub(super) fn with_record(mut self, is_restore: bool) -> Self {
        self.is_restore = is_restore;
        self
    }

    /// Ends the alternatives with the flags that accept `refusal` in the same command.
    pub(crate) fn with_override(mut self, refusal: &Admission) -> Self {
        self.override_lines = override_lines(refusal);
        self
    }

    /// Makes this procedure the next step of `problem`.
    pub(crate) fn add_to(&self, problem: Problem) -> Problem {
        let mut lines = self.lines();
        lines.push("# see docs/guides/refused-broker.md".to_owned());

        let mut next = self.advice();
        if self.saved_in.is_some() {
            next = format!(
                "klamm has put broker {} last in the refused replica lists, so that Kafka does not \
                 elect it there; {next}",
                self.broker
            );
        }
        problem.next(next).commands(lines)
    }

    /// Returns the sentence that introduces the steps.
    pub(crate) fn advice(&self) -> String {
        let broker = self.broker;
        let decision = format!(
            "decide which of these values is intended. If it is that of broker {broker}, give it to \
             the other brokers, or to the topic"
        );
        match self.fault {
            Fault::Limits => format!("{decision}. Otherwise:"),
            Fault::Retention | Fault::CleanupPolicy => format!(
                "{decision}. Otherwise, correcting broker {broker} is not enough, because it also \
                 deletes records as a follower:"
            ),
            Fault::Compacted(_) => {
                format!("broker {broker} must copy these records again before it leads:")
            }
            Fault::Gaps(gaps) if !gaps.iter().any(|gap| gap.is_deletable) => {
                format!("broker {broker} must copy these records again before it leads them:")
            }
            Fault::Gaps(_) => format!(
                "a raised retention leaves such a gap on a healthy broker too, until the records \
                 expire. If you have raised it for the topic or the whole cluster, and do not need \
                 the records that had expired by then, run only the kafka-delete-records.sh \
                 alternative below. Otherwise, broker {broker} must copy these records again \
                 before it leads them:"
            ),
        }
    }

    /// Returns the steps, and then the alternatives.
    pub(crate) fn lines(&self) -> Vec<String> {
        [self.steps(), self.alternatives()].concat()
    }

    /// Returns the commands, each below a numbered comment.
    pub(crate) fn steps(&self) -> Vec<String> {
        let mut steps = Vec::new();
        if self.needs_broker_configs {
            let comment = format!("{GRANT}, because klamm compares no settings without it");
            steps.push((comment, Vec::new()));
        }
        steps.extend(self.needs_drain.then(|| self.drain_step()));
        steps.extend(self.repair_steps());
        steps.push(self.final_step());
        numbered(steps)
    }

    fn drain_step(&self) -> (String, Vec<String>) {
        let broker = self.broker;
        let mut comment = format!("drain broker {broker}, because Kafka's rebalancer can elect it");
        let mut commands = vec![command::planned(&format!("drain {broker}"))];

        // After the correction, only this record would reveal a compaction.
        if matches!(self.fault, Fault::CleanupPolicy) && self.saved_in.is_none() {
            comment += "; the dry run records a compaction in the drain's plan";
            commands.push(command::planned(&format!("restore {broker} --dry-run")));
        }
        (comment, commands)
    }

    fn final_step(&self) -> (String, Vec<String>) {
        let drain = self
            .needs_drain
            .then(|| DrainFile::Default([self.broker].into()));
        let mut lines: Vec<_> = drain
            .iter()
            .chain(self.saved_in)
            .map(saved_drains::restore_of)
            .collect();
        lines.dedup();

        let has_restore = !lines.is_empty();
        let comment = if has_restore {
            format!("restore it, and then {}", self.last_step)
        } else {
            self.last_step.to_owned()
        };

        // The flag is in no command, so that a pasted one never confirms a copy.
        let is_recorded = self.may_be_compacted()
            || (matches!(self.fault, Fault::CleanupPolicy) && self.saved_in.is_some());
        if is_recorded && (self.is_restore || has_restore) {
            lines.push(format!(
                "#    klamm cannot detect compaction, so confirm the copy: add --recopied {} to the \
                 restore",
                self.broker
            ));
        }
        (comment, lines)
    }

    fn may_be_compacted(&self) -> bool {
        matches!(self.fault, Fault::Compacted(_))
    }

    fn repair_steps(&self) -> Vec<(String, Vec<String>)> {
        let broker = self.broker;
        let correction = match self.fault {
            Fault::Gaps(_) | Fault::Compacted(_) => {
                format!(
                    "make sure that broker {broker} keeps the correct retention after a restart"
                )
            }
            _ => format!(
                "correct the setting on broker {broker}, and restart it if its file has changed"
            ),
        };
        let correction = (correction, Vec::new());

        let (comment, listing) = match self.fault {
            Fault::Limits => return vec![correction],
            Fault::Retention | Fault::Gaps(_) => (
                "list its incomplete replicas",
                command::for_all_topics(&format!("check --gaps {broker}")),
            ),
            Fault::CleanupPolicy => (
                "list its replicas: each one that another broker leads may be incomplete, unless \
                 its topic sets its own cleanup policy and retention",
                command::for_all_topics(&format!("leaders --partitions --broker {broker}")),
            ),
            Fault::Compacted(replicas) => {
                let names: Vec<_> = replicas.iter().map(ToString::to_string).collect();
                let list = format!("#    incomplete on broker {broker}: {}", names.join(" "));
                ("note the replicas that it may have compacted", list)
            }
        };

        let copy = format!(
            "if this check passes, stop broker {broker}, and move any listed replicas out of its \
             log.dirs"
        );
        let check = command::planned(&format!("check --stop {broker}"));
        let mut start = "#    then start it, and wait until it is in sync".to_owned();
        if let Fault::Retention | Fault::Gaps(_) = self.fault {
            start += "; continue only once the list exits with 0";
        }
        vec![
            correction,
            (comment.to_owned(), vec![listing]),
            (copy, vec![check, start]),
        ]
    }

    /// Returns the commands that accept the loss, each below a comment that says so.
    pub(crate) fn alternatives(&self) -> Vec<String> {
        let mut lines = match self.fault {
            Fault::Gaps(gaps) => deletion(self.broker, gaps),
            _ => Vec::new(),
        };
        lines.extend_from_slice(&self.override_lines);

        // Only a restore of the plan that has the record can end it.
        let has_restore = self.is_restore || self.saved_in.is_some();
        if self.may_be_compacted() && !has_restore && !self.override_lines.is_empty() {
            lines.push(
                "#    klamm cannot detect compaction, so this command needs that flag even after \
                 the copy"
                    .to_owned(),
            );
        }
        lines
    }
}

/// Returns the commands of each step below its numbered comment.
pub(super) fn numbered(steps: Vec<(String, Vec<String>)>) -> Vec<String> {
    let mut lines = Vec::new();
    for (number, (comment, commands)) in (1..).zip(steps) {
        lines.push(format!("# {number}. {comment}"));
        lines.extend(commands);
    }
    lines
}

/// Returns the commands that delete the records of `gaps` on every replica, which ends the gaps.
/// A comment names the partitions for which Kafka would reject that.
pub(crate) fn deletion(broker: BrokerId, gaps: &[Gap]) -> Vec<String> {
    let (deletable, rejected): (Vec<_>, Vec<_>) =
        gaps.iter().cloned().partition(|gap| gap.is_deletable);

    let mut lines = Vec::new();
    if !deletable.is_empty() {
        lines = deletion_commands(broker, &deletable);
    }
    if !rejected.is_empty() {
        lines.push(format!(
            "# Kafka rejects DeleteRecords for an internal topic, or one that is only compacted. \
             For {}, copy the replica again, or accept the loss with --force-broker {broker} in \
             the refused command",
            Gap::names(&rejected)
        ));
    }
    lines
}

fn deletion_commands(broker: BrokerId, gaps: &[Gap]) -> Vec<String> {
    let mut comment =
        "# alternative: to give up these records, delete them on all replicas".to_owned();
    if gaps.len() > MAX_DELETIONS {
        comment += &format!(" (of the first {MAX_DELETIONS} partitions; the next run prints more)");
    }

    let partitions: Vec<_> = gaps
        .iter()
        .take(MAX_DELETIONS)
        .map(|gap| {
            let (topic, index) = &gap.partition;
            json!({"topic": topic.as_str(), "partition": index, "offset": gap.offsets.end})
        })
        .collect();
    let document = json!({"version": 1, "partitions": partitions}).to_string();
    let file = format!("delete-records-{broker}.json");
    vec![
        comment,
        format!("echo {} > {file}", quoted(&document)),
        command::kafka(
            "kafka-delete-records.sh",
            &format!("--offset-json-file {file}"),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use klamm_plan::TimedOffset;

    use super::*;

    fn gap(topic: &str, is_deletable: bool) -> Gap {
        let first = TimedOffset {
            offset: 0,
            timestamp_ms: 0,
        };
        let mut gap = Gap::find(BrokerId(2), (topic.into(), 0), first, 5, 0).unwrap();
        gap.is_deletable = is_deletable;
        gap
    }

    #[test]
    fn deletion_omits_the_partitions_that_kafka_rejects() {
        let gaps = [gap("orders", true), gap("table", false)];
        let lines = deletion(BrokerId(2), &gaps);
        assert!(lines[1].contains("orders") && !lines[1].contains("table"));
        assert!(lines[3].contains("For table-0, copy the replica again"));

        let procedure = Procedure::new(BrokerId(2), Fault::Gaps(&gaps[1..]), false);
        let text = procedure.advice() + &procedure.lines().join("\n");
        assert!(!text.contains("kafka-delete-records.sh"), "{text}");
        assert!(text.contains("--force-broker 2"), "{text}");
    }

    #[test]
    fn missing_permission_is_the_first_step() {
        let mut procedure = Procedure::new(BrokerId(2), Fault::Retention, false);
        assert!(procedure.steps()[0].starts_with("# 1. drain broker 2"));

        procedure.needs_broker_configs = true;
        let steps = procedure.steps();
        assert!(steps[0].starts_with("# 1. grant this user DESCRIBE_CONFIGS on the cluster"));
        assert!(steps[1].starts_with("# 2. drain broker 2"));
    }
}

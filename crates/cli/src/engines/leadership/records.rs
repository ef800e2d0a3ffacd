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

/// The usual [last step](Procedure::last_step).
pub(crate) const REPEAT: &str = "repeat this command";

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
    /// The restore that follows the repair, if one must.
    pub(crate) restore: Option<DrainFile>,
    /// Whether a command has put the broker last.
    is_demoted: bool,
    /// Whether the user must first be allowed to read the brokers' settings.
    pub(crate) needs_broker_configs: bool,
    /// What the operator does after the restore, if anything.
    pub(crate) last_step: Option<&'static str>,
    /// The lines that offer to accept the broker as it is.
    override_lines: Vec<String>,
}

impl<'a> Procedure<'a> {
    pub(crate) fn new(broker: BrokerId, fault: Fault<'a>, is_drained: bool) -> Self {
        // A broker with other limits may have been leading its own partitions for a long time.
        let needs_drain = !is_drained && !matches!(fault, Fault::Limits);

        // Only a restore can confirm the copy after a compaction.
        let has_compacted = matches!(fault, Fault::CleanupPolicy | Fault::Compacted(_));
        Self {
            broker,
            fault,
            needs_drain,
            restore: (needs_drain || has_compacted).then(|| DrainFile::Default([broker].into())),
            is_demoted: false,
            needs_broker_configs: false,
            last_step: Some(REPEAT),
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

        Some(Self {
            needs_broker_configs: admission.deferral == Some(Deferral::MissingPermission),
            ..Self::after(admission, fault, cluster)
        })
    }

    /// Returns the procedure for the `fault` of a broker that a command may have demoted.
    pub(crate) fn after(refusal: &Admission, fault: Fault<'a>, cluster: &Cluster) -> Self {
        let is_demoted = refusal.saved_in.is_some();
        let is_drained = is_demoted || !cluster.prefers(refusal.broker);
        let procedure = Self::new(refusal.broker, fault, is_drained);
        Self {
            restore: refusal.saved_in.clone().or(procedure.restore.clone()),
            is_demoted,
            ..procedure
        }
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

        problem.next(self.next_step()).commands(lines)
    }

    /// Returns the [advice](Self::advice), after a note of any demotion.
    pub(crate) fn next_step(&self) -> String {
        if !self.is_demoted {
            return self.advice();
        }
        format!(
            "klamm has put broker {} last in the affected replica lists, so that Kafka does not \
             elect it there; {}",
            self.broker,
            self.advice()
        )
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
        (
            format!("drain broker {broker}, because Kafka's rebalancer can elect it"),
            vec![command::planned(&format!("drain {broker}"))],
        )
    }

    fn final_step(&self) -> (String, Vec<String>) {
        let Some(restore) = &self.restore else {
            return (self.last_step.unwrap_or(REPEAT).to_owned(), Vec::new());
        };
        let comment = match self.last_step {
            Some(last_step) => format!("restore it, and then {last_step}"),
            None => "restore it".to_owned(),
        };

        // The flag is in no command, so that a pasted one never confirms a copy.
        let mut lines = vec![saved_drains::restore_of(restore)];
        if matches!(self.fault, Fault::CleanupPolicy | Fault::Compacted(_)) {
            lines.push(format!(
                "#    klamm cannot detect compaction, so confirm the copy: add --recopied {} to the \
                 restore",
                self.broker
            ));
        }
        (comment, lines)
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

        let (comment, listing) = match self.fault {
            Fault::Limits => return vec![(correction, Vec::new())],
            Fault::Retention | Fault::Gaps(_) => (
                "list its replicas that have a gap",
                command::for_all_topics(&format!("check --gaps {broker}")),
            ),
            Fault::CleanupPolicy => (
                "list its replicas: each one that another broker leads may lack records, unless \
                 its topic sets its own cleanup policy and retention",
                command::for_all_topics(&format!("leaders --partitions --broker {broker}")),
            ),
            Fault::Compacted(replicas) => {
                let names: Vec<_> = replicas.iter().map(ToString::to_string).collect();
                let list = format!("#    copy again on broker {broker}: {}", names.join(" "));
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

        let warning = format!(
            "#    until the last step, stop a broker only to repair it, because a failover can \
             elect broker {broker}"
        );
        vec![
            (correction, vec![warning]),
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

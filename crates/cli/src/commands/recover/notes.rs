//! What an operator must know about a partition of a recovery, and the commands that come next.

use klamm_client::leadership::PartitionAftermath;
use klamm_plan::RecoveryObstacle;

use super::report::{GRANT_READ, Replica, Row, RowResult};
use crate::ui::command;
use crate::ui::escape::quoted;

/// The advice for an offline partition with a stopped broker.
const FOLLOW_STEPS: &str = "recover only if that broker lost power, has a damaged disk or cannot \
    be started. Otherwise, its start needs no unclean election; see the numbered steps";

/// A note on one partition. The report groups the notes with the same [`Heading`].
pub(super) struct Note {
    pub(super) heading: Heading,
    /// The partition, and details that only concern it.
    pub(super) subject: String,
    pub(super) commands: Vec<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Heading {
    pub(super) section: Section,
    pub(super) text: String,
    pub(super) advice: &'static str,
}

/// The order of the notes. The consumers' commands fail below the min ISR, and failures belong next
/// to the totals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Logs,
    MinIsr,
    Consumers,
    Restore,
    Failures,
}

pub(super) fn notes_on(
    row: &Row,
    aftermath: Option<&PartitionAftermath>,
    dry_run: bool,
) -> Vec<Note> {
    let mut notes = Vec::from_iter(missing_logs(row, dry_run));
    notes.extend(second_leader(row, dry_run));
    if row.result == RowResult::Recovered && row.chosen().and_then(|it| it.discards) > Some(0) {
        let text = "the election discards records that another running replica has";
        let advice = match dry_run {
            true => "if you need those records, copy that replica's log first",
            false => "have the producers send those records again",
        };
        notes.push(Note::new(row, text, advice));
    }
    if !row.removed_replicas.is_empty() {
        let removed = Vec::from_iter(row.removed_replicas.iter().map(i32::to_string));
        let removed = removed.join(" and ");
        let text = format!("removing broker {removed} lowers the replication factor");
        notes.push(Note::new(row, text, "add a replica with a reassignment"));
    }
    if row.unrestored_order.is_some() {
        let text = "the original replica order is not yet restored";
        let advice = "'klamm recover' restores it once the partition has a leader";
        notes.push(Note::new(row, text, advice));
    }
    if let Some(aftermath) = aftermath {
        if let Some(note) = below_min_isr(row, aftermath) {
            notes.extend((!note.commands.is_empty()).then(|| restore_min_isr(row, aftermath)));
            notes.push(note);
        }
        for mut note in obstacles_to_consumers(row, aftermath) {
            note.heading.section = Section::Consumers;
            notes.push(note);
        }
    }
    if let Some(detail) = &row.detail {
        let mut note = Note::new(row, detail, row.advice);
        note.heading.section = Section::Failures;
        if row.reason == Some(RecoveryObstacle::NoLiveReplica.name()) {
            let (topic, index) = (quoted(&row.topic), row.partition);
            let recover = command::klamm(&format!("recover --topic {topic} --partition {index}"));
            note.commands.push(recover);
        }
        if row.advice == GRANT_READ {
            note.commands
                .push(command::grant("Read", [row.topic.as_str()]));
        }
        notes.push(note);
    }
    notes
}

/// Names the replicas that could not be read, because they may have records that the others lack.
fn missing_logs(row: &Row, dry_run: bool) -> Option<Note> {
    let is_missing =
        |replica: &&Replica| replica.end_offset.is_none() && Some(replica.broker) != row.choice;
    let missing = || row.replicas.iter().filter(is_missing);
    let is_offline = row.is_offline(dry_run);
    let clean = brokers(missing().filter(|it| it.clean_candidate), " or ");
    let all = brokers(missing(), " and broker ");
    let last_leader = missing().find(|it| it.last_known_leader);
    let unknown = format!("the loss relative to broker {all} is unknown");
    let (text, advice) = if is_offline && !clean.is_empty() {
        let text = format!("broker {clean} would allow a clean election, and {unknown}");
        (text, FOLLOW_STEPS)
    } else if is_offline && let Some(Replica { broker, .. }) = last_leader {
        (
            format!("broker {broker} was the last leader, and {unknown}"),
            FOLLOW_STEPS,
        )
    } else if row.result == RowResult::Recovered && missing().next().is_some() {
        let advice = "copy that log before the broker starts again: it will be truncated";
        (unknown, advice)
    } else {
        return None;
    };
    Some(Note::new(row, text, advice))
}

/// Names the fenced brokers that may still act as the leader.
fn second_leader(row: &Row, dry_run: bool) -> Option<Note> {
    let running = brokers(row.replicas.iter().filter(|it| it.may_be_running), " or ");
    if running.is_empty() || !matches!(row.result, RowResult::Recovered | RowResult::OtherLeader) {
        return None;
    }
    let text = format!("broker {running} may still acknowledge writes, which would be lost");
    let advice = match dry_run {
        true => "before you continue, make sure that its process has stopped or its host is off",
        false => "make sure now that its process has stopped or its host is off",
    };
    Some(Note::new(row, text, advice))
}

fn below_min_isr(row: &Row, aftermath: &PartitionAftermath) -> Option<Note> {
    if !aftermath.is_below_min_isr() {
        return None;
    }
    let min_isr = aftermath.min_isr?;
    let text = format!(
        "below min ISR {min_isr}, writes with acks=all fail and consumers may see no records"
    );
    let mut commands = Vec::new();
    let advice = if aftermath.online >= min_isr {
        "wait until the running replicas are in sync; 'klamm check' shows their lag"
    } else if aftermath.is_topic_offline {
        "start another replica's broker. Do not lower min.insync.replicas while a partition of the \
         topic is offline: Kafka would forget which replicas it can elect cleanly"
    } else {
        // One value serves all partitions of the topic.
        let topic = quoted(&row.topic);
        let args = format!("--alter --topic {topic} --add-config min.insync.replicas=1");
        commands.push(command::kafka("kafka-configs.sh", &args));
        "start another replica's broker, and wait until it is in sync. Or accept fewer copies \
         until then; this takes effect with the next write:"
    };
    let mut note = Note::new(row, text, advice);
    (note.heading.section, note.commands) = (Section::MinIsr, commands);
    Some(note)
}

fn restore_min_isr(row: &Row, aftermath: &PartitionAftermath) -> Note {
    let text = "a lowered min ISR stays until you restore it";
    let advice = "keep this command, and run it once all replicas of the topic are in sync:";
    let change = match aftermath.own_min_isr {
        Some(value) => format!("--add-config min.insync.replicas={value}"),
        None => "--delete-config min.insync.replicas".to_owned(),
    };
    let args = format!("--alter --topic {} {change}", quoted(&row.topic));
    let mut note = Note::new(row, text, advice);
    note.heading.section = Section::Restore;
    note.commands
        .push(command::kafka("kafka-configs.sh", &args));
    note
}

fn obstacles_to_consumers(row: &Row, aftermath: &PartitionAftermath) -> Vec<Note> {
    let (topic, index) = (quoted(&row.topic), row.partition);
    let transactions = |args: String| command::kafka("kafka-transactions.sh", &args);
    let partition = format!("--topic {topic} --partition {index}");
    let Some(end) = aftermath.end_offset else {
        let text = "the log at the election is unknown, so consumers were not checked";
        let advice = "if 'klamm history' shows an unclean election, look for hanging \
                      transactions, and for groups that have committed offsets of lost records";
        return vec![Note::new(row, text, advice)];
    };
    let mut notes = Vec::new();
    if !aftermath.open_transactions.is_empty() {
        let text = "an open transaction blocks read_committed consumers, for good if its marker \
                    was lost";
        let advice = "find the hanging transactions, as a user with DESCRIBE on all transactional \
                      ids, and abort only those. That hides their records even if they had \
                      committed:";
        let mut note = Note::new(row, text, advice);
        let find = transactions(format!(
            "find-hanging {partition} --max-transaction-timeout 0"
        ));
        let abort = |start| transactions(format!("abort {partition} --start-offset {start}"));
        note.commands.push(find);
        let starts = aftermath.open_transactions.iter();
        note.commands.extend(starts.map(|start| abort(start.0)));
        notes.push(note);
    }
    if aftermath.has_unread_groups {
        let text = "not all consumer groups could be read";
        let advice = "recover __consumer_offsets if it is offline. Then list the groups, and \
                      reset each that exceeds the offset above with --to-offset:";
        let mut note = Note::new(row, text, advice);
        note.subject += &format!(" at {}", end.0);
        let describe = command::kafka("kafka-consumer-groups.sh", "--describe --all-groups");
        note.commands.push(describe);
        notes.push(note);
    }
    for (group, committed) in &aftermath.groups {
        let text = format!("group {group} has committed an offset beyond the new log end");
        let advice = "stop the group's consumers and reset it, or it skips new records:";
        let mut note = Note::new(row, text, advice);
        note.subject += &format!(" at {}", committed.0);
        let args = format!(
            "--group {} --topic {topic}:{index} --reset-offsets --to-offset {} --execute",
            quoted(group),
            end.0
        );
        let reset = command::kafka("kafka-consumer-groups.sh", &args);
        note.commands.push(reset);
        notes.push(note);
    }
    notes
}

impl Note {
    fn new(row: &Row, text: impl Into<String>, advice: &'static str) -> Self {
        Self {
            heading: Heading {
                section: Section::Logs,
                text: text.into(),
                advice,
            },
            subject: row.name(),
            commands: Vec::new(),
        }
    }
}

fn brokers<'a>(replicas: impl Iterator<Item = &'a Replica>, separator: &str) -> String {
    let mut ids: Vec<_> = replicas.map(|it| it.broker).collect();
    ids.sort_unstable();
    Vec::from_iter(ids.iter().map(i32::to_string)).join(separator)
}

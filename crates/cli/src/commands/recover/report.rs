//! The results of a recovery, in the shape of the JSON output that
//! `docs/reference/klamm-recover.md` specifies.

use klamm_client::leadership::{
    Aftermath, PartitionAftermath, PartitionRecovery, Recovery, RecoveryOutcome,
};
use klamm_client::{BrokerId, ErrorCode, PartitionError};
use klamm_plan::advice::offline_steps;
use klamm_plan::{PartitionId, RecoveryObstacle, RecoveryReplica, ReplicaState, UnreadCause};
use serde::Serialize;

use super::args::RecoverArgs;
use super::notes::{Note, Section, notes_on};
use crate::engines::remedy::StepList;

/// The advice for a denied read, which its command follows.
pub(super) const GRANT_READ: &str = "grant READ with the command below, and repeat this one. To \
    elect a replica without a comparison instead, which can truncate a better log, add --to";

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) dry_run: bool,
    pub(super) interrupted: bool,
    pub(super) partitions: Vec<Row>,
    /// The other selected partitions that have no working leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) unplanned: Vec<String>,
    unverified: Vec<String>,
    /// The order in which to start the stopped brokers, as `check` gives it.
    #[serde(skip)]
    pub(super) steps: StepList,
    /// Whether the command has `--topic`, which the commands of the steps omit.
    #[serde(skip)]
    pub(super) has_selection: bool,
    /// Whether the run has left no partition unfinished. For a forecast, whether every partition
    /// would get its leader.
    #[serde(skip)]
    pub(super) is_complete: bool,
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) result: RowResult,
    pub(super) reason: Option<&'static str>,
    pub(super) detail: Option<String>,
    #[serde(skip)]
    pub(super) advice: &'static str,
    /// The leader after the run, if it was verified.
    pub(super) leader: Option<i32>,
    pub(super) choice: Option<i32>,
    pub(super) kafka_choice: Option<i32>,
    pub(super) replicas: Vec<Replica>,
    pub(super) removed_replicas: Vec<i32>,
    pub(super) order_restored: bool,
    pub(super) unrestored_order: Option<Vec<i32>>,
    groups_beyond_end: Vec<Group>,
    /// Whether applications can use the partition. `None` if that could not be verified.
    pub(super) usable: Option<bool>,
    in_sync: Option<usize>,
    min_isr: Option<usize>,
    open_transactions: Vec<i64>,
    /// The commands that make the partition usable.
    commands: Vec<String>,
    /// The commands for later. A script that runs `commands` must not undo them at once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restore_commands: Vec<String>,
    #[serde(skip)]
    pub(super) notes: Vec<Note>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub(super) enum RowResult {
    Recovered,
    HasLeader,
    OtherLeader,
    Skipped,
    Failed,
    Unknown,
    Pending,
}

#[derive(Serialize)]
pub(super) struct Replica {
    pub(super) broker: i32,
    pub(super) state: &'static str,
    error: Option<String>,
    pub(super) clean_candidate: bool,
    pub(super) last_known_leader: bool,
    pub(super) last_epoch: Option<i32>,
    pub(super) end_offset: Option<i64>,
    pub(super) discards: Option<u64>,
    #[serde(skip)]
    pub(super) may_be_running: bool,
}

#[derive(Serialize)]
pub(super) struct Group {
    group: String,
    committed_offset: i64,
}

impl Report {
    pub(super) fn new(
        args: &RecoverArgs,
        recovery: &Recovery<'_>,
        aftermath: &Aftermath,
        dry_run: bool,
    ) -> Self {
        let rows = recovery.partitions().iter().map(|(id, partition)| {
            let mut row = Row::new(id, partition, dry_run);
            if dry_run && let Some(error) = recovery.predicted_error(id) {
                row.result = RowResult::Failed;
                row.explain("", &error);
            }
            row.unrestored_order = recovery.unrestored_order(id).map(numbers);
            let state = if row.result.has_leader() {
                aftermath.partitions.get(id)
            } else {
                None
            };
            row.usable = match (state, row.result) {
                (Some(state), _) if !state.is_usable() => Some(false),
                (Some(state), _) => {
                    (aftermath.unverified.is_empty() && state.end_offset.is_some()).then_some(true)
                }
                (None, RowResult::Skipped | RowResult::Failed | RowResult::Pending) => Some(false),
                (None, _) => None,
            };
            if let Some(state) = state {
                row.add_aftermath(state);
            }
            row.notes = notes_on(&row, state, dry_run);
            for note in &row.notes {
                match note.heading.section {
                    Section::Restore => row.restore_commands.extend_from_slice(&note.commands),
                    _ => row.commands.extend_from_slice(&note.commands),
                }
            }
            row
        });
        let partitions: Vec<_> = rows.collect();

        let lacks_log = |row: &Row| {
            row.replicas
                .iter()
                .any(|replica| replica.end_offset.is_none())
        };
        let mut steps = StepList::default();
        if partitions
            .iter()
            .any(|row| row.is_offline(dry_run) && lacks_log(row))
        {
            let view = recovery.view();
            let all = args.args_for_all_partitions();
            steps = StepList::new(view, offline_steps(view)).recovering_with(&all);
        }

        let is_selected = |topic: &str, index| args.selects(topic, index);
        let unplanned = recovery.unplanned(is_selected);
        let is_complete = if dry_run {
            unplanned.is_empty() && partitions.iter().all(|row| row.result.is_success())
        } else {
            recovery.unfinished(is_selected, aftermath).is_empty()
        };

        let unverified = [recovery.unverified_stops(), aftermath.unverified.clone()].concat();
        Self {
            dry_run,
            interrupted: false,
            partitions,
            steps,
            has_selection: !args.topic.is_empty(),
            is_complete,
            unplanned: Vec::from_iter(
                unplanned
                    .iter()
                    .map(|(topic, index)| format!("{topic}-{index}")),
            ),
            unverified: Vec::from_iter(unverified.iter().map(ToString::to_string)),
        }
    }

    /// Whether this forecast has an election, or an order to restore.
    pub(super) fn has_changes(&self) -> bool {
        self.partitions.iter().any(|row| match row.result {
            RowResult::HasLeader => row.unrestored_order.is_some(),
            _ => row.choice.is_some(),
        })
    }

    /// The number of partitions that still have a temporary replica order.
    pub(super) fn unrestored(&self) -> usize {
        let rows = self.partitions.iter();
        rows.filter(|row| row.unrestored_order.is_some()).count()
    }
}

impl Row {
    fn new((topic, index): &PartitionId, partition: &PartitionRecovery, dry_run: bool) -> Self {
        let plan = &partition.plan;
        let election = plan.election.as_ref().ok();
        let mut row = Self {
            topic: topic.to_string(),
            partition: *index,
            result: RowResult::Pending,
            reason: None,
            detail: None,
            advice: "repeat this command",
            leader: None,
            choice: election.map(|election| election.leader.0),
            kafka_choice: plan.kafka_choice.map(|id| id.0),
            replicas: plan.replicas.iter().map(Replica::new).collect(),
            removed_replicas: Vec::new(),
            order_restored: partition.restore == Some(Ok(())),
            unrestored_order: None,
            groups_beyond_end: Vec::new(),
            usable: None,
            in_sync: None,
            min_isr: None,
            open_transactions: Vec::new(),
            commands: Vec::new(),
            restore_commands: Vec::new(),
            notes: Vec::new(),
        };
        (row.result, row.leader) = match &partition.outcome {
            RecoveryOutcome::Pending if !dry_run => (RowResult::Pending, None),
            RecoveryOutcome::Pending if election.is_some() => (RowResult::Recovered, None),
            RecoveryOutcome::Pending => (RowResult::HasLeader, None),
            RecoveryOutcome::Recovered(leader) => (RowResult::Recovered, Some(leader.0)),
            RecoveryOutcome::HasLeader(leader) => (RowResult::HasLeader, Some(leader.0)),
            RecoveryOutcome::OtherLeader(leader) => {
                row.detail = Some(format!(
                    "broker {leader} won instead of the planned replica"
                ));
                row.advice = "the other replicas truncate their logs to match it, so check what \
                              was lost; 'klamm history' shows the cause of the election";
                (RowResult::OtherLeader, Some(leader.0))
            }
            RecoveryOutcome::Skipped(obstacle) => {
                (row.reason, row.detail) = (Some(obstacle.name()), Some(obstacle.to_string()));
                row.advice = advice(obstacle, &plan.replicas);
                (RowResult::Skipped, None)
            }
            RecoveryOutcome::Failed(error) => {
                row.explain("", error);
                (RowResult::Failed, None)
            }
            _ => {
                row.detail = Some("no broker has confirmed that it leads".to_owned());
                row.advice = "run 'klamm check', then repeat this command";
                (RowResult::Unknown, None)
            }
        };
        if let Some(Err(error)) = &partition.restore {
            row.explain("failed to restore the replica order: ", error);
        }
        if let Some(order) = election.and_then(|election| election.order.as_ref())
            && row.result == RowResult::Recovered
        {
            let brokers = plan.replicas.iter().map(|replica| replica.broker);
            let removed = brokers.filter(|broker| !order.contains(broker));
            row.removed_replicas = removed.map(|broker| broker.0).collect();
        }
        row
    }

    fn add_aftermath(&mut self, state: &PartitionAftermath) {
        (self.in_sync, self.min_isr) = (Some(state.in_sync), state.min_isr);
        self.open_transactions = state.open_transactions.iter().map(|it| it.0).collect();
        let groups = state.groups.iter().map(|(group, offset)| Group {
            group: group.to_string(),
            committed_offset: offset.0,
        });
        self.groups_beyond_end = groups.collect();
    }

    fn explain(&mut self, prefix: &str, error: &PartitionError) {
        (self.reason, self.detail) = (error.code.name(), Some(format!("{prefix}{error}")));
        self.advice = match error.code {
            ErrorCode::INVALID_REPLICA_ASSIGNMENT => {
                "Kafka rejects replica lists with an unregistered or cordoned broker. Start or \
                 uncordon that broker, or lower the replication factor with --remove-replica"
            }
            _ => "run 'klamm check', then repeat this command",
        };
    }

    pub(super) fn is_offline(&self, dry_run: bool) -> bool {
        match self.result {
            RowResult::Recovered => dry_run,
            result => matches!(result, RowResult::Skipped | RowResult::Failed),
        }
    }

    /// The replica that klamm elects.
    pub(super) fn chosen(&self) -> Option<&Replica> {
        self.replicas
            .iter()
            .find(|it| Some(it.broker) == self.choice)
    }

    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }
}

impl RowResult {
    pub(super) fn has_leader(self) -> bool {
        self.is_success() || self == Self::OtherLeader
    }

    pub(super) fn is_success(self) -> bool {
        matches!(self, Self::Recovered | Self::HasLeader)
    }
}

impl From<RowResult> for &str {
    fn from(result: RowResult) -> Self {
        match result {
            RowResult::Recovered => "recovered",
            RowResult::HasLeader => "has_leader",
            RowResult::OtherLeader => "other_leader",
            RowResult::Skipped => "skipped",
            RowResult::Failed => "failed",
            RowResult::Unknown => "unknown",
            RowResult::Pending => "pending",
        }
    }
}

impl Replica {
    fn new(replica: &RecoveryReplica) -> Self {
        let position = replica.state.position();
        Self {
            broker: replica.broker.0,
            state: replica.state.name(),
            error: match &replica.state {
                ReplicaState::Unreadable(reason) => Some(reason.clone()),
                _ => None,
            },
            clean_candidate: replica.is_clean_candidate,
            last_known_leader: replica.is_last_known_leader,
            last_epoch: position.and_then(|it| Some(it.last_epoch?.0)),
            end_offset: position.map(|it| it.end.0),
            discards: replica.discards,
            may_be_running: replica.unverified_stop.is_some(),
        }
    }
}

fn advice(obstacle: &RecoveryObstacle, replicas: &[RecoveryReplica]) -> &'static str {
    let cause = match obstacle {
        RecoveryObstacle::Unreadable { broker, .. } => replicas
            .iter()
            .find(|replica| replica.broker == *broker)
            .and_then(|replica| replica.unread_cause),
        _ => None,
    };

    match obstacle {
        RecoveryObstacle::NoLiveReplica => {
            "start its brokers in the numbered order, or repair its disk. If every replica is lost, \
             first bring back all other offline partitions that still have a replica, because \
             Kafka can elect an empty one for them too. Only then start a broker with an empty \
             disk, recover this partition without records, and reset its groups to offset 0:"
        }
        RecoveryObstacle::Starting(_) => {
            "repeat this command with --wait, or choose among the other replicas with --to"
        }
        RecoveryObstacle::MayBeStarting(_) => {
            "check the controllers with 'klamm check', and repeat this command. To give up the \
             records of each named broker instead, make sure that it has stopped, and confirm that \
             with --force-broker"
        }
        RecoveryObstacle::Unreadable { .. } if cause == Some(UnreadCause::Throttled) => {
            "raise this user's quota with kafka-configs.sh, run as another user, or repeat this \
             command with a longer --timeout"
        }
        RecoveryObstacle::Unreadable { .. } if cause == Some(UnreadCause::Isolated) => {
            "restore that broker's connection to the controllers, and repeat this command with \
             --wait. To give up its records instead, stop the broker first, because it may still \
             acknowledge writes"
        }
        RecoveryObstacle::Unreadable { .. } if cause == Some(UnreadCause::Paused) => {
            "that broker is running, and may have the best log. Resume or restart it, and repeat \
             this command with --wait. To give up its records instead, stop it first, or \
             choose among the other replicas with --to"
        }
        RecoveryObstacle::Unreadable { .. } if cause == Some(UnreadCause::Denied) => GRANT_READ,
        RecoveryObstacle::Unreadable { .. } => {
            "klamm must reach a working broker. Fix that and repeat this command with --wait, or \
             choose among the other replicas with --to"
        }
        RecoveryObstacle::UnverifiedStop(_) => {
            "reconnect that broker to the controllers if you can. Otherwise make sure that its \
             process has stopped or its host is off, and confirm that with --force-broker"
        }
        RecoveryObstacle::NotALiveReplica(_) => {
            "start that broker if it hosts a replica, or pass another one to --to"
        }
        RecoveryObstacle::Overruled(_) => {
            "to keep the better log, stop that broker and repeat this command; klamm's controller \
             may also be about to elect that log. --to accepts the worse log, and loses the \
             offsets under DISCARDS"
        }
        RecoveryObstacle::ShuttingDown(_) => {
            "repeat this command. If that broker is shutting down, restart it instead, which keeps \
             every committed record"
        }
        RecoveryObstacle::Reassigning => {
            "replace the reassignment with one that lists the best replica first, and repeat this \
             command; or accept Kafka's choice with --to"
        }
        _ => "repeat this command to review the new plan",
    }
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

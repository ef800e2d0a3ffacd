//! Checks that a command which exits with 0 has reached its goal, or has printed what is missing.
//!
//! A command does not answer for a partition that Kafka or another command has changed during its
//! run, because that change may have followed its last read.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;
use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use super::failure::{Breach, Verb};
use super::model::{
    Change, Model, OBSERVATION_TIME, Placement, ProcessId, Transcript, count_check, emptied_broker,
    lacks_share, returned_broker,
};
use super::script::Command;
use crate::cluster::{Cluster, Partition};

/// A restored broker may exceed its earlier count by this percentage, plus one.
const TOLERATED_PERCENT: usize = 10;

/// A breach, and the end of a sentence that begins with the command.
type Finding = Option<(Breach, String)>;

/// The cluster after a successful command.
struct Outcome<'a> {
    model: &'a Model,
    cluster: &'a Cluster,
    id: ProcessId,
    transcript: &'a Transcript,
    /// The partitions that Kafka or another command has changed during the run.
    contested: BTreeSet<Place>,
}

impl Model {
    pub(super) fn check_goal(
        &mut self,
        cluster: &mut Cluster,
        id: ProcessId,
        transcript: &Transcript,
    ) {
        count_check(cluster, "goal");
        let outcome = Outcome {
            model: self,
            cluster,
            id,
            transcript,
            contested: self.changes_beside(id).map(|change| change.place).collect(),
        };

        let findings = match self.processes[id].command {
            Command::Drain(broker, _) => vec![outcome.find_leadership(broker)],
            Command::Restore(broker, _) => vec![
                outcome.find_omitted_election(broker),
                outcome.find_missing_share(broker),
            ],
            Command::DrainHook(broker) => vec![outcome.find_unfinished_handover(broker)],
            Command::RestoreHook(broker) if outcome.may_have_stopped_drained(broker) => Vec::new(),
            Command::RestoreHook(broker) => vec![outcome.find_omitted_election(broker)],
            Command::Timer => vec![outcome.find_unelected(|place, _| !outcome.is_skipped(place))],
            Command::Balance => vec![outcome.find_imbalance()],
            Command::Transfer { partition, .. } => vec![outcome.find_untransferred(partition)],
            Command::Roll(broker, _) => vec![
                outcome.find_omitted_restart(broker),
                outcome.find_unreturned(broker),
            ],
            Command::Execute(_) => vec![outcome.find_missed_target()],
        };
        for finding in findings {
            self.judge(cluster, id, finding);
        }
    }

    /// Checks that the restores which end with process `id` have not overloaded their broker. While
    /// one of them still runs, or if one has failed, the broker may have a surplus.
    pub(super) fn check_load(&mut self, cluster: &mut Cluster, id: ProcessId) {
        let Some(broker) = returned_broker(self.processes[id].command) else {
            return;
        };
        let mut restores: Vec<_> = self
            .processes_beside(id)
            .filter(|(_, process)| returned_broker(process.command) == Some(broker))
            .map(|(other, _)| other)
            .collect();
        restores.push(id);

        let ends = restores.iter().map(|&other| self.processes[other].end);
        let Some(ends) = ends.collect::<Option<Vec<_>>>() else {
            return;
        };

        let count = self.count_own(broker);
        let total = self.count_preferred(broker);
        let most = self.most_preferred.entry(broker).or_default();
        let had = std::mem::replace(most, total.max(*most));
        let due = had.max(self.even_share(broker).ceil() as usize);

        restores.retain(|&other| {
            let mut changes = self.changes.iter();
            changes.any(|change| change.author == Some(other) && change.promoted() == Some(broker))
        });
        if restores.is_empty() || !ends.iter().all(|end| end.has_succeeded) {
            return;
        }

        count_check(cluster, "load");
        if count <= due + due * TOLERATED_PERCENT / 100 + 1 {
            return;
        }

        let kind = match restores[..] {
            [only] => (self.processes[only].command.into(), Breach::Overloads),
            _ => (Verb::Restore, Breach::OverloadsTogether),
        };
        let detail = format!("broker {broker} is preferred for {count} partitions, and had {had}");
        self.fail(cluster, kind, detail);
    }

    /// Counts the partitions that prefer `broker`, except those that it holds for a drained or
    /// refused broker. The restore of that broker takes those back.
    fn count_own(&self, broker: BrokerId) -> usize {
        let is_borrowed = |place| {
            let history = self.changes.iter().rev();
            let promotions =
                history.filter(|change| change.place == place && change.promoted().is_some());

            let last = promotions.clone().next();
            let command = last.and_then(|change| self.command_of(change));
            let drained = command.and_then(emptied_broker);

            // If a broker is refused during a roll, the roll's drain may be the one that replaces it.
            let is_suspect = |id: &BrokerId| *id != broker && self.suspects.contains(id);
            let replaces_suspect =
                |change: &Change| change.before.replicas.first().is_some_and(is_suspect);
            drained.is_some_and(|id| id != broker) || promotions.take(2).any(replaces_suspect)
        };

        self.placements
            .iter()
            .filter(|&(&place, now)| now.prefers(broker) && !is_borrowed(place))
            .count()
    }
}

impl Outcome<'_> {
    fn find_leadership(&self, drained: BrokerId) -> Finding {
        let partition = self.find(|_, now| now.leader == Some(drained) || now.prefers(drained))?;
        Some((Breach::LeavesLeader, format!("leaves {partition}")))
    }

    /// A file need not cover the partitions that were created after it.
    fn find_omitted_election(&self, broker: BrokerId) -> Finding {
        self.find_unelected(|place, now| {
            self.model.original.contains(&place) && now.prefers(broker)
        })
    }

    fn find_unelected(&self, is_selected: impl Fn(Place, &Placement) -> bool) -> Finding {
        let partition = self.find(|place, now| {
            let is_elected = now.leader.is_some_and(|leader| now.prefers(leader));
            is_selected(place, now) && !is_elected && !now.is_reassigning
        })?;
        Some((Breach::OmitsElection, format!("leaves {partition}")))
    }

    fn find_missing_share(&self, broker: BrokerId) -> Finding {
        let model = self.model;
        let is_overtaken = model
            .changes_beside(self.id)
            .any(|change| change.before.replicas != change.after.replicas);
        if is_overtaken || self.transcript.left_out.contains(&broker) {
            return None;
        }

        // A command may round the share down, and may limit it to the mean of the brokers.
        let mean = model.placements.len() as f64 / f64::from(self.cluster.spec.brokers);
        let share = model.even_share(broker).min(mean).floor();
        let count = model.count_preferred(broker);
        lacks_share(count, share).then(|| {
            let detail = format!("leaves it preferred for {count} partitions instead of {share}");
            (Breach::LeavesBelowShare, detail)
        })
    }

    fn find_unfinished_handover(&self, broker: BrokerId) -> Finding {
        let found = &self.model.processes[self.id].found;
        let is_own = |place| {
            let before: &Placement = &found[&place];
            before.prefers(broker) && before.leader == Some(broker) && !before.is_reassigning
        };

        if let Some(partition) = self.find(|place, now| is_own(place) && now.leader == Some(broker))
        {
            return Some((Breach::LeavesLeader, format!("leaves {partition}")));
        }
        let partition =
            self.find(|place, now| is_own(place) && now.replicas != found[&place].replicas)?;
        Some((Breach::LeavesWrongList, format!("leaves {partition}")))
    }

    /// The restore hook does nothing if its broker was already drained when it stopped.
    fn may_have_stopped_drained(&self, broker: BrokerId) -> bool {
        let model = self.model;
        let is_drain_hook = |command| command == Command::DrainHook(broker);
        let earlier = &model.processes[..self.id];
        let stop = earlier
            .iter()
            .rposition(|process| is_drain_hook(process.command))
            .unwrap_or(self.id);

        let is_displaced = model.changes_beside(stop).any(|change| {
            let command = model.command_of(change);
            change.displaces(broker) && !command.is_some_and(is_drain_hook)
        });
        is_displaced || model.processes[stop].found_behind.contains(&broker)
    }

    fn find_imbalance(&self) -> Finding {
        let started_at = self.model.processes[self.id].started_at;
        let was_healthy = self.cluster.unhealthy_at + OBSERVATION_TIME < started_at;
        if !was_healthy || !self.contested.is_empty() || self.transcript.omits_topics {
            return None;
        }

        let mut counts = BTreeMap::<BrokerId, usize>::new();
        for leader in self.model.placements.values().filter_map(|now| now.leader) {
            *counts.entry(leader).or_default() += 1;
        }

        let count = |id| counts.get(&id).copied().unwrap_or_default();
        let is_named = |id| self.transcript.left_out.contains(&id);
        let partition = self.find(|_, now| {
            let most = now.leader.map_or(0, count);
            let mut replicas = now.replicas.iter();
            replicas.any(|&id| count(id) + 1 < most && !is_named(id))
        })?;
        let detail = format!("leaves {partition}, and the leader counts {counts:?}");
        Some((Breach::LeavesUneven, detail))
    }

    fn find_untransferred(&self, index: i32) -> Finding {
        let topic = &self.cluster.spec.topics[0].name;
        let partition = self.find(|place, now| {
            let partition = &self.cluster.partitions[&place];
            let is_selected = partition.topic == *topic && partition.index == index;
            is_selected && now.leader != self.transcript.transferee
        })?;
        Some((Breach::OmitsElection, format!("leaves {partition}")))
    }

    /// An earlier run with the same file may have made the restart.
    fn find_omitted_restart(&self, broker: BrokerId) -> Finding {
        let first_run = &self.model.processes[self.first_run()];
        let has_stopped = self.cluster.nodes[broker].unavailable_at >= first_run.started_at;
        (!has_stopped).then(|| (Breach::OmitsRestart, "has not restarted it".to_owned()))
    }

    /// A roll returns the partitions that its broker has led, and was preferred for.
    fn find_unreturned(&self, broker: BrokerId) -> Finding {
        let model = self.model;
        let is_reordered_by_other = model
            .changes_beside(self.id)
            .any(|change| change.author.is_some() && change.promoted() == Some(broker));
        if is_reordered_by_other {
            return None;
        }

        let found = &model.processes[self.id].found;
        let was_own = |place| {
            let before: &Placement = &found[&place];
            before.prefers(broker) && before.leader == Some(broker) && !before.is_reassigning
        };
        if let Some(partition) = self.find(|place, now| was_own(place) && !now.prefers(broker)) {
            return Some((Breach::LeavesWrongList, format!("leaves {partition}")));
        }
        self.find_unelected(|place, _| was_own(place))
    }

    /// Only the replicas are promised, because a drain or a refusal wins over the file's order.
    fn find_missed_target(&self) -> Finding {
        let partition = self.find(|place, now| {
            let partition = &self.cluster.partitions[&place];
            let id = (partition.topic.as_str().into(), partition.index);
            self.transcript.targets.get(&id).is_some_and(|target| {
                let replicas: BTreeSet<_> = now.replicas.iter().collect();
                now.is_reassigning || replicas != target.iter().collect()
            })
        })?;
        Some((Breach::LeavesWrongList, format!("leaves {partition}")))
    }

    fn is_skipped(&self, place: Place) -> bool {
        let partition = &self.cluster.partitions[&place];
        let id = TopicPartition::new(partition.topic.as_str(), partition.index);
        self.transcript.skipped.contains(&id)
    }

    /// Returns the first of the unfinished runs of the same roll that the command continues.
    fn first_run(&self) -> ProcessId {
        let processes = &self.model.processes;
        let own = &processes[self.id];
        let is_same_roll = |&id: &ProcessId| {
            let other = &processes[id];
            matches!(other.command, Command::Roll(..))
                && other.host == own.host
                && returned_broker(other.command) == returned_broker(own.command)
        };

        let earlier = (0..self.id).rev().filter(is_same_roll);
        earlier
            .take_while(|&id| processes[id].end.is_none_or(|end| !end.has_succeeded))
            .last()
            .unwrap_or(self.id)
    }

    /// Returns a partition that `is_wrong`, and for which the command must answer.
    fn find(&self, is_wrong: impl Fn(Place, &Placement) -> bool) -> Option<&Partition> {
        let mut placements = self.model.placements.iter();
        let (place, _) = placements
            .find(|&(place, now)| !self.contested.contains(place) && is_wrong(*place, now))?;
        Some(&self.cluster.partitions[place])
    }
}

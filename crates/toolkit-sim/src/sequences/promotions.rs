//! Checks that no command makes a drained or refused broker a preferred leader.
//!
//! A command must respect a drain if its host has the file, or if the drain began while the command
//! ran. A hook must respect every drain of its own broker. The exceptions are a restore, a transfer,
//! a last resort, and a drain that lands between the command's last read and its request.

use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use super::failure::{Breach, Notice};
use super::model::{
    Cause, Change, Model, OBSERVATION_TIME, OpenDrain, ProcessId, count_check, emptied_broker,
};
use super::script::Command;
use crate::cluster::Cluster;

/// A request that makes a broker the preferred leader of a partition.
#[derive(Clone, Copy)]
struct Promotion {
    author: ProcessId,
    broker: BrokerId,
    place: Place,
    /// The command has seen everything that happened before this time.
    read_at: Duration,
}

impl Model {
    /// Judges a `change` that has not been recorded yet.
    pub(super) fn check_promotion(
        &mut self,
        cluster: &mut Cluster,
        change: &Change,
        sent_at: Duration,
    ) {
        let (Some(author), Some(broker)) = (change.author, change.promoted()) else {
            return;
        };
        let promotion = Promotion {
            author,
            broker,
            place: change.place,
            read_at: sent_at.saturating_sub(OBSERVATION_TIME),
        };
        if self.is_restore_or_transfer(promotion) {
            return;
        }
        count_check(cluster, "promotion");

        // The latest drain describes the failure best.
        let mut drains = self.open_drains.iter().rev();
        let Some((drain, notice)) =
            drains.find_map(|drain| Some((drain, self.find_notice(drain, promotion)?)))
        else {
            return;
        };
        let Some(alternative) = self.find_alternative(cluster, change, promotion) else {
            return count_check(cluster, "last resort");
        };

        let drainer = &self.processes[drain.author];
        let detail = format!(
            "prefers broker {broker} instead of broker {alternative} in {}, although {} on host \
             {:?} has put it last",
            cluster.partitions[&change.place], drainer.command, drainer.host
        );
        self.judge(cluster, author, Some((Breach::Promotes(notice), detail)));
    }

    /// A roll restores its own drain, and the hooks put back the lists that the drain hook has
    /// changed for an election.
    fn is_restore_or_transfer(&self, promotion: Promotion) -> bool {
        let Promotion { broker, place, .. } = promotion;
        let history = self.changes.iter().rev();
        let mut history = history.filter(|change| change.place == place);
        let process = &self.processes[promotion.author];

        match process.command {
            Command::Restore(..) | Command::Transfer { .. } => true,
            Command::Roll(own, _) if own == broker => {
                // An earlier run of the roll may have made the drain.
                let last = history.find(|change| change.displaces(broker));
                let command = last.and_then(|change| self.command_of(change));
                let found = process.found.get(&place);
                found.is_some_and(|found| found.prefers(broker))
                    || matches!(command, Some(Command::Roll(id, _)) if id == broker)
            }
            Command::DrainHook(own) | Command::RestoreHook(own) if own == broker => {
                let last = history.find(|change| change.moves_back(broker));
                last.and_then(|change| self.command_of(change)) == Some(Command::DrainHook(broker))
            }
            _ => false,
        }
    }

    /// Returns why the author of `promotion` must respect `drain`, if it must.
    fn find_notice(&self, drain: &OpenDrain, promotion: Promotion) -> Option<Notice> {
        let Promotion {
            author,
            broker,
            place,
            read_at,
        } = promotion;
        if drain.broker != broker || drain.author == author {
            return None;
        }

        let process = &self.processes[author];
        let moved_at = self.time_of_move(drain, place).filter(|&at| at < read_at);
        let complete_since = drain.complete_since.filter(|&at| at < read_at);

        if let Command::DrainHook(own) | Command::RestoreHook(own) = process.command
            && own == broker
        {
            let notice = match drain.cause {
                Cause::Drain => Notice::DrainOfOwnBroker,
                Cause::Refusal => Notice::RefusalOfOwnBroker,
            };
            return moved_at.or(complete_since).map(|_| notice);
        }

        // A file no longer counts once its broker has left all the recorded lists.
        let is_recorded = self
            .moves_of(drain)
            .any(|change| self.placements[&change.place].replicas.contains(&broker));
        let drainer = &self.processes[drain.author];
        let has_file = drain.has_default_file
            && is_recorded
            && process.is_operators()
            && process.host == drainer.host;
        if has_file && complete_since.is_some_and(|at| at <= process.started_at) {
            let has_grown = self.placements.len() > drainer.found.len();
            return Some(if has_grown {
                Notice::FileBeforeGrowth
            } else {
                Notice::File
            });
        }

        let first_read_at = process.first_read_at?;
        if moved_at.is_some_and(|at| at > first_read_at) {
            return Some(Notice::ChangedList);
        }
        let began_at = self.moves_of(drain).next()?.at;
        (began_at > first_read_at && complete_since.is_some()).then_some(Notice::OtherLists)
    }

    /// Returns when `drain` moved its broker back in a list, unless it has been promoted there since.
    fn time_of_move(&self, drain: &OpenDrain, place: Place) -> Option<Duration> {
        let history = self.changes.iter().rev();
        history
            .filter(|change| change.place == place)
            .take_while(|change| change.promoted() != Some(drain.broker))
            .find(|change| change.author == Some(drain.author) && change.moves_back(drain.broker))
            .map(|change| change.at)
    }

    fn moves_of(&self, drain: &OpenDrain) -> impl Iterator<Item = &Change> {
        self.changes
            .iter()
            .filter(|change| change.author == Some(drain.author) && change.moves_back(drain.broker))
    }

    /// Returns another replica that has been a good leader for the whole run of the command. Without
    /// one, the promotion is a last resort.
    fn find_alternative(
        &self,
        cluster: &Cluster,
        change: &Change,
        promotion: Promotion,
    ) -> Option<BrokerId> {
        let process = &self.processes[promotion.author];
        let partition = &cluster.partitions[&change.place];
        let emptied = emptied_broker(process.command);

        // A leader that fails its trial returns its partition to the leader that is known to work.
        let leader = change.before.leader;
        if leader.is_some_and(|id| id != promotion.broker && cluster.nodes[id].rejects_writes()) {
            return None;
        }

        let may_be_drained = |id| {
            process.found_behind.contains(&id)
                || self.open_drains.iter().any(|drain| drain.broker == id)
                || self
                    .changes_beside(promotion.author)
                    .any(|change| change.displaces(id))
        };
        let was_available = |id| {
            let replica = partition.replica(id);
            replica.is_some_and(|own| own.unavailable_at + OBSERVATION_TIME < process.started_at)
        };

        let mut others = change.after.replicas[1..].iter().copied();
        others.find(|&id| {
            Some(id) != emptied
                && was_available(id)
                && !may_be_drained(id)
                && !self.suspects.contains(&id)
        })
    }
}

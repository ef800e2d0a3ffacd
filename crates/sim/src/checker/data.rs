//! Checks partition data: acks=all writes, high watermarks and offsets returned to clients.

use std::collections::BTreeMap;

use klamm_metadata::Place;
use klamm_protocol::records::BatchHeader;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};
use klamm_replica::ReplicaError;
use klamm_replica::testing::MemoryLog;

use super::model::State;
use crate::disk::Entry;

/// The checker's record of each partition's acknowledged and committed batches.
#[derive(Debug, Default)]
pub(crate) struct Data {
    partitions: BTreeMap<Place, Partition>,
    /// How many batches were acknowledged.
    pub(crate) acknowledged: u64,
}

#[derive(Debug, Default)]
struct Partition {
    /// Acknowledged batches by base offset, each with the leader epoch in which it was first
    /// acknowledged. Leaders of later epochs must have these batches.
    acknowledged: BTreeMap<Offset, (Entry, LeaderEpoch)>,
    /// Every batch that some replica had below its high watermark.
    committed: Vec<Entry>,
    /// For each replica, how many of its committed batches the checker has already verified.
    seen: BTreeMap<BrokerId, usize>,
    /// The last committed sequence number of each producer id.
    sequences: BTreeMap<i64, i32>,
    /// The high watermark returned to clients, with its leader epoch.
    reported: (LeaderEpoch, Offset),
    /// The first leader epoch whose writes must survive. Earlier writes may have been lost in an
    /// unclean election.
    from_epoch: LeaderEpoch,
    /// Whether a replica lost data while ELR was disabled. This suspends the durability checks
    /// until the next unclean election.
    is_lost: bool,
    /// How often the partition may have lost records, through replica data loss or an unclean
    /// election.
    losses: u32,
    /// The ELR members that a leader left behind because it had not applied a min ISR increase,
    /// each with the number of committed batches that it must still have.
    incomplete: BTreeMap<i32, usize>,
}

impl Partition {
    /// Whether the checker requires the writes of leader epoch `epoch` to survive. Returns false
    /// after a permitted data loss, such as an unclean election in a later epoch.
    fn counts(&self, epoch: LeaderEpoch) -> bool {
        !self.is_lost && epoch >= self.from_epoch
    }

    /// Permits the leaders from `epoch` on to lack all but the first `count` committed batches.
    fn forgive_after(&mut self, count: usize, epoch: LeaderEpoch) {
        self.committed.truncate(count);
        let end = self.committed.last().map_or(Offset(0), |entry| entry.end);
        self.acknowledged.retain(|base, _| *base < end);
        self.reported.1 = self.reported.1.min(end);
        for batches in self.seen.values_mut().chain(self.incomplete.values_mut()) {
            *batches = count.min(*batches);
        }
        self.sequences.clear();
        self.from_epoch = epoch;
        self.losses += 1;
    }

    /// Commits the next batch, checking for sequence gaps and duplicates.
    fn commit(&mut self, batch: &BatchHeader, entry: Entry) -> Result<(), String> {
        self.committed.push(entry);
        let Some(last) = batch.last_sequence() else {
            return Ok(());
        };
        match self.sequences.insert(batch.producer_id, last) {
            Some(before) if batch.base_sequence != before + 1 => Err(format!(
                "{} of producer {} is committed after {before}",
                batch.base_sequence, batch.producer_id
            )),
            _ => Ok(()),
        }
    }
}

impl Data {
    /// Checks a leader's acknowledgement of an `acks=all` batch. `copies` is the number of replicas
    /// that have the batch.
    pub(crate) fn acknowledges(
        &mut self,
        place: Place,
        by: LeaderEpoch,
        (base, entry): (Offset, Entry),
        (copies, min_isr): (usize, usize),
    ) -> Result<(), String> {
        self.acknowledged += 1;
        let partition = self.partitions.entry(place).or_default();
        if !partition.counts(by) {
            return Ok(());
        }
        if copies < min_isr {
            return Err(format!(
                "{place}: offset {base} is acknowledged in epoch {by} with {copies} copies"
            ));
        }
        let (known, _) = *partition.acknowledged.entry(base).or_insert((entry, by));
        match known == entry {
            true => Ok(()),
            false => Err(format!(
                "{place}: offset {base} is acknowledged as {known:?} and as {entry:?}"
            )),
        }
    }

    /// Checks that records below the high watermark match across replicas and never change.
    pub(crate) fn committed(
        &mut self,
        place: Place,
        (broker, epoch): (BrokerId, LeaderEpoch),
        log: &MemoryLog,
        to: Offset,
    ) -> Result<(), String> {
        let partition = self.partitions.entry(place).or_default();
        if !partition.counts(epoch) {
            return Ok(());
        }
        let seen = partition.seen.get(&broker).copied().unwrap_or(0);
        let count = log.count_before(to).max(seen);
        for (at, batch) in log.batches().iter().enumerate().take(count).skip(seen) {
            let has = Entry::of(batch);
            match partition.committed.get(at) {
                Some(known) if *known == has => {}
                Some(known) => {
                    return Err(format!(
                        "{place}: below its high watermark {to}, {broker} has {has:?} where \
                         {known:?} is committed"
                    ));
                }
                None => {
                    let done = partition.commit(batch.header(), has);
                    done.map_err(|what| format!("{place}: {what}"))?;
                }
            }
        }
        partition.seen.insert(broker, count);
        Ok(())
    }

    /// Checks that a replica's log truncation removed no batch below its high watermark. `left` is
    /// the number of batches that remain.
    pub(crate) fn cut(
        &mut self,
        place: Place,
        (broker, epoch): (BrokerId, LeaderEpoch),
        left: usize,
    ) -> Result<(), String> {
        let Some(partition) = self.partitions.get_mut(&place) else {
            return Ok(());
        };
        let counts = partition.counts(epoch);
        let Some(seen) = partition.seen.get_mut(&broker) else {
            return Ok(());
        };
        let before = std::mem::replace(seen, left.min(*seen));
        match counts && before > left {
            true => Err(format!(
                "{place}: {broker} keeps {left} of {before} committed batches in epoch {epoch}"
            )),
            false => Ok(()),
        }
    }

    /// Records that a replica was created or reopened, so that its log is verified from the start.
    pub(crate) fn opened(&mut self, place: Place, broker: BrokerId) {
        let partition = self.partitions.entry(place).or_default();
        partition.seen.remove(&broker);
    }

    /// The partition's high watermark that was last returned to a client. Returns 0 if the records
    /// of leader epoch `epoch` are allowed to be lost, as after an unclean election.
    pub(crate) fn reported_high_watermark(&self, place: Place, epoch: LeaderEpoch) -> Offset {
        let partition = self.partitions.get(&place);
        let partition = partition.filter(|partition| partition.counts(epoch));
        partition.map_or(Offset(0), |partition| partition.reported.1)
    }

    /// Checks that the high watermark visible to clients never decreases.
    pub(crate) fn tells(
        &mut self,
        place: Place,
        by: (BrokerId, LeaderEpoch),
        log: &MemoryLog,
        end: Offset,
        refused: Option<ReplicaError>,
    ) -> Result<(), String> {
        self.committed(place, by, log, end)?;
        let partition = self.partitions.entry(place).or_default();
        let (broker, epoch) = by;
        let (last_epoch, last_end) = partition.reported;
        if !partition.counts(epoch) || epoch < last_epoch {
            return Ok(());
        }
        partition.reported = (epoch, end);
        match refused {
            None if end >= last_end => Ok(()),
            refused => Err(format!(
                "{place}: the readable log ends at {end} with {broker} in epoch {epoch}, and \
                 ended at {last_end} in {last_epoch}: {refused:?}"
            )),
        }
    }

    /// Records an unclean election, which is allowed to lose data. The checker forgets the
    /// partition's history and ignores leader epochs before `epoch`.
    pub(crate) fn forgive(&mut self, place: Place, epoch: LeaderEpoch) {
        let partition = self.partitions.entry(place).or_default();
        *partition = Partition {
            from_epoch: epoch,
            losses: partition.losses + 1,
            ..Partition::default()
        };
    }

    /// Records that the leader of `epoch` is about to commit records without the given replicas,
    /// although the controller considers them complete.
    pub(crate) fn leave_behind(
        &mut self,
        place: Place,
        epoch: LeaderEpoch,
        replicas: impl IntoIterator<Item = i32>,
    ) {
        let partition = self.partitions.entry(place).or_default();
        if partition.counts(epoch) {
            let count = partition.committed.len();
            for id in replicas {
                partition.incomplete.entry(id).or_insert(count);
            }
        }
    }

    /// Returns whether the partition's leader was [left behind](Self::leave_behind), and if so,
    /// permits the loss of the records that were committed without it.
    pub(crate) fn forgive_incomplete_leader(&mut self, place: Place, state: &State) -> bool {
        let partition = self.partitions.entry(place).or_default();
        let count = partition.incomplete.remove(&state.leader);
        partition.incomplete.retain(|id, _| state.elr.contains(id));
        if let Some(count) = count {
            partition.forgive_after(count, LeaderEpoch(state.leader_epoch));
        }
        count.is_some()
    }

    /// Records that a partition lost data in a way that replication cannot prevent. This suspends
    /// the partition's durability checks.
    pub(crate) fn lost(&mut self, place: Place) {
        let partition = self.partitions.entry(place).or_default();
        partition.is_lost = true;
        partition.losses += 1;
    }

    /// Whether an unclean election has superseded the leader of `epoch`.
    pub(crate) fn is_superseded(&self, place: Place, epoch: LeaderEpoch) -> bool {
        let partition = self.partitions.get(&place);
        partition.is_some_and(|partition| epoch < partition.from_epoch)
    }

    /// How often records of a partition may have been lost.
    pub(crate) fn losses(&self, place: Place) -> u32 {
        let partition = self.partitions.get(&place);
        partition.map_or(0, |partition| partition.losses)
    }

    /// Checks that `log`, which belongs to the leader or another ISR member, has every batch that
    /// was acknowledged in leader epoch `epoch` or earlier.
    pub(crate) fn check(
        &self,
        place: Place,
        epoch: LeaderEpoch,
        log: &MemoryLog,
    ) -> Result<(), String> {
        let Some(partition) = self.partitions.get(&place) else {
            return Ok(());
        };
        if !partition.counts(epoch) {
            return Ok(());
        }
        let must = partition.acknowledged.values();
        let mut must = must.filter(|(_, by)| *by <= epoch).map(|(entry, _)| *entry);
        let has = |end| log.batch_before(end).map(Entry::of);
        match must.find(|entry| has(entry.end) != Some(*entry)) {
            None => Ok(()),
            Some(entry) => Err(format!(
                "{place}: an ISR member in epoch {epoch} has no acknowledged {entry:?}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::Uuid;

    use super::*;
    use crate::checker::place;

    /// Leader 1 commits offset 0, leaves replica 2 behind, and commits offset 1. Returns the offsets
    /// that must survive after the given changes of the leader and the ELR.
    fn required_after(changes: &[(i32, &[i32])]) -> Vec<i64> {
        let (mut data, place) = (Data::default(), place(Uuid::from_bytes([1; 16]), 0));
        let epoch = LeaderEpoch(0);
        for base in [0, 1] {
            let end = Offset(base + 1);
            let entry = Entry { end, epoch, crc: 0 };
            data.acknowledges(place, epoch, (Offset(base), entry), (1, 1))
                .unwrap();
            data.partitions
                .get_mut(&place)
                .unwrap()
                .committed
                .push(entry);
            data.leave_behind(place, epoch, [2]);
        }
        for &(leader, elr) in changes {
            let state = State {
                leader,
                leader_epoch: 1,
                elr: elr.to_vec(),
                ..State::default()
            };
            data.forgive_incomplete_leader(place, &state);
        }
        let empty_log = data.check(place, LeaderEpoch(1), &MemoryLog::default());
        assert!(empty_log.is_err(), "the checks must stay enabled");
        Vec::from_iter(data.partitions[&place].acknowledged.keys().map(|it| it.0))
    }

    #[test]
    fn incomplete_leader_may_lack_only_later_records() {
        assert_eq!(required_after(&[(-1, &[1, 2]), (2, &[1])]), [0]);
    }

    #[test]
    fn complete_leader_must_have_every_record() {
        assert_eq!(required_after(&[(-1, &[1, 2]), (1, &[2])]), [0, 1]);
        // Replica 2 has rejoined the ISR before its election.
        assert_eq!(required_after(&[(1, &[]), (2, &[1])]), [0, 1]);
    }
}

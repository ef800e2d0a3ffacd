//! Follower and consumer fetches.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{BrokerEpoch, Place};
use klamm_protocol::{BrokerId, EpochEnd, LeaderEpoch, Offset};
use klamm_replica::{
    Fetch, FetchPosition, Fetched, Isolation, Reader, Replica, ReplicaError, RoleKind,
};

use crate::cluster::Cluster;
use crate::cluster::mail::{Answered, Mail};
use crate::plan::Flaw;

/// How many batches of a partition a follower gets at a time.
const MAX_BATCHES: usize = 8;
/// The timeout of a follower fetch.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);

impl Cluster {
    /// Sends a broker's follower fetches to the leaders of its partitions.
    pub(super) fn fetch_all(&mut self, id: BrokerId) {
        let now = self.now;
        let stops = self.broker_plan().flaw == Some(Flaw::StopsFetching);
        let generation = self.nodes[&id].generation;
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        let mut wanted: BTreeMap<BrokerId, Vec<(Place, Fetch)>> = BTreeMap::new();
        for (place, hosted) in &broker.replicas {
            let running = hosted.running.as_ref();
            if let Some(fetch) = running.and_then(|running| running.replica.next_fetch())
                && !(stops && place.index.0 == 0)
            {
                wanted
                    .entry(fetch.leader)
                    .or_default()
                    .push((*place, fetch));
            }
        }
        let broker_epoch = broker.run.epoch.unwrap_or(-1);
        let fetching = &mut broker.run.fetching;
        wanted.retain(|to, _| fetching.get(to).is_none_or(|until| *until <= now));
        fetching.extend(wanted.keys().map(|to| (*to, now + FETCH_TIMEOUT)));
        for (to, partitions) in wanted {
            let fetch = Mail::Fetch {
                to,
                from: id,
                generation,
                broker_epoch,
                partitions,
            };
            self.post(id, to, fetch);
        }
    }

    /// Handles a follower's fetch request on the leader.
    pub(in crate::cluster) fn fetch_asked(
        &mut self,
        id: BrokerId,
        (from, generation, broker_epoch): (BrokerId, u64, i64),
        partitions: Vec<(Place, Fetch)>,
    ) {
        let flaw = self.broker_plan().flaw;
        let epoch = Some(BrokerEpoch(broker_epoch));
        let reader = Reader::Replica { id: from, epoch };
        let mut answers = Vec::new();
        for (place, asked) in partitions {
            let mut seen = asked;
            if flaw == Some(Flaw::HidesDivergence) {
                seen.last_fetched_epoch = None;
            }
            let mut answer = self.with_replica(id, place, |log, replica, now, brokers| {
                log.answer(replica, (&seen, reader), MAX_BATCHES, now, brokers)
            });
            if let Some(answer) = &mut answer
                && let Some(epoch) = asked.last_fetched_epoch
                && flaw == Some(Flaw::SaysAllDiverges)
                && self.rng.u8(..) == 0
            {
                let end = Offset(0);
                answer.diverging = Some(EpochEnd { epoch, end });
            }
            answers.extend(answer.map(|answer| Answered {
                place,
                asked,
                answer,
            }));
        }
        if !self.is_up(id) {
            return;
        }
        self.ask_for_isrs(id);
        let mail = Mail::Fetched {
            to: from,
            generation,
            from: id,
            partitions: answers,
        };
        self.post(id, from, mail);
    }

    /// Handles a fetch response.
    pub(in crate::cluster) fn handle_fetch_response(
        &mut self,
        id: BrokerId,
        from: BrokerId,
        partitions: Vec<Answered>,
    ) {
        if self.is_data_disk_stalled(id) {
            return;
        }
        self.note_fetch(id, from);
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.run.fetching.remove(&from);
        }
        for answered in partitions {
            let done = self.take(id, answered);
            self.fail_with(done);
        }
    }

    fn take(&mut self, id: BrokerId, answered: Answered) -> Result<(), String> {
        let Answered {
            place,
            asked,
            answer,
        } = answered;
        let refuses = |error| format!("{place}: {id} refuses what {} sends: {error}", asked.leader);
        let fetched = self.with_replica(id, place, |_, replica, _, _| {
            replica.fetched(&asked, answer)
        });
        let Some(fetched) = fetched.transpose().map_err(refuses)? else {
            return Ok(());
        };
        match fetched {
            Fetched::Append(replication) => {
                let written = self.with_replica(id, place, |log, replica, _, _| {
                    log.replicate(replica, replication)
                });
                written.transpose().map_err(refuses)?;
                self.sometimes_flush(id, place);
            }
            // All logs start at 0, so a diverging follower always gets a diverging epoch.
            Fetched::AskOffsets => {
                return Err(format!(
                    "{place}: follower {id} fetched out of range: {asked:?}"
                ));
            }
            // The next round retries the fetch if needed.
            Fetched::Stale
            | Fetched::NoRecords
            | Fetched::Cut { .. }
            | Fetched::Retry(_)
            | Fetched::AwaitMetadata => {}
        }
        Ok(())
    }

    /// Simulates a consumer's read on broker `id`. The consumer requests the partition's latest
    /// offset, and then fetches from its current position.
    pub(in crate::cluster) fn read_asked(
        &mut self,
        id: BrokerId,
        place: Place,
        epoch: LeaderEpoch,
    ) {
        let hastes = self.broker_plan().flaw == Some(Flaw::TellsOffsetsEarly);
        let isolation = Isolation::ReadUncommitted;
        let latest = |replica: &Replica| match hastes && replica.role() == RoleKind::Leader {
            true => Ok(replica.log().high_watermark()),
            false => replica.latest_offset(Some(isolation), Some(epoch)),
        };
        let reported = self.truth.data.reported_high_watermark(place, epoch);
        let Some((hosted, _)) = self.brokers.get_mut(&id).and_then(|b| b.online(place)) else {
            return;
        };
        let Some(running) = &hosted.running else {
            return;
        };
        let replica = &running.replica;
        let Ok(end) = latest(replica) else {
            return;
        };
        let position = FetchPosition {
            current_leader_epoch: Some(epoch),
            offset: reported,
            last_fetched_epoch: None,
            log_start: reported,
        };
        let reader = Reader::Consumer {
            isolation,
            any_replica: false,
        };
        let data = &mut self.truth.data;
        let done = match replica.read(&position, reader) {
            Err(error @ ReplicaError::OffsetOutOfRange { .. }) => Err(error),
            _ => Ok(()),
        };
        let done = data.tells(place, (id, epoch), &hosted.log, end, done.err());
        self.report.reads += 1;
        self.fail_with(done);
    }
}

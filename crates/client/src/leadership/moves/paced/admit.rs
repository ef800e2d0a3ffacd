//! Applies the [admission](crate::leadership::admission) to the new leaders of a run.
//!
//! A wave is elected only if each of its new leaders has passed the screening, and is in
//! [`Terms::admitted`]. A broker gets there through the caller, [`admit_proven`] or
//! [`PacedRun::admit`]. The successor of a failed leader is only screened.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Effect, Obstacle};
use tokio::time::Instant;

use super::trial::TrialRun;
use super::{PacedRun, PacedWork, name_of};
use crate::leadership::admission::standing::doubtful_leaders;
use crate::leadership::admission::{
    Candidate, Doubt, MAX_GAP, Terms, TrafficWatch, admit, admit_forced, is_in_outage,
};
use crate::leadership::moves::screening::{is_screened, ruled_out, screen_changes};
use crate::leadership::{Admission, Deferral, Event, LeadershipError};
use crate::{BrokerId, TopicPartition};

/// The time after which the partitions of a broker count as idle, unless one has a recent record.
const MIN_SILENCE: Duration = Duration::from_secs(2);

/// The duration of a screening after which the view is too old for a wave.
const MAX_SCREENING_TIME: Duration = Duration::from_secs(2);

/// The changes that elect one broker.
pub(super) type Elections<'c, C> = BTreeMap<TopicPartition, &'c C>;

/// Admits the brokers that need no trial. This must use the first view, because later ones show
/// leaderships that this run has granted without a trial.
pub(super) async fn admit_proven<W: PacedWork>(
    work: &mut W,
    changes: &[&W::Change],
    terms: &mut Terms,
    traffic: &mut BTreeMap<BrokerId, TrafficWatch>,
) {
    let mut proven = work.view().proven_leaders(|_, _| true);
    proven.retain(|id| !terms.admitted.contains(id) && !terms.failed.contains(id));
    proven.retain(|&id| !terms.unproven.contains(&id) && !is_refused(work, id));

    let mut incoming = BTreeMap::<_, Vec<_>>::new();
    for change in changes {
        if work.must_wait(change)
            && let Some(broker) = work.new_leader(change)
            && proven.contains(&broker)
        {
            incoming
                .entry(broker)
                .or_default()
                .push(name_of::<W>(change));
        }
    }

    incoming.retain(|id, _| !terms.forced.contains(id));
    let policy = terms.policy.as_ref();
    let doubtful = doubtful_leaders(work.admin(), work.view(), incoming, traffic, policy).await;
    terms.admitted.extend(&proven - &doubtful);
}

impl<'c, W: PacedWork, N: FnMut(Event)> PacedRun<'_, 'c, W, N> {
    /// Screens the new leaders of the wave, each for all partitions that it is still to receive.
    /// Returns whether the wave can proceed on the present view.
    pub(super) async fn screen_wave(&mut self) -> Result<bool, LeadershipError> {
        let mut brokers: BTreeSet<_> = self
            .queue
            .wave()
            .iter()
            .filter_map(|change| screened_leader(self.work, change))
            .collect();
        brokers.retain(|&id| !is_refused(self.work, id));
        self.watch_traffic();

        let Some(policy) = &self.terms.policy else {
            return Ok(true);
        };

        // A change that is blocked now is screened once its replica can be elected.
        let mut unscreened = Vec::new();
        for &change in self.queue.all() {
            if let Some(broker) = screened_leader(self.work, change)
                && brokers.contains(&broker)
                && self.terms.screened.insert((broker, name_of::<W>(change)))
            {
                unscreened.push(change);
            }
        }
        if unscreened.is_empty() {
            return Ok(true);
        }

        // The successor of a failed leader must not wait.
        let retries = self.replaces_working_leaders().then_some(&mut self.retries);
        let notify = &mut self.notify;
        let started = Instant::now();
        let screening =
            screen_changes(self.work, policy, retries, &brokers, &unscreened, notify).await?;
        if screening.must_repeat {
            self.terms.screened.clear();
        } else if screening.objections.is_empty() {
            return Ok(started.elapsed() < MAX_SCREENING_TIME);
        }

        // A broker with gaps still receives its other partitions, and only those may have its trial.
        for (broker, objection) in &screening.objections {
            self.traffic.remove(broker);
            if !objection.is_admitted() {
                self.terms.admitted.remove(broker);
            }
        }
        self.queue.skip(self.work, |work, change| {
            ruled_out(work, &screening.objections, change)
        });
        for &broker in screening.objections.keys() {
            self.work.demote(broker).await;
        }
        Ok(false)
    }

    /// Adds to the excused replicas. The view must be that of the latest screening.
    pub(super) fn note_outages(&mut self) {
        let screened = self.terms.screened.iter();
        let excused = screened.filter(|(_, name)| is_in_outage(self.work.view(), name));
        self.excused.extend(excused.cloned());
    }

    /// Lets the excused replicas be screened again if their partition now has a working leader, as
    /// after a failover.
    pub(super) fn forget_ended_outages(&mut self) {
        let has_ended = |(_, name): &(_, TopicPartition)| !is_in_outage(self.work.view(), name);
        for replica in self.excused.extract_if(.., has_ended) {
            self.terms.screened.remove(&replica);
        }
    }

    /// Returns a broker that the wave would elect, and that has not been admitted.
    pub(super) fn find_untested(&self) -> Option<BrokerId> {
        self.queue
            .wave()
            .iter()
            .filter_map(|change| electable_leader(self.work, change))
            .find(|id| !self.terms.admitted.contains(id))
    }

    /// Decides whether `broker` may receive its partitions, and removes the changes that this has
    /// made or ruled out from the queue. If its trial does not take place, it remains untested.
    pub(super) async fn admit(&mut self, broker: BrokerId) -> Result<(), LeadershipError> {
        if is_refused(self.work, broker) {
            self.skip_refused(broker);
            self.work.demote(broker).await;
            return Ok(());
        }

        // Otherwise, a broker that has just become unreachable would be admitted as untested.
        let elected = &self.pacer.elected;
        elected.require_still_reachable(self.work.view(), broker)?;

        // An admission can take long enough for another broker to restart with other settings.
        self.terms.screened.retain(|&(id, _)| id == broker);
        let Some(admission) = self.test(broker).await? else {
            return Ok(());
        };

        // The broker may have restarted, so the second attempt includes its screening.
        if admission.deferral == Some(Deferral::Interrupted) && self.interrupted.insert(broker) {
            self.terms.screened.clear();
            return Ok(());
        }

        self.traffic.remove(&broker);
        let is_admitted = admission.is_admitted();
        admission.merge_into(self.work.admissions());
        if is_admitted {
            self.terms.admitted.insert(broker);
            return Ok(());
        }

        // The other brokers still get their leaderships, so this one's fault must not stop the run.
        self.gate.ignore(broker);
        self.pacer.elected.leaders.remove(&broker);

        self.skip_refused(broker);
        self.work.demote(broker).await;
        Ok(())
    }

    /// Skips the promotions of `broker`, and the reorders that no election needs.
    fn skip_refused(&mut self, broker: BrokerId) {
        self.traffic.remove(&broker);
        self.queue.skip(self.work, |work, change| {
            let reorders_followers = work.effect(change) == Some(Effect::ReordersFollowers);
            let is_skipped = reorders_followers || promotes(work, change, broker);
            is_skipped.then_some(Obstacle::NotAdmitted(broker))
        });
    }

    /// Runs [`admit`] for `broker`.
    async fn test(&mut self, broker: BrokerId) -> Result<Option<Admission>, LeadershipError> {
        let mut untested = self.untested_elections();
        if self.terms.forced.contains(&broker) {
            let partitions = untested[&broker].keys().cloned().collect();
            let policy = self.terms.policy.as_ref();
            let admission = admit_forced(
                self.work.admin(),
                self.work.view(),
                broker,
                partitions,
                policy,
            );
            return Ok(Some(admission.await));
        }

        let elections = untested.remove(&broker).unwrap_or_default();
        let has_failed_before = self.terms.failed.contains(&broker);
        let candidate = Candidate {
            broker,
            traffic: self.traffic.entry(broker).or_default().clone(),
            tests_producers: true,
            partitions: elections.keys().cloned().collect(),
            policy: self.terms.policy.clone(),
            // Idle partitions defer such a broker, so the gaps of a slow producer must not count.
            min_silence: if has_failed_before {
                MAX_GAP
            } else {
                MIN_SILENCE
            },
            idle_test: None,
            doubt: has_failed_before
                .then(|| Doubt::Suspicion("it has failed a trial or a check".to_owned())),
        };

        (self.notify)(Event::Admitting { broker });
        let admin = self.work.admin().clone();
        let mut trial = TrialRun {
            run: self,
            broker,
            elections,
            obstacle: None,
        };
        let admission = admit(&admin, &mut trial, candidate).await;
        let obstacle = trial.obstacle;

        // Remove the provisional refusal that the trial has recorded in case of a cancellation.
        let admissions = self.work.admissions();
        admissions.retain(|known| known.broker != broker || known.is_admitted());

        // Electing only its idle partitions would make the broker look tested.
        if let (Ok(None), Some(obstacle)) = (&admission, obstacle) {
            self.queue.skip(self.work, |work, change| {
                promotes(work, change, broker).then_some(obstacle)
            });
        }
        admission
    }

    /// Returns the open elections of each broker that has not been admitted.
    fn untested_elections(&self) -> BTreeMap<BrokerId, Elections<'c, W::Change>> {
        let mut untested = BTreeMap::<_, Elections<_>>::new();
        for &change in self.queue.all() {
            if let Some(broker) = electable_leader(self.work, change)
                && !self.terms.admitted.contains(&broker)
            {
                let elections = untested.entry(broker).or_default();
                elections.insert(name_of::<W>(change), change);
            }
        }
        untested
    }

    /// The brokers are admitted in turn, but share the time that proves them idle. It begins before
    /// their comparison, so that no write is missed meanwhile.
    fn watch_traffic(&mut self) {
        for (broker, elections) in self.untested_elections() {
            if self.terms.forced.contains(&broker) || is_refused(self.work, broker) {
                continue;
            }

            let names: Vec<_> = elections.into_keys().collect();
            let watch = self.traffic.entry(broker).or_default();
            for name in names
                .iter()
                .filter(|name| self.terms.written.contains(name))
            {
                watch.record_write(name.clone());
            }
            watch.start(self.work.admin(), self.work.view(), broker, names);
        }
    }
}

fn is_refused(work: &mut impl PacedWork, broker: BrokerId) -> bool {
    work.admissions()
        .iter()
        .any(|admission| admission.broker == broker && !admission.is_admitted())
}

fn promotes<W: PacedWork>(work: &W, change: &W::Change, broker: BrokerId) -> bool {
    work.new_leader(change) == Some(broker) && is_screened(work, change)
}

/// Returns the broker with which `change` replaces a working leader, now or after a wait.
pub(super) fn electable_leader<W: PacedWork>(work: &W, change: &W::Change) -> Option<BrokerId> {
    screened_leader(work, change).filter(|_| work.must_wait(change))
}

/// Like [`electable_leader`], but also for the successor of a failed leader, which has no trial.
fn screened_leader<W: PacedWork>(work: &W, change: &W::Change) -> Option<BrokerId> {
    if !is_screened(work, change) || work.is_blocked(change) {
        return None;
    }

    let broker = work.new_leader(change)?;
    let view = work.view();
    let (topic, index) = W::partition(change);
    let partition = view.cluster.partition(&topic, index)?;
    match view.may_lead(&topic, partition, broker) {
        Ok(()) => Some(broker),
        // The gate waits for such an obstacle to disappear.
        Err(obstacle) if obstacle.is_overridable() => Some(broker),
        Err(_) => None,
    }
}

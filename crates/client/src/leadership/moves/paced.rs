//! Paced elections, which keep the stall of applications independent of the number of partitions.
//!
//! A paced run elects in *rounds*, whose size `pacing` decides. It starts the next round only when
//! each new leader serves its partitions.
//!
//! Rounds are grouped into waves, which share one read of the cluster. A plan reorders the replicas
//! of a whole wave just after that read, because a replica list that was sent later could revert
//! another tool's reassignment. A wave ends early if a round shows that the view is outdated.
//!
//! A large move first samples the logs (`quiet`). Written and quiet partitions then have waves and
//! rounds of their own (`schedule`). The quiet ones move while the broker that gains or loses them
//! all leads nothing that applications wait for: last in a drain, and otherwise first.
//!
//! A broker that is not known to work as a leader must first be admitted (`admit`). The caller
//! ends the run with the [`postcondition`].

mod admit;
mod probe;
mod quiet;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Obstacle, Partition, Refusals, Unverified, View};
use klamm_protocol::SmallString;
use tokio::time::{Instant, sleep};

pub(super) use self::admit::skip;
use self::probe::{NOT_LIVE, Probe, probe_leaders};
use self::schedule::Schedule;
use super::batched::Work;
use super::epochs::wait_for_new_epochs;
use super::find;
use super::health::Gate;
use super::pacing::{
    Activity, LeaderChange, MAX_EXTRA_GAP, MIN_GAP, PROBE_DELAY, Pacing, QUIET_ROUND_TIME,
    ROUND_TIME, count,
};
use super::request::{Outcome, elect};
use crate::leadership::admission::{DrainRecord, Terms, TrafficWatch};
use crate::leadership::read::view::{Reading, evidence_timeout, wait_for_followers};
use crate::leadership::{Admission, Event, LeadershipError, postcondition, topic_partition};
use crate::{Admin, BrokerId, ElectionType, MAX_ELECTIONS_PER_REQUEST, TopicPartition};

/// The minimum pause after a small round with a leader that cannot be probed.
const UNVERIFIED_GAP: Duration = Duration::from_millis(100);

/// The maximum number of elections between two reads, unless a single round has more.
const MAX_WAVE: usize = 1_000;

/// Changes that [`run_paced`] can make.
pub(super) trait PacedWork: Work {
    /// Returns the last view. This must not be called before the first read.
    fn view(&self) -> &View;

    fn view_mut(&mut self) -> &mut View;

    /// The decisions of this run, which survive its cancellation.
    fn admissions(&mut self) -> &mut Vec<Admission>;

    /// Records that `change` is not made.
    fn skip(&mut self, change: &Self::Change, obstacle: Obstacle);

    /// Returns the file in which the drain of a failed broker is recorded, if there is one.
    fn drains(&mut self) -> Option<DrainRecord<'_>> {
        None
    }

    /// Returns the refusals that the run's plan records.
    fn refusals(&self) -> Refusals;

    fn save_refusals(&mut self, refusals: Refusals) -> Result<(), LeadershipError>;

    /// Whether the changes take all leadership from some brokers.
    fn is_drain(&self) -> bool {
        false
    }

    /// Whether `change` would be skipped although its new leader may lead.
    fn is_blocked(&self, _change: &Self::Change) -> bool {
        false
    }

    /// Whether the last view shows that `change` replaces a working leader.
    fn must_wait(&self, change: &Self::Change) -> bool;

    /// Whether the last view shows that `change` needs a preferred election.
    fn elects(&self, change: &Self::Change) -> bool;

    /// Returns the broker that `change` elects, unless the user may not describe the partition.
    fn new_leader(&self, change: &Self::Change) -> Option<BrokerId>;

    /// Like [`Work::apply`], but elects through `pacer`. Returns the changes that are still open
    /// because the wave ended early.
    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c Self::Change],
        pacer: &mut Pacer<impl FnMut(Event)>,
    ) -> Result<Vec<&'c Self::Change>, LeadershipError>;
}

/// Like [`run_waves`](super::batched::run_waves), but paces the changes that replace a working
/// leader. The other changes are made first. The view is read even without a health check.
pub(super) async fn run_paced<W: PacedWork>(
    work: &mut W,
    changes: &[&W::Change],
    (batch_size, pause): (NonZeroUsize, Duration),
    mut gate: Gate,
    terms: Terms,
    notify: impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut pacer = Pacer::new(terms, notify);
    let mut remaining = changes.to_vec();
    let mut is_first_read = true;
    loop {
        // This read also follows the last wave, because a leader that answers ListOffsets can
        // still fail to replicate.
        let expected = pacer.choose_wave(work, &mut remaining, batch_size);
        let started = Instant::now();
        let reading = gate
            .read(
                work,
                &remaining[..expected],
                &pacer.leaders,
                &mut pacer.notify,
            )
            .await?;
        if std::mem::take(&mut is_first_read) {
            Box::pin(admit::complete_drains(work, &pacer.terms)).await;
            pacer.admit_proven(work, changes).await;
            let paced = changes.iter().filter(|it| work.must_wait(it));
            pacer.schedule = Schedule::new(paced.count());
        }
        pacer.adapt(&reading, started.elapsed());
        pacer.verify_leaders(&reading.view)?;
        if !gate.checks_health() {
            // Nothing else would keep the next waves from stalling too.
            let is_elected = |name: &SmallString, it: &Partition| {
                (pacer.elected).contains(&TopicPartition::new(name.clone(), it.index))
            };
            postcondition::require_commits(work.admin(), &reading.view, is_elected).await?;
        }
        let mut unread = match reading.is_partial() {
            true => remaining.split_off(expected),
            false => Vec::new(),
        };
        let mut ready = gate
            .admit(work, reading, &mut remaining, &mut pacer.notify)
            .await?;
        if ready.is_empty() {
            remaining.append(&mut unread);
            if !remaining.is_empty() {
                continue;
            }
            return gate.finish(work, &mut pacer.notify).await;
        }
        let size = pacer.choose_wave(work, &mut ready, batch_size);
        remaining = [ready.split_off(size), unread, remaining].concat();
        if !pacer.screen(work, &ready, &mut remaining).await? {
            continue;
        }
        if let Some(broker) = pacer.find_untested(work, &ready) {
            remaining.splice(..0, ready);
            Box::pin(pacer.admit(work, &mut gate, broker, &mut remaining)).await?;
            (pacer.notify)(Event::TrialEnded);
            // The drain of such a broker cannot wait for two more views.
            if remaining.is_empty() && work.admissions().iter().any(|it| it.stranded.is_some()) {
                return Ok(());
            }
            continue;
        }
        let is_paced = work.must_wait(ready[0]);
        if is_paced && pacer.schedule.needs_sample() {
            remaining.splice(..0, ready);
            let open = leader_changes(work, &remaining);
            (pacer.schedule.sample(work.admin(), work.view(), &open)).await;
            // The view is now too old for a wave.
            continue;
        }
        gate.begin::<W>(&ready);
        if is_paced {
            pacer.begin_wave(work, &ready, &remaining);
            let open = work.apply_paced(&ready, &mut pacer).await?;
            remaining.splice(..0, open);
        } else {
            work.apply(&ready).await?;
        }
        if !remaining.is_empty() {
            sleep(pause).await;
        }
    }
}

/// Runs preferred elections in rounds, and reports their progress.
pub(super) struct Pacer<N> {
    notify: N,
    pacing: Pacing,
    schedule: Schedule,
    /// The activity of the current wave's partitions.
    activity: Activity,
    done: usize,
    total: usize,
    /// The brokers that have responded during this run, which rules out a firewall.
    reachable: BTreeSet<BrokerId>,
    /// The brokers that this run has elected.
    leaders: BTreeSet<BrokerId>,
    /// The partitions for which this run has requested a paced election.
    elected: BTreeSet<TopicPartition>,
    terms: Terms,
    /// The new leaders whose comparison still holds.
    screened: BTreeSet<BrokerId>,
    /// The traffic of the brokers that await their admission.
    traffic: BTreeMap<BrokerId, TrafficWatch>,
    /// Whether the last round's request was abandoned.
    has_timed_out: bool,
    /// The durations of the last two reads.
    read_times: [Duration; 2],
    /// The most partitions that a view had.
    cluster_size: usize,
}

impl<N: FnMut(Event)> Pacer<N> {
    fn new(terms: Terms, notify: N) -> Self {
        Self {
            notify,
            pacing: Pacing::ASSUMED,
            schedule: Schedule::new(0),
            activity: Activity::Written,
            done: 0,
            total: 0,
            reachable: BTreeSet::new(),
            leaders: BTreeSet::new(),
            elected: BTreeSet::new(),
            terms,
            screened: BTreeSet::new(),
            traffic: BTreeMap::new(),
            has_timed_out: false,
            read_times: [Duration::ZERO; 2],
            cluster_size: 0,
        }
    }

    /// Elects the preferred leaders that `view` shows for `partitions`. The confirmed leaders and
    /// the missing evidence are recorded in `view` at once, so that they survive a cancellation.
    /// Returns the partitions that must wait for a new view.
    pub(super) async fn elect(
        &mut self,
        admin: &Admin,
        view: &mut View,
        partitions: Vec<TopicPartition>,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<BTreeSet<TopicPartition>, LeadershipError> {
        let mut open = Vec::from_iter(partitions.into_iter().map(|name| LeaderChange {
            from: find(&view.cluster, &name).and_then(|it| it.leader),
            to: preferred_leader(view, &name),
            name,
        }));
        for broker in open.iter().filter_map(|it| it.to) {
            self.require_still_reachable(view, broker)?;
        }
        // Any broker may forward the request, even one that has just hung.
        let timeout = evidence_timeout(admin);
        let client = admin.client.configured(|config| {
            config.request_timeout = config.request_timeout.min(timeout);
        });
        let forwarder = Admin { client };
        let mut needs_view = false;
        while !needs_view && !open.is_empty() {
            let rounds = self.schedule.rounds(self.activity);
            let mut changes = rounds.split_off(self.pacing, &mut open);
            let mut round = Vec::from_iter(changes.iter().map(|it| it.name.clone()));
            round.sort();
            self.elected.extend(round.iter().cloned());
            let (started, requested) = (Instant::now(), round.len());
            // The hung forwarder may be a new leader, so a view must precede the retry. A second
            // timeout in a row is left to the client's retries, so that the run always ends.
            let is_retry = std::mem::take(&mut self.has_timed_out);
            let request = elect(&forwarder, ElectionType::Preferred, &round, false, outcomes);
            tokio::select! {
                biased;
                () = sleep(timeout), if !is_retry => self.has_timed_out = true,
                result = request => result?,
            }
            if self.has_timed_out {
                self.leaders.extend(changes.iter().filter_map(|it| it.to));
                return Ok(open.into_iter().map(|it| it.name).chain(round).collect());
            }
            needs_view = started.elapsed() >= timeout;
            changes.retain(|it| outcomes.get(&it.name) == Some(&Outcome::Changed));
            if !changes.is_empty() {
                needs_view |= self
                    .wait_for_leaders(admin, view, &changes, started, outcomes)
                    .await?;
            }
            let progress = self.schedule.rounds_mut(self.activity);
            progress.record(requested, changes.len(), started.elapsed());
            self.advance(requested);
        }
        Ok(open.into_iter().map(|it| it.name).collect())
    }

    /// Waits until the next round can begin, or fails if a new leader does not serve its partitions.
    /// Returns whether the health check must run first.
    async fn wait_for_leaders(
        &mut self,
        admin: &Admin,
        view: &mut View,
        changes: &[LeaderChange],
        requested_at: Instant,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<bool, LeadershipError> {
        let round = &Vec::from_iter(changes.iter().map(|it| it.name.clone()));
        self.leaders.extend(changes.iter().filter_map(|it| it.to));
        let (request_time, answered_at) = (requested_at.elapsed(), Instant::now());
        let is_small = self.schedule.rounds(self.activity).are_small(self.pacing);
        sleep(if is_small { PROBE_DELAY } else { MIN_GAP }).await;
        // An old leader stays in the ISR, and its slowness may be the reason for a drain.
        let old_leaders = wait_for_new_epochs(admin, view, if is_small { round } else { &[] });
        let (probes, _) = tokio::join!(probe_leaders(admin, view, round), old_leaders);
        let time = if is_small { answered_at } else { requested_at }.elapsed();
        let is_verified = probes.iter().all(|(_, it)| matches!(it, Probe::Serving));
        let needs_view = record(probes, view, outcomes)?;
        let rounds = self.schedule.rounds_mut(self.activity);
        let small_pause = rounds.pause_after_small(changes, request_time, time);
        if is_verified {
            rounds.adapt(self.pacing, changes, time);
        }
        if self.activity == Activity::Quiet {
            // The followers have nothing to fetch, so their backoff does not matter. The pause lets
            // the brokers serve a record that has arrived after all.
            let pause = match is_verified {
                true => (time / 2).min(MAX_EXTRA_GAP),
                false => 2 * QUIET_ROUND_TIME,
            };
            sleep(pause).await;
            return Ok(needs_view);
        }
        let backoff = self.pacing.backoff;
        match (self.pacing.has_large_rounds(), is_verified) {
            (false, true) => sleep(small_pause).await,
            (false, false) => sleep(small_pause.max(UNVERIFIED_GAP)).await,
            (true, false) => sleep(ROUND_TIME + 3 * backoff).await,
            // An old leader that must truncate its log backs off a second time. Clients catch up
            // only afterwards, and a retry that met the next round would wait for both.
            (true, true) => {
                sleep(backoff).await;
                wait_for_followers(admin, view, round).await;
                if self.done + round.len() < self.total {
                    sleep(2 * backoff).await;
                }
            }
        }
        Ok(needs_view)
    }

    /// Moves the next wave to the front of `changes`, and returns its length. The changes that need
    /// no pacing come first, in waves of their own. The partitions of a wave have one activity.
    fn choose_wave<W: PacedWork>(
        &self,
        work: &W,
        changes: &mut Vec<&W::Change>,
        batch_size: NonZeroUsize,
    ) -> usize {
        let (paced, urgent): (Vec<_>, Vec<_>) =
            changes.drain(..).partition(|it| work.must_wait(it));
        let (mut quiet, mut written): (Vec<_>, Vec<_>) = (paced.into_iter())
            .partition(|it| self.schedule.activity(&name_of::<W>(it)) == Activity::Quiet);
        let (activity, next, later) = if quiet.is_empty() || work.is_drain() && !written.is_empty()
        {
            (Activity::Written, &mut written, quiet)
        } else {
            (Activity::Quiet, &mut quiet, written)
        };
        let size = match urgent.is_empty() && !next.is_empty() {
            true => self
                .arrange_rounds(activity, next, |it| work.new_leader(it))
                .min(MAX_ELECTIONS_PER_REQUEST),
            false => urgent.len(),
        };
        *changes = [&urgent[..], &next[..], &later[..]].concat();
        size.min(batch_size.get())
    }

    /// Moves the whole rounds that fit into a wave, and at least one, to the front of `changes`.
    /// Returns their length.
    fn arrange_rounds<C>(
        &self,
        activity: Activity,
        changes: &mut [C],
        leader: impl Fn(&C) -> Option<BrokerId>,
    ) -> usize {
        let counts = count(changes.iter().map(&leader));
        let sizes = self.schedule.rounds(activity);
        let share = |rounds, count| sizes.take(self.pacing, rounds, count);
        let length = |rounds| counts.values().map(|&it| share(rounds, it)).sum::<usize>();
        let rounds = (self.wave_size(activity) / length(1)).max(1);
        // The leaders take turns, so that a wave that is cut short still includes them all.
        let mut turns = BTreeMap::new();
        changes.sort_by_cached_key(|change| {
            let leader = leader(change);
            let turn = turns.entry(leader).or_insert(0);
            *turn += 1;
            (*turn > share(rounds, counts[&leader]), *turn)
        });
        length(rounds)
    }

    /// Returns how many elections may follow a read.
    fn wave_size(&self, activity: Activity) -> usize {
        // A fixed share of the cluster keeps the cost of the reads per election constant. A large
        // round takes long enough to deserve its own read.
        let share = match activity == Activity::Written && self.pacing.has_large_rounds() {
            true => 0,
            false => (self.cluster_size / 20).clamp(25, 250),
        };
        // A single slow read is a sign of trouble, which must not postpone the next check.
        let read_time = self.read_times[0].min(self.read_times[1]);
        // Reads take at most a tenth of the time.
        let elections = self.schedule.rounds(activity).elections_in(9 * read_time);
        elections.clamp(share, MAX_WAVE)
    }

    /// Adopts the pacing of `reading`, which took `read_time`.
    fn adapt(&mut self, reading: &Reading, read_time: Duration) {
        self.pacing = Pacing::of(&reading.view);
        self.cluster_size = self
            .cluster_size
            .max(reading.view.cluster.partitions().count());
        self.read_times = [self.read_times[1], read_time];
    }

    /// Prepares the rounds of a paced `wave`, and reports the progress.
    fn begin_wave<W: PacedWork>(&mut self, work: &W, wave: &[&W::Change], later: &[&W::Change]) {
        self.activity = self.schedule.activity(&name_of::<W>(wave[0]));
        let open = [wave, later].concat();
        self.schedule.count_open(&leader_changes(work, &open));
        self.total = self.done + open.len();
        self.advance(0);
    }

    /// Fails if a broker that this run has elected no longer works.
    fn verify_leaders(&mut self, view: &View) -> Result<(), LeadershipError> {
        let responds = |id: &&BrokerId| view.status(**id) == Some(BrokerStatus::Responding);
        self.reachable.extend(view.brokers.keys().filter(responds));
        for &broker in &self.leaders {
            if let Some(finding) = view.fault(broker) {
                return Err(LeadershipError::Degraded(finding));
            }
            self.require_still_reachable(view, broker)?;
        }
        Ok(())
    }

    fn require_still_reachable(
        &self,
        view: &View,
        broker: BrokerId,
    ) -> Result<(), LeadershipError> {
        let cause = match view.brokers.get(&broker) {
            _ if !self.reachable.contains(&broker) => return Ok(()),
            Some(it) if it.status == BrokerStatus::Unreachable => it.reason.clone(),
            Some(_) => return Ok(()),
            None => NOT_LIVE.to_owned(),
        };
        Err(LeadershipError::NotServing { broker, cause })
    }

    fn advance(&mut self, partitions: usize) {
        self.done += partitions;
        let (done, total, pacing) = (self.done, self.total, self.pacing);
        (self.notify)(Event::Paced {
            done,
            total,
            pacing,
            time_left: self.schedule.time_left(pacing),
        });
    }
}

/// Records the results of a round. Returns whether the health check must run before the next one,
/// because of a concurrent change or because more evidence is missing.
fn record(
    probes: Vec<(TopicPartition, Probe)>,
    view: &mut View,
    outcomes: &mut BTreeMap<TopicPartition, Outcome>,
) -> Result<bool, LeadershipError> {
    let (mut result, mut needs_view) = (Ok(()), false);
    for (id, probe) in probes {
        let partition = view.cluster.partition_mut(&id.topic, id.partition.0);
        match (probe, partition) {
            (Probe::Serving, Some(partition)) => partition.leader = partition.preferred_leader(),
            (Probe::Serving, None) => {}
            (Probe::Superseded, _) => {
                outcomes.insert(id, Outcome::Unknown);
                needs_view = true;
            }
            (Probe::Failed { broker, cause }, _) => {
                outcomes.insert(id, Outcome::Unknown);
                result = Err(LeadershipError::NotServing { broker, cause });
            }
            (Probe::Unverified(reason), partition) => {
                let item = unverified(partition.and_then(|it| it.preferred_leader()), &reason);
                if view.unverified.iter().all(|it| it.subject != item.subject) {
                    view.unverified.push(item);
                    needs_view = true;
                }
            }
        }
    }
    result.map(|()| needs_view)
}

/// Fails with the first of `admissions` that has refused its broker.
pub(super) fn require_admitted(admissions: &[Admission]) -> Result<(), LeadershipError> {
    match admissions.iter().find(|it| !it.is_admitted()) {
        Some(refusal) => Err(LeadershipError::NotAdmitted(refusal.clone())),
        None => Ok(()),
    }
}

/// Describes those of `changes` that are paced.
fn leader_changes<W: PacedWork>(work: &W, changes: &[&W::Change]) -> Vec<LeaderChange> {
    let paced = changes.iter().filter(|it| work.must_wait(it));
    let described = paced.map(|change| {
        let name = name_of::<W>(change);
        LeaderChange {
            from: find(&work.view().cluster, &name).and_then(|it| it.leader),
            to: work.new_leader(change),
            name,
        }
    });
    described.collect()
}

pub(super) fn name_of<W: Work>(change: &W::Change) -> TopicPartition {
    topic_partition(&W::partition(change))
}

pub(super) fn preferred_leader(view: &View, id: &TopicPartition) -> Option<BrokerId> {
    find(&view.cluster, id)?.preferred_leader()
}

fn unverified(broker: Option<BrokerId>, reason: &str) -> Unverified {
    let subject = match broker {
        Some(id) => format!("that broker {id} serves its new partitions"),
        None => "that all new leaders serve their partitions".to_owned(),
    };
    let reason = format!("{reason}, so a fixed pause followed each election");
    Unverified::new(broker, subject, reason)
}

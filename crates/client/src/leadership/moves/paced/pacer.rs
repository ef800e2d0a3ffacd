//! Sends the elections of a wave in rounds, and decides how many rounds a wave has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::View;
use klamm_plan::pacing::{
    Activity, MAX_EXTRA_GAP, MIN_GAP, PROBE_DELAY, Pacing, QUIET_ROUND_TIME, ROUND_TIME, count,
};
use tokio::time::{Instant, sleep};

use super::elected::Elected;
use super::probe::{Probe, probe_leaders, record_probes};
use super::queue::Queue;
use super::schedule::Schedule;
use super::work::{PacedWork, leader_changes, name_of};
use crate::leadership::moves::LeaderChange;
use crate::leadership::moves::epochs::wait_for_new_epochs;
use crate::leadership::moves::find;
use crate::leadership::read::view::{evidence_timeout, wait_for_followers};
use crate::leadership::request::{Outcome, abandon_connections, elect};
use crate::leadership::{Event, LeadershipError};
use crate::{Admin, BrokerId, ElectionType, TopicPartition};

/// The minimum pause after a small round with a leader that cannot be probed.
const UNVERIFIED_GAP: Duration = Duration::from_millis(100);

/// The maximum number of elections between two reads, unless a single round has more.
const MAX_WAVE: usize = 1_000;

/// Runs preferred elections in rounds.
pub(crate) struct Pacer {
    /// Otherwise, each wave is a single round, which no pause follows.
    pub(crate) is_paced: bool,
    pub(super) schedule: Schedule,
    pub(super) elected: Elected,
    pacing: Pacing,
    /// The activity of the current wave's partitions.
    activity: Activity,
    done: usize,
    total: usize,
    /// Whether the last round's request was abandoned.
    has_timed_out: bool,
    /// The durations of the last two reads.
    read_times: [Duration; 2],
    /// The most partitions that a view had.
    cluster_size: usize,
}

impl Pacer {
    pub(crate) fn new(is_paced: bool) -> Self {
        Self {
            is_paced,
            schedule: Schedule::new(0),
            elected: Elected::default(),
            pacing: Pacing::ASSUMED,
            activity: Activity::Written,
            done: 0,
            total: 0,
            has_timed_out: false,
            read_times: [Duration::ZERO; 2],
            cluster_size: 0,
        }
    }

    /// Adopts the pacing of `view`, whose read took `read_time`.
    pub(crate) fn adapt(&mut self, view: &View, read_time: Duration) {
        self.pacing = Pacing::of(view);
        self.cluster_size = self.cluster_size.max(view.cluster.partitions().count());
        self.read_times = [self.read_times[1], read_time];
    }

    /// Prepares the rounds of the wave in `queue`, which must be paced.
    pub(super) fn begin_wave<W: PacedWork>(&mut self, work: &W, queue: &Queue<'_, W::Change>) {
        let activity = self.activity(&name_of::<W>(queue.wave()[0]));
        self.begin(activity, &leader_changes(work, queue.all()));
        self.total = self.done + queue.all().len();
    }

    /// Prepares the rounds of a wave with this `activity`. The run has yet to make the `open` changes.
    pub(crate) fn begin(&mut self, activity: Activity, open: &[LeaderChange]) {
        self.activity = activity;
        self.schedule.count_open(open);
        self.total = self.done + open.len();
    }

    /// Schedules all `changes` of a run, and finds the quiet partitions of a large one.
    pub(crate) async fn sample(&mut self, admin: &Admin, view: &View, changes: &[LeaderChange]) {
        self.schedule = Schedule::new(changes.len());
        if self.is_paced && self.schedule.needs_sample() {
            self.schedule.sample(admin, view, changes).await;
        }
    }

    pub(crate) fn activity(&self, name: &TopicPartition) -> Activity {
        self.schedule.activity(name)
    }

    pub(crate) fn report(&self, notify: &mut impl FnMut(Event)) {
        if self.is_paced {
            notify(Event::Paced {
                done: self.done,
                total: self.total,
                pacing: self.pacing,
                time_left: self.schedule.time_left(self.pacing),
            });
        }
    }

    /// Elects the preferred leaders that `view` shows for `partitions`. The confirmed leaders and
    /// the missing evidence are recorded in `view` at once, so that they survive a cancellation.
    /// Returns the partitions that must wait for a new view.
    pub(crate) async fn elect(
        &mut self,
        admin: &Admin,
        view: &mut View,
        partitions: Vec<TopicPartition>,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
        notify: &mut impl FnMut(Event),
    ) -> Result<BTreeSet<TopicPartition>, LeadershipError> {
        let mut open = Vec::new();
        for name in partitions {
            let partition = find(&view.cluster, &name);
            let from = partition.and_then(|partition| partition.leader);
            let to = partition.and_then(|partition| partition.preferred_leader());
            if let Some(broker) = to {
                self.elected.require_still_reachable(view, broker)?;
            }
            open.push(LeaderChange { name, from, to });
        }

        while !open.is_empty() {
            let round = self.split_round(&mut open);
            let Some(requested_at) = self.request_round(admin, &round, outcomes).await? else {
                open.extend(round);
                break;
            };

            let served = self.await_round(admin, view, &round, requested_at, outcomes);
            let needs_view = served.await?;
            self.report(notify);
            if needs_view {
                break;
            }
        }
        Ok(open.into_iter().map(|change| change.name).collect())
    }

    pub(crate) fn has_small_rounds(&self) -> bool {
        self.is_paced && self.schedule.rounds(self.activity).are_small(self.pacing)
    }

    /// Removes the next round from the `open` changes of the wave.
    pub(crate) fn split_round(&self, open: &mut Vec<LeaderChange>) -> Vec<LeaderChange> {
        if !self.is_paced {
            return std::mem::take(open);
        }
        let rounds = self.schedule.rounds(self.activity);
        rounds.split_off(self.pacing, open)
    }

    /// Requests the elections of `round`, and returns when it did so. After a timeout, this returns
    /// `None`, and the round's partitions are still open.
    pub(crate) async fn request_round(
        &mut self,
        admin: &Admin,
        round: &[LeaderChange],
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<Option<Instant>, LeadershipError> {
        let mut names = names_of(round);
        names.sort();
        self.elected.partitions.extend(names.iter().cloned());

        // Any broker may forward the request, even one that has just hung.
        let timeout = self.request_timeout(admin);
        let client = admin.client.configured(|config| {
            config.request_timeout = config.request_timeout.min(timeout);
        });
        let forwarder = &Admin { client };

        // The hung forwarder may be a new leader, so a view must precede the retry. A second
        // timeout in a row is left to the client's retries, so that the run always ends.
        let started = Instant::now();
        let is_retry = std::mem::take(&mut self.has_timed_out);
        let request = elect(forwarder, ElectionType::Preferred, &names, false, outcomes);
        tokio::select! {
            biased;
            () = sleep(timeout), if !is_retry => self.has_timed_out = true,
            result = request => result?,
        }
        if self.has_timed_out {
            // The request may have taken effect.
            self.add_leaders(round);
            abandon_connections(admin);
            return Ok(None);
        }
        Ok(Some(started))
    }

    /// Waits for the preferred leaders that `view` shows for a `round`, which was requested at
    /// `started`. Returns whether the next round needs a new view.
    pub(crate) async fn await_round(
        &mut self,
        admin: &Admin,
        view: &mut View,
        round: &[LeaderChange],
        started: Instant,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<bool, LeadershipError> {
        let mut needs_view = started.elapsed() >= self.request_timeout(admin);
        let mut changed = round.to_vec();
        changed.retain(|change| outcomes.get(&change.name) == Some(&Outcome::Changed));
        if !changed.is_empty() {
            self.add_leaders(&changed);
            needs_view |= self
                .wait_for_leaders(admin, view, &changed, started, outcomes)
                .await?;
        }

        let rounds = self.schedule.rounds_mut(self.activity);
        rounds.record(round.len(), changed.len(), started.elapsed());
        self.done += round.len();
        Ok(needs_view)
    }

    /// An unpaced round can have thousands of elections, which take the controller longer.
    fn request_timeout(&self, admin: &Admin) -> Duration {
        if self.is_paced {
            evidence_timeout(admin)
        } else {
            admin.client.config().request_timeout
        }
    }

    fn add_leaders(&mut self, changes: &[LeaderChange]) {
        let leaders = changes.iter().filter_map(|change| change.to);
        self.elected.leaders.extend(leaders);
    }

    /// Waits until the next round can begin, or fails if a new leader does not serve its
    /// partitions. Returns whether the health check must run first.
    async fn wait_for_leaders(
        &mut self,
        admin: &Admin,
        view: &mut View,
        changes: &[LeaderChange],
        requested_at: Instant,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<bool, LeadershipError> {
        let round = &names_of(changes);
        if !self.is_paced {
            let probes = probe_leaders(admin, view, round).await;
            return record_probes(probes, view, outcomes);
        }

        let request_time = self.pacing.without_round_trip(requested_at.elapsed());
        let responded_at = Instant::now();
        let is_small = self.schedule.rounds(self.activity).are_small(self.pacing);
        sleep(if is_small { PROBE_DELAY } else { MIN_GAP }).await;

        // An old leader stays in the ISR, and its slowness may be the reason for a drain.
        let old_leaders = wait_for_new_epochs(admin, view, if is_small { round } else { &[] });
        let (probes, _) = tokio::join!(probe_leaders(admin, view, round), old_leaders);

        // In a small round, the controller's delay would hide a slow broker.
        let measured_from = if is_small { responded_at } else { requested_at };
        let time = self.pacing.without_round_trip(measured_from.elapsed());
        let is_verified = probes
            .iter()
            .all(|(_, probe)| matches!(probe, Probe::Serving));
        let needs_view = record_probes(probes, view, outcomes)?;

        let rounds = self.schedule.rounds_mut(self.activity);
        let small_pause = rounds.pause_after_small(changes, request_time, time);
        if is_verified {
            rounds.adapt(self.pacing, changes, time);
        }

        if self.activity == Activity::Quiet {
            sleep(pause_after_quiet(time, is_verified)).await;
        } else if !is_small {
            self.pause_after_large(admin, view, round, is_verified)
                .await;
        } else if is_verified {
            sleep(small_pause).await;
        } else {
            sleep(small_pause.max(UNVERIFIED_GAP)).await;
        }
        Ok(needs_view)
    }

    async fn pause_after_large(
        &self,
        admin: &Admin,
        view: &View,
        round: &[TopicPartition],
        is_verified: bool,
    ) {
        let backoff = self.pacing.backoff;
        if !is_verified {
            sleep(ROUND_TIME + 3 * backoff).await;
            return;
        }

        // An old leader that must truncate its log backs off a second time.
        sleep(backoff).await;
        wait_for_followers(admin, view, round).await;

        // Clients catch up only afterwards, and a retry that met the next round would wait for
        // both.
        let is_last = self.done + round.len() >= self.total;
        if !is_last {
            sleep(2 * backoff).await;
        }
    }

    /// Moves the whole rounds that fit into a wave, and at least one, to the front of `changes`.
    /// Returns their length.
    pub(crate) fn arrange_rounds<C>(
        &self,
        activity: Activity,
        changes: &mut [C],
        new_leader: impl Fn(&C) -> Option<BrokerId>,
    ) -> usize {
        if !self.is_paced {
            return changes.len();
        }

        let open_by_leader = count(changes.iter().map(&new_leader));
        let sizes = self.schedule.rounds(activity);
        let share = |rounds, open| sizes.take(self.pacing, rounds, open);
        let length = |rounds| -> usize {
            open_by_leader
                .values()
                .map(|&open| share(rounds, open))
                .sum()
        };
        let rounds = (self.wave_size(activity) / length(1)).max(1);

        // The leaders take turns, so that a wave that is cut short still includes them all.
        let mut turns = BTreeMap::new();
        changes.sort_by_cached_key(|change| {
            let leader = new_leader(change);
            let turn = turns.entry(leader).or_insert(0);
            *turn += 1;
            let is_in_later_wave = *turn > share(rounds, open_by_leader[&leader]);
            (is_in_later_wave, *turn)
        });
        length(rounds)
    }

    /// Returns how many elections may follow a read.
    fn wave_size(&self, activity: Activity) -> usize {
        // A fixed share of the cluster keeps the cost of the reads per election constant. A large
        // round takes long enough to deserve its own read.
        let has_large_rounds = activity == Activity::Written && self.pacing.has_large_rounds();
        let min_size = if has_large_rounds {
            0
        } else {
            (self.cluster_size / 20).clamp(25, 250)
        };

        // A single slow read is a sign of trouble, which must not postpone the next check.
        let read_time = self.read_times[0].min(self.read_times[1]);

        // Reads take at most a tenth of the time.
        let elections = self.schedule.rounds(activity).elections_in(9 * read_time);
        elections.clamp(min_size, MAX_WAVE)
    }
}

/// The followers of a quiet partition have nothing to fetch, so their backoff does not matter. The
/// pause lets the brokers serve a record that has arrived after all.
fn pause_after_quiet(round_time: Duration, is_verified: bool) -> Duration {
    if is_verified {
        (round_time / 2).min(MAX_EXTRA_GAP)
    } else {
        2 * QUIET_ROUND_TIME
    }
}

fn names_of(changes: &[LeaderChange]) -> Vec<TopicPartition> {
    changes.iter().map(|change| change.name.clone()).collect()
}

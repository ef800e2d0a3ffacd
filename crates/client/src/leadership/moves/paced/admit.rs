//! Runs the [admission](crate::leadership::admission) of a broker in a paced run. Each partition of
//! its trial is a wave of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{DrainReason, Obstacle, Partition, View};
use tokio::time::Instant;

use super::{PacedWork, Pacer, name_of};
use crate::leadership::admission::standing::doubtful_leaders;
use crate::leadership::admission::{
    Candidate, Command, DrainRecord, Evacuation, Progress, Terms, TrafficWatch, Trial, admit,
};
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::find;
use crate::leadership::moves::health::Gate;
use crate::leadership::moves::screening::{is_screened, screen_changes};
use crate::leadership::{Admission, AdmissionResult, Event, Execution, LeadershipError, Outcome};
use crate::{BrokerId, TopicPartition};

/// The time after which the partitions of a broker count as idle.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The duration of a screening after which the view is too old for a wave.
const MAX_SCREENING_TIME: Duration = Duration::from_secs(2);

impl<N: FnMut(Event)> Pacer<N> {
    /// Screens the new leaders of `wave`, and returns whether it can proceed. If not, its open
    /// changes are `remaining` again.
    pub(super) async fn screen<'c, W: PacedWork>(
        &mut self,
        work: &mut W,
        wave: &[&'c W::Change],
        remaining: &mut Vec<&'c W::Change>,
    ) -> Result<bool, LeadershipError> {
        let mut brokers =
            BTreeSet::from_iter(wave.iter().filter_map(|it| screened_leader(work, it)));
        brokers.retain(|&id| !is_refused(work, id) && self.screened.insert(id));
        let Some(policy) = self.terms.policy.as_ref().filter(|_| !brokers.is_empty()) else {
            return Ok(true);
        };
        let (started, open) = (Instant::now(), [wave, remaining].concat());
        let refused = screen_changes(work, policy, &brokers, &open, &mut self.notify).await?;
        if refused.is_empty() && started.elapsed() < MAX_SCREENING_TIME {
            return Ok(true);
        }
        *remaining = open;
        for broker in refused {
            self.terms.admitted.remove(&broker);
            self.traffic.remove(&broker);
            skip(work, remaining, broker, Obstacle::NotAdmitted(broker));
        }
        Ok(false)
    }

    /// Admits the brokers that need no trial. This uses the first view, because later ones show
    /// leaderships that this run has granted without a trial.
    pub(super) async fn admit_proven<W: PacedWork>(
        &mut self,
        work: &mut W,
        changes: &[&W::Change],
    ) {
        let mut proven = &work.view().proven_leaders(|_, _| true) - &self.terms.admitted;
        proven.retain(|id| !self.terms.failed.contains(id));
        for refused in work.admissions() {
            proven.remove(&refused.broker);
        }
        let mut incoming = BTreeMap::<_, Vec<_>>::new();
        for change in changes.iter().filter(|it| work.must_wait(it)) {
            if let Some(id) = work.new_leader(change).filter(|id| proven.contains(id)) {
                incoming.entry(id).or_default().push(name_of::<W>(change));
            }
        }
        let doubtful = doubtful_leaders(work.admin(), work.view(), incoming).await;
        self.terms.admitted.extend(&proven - &doubtful);
    }

    /// Returns a broker that `wave` would elect, and that has not been admitted.
    pub(super) fn find_untested<W: PacedWork>(
        &self,
        work: &W,
        wave: &[&W::Change],
    ) -> Option<BrokerId> {
        let mut leaders = wave.iter().filter_map(|it| electable_leader(work, it));
        leaders.find(|id| !self.terms.admitted.contains(id))
    }

    /// Decides whether `broker` may receive its `remaining` changes, and removes those that this
    /// has made or ruled out. If its trial does not take place, the broker remains untested.
    pub(super) async fn admit<W: PacedWork>(
        &mut self,
        work: &mut W,
        gate: &mut Gate,
        broker: BrokerId,
        remaining: &mut Vec<&W::Change>,
    ) -> Result<(), LeadershipError> {
        if is_refused(work, broker) {
            self.traffic.remove(&broker);
            skip(work, remaining, broker, Obstacle::NotAdmitted(broker));
            drain_refused(work, &self.terms, broker).await;
            return Ok(());
        }
        // An admission can take long enough for another broker to restart with other settings.
        self.screened.retain(|&id| id == broker);
        let Some(admission) = self.test(work, gate, broker, remaining).await? else {
            return Ok(());
        };
        let is_admitted = admission.is_admitted();
        admission.merge_into(work.admissions());
        if is_admitted {
            self.terms.admitted.insert(broker);
            return Ok(());
        }
        // The other brokers still get their leaders.
        gate.ignore(broker);
        self.leaders.remove(&broker);
        self.traffic.remove(&broker);
        skip(work, remaining, broker, Obstacle::NotAdmitted(broker));
        drain_refused(work, &self.terms, broker).await;
        if refusal_of(work, broker).stranded.is_some() {
            (self.notify)(Event::Stranded { broker });
        }
        Ok(())
    }

    async fn test<W: PacedWork>(
        &mut self,
        work: &mut W,
        gate: &mut Gate,
        broker: BrokerId,
        remaining: &mut Vec<&W::Change>,
    ) -> Result<Option<Admission>, LeadershipError> {
        let mut incoming = BTreeMap::<_, BTreeMap<_, _>>::new();
        for &change in remaining.iter() {
            if let Some(id) = electable_leader(work, change)
                && !self.terms.admitted.contains(&id)
            {
                (incoming.entry(id).or_default()).insert(name_of::<W>(change), change);
            }
        }
        // The brokers are admitted in turn, but share the time that finding steady traffic takes.
        let admin = work.admin().clone();
        self.traffic.retain(|_, watch| !watch.has_failed());
        for (&id, changes) in &incoming {
            let names = changes.keys().cloned().collect();
            let start = || TrafficWatch::start(&admin, work.view(), id, names);
            self.traffic.entry(id).or_insert_with(start);
        }
        let changes = incoming.remove(&broker).unwrap_or_default();
        let candidate = Candidate {
            broker,
            traffic: self.traffic.remove(&broker),
            partitions: changes.keys().cloned().collect(),
            policy: self.terms.policy.clone(),
            search_time: SEARCH_TIME,
            idle_test: None,
            doubt: (self.terms.failed.contains(&broker))
                .then(|| "it has failed a trial or a check".to_owned()),
            may_reorder: self.terms.may_reorder,
        };
        (self.notify)(Event::Admitting { broker });
        let mut run = PacedRun {
            pacer: self,
            work,
            gate,
            broker,
            changes,
            remaining,
            obstacle: None,
        };
        let admission = admit(&admin, &mut run, candidate).await;
        let obstacle = run.obstacle;
        work.admissions()
            .retain(|it| it.broker != broker || it.is_admitted());
        if let (Ok(None), Some(obstacle)) = (&admission, obstacle) {
            // Electing only its idle partitions would make the broker look tested.
            skip(work, remaining, broker, obstacle);
        }
        admission
    }
}

/// A paced run during the admission of one broker.
struct PacedRun<'r, 'c, N, W: Work> {
    pacer: &'r mut Pacer<N>,
    work: &'r mut W,
    gate: &'r mut Gate,
    broker: BrokerId,
    /// The changes that elect the broker.
    changes: BTreeMap<TopicPartition, &'c W::Change>,
    remaining: &'r mut Vec<&'c W::Change>,
    /// The obstacle for which an election has waited in vain.
    obstacle: Option<Obstacle>,
}

impl<N: FnMut(Event), W: PacedWork> Command for PacedRun<'_, '_, N, W> {
    type Error = LeadershipError;

    fn view(&self) -> &View {
        self.work.view()
    }

    async fn may_elect(&mut self, name: &TopicPartition) -> Result<bool, LeadershipError> {
        let change = self.changes[name];
        let Self {
            pacer, work, gate, ..
        } = self;
        let (mut open, mut ready) = (vec![change], Vec::new());
        while !open.is_empty() {
            let reading = (gate.read(*work, &open, &pacer.leaders, &mut pacer.notify)).await?;
            ready = (gate.admit(*work, reading, &mut open, &mut pacer.notify)).await?;
        }
        if ready.is_empty() {
            let obstacle = self.work.hold(change);
            self.obstacle = obstacle.or(Some(Obstacle::NotAdmitted(self.broker)));
            return Ok(false);
        }
        (self.pacer).require_still_reachable(self.work.view(), self.broker)?;
        Ok(electable_leader(self.work, change) == Some(self.broker))
    }

    async fn elect(&mut self, trial: &Trial) -> Result<bool, LeadershipError> {
        let (broker, name) = (self.broker, &trial.name);
        let change = self.changes[name];
        self.remaining.retain(|it| !std::ptr::eq(*it, change));
        (self.pacer.notify)(Event::Trial { broker });
        // This entry remains if the run is cancelled.
        let detail = format!("its trial as the leader of {name} has not finished");
        let mut unfinished = Admission::new(broker, AdmissionResult::Deferred, detail);
        unfinished.stranded = Some(name.clone());
        self.work.admissions().push(unfinished);
        let has_succeeded = loop {
            match self.gate.apply(self.work, &[change]).await? {
                Some(failed) => break failed == 0,
                // Only the response may have been lost, and then the trial must not wait for a view.
                None if trial.is_elected().await || self.may_elect(name).await? => {}
                None => break false,
            }
        };
        self.pacer.leaders.extend(has_succeeded.then_some(broker));
        Ok(has_succeeded)
    }

    fn drains(&mut self) -> Option<DrainRecord<'_>> {
        self.work.drains()
    }

    fn report(&mut self, progress: Progress<'_>) {
        let broker = self.broker;
        match progress {
            Progress::Differs(step) => (self.pacer.notify)(Event::Differs {
                broker,
                step,
                key: None,
            }),
            Progress::Watching(_) => {}
            Progress::TakingBack(name, state) => {
                (self.work).skip(self.changes[name], Obstacle::NotAdmitted(broker));
                let cluster = &mut self.work.view_mut().cluster;
                if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0) {
                    partition.clone_from(state);
                }
            }
        }
    }
}

/// Completes the drains of brokers that still lead a partition which the file lists. Their
/// followers may be stalled, and then no election gets as far as their admission.
pub(super) async fn complete_drains(work: &mut impl PacedWork, terms: &Terms) {
    let listed = work.drains().map(|it| it.listed()).unwrap_or_default();
    let mut leaders = BTreeSet::new();
    for (topic, index) in &listed {
        leaders.extend((work.view().cluster.partition(topic, *index)).and_then(|it| it.leader));
    }
    let refused = Vec::from_iter(work.admissions().iter().map(|it| it.broker));
    for broker in refused.into_iter().filter(|id| leaders.contains(id)) {
        drain_refused(work, terms, broker).await;
    }
}

/// Drains a broker that has failed, if the run has a file for that, and notes the result in the
/// broker's admission.
///
/// A later run completes an interrupted drain. The broker may have been repaired by then, so that
/// run takes only the leaderships from it that the file lists already, and those of a trial's
/// second partition, which has the same topic.
async fn drain_refused(work: &mut impl PacedWork, terms: &Terms, broker: BrokerId) {
    let (reason, has_just_failed) = match refusal_of(work, broker).result {
        AdmissionResult::Failed => (DrainReason::FailedTrial, true),
        // The file keeps its more serious reason.
        AdmissionResult::Drained => (DrainReason::Maintenance, false),
        _ => return,
    };
    let (admin, latest) = (work.admin().clone(), work.view().clone());
    let (Some(record), Some(policy)) = (work.drains(), &terms.policy) else {
        return;
    };
    let evacuation = Evacuation {
        brokers: [broker].into(),
        reason,
        is_urgent: true,
        lagging: BTreeSet::new(),
        clock: policy.clock,
    };
    let listed = record.listed();
    let topics = BTreeSet::from_iter(listed.iter().map(|(topic, _)| topic.as_str()));
    let is_selected = |topic: &str, it: &Partition| {
        has_just_failed
            || it.leader != Some(broker)
            || listed.contains(&(topic.into(), it.index))
            || it.is_led_by_preferred() && topics.contains(topic)
    };
    let result = evacuation.run(&admin, record, &latest, is_selected).await;
    let refusal = refusal_of(work, broker);
    let cause = match result {
        Ok(Some(execution)) => first_omission(&execution).or_else(|| {
            // The drain leaves out a partition whose only successor is unfit.
            let name = refusal.stranded.as_ref()?;
            let leader = find(&execution.after, name)?.leader?;
            (leader == broker).then(|| format!("{name}: no other replica may lead it"))
        }),
        Ok(None) => None,
        Err(error) => Some(error.to_string()),
    };
    match cause {
        Some(cause) => refusal.detail += &format!("; its drain is incomplete: {cause}"),
        None => refusal.stranded = None,
    }
}

/// Describes a partition that a drain should have changed, but has not.
fn first_omission(execution: &Execution) -> Option<String> {
    let mut moves = execution.plan.moves().iter().zip(&execution.outcomes);
    moves.find_map(|(change, outcome)| {
        // A partition with one replica needs no follower.
        let is_excused = *outcome == Outcome::Skipped(Obstacle::NoOtherReplica);
        (!is_excused && !execution.is_settled(change, outcome))
            .then(|| Execution::describe_omission(change, outcome))
    })
}

fn is_refused(work: &mut impl PacedWork, broker: BrokerId) -> bool {
    (work.admissions().iter()).any(|it| it.broker == broker && !it.is_admitted())
}

fn refusal_of(work: &mut impl PacedWork, broker: BrokerId) -> &mut Admission {
    let mut admissions = work.admissions().iter_mut();
    (admissions.find(|it| it.broker == broker)).expect("the refusal has been recorded")
}

/// Removes the [screened](is_screened) elections of `broker` from `remaining`.
pub(in crate::leadership::moves) fn skip<W: PacedWork>(
    work: &mut W,
    remaining: &mut Vec<&W::Change>,
    broker: BrokerId,
    obstacle: Obstacle,
) {
    remaining.retain(|change| {
        let is_skipped = work.new_leader(change) == Some(broker) && is_screened(work, change);
        if is_skipped {
            work.skip(change, obstacle);
        }
        !is_skipped
    });
}

/// Returns the broker with which `change` replaces a working leader, now or after a wait.
fn electable_leader<W: PacedWork>(work: &W, change: &W::Change) -> Option<BrokerId> {
    screened_leader(work, change).filter(|_| work.must_wait(change))
}

/// Like [`electable_leader`], but also for the successor of a failed leader, which has no trial.
fn screened_leader<W: PacedWork>(work: &W, change: &W::Change) -> Option<BrokerId> {
    if !is_screened(work, change) || work.is_blocked(change) {
        return None;
    }
    let broker = work.new_leader(change)?;
    let (view, (topic, index)) = (work.view(), W::partition(change));
    let eligibility = view.may_lead(&topic, view.cluster.partition(&topic, index)?, broker);
    (eligibility.err().is_none_or(Obstacle::is_overridable)).then_some(broker)
}

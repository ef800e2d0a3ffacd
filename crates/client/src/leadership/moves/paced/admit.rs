//! Runs the [trial](crate::leadership::admission) of a broker in a paced run. Its first partition
//! is a wave of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::Obstacle;

use super::take_back::{PacedSupervisor, Stranded, reread};
use super::{PacedWork, Pacer};
use crate::client::Route;
use crate::leadership::admission::standing::{
    has_only_new_partitions, missing_follower, proven_leaders,
};
use crate::leadership::admission::{Traffic, Trial, Verdict, choose_partition};
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::find;
use crate::leadership::moves::health::Gate;
use crate::leadership::{Admission, AdmissionResult, Event, LeadershipError, topic_partition};
use crate::{BrokerId, TopicPartition};

/// The time after which the partitions of a broker count as idle.
const SEARCH_TIME: Duration = Duration::from_secs(2);

impl<N: FnMut(Event)> Pacer<N> {
    /// Admits the brokers that need no trial. This uses the first view, because later ones show
    /// leaderships that this run has granted without a trial.
    pub(super) async fn admit_proven<W: PacedWork>(
        &mut self,
        work: &mut W,
        gate: &Gate,
        changes: &[&W::Change],
    ) {
        let mut proven = &proven_leaders(work.view(), &gate.ignored()) - &self.admitted;
        proven.retain(|&id| !work.has_failed(id));
        for refused in work.admissions() {
            proven.remove(&refused.broker);
        }
        let mut incoming = BTreeMap::<_, Vec<_>>::new();
        for change in changes.iter().filter(|it| work.must_wait(it)) {
            if let Some(id) = work.new_leader(change).filter(|id| proven.contains(id)) {
                incoming.entry(id).or_default().push(name_of::<W>(change));
            }
        }
        for (id, names) in incoming {
            if has_only_new_partitions(work.admin(), work.view(), id, &names).await {
                proven.remove(&id);
            }
        }
        self.admitted.extend(proven);
    }

    /// Returns a broker that `wave` would elect, and that has not been admitted.
    pub(super) fn find_untested<W: PacedWork>(
        &self,
        work: &W,
        wave: &[&W::Change],
    ) -> Option<BrokerId> {
        let mut leaders = wave.iter().filter_map(|it| electable_leader(work, it));
        leaders.find(|id| !self.admitted.contains(id))
    }

    /// Decides whether `broker` may receive its `remaining` changes. The change that serves as its
    /// trial is removed. If that trial does not take place, the broker remains untested.
    pub(super) async fn admit<W: PacedWork>(
        &mut self,
        work: &mut W,
        gate: &mut Gate,
        broker: BrokerId,
        remaining: &mut Vec<&W::Change>,
    ) -> Result<(), LeadershipError> {
        let earlier = work.admissions().iter().find(|it| it.broker == broker);
        if let Some(refusal) = earlier.cloned() {
            skip(work, remaining, broker, Obstacle::NotAdmitted(broker));
            return work.after_refusal(&refusal).await;
        }
        let admission = match missing_follower(work.view(), broker, &gate.ignored()) {
            Some(evidence) => Some(Admission::new(broker, AdmissionResult::Deferred, evidence)),
            None => self.test(work, gate, broker, remaining).await?,
        };
        let Some(admission) = admission else {
            return Ok(());
        };
        work.admissions().push(admission.clone());
        if admission.is_admitted() {
            self.admitted.insert(broker);
            return Ok(());
        }
        // The other brokers still get their leaders.
        gate.ignore(broker);
        self.leaders.remove(&broker);
        skip(work, remaining, broker, Obstacle::NotAdmitted(broker));
        let result = work.after_refusal(&admission).await;
        if work
            .admissions()
            .last()
            .is_some_and(|it| it.stranded.is_some())
        {
            (self.notify)(Event::Stranded { broker });
        }
        result
    }

    /// Finds a partition that is being written, and waits until `broker` may lead it.
    async fn test<W: PacedWork>(
        &mut self,
        work: &mut W,
        gate: &mut Gate,
        broker: BrokerId,
        remaining: &mut Vec<&W::Change>,
    ) -> Result<Option<Admission>, LeadershipError> {
        let has_failed = work.has_failed(broker);
        let untested = |reason| {
            let (result, detail) = without_result(has_failed, reason);
            Ok(Some(Admission::new(broker, result, detail)))
        };
        let own: BTreeMap<_, _> = (remaining.iter())
            .filter(|it| electable_leader(work, it) == Some(broker))
            .map(|&it| (name_of::<W>(it), it))
            .collect();
        let (admin, names) = (work.admin().clone(), own.keys().cloned().collect());
        let (name, traffic) =
            match choose_partition(&admin, work.view(), broker, names, &[].into(), SEARCH_TIME)
                .await
            {
                Ok((_, Traffic::Idle)) => return untested("its partitions are idle"),
                Ok(chosen) => chosen,
                Err(reason) => return untested(reason),
            };
        let change = own[&name];
        let (mut open, mut ready) = (vec![change], Vec::new());
        while !open.is_empty() {
            let reading = (gate.read(work, &open, &self.leaders, &mut self.notify)).await?;
            ready = (gate.admit(work, reading, &mut open, &mut self.notify)).await?;
        }
        if ready.is_empty() {
            // Electing only its idle partitions would make the broker look tested.
            let obstacle = work.hold(change).unwrap_or(Obstacle::NotAdmitted(broker));
            skip(work, remaining, broker, obstacle);
            return Ok(None);
        }
        if electable_leader(work, change) != Some(broker) {
            return Ok(None);
        }
        self.require_still_reachable(work.view(), broker)?;
        let trial = match Trial::new(&admin, work.view(), broker, name, traffic).await {
            Ok(trial) => trial,
            Err(reason) => return untested(reason),
        };
        remaining.retain(|it| !std::ptr::eq(*it, change));
        gate.begin::<W>(&ready);
        self.try_leader(work, &trial, change).await
    }

    async fn try_leader<W: PacedWork>(
        &mut self,
        work: &mut W,
        trial: &Trial,
        change: &W::Change,
    ) -> Result<Option<Admission>, LeadershipError> {
        let (broker, name) = (trial.broker(), &trial.name);
        (self.notify)(Event::Trial { broker });
        if work.apply(&[change]).await? > 0 {
            let detail = format!("the election of its first partition, {name}, did not succeed");
            let is_deleted = reread(work.admin(), trial, Route::Avoiding(broker))
                .await?
                .is_none();
            let admission = Admission::new(broker, AdmissionResult::Deferred, detail);
            return Ok((!is_deleted).then_some(admission));
        }
        self.leaders.insert(broker);
        // This entry remains if the run is cancelled.
        let detail = format!("its trial as the leader of {name} has not finished");
        let mut unfinished = Admission::new(broker, AdmissionResult::Deferred, detail);
        unfinished.stranded = Some(name.clone());
        work.admissions().push(unfinished);
        let mut supervisor = PacedSupervisor {
            work,
            change,
            taken_back: None,
        };
        let verdict = trial.run(Duration::ZERO, &mut supervisor).await;
        let has_failed = supervisor.work.has_failed(broker);
        let is_undecided = match verdict {
            Verdict::FollowerFailed(_) | Verdict::NotLeading(_) => true,
            Verdict::Untested(_) => has_failed,
            _ => false,
        };
        if is_undecided && supervisor.taken_back.is_none() {
            let latest = reread(supervisor.work.admin(), trial, Route::Avoiding(broker)).await?;
            let Some(partition) = latest.as_ref().and_then(|it| find(it, name)) else {
                work.admissions().pop();
                return Ok(None);
            };
            if partition.leader == Some(broker) {
                trial.withdraw(&partition.isr, &mut supervisor).await;
            }
        }
        let (result, detail) = match verdict {
            Verdict::Passed => (
                AdmissionResult::Passed,
                format!("its followers replicate {name}"),
            ),
            Verdict::Untested(reason) => without_result(has_failed, reason),
            Verdict::NotReplicating(evidence) | Verdict::NotWritten(evidence) => {
                (AdmissionResult::Failed, evidence)
            }
            // The other brokers have confirmed that it was the leader.
            Verdict::NotLeading(evidence) if supervisor.taken_back.is_some() => {
                (AdmissionResult::Failed, evidence)
            }
            Verdict::FollowerFailed(evidence) | Verdict::NotLeading(evidence) => {
                (AdmissionResult::Deferred, evidence)
            }
        };
        let mut admission = Admission::new(broker, result, detail);
        if let Some(Err(Stranded(cause))) = supervisor.taken_back {
            admission.detail += &format!("; {name} was not taken back, because {cause}");
            admission.stranded = Some(name.clone());
        }
        work.admissions().pop();
        Ok(Some(admission))
    }
}

/// Decides about a broker that could not be tested for `reason`.
fn without_result(has_failed: bool, reason: &str) -> (AdmissionResult, String) {
    if !has_failed {
        return (AdmissionResult::Untested, reason.to_owned());
    }
    let detail = format!(
        "it has failed a trial, and cannot pass another, because {reason}; an unpaced restore \
         needs no trial"
    );
    (AdmissionResult::Deferred, detail)
}

/// Removes the paced elections of `broker` from `remaining`.
fn skip<W: PacedWork>(
    work: &mut W,
    remaining: &mut Vec<&W::Change>,
    broker: BrokerId,
    obstacle: Obstacle,
) {
    remaining.retain(|change| {
        let is_skipped = work.must_wait(change) && work.new_leader(change) == Some(broker);
        if is_skipped {
            work.skip(change, obstacle);
        }
        !is_skipped
    });
}

/// Returns the broker with which `change` replaces a working leader, now or after a wait.
fn electable_leader<W: PacedWork>(work: &W, change: &W::Change) -> Option<BrokerId> {
    let moves = work.must_wait(change) && !work.is_blocked(change);
    let broker = work.new_leader(change).filter(|_| moves)?;
    let (view, (topic, index)) = (work.view(), W::partition(change));
    let verdict = view.may_lead(&topic, view.cluster.partition(&topic, index)?, broker);
    (verdict.err().is_none_or(Obstacle::is_overridable)).then_some(broker)
}

fn name_of<W: Work>(change: &W::Change) -> TopicPartition {
    topic_partition(&W::partition(change))
}

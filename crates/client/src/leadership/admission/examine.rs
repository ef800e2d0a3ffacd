//! The last two steps of an admission: elects the candidate for one partition, watches it, and
//! takes it back unless the candidate is admitted.
//!
//! | Observation | Result |
//! | --- | --- |
//! | The broker accepts a record and commits it, and the ISR is unchanged | Passed |
//! | In a roll, the ISR of an idle partition holds for long enough | Passed |
//! | Otherwise, nothing is being written, or this client cannot connect to the broker | Untested |
//! | No follower fetches, or the broker does not respond as the leader | Failed |
//! | Some followers stall, and resume under another leader | Failed |
//! | The first partition receives no record, and neither does a second, steady one | Failed |
//! | The first partition receives no record, although it was steady until its election | Failed |
//! | The first partition receives no record, and none is steady | Untested |
//! | The stalled followers do not resume, a follower fails or stops, or the leader changes | Deferred |
//! | A read that the trial depends on keeps failing | Deferred |
//!
//! The first partition has only just grown, so its silence proves nothing. While it lasts, the
//! search proves that another partition is steady under its present leader. There may be none: the
//! broker may have only one written partition, or its producer may be blocked or have exited. The
//! [past](super::past) of the first partition can then prove it steady. That comes second, because
//! another partition can clear a broker whose first one has merely lost its producer.
//!
//! Without either proof, the first partition returns to its previous leader, and is the second one
//! if it is steady there. If Kafka rejects that reorder, the broker is untested.
//!
//! With steady producers, a trial takes about one `replica.fetch.backoff.ms`. Light traffic adds
//! about 30 s, and two leader changes.

use klamm_plan::policy::Rules;
use klamm_plan::{DrainReason, Ground, Plan, View};
use tokio::time::{Instant, sleep, timeout};

use super::activity::LONG_SILENCE;
use super::search::{PERIOD, Search};
use super::take_back::{TakeBack, take_back};
use super::trial::{Limits, Trial, TrialResult, pause};
use super::untested::{NoTrial, Untested};
use super::{
    Admission, AdmissionResult, AdmissionStep, Candidate, Command, Doubt, Policy, Progress,
    SteadyProof, Traffic,
};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{LeadershipError, boxed};
use crate::{Admin, TopicPartition};

const NO_RECORD: TrialResult = TrialResult::Untested(Untested::NoRecord);

/// Runs the trial of `candidate`, and returns as [`admit`](super::admit) does.
pub(super) async fn examine<C: Command>(
    admin: &Admin,
    command: &mut C,
    candidate: Candidate,
    search: Result<Search, NoTrial>,
) -> Result<Option<Admission>, C::Error> {
    let prepared = prepare(admin, command.view(), &candidate, search).await;
    let (search, limits, name, traffic) = match prepared {
        Ok(prepared) => prepared,
        Err(NoTrial::Untested(reason)) => return Ok(Some(untested(&candidate, &reason))),
        Err(NoTrial::Unread(detail)) => return Ok(Some(interrupted(&candidate, &detail))),
    };
    if !command.may_elect(&name).await? {
        return Ok(None);
    }

    let mut examination = Examination {
        admin,
        command,
        candidate,
        search,
        limits,
        trials: Vec::new(),
    };
    match examination.run(name, traffic).await {
        Ok(result) => examination.conclude(result).await,
        Err(error) => {
            // The command must not leave a partition with an untested leader, or fail to say so.
            let unfinished = TrialResult::Undecided("its trial has not finished".to_owned());
            match examination.conclude(unfinished).await? {
                Some(admission) if admission.stranded.is_some() => Ok(Some(admission)),
                _ => Err(error),
            }
        }
    }
}

/// Chooses the first partition.
async fn prepare(
    admin: &Admin,
    view: &View,
    candidate: &Candidate,
    search: Result<Search, NoTrial>,
) -> Result<(Search, Limits, TopicPartition, Traffic), NoTrial> {
    let mut search = search?;
    let (name, traffic) = search.choose(admin, view, candidate).await?;
    let limits = Limits::read(&search.broker, view, traffic, candidate.idle_test).await?;
    Ok((search, limits, name, traffic))
}

/// Admits a broker that could not be tested for `reason`, unless there is a doubt about it.
fn untested(candidate: &Candidate, reason: &Untested) -> Admission {
    let id = candidate.broker;
    let mut admission = match &candidate.doubt {
        None => Admission::new(id, AdmissionResult::Untested, reason),
        Some(Doubt::Suspicion(suspicion)) => {
            let detail = format!("{suspicion}, and it cannot pass a trial now, because {reason}");
            Admission::new(id, AdmissionResult::Deferred, detail)
        }
        Some(Doubt::FailedTrial) => {
            let detail = format!(
                "broker {id} has failed a trial, so it must pass one or restart again; its new \
                 trial has no result, because {reason}"
            );
            Admission::new(id, AdmissionResult::Failed, detail)
        }
    };

    admission.ground = reason.ground();
    admission
}

/// Defers a broker after a failed read. It could pass a trial while it rejects all producers.
fn interrupted(candidate: &Candidate, detail: &str) -> Admission {
    let id = candidate.broker;
    let detail = format!("broker {id} {detail}");
    Admission {
        deferral: Some(super::Deferral::Interrupted),
        ..Admission::new(id, AdmissionResult::Deferred, detail)
    }
}

struct Examination<'a, C> {
    admin: &'a Admin,
    command: &'a mut C,
    candidate: Candidate,
    search: Search,
    limits: Limits,
    /// At most two. The trial that has a result comes first.
    trials: Vec<Trial>,
}

impl<C: Command> Examination<'_, C> {
    async fn run(
        &mut self,
        first: TopicPartition,
        traffic: Traffic,
    ) -> Result<TrialResult, C::Error> {
        let tests_producers = self.candidate.tests_producers && traffic == Traffic::Written;
        let others = if tests_producers {
            self.search.second_partitions(self.command.view(), &first)
        } else {
            SteadyProof::default()
        };

        if let Some(result) = self.begin_trial(first, traffic).await? {
            return Ok(result);
        }
        let result = self.watch(others).await?;

        let is_suspect = result == NO_RECORD && tests_producers && self.trials[0].needs_election();
        if !is_suspect {
            return Ok(result);
        }

        if self.trials[0].extend_if_was_steady().await {
            return self.watch(SteadyProof::default()).await;
        }
        self.repeat_if_steady().await
    }

    /// Elects the candidate for `name`. Returns a result if that leaves nothing to watch.
    async fn begin_trial(
        &mut self,
        name: TopicPartition,
        traffic: Traffic,
    ) -> Result<Option<TrialResult>, C::Error> {
        let refusals = self.command.drains().map(|record| record.refusals());
        let view = self.command.view();
        let leader = self.search.broker.clone();
        let Some(mut trial) = Trial::new(self.admin, view, leader, name, traffic, self.limits)
        else {
            let deleted = "the topic of its trial was deleted".to_owned();
            return Ok(Some(TrialResult::Undecided(deleted)));
        };

        let policy = match &self.candidate.policy {
            Some(policy) => policy.clone(),
            None => Policy::new(Rules::default(), TopicConfigs::AfterProbe),
        };
        let refusals = refusals.unwrap_or_default();
        boxed(trial.exclude_deleting_followers(self.admin, view, policy, refusals)).await;

        self.trials.push(trial);
        let trial = self.trials.last().expect("it has just been added");
        if trial.needs_election() && !self.command.elect(trial).await? {
            let detail = format!("its election for {} did not succeed", trial.name);
            return Ok(Some(TrialResult::Undecided(detail)));
        }
        Ok(None)
    }

    /// Returns the first result of either trial. While the first partition is silent, this elects
    /// the candidate for one of the `others` that proves to be steady.
    async fn watch(&mut self, mut others: SteadyProof) -> Result<TrialResult, C::Error> {
        let started = Instant::now();
        let mut read_at = started;
        loop {
            let may_have_second = self.trials.len() > 1 || !others.has_failed();
            for index in 0..self.trials.len() {
                match self.trials[index].poll().await {
                    Some(NO_RECORD) if may_have_second => {}
                    Some(result) => {
                        self.trials.swap(0, index);
                        return Ok(result);
                    }
                    None => {}
                }
            }

            let needs_second = matches!(&self.trials[..], [first] if first.is_silent());
            if needs_second && !others.has_failed() && read_at.elapsed() >= PERIOD {
                read_at = Instant::now();
                if let Some(result) = self.begin_steady_trial(&mut others).await? {
                    return Ok(result);
                }
            }

            self.command
                .report(Progress::Watching(&self.trials[0].name));
            pause(started).await;
        }
    }

    /// Adds a reading to `proof`, and elects the candidate for a partition that is now steady.
    /// Returns a result if the trial cannot continue.
    async fn begin_steady_trial(
        &mut self,
        proof: &mut SteadyProof,
    ) -> Result<Option<TrialResult>, C::Error> {
        let undecided = |cause| {
            let detail = format!("its first partition has received no record, and {cause}");
            TrialResult::Undecided(detail)
        };
        let view = self.command.view();
        let name = match self.search.prove(self.admin, view, proof).await {
            Ok(Some(name)) => name,
            Ok(None) => return Ok(None),
            Err(cause) => return Ok(Some(undecided(cause))),
        };

        // The first trial must not go unwatched while the command waits for a lagging replica.
        let may_elect = timeout(self.limits.max_stall, self.command.may_elect(&name)).await;
        if may_elect.unwrap_or(Ok(false))? {
            return self.begin_trial(name, Traffic::Steady).await;
        }

        // Without a running trial, no other partition can take the place of this one.
        let cause = format!("it cannot be elected for {name}");
        if self.trials.is_empty() {
            return Ok(Some(undecided(cause)));
        }
        Ok(self.search.hinder(&cause).err().map(undecided))
    }

    /// Returns the silent first partition to its previous leader, and repeats its trial if it is
    /// steady there.
    async fn repeat_if_steady(&mut self) -> Result<TrialResult, C::Error> {
        let earlier_drains = self.recorded_drains();
        let first = &self.trials[0];
        let name = first.name.clone();
        let reason = DrainReason::Maintenance;
        let outcome = take_back(self.admin, self.command, first, &NO_RECORD, reason).await;
        if !matches!(
            outcome,
            TakeBack::Moved(_) | TakeBack::Rejected(_) | TakeBack::NoSuccessor
        ) {
            let detail = format!("{name} has received no record, and its trial was not repeated");
            return Ok(TrialResult::Undecided(detail));
        }

        self.command.report(Progress::Reopened(&name));
        self.reset_drains(earlier_drains)?;
        if !matches!(outcome, TakeBack::Moved(_)) {
            return Ok(NO_RECORD);
        }

        // The producers may take a while to find the previous leader again.
        self.trials.clear();
        let mut proof = SteadyProof::new([name.clone()], LONG_SILENCE);
        while self.trials.is_empty() {
            if proof.has_failed() {
                return Ok(NO_RECORD);
            }

            self.command.report(Progress::Watching(&name));
            sleep(PERIOD).await;
            if let Some(result) = self.begin_steady_trial(&mut proof).await? {
                return Ok(result);
            }
        }
        self.watch(SteadyProof::default()).await
    }

    /// Decides about the candidate, and takes its partitions back unless it is admitted.
    async fn conclude(mut self, result: TrialResult) -> Result<Option<Admission>, C::Error> {
        let mut admission = self.judge(&result);
        if admission.is_admitted() {
            return Ok(Some(admission));
        }

        let earlier_drains = self.recorded_drains();
        let reason = match admission.result {
            AdmissionResult::Failed => DrainReason::FailedTrial,
            _ => DrainReason::Maintenance,
        };
        // If the file cannot be written, each take-back reports that.
        let _ = self.record_both_trials(reason);

        let mut take_backs = Vec::new();
        for trial in &self.trials {
            // Without evidence against it, a broker keeps a partition that it led before the trial.
            let outcome = if result.is_evidence() || trial.needs_election() {
                take_back(self.admin, self.command, trial, &result, reason).await
            } else {
                TakeBack::Unnecessary
            };
            take_backs.push(outcome);
        }

        if let Some((trial, first)) = self.trials.first().zip(take_backs.first()) {
            reconsider(&mut admission, &result, trial, first).await;
        }
        for (trial, outcome) in self.trials.iter().zip(&take_backs) {
            note_kept_partition(&mut admission, &trial.name, outcome);
        }

        // A deferred broker is not drained, so the file must not keep the drain of a take-back.
        let has_failed = admission.result == AdmissionResult::Failed;
        if !has_failed && admission.stranded.is_none() {
            self.reset_drains(earlier_drains)?;
        }

        // The deletion of the topic explains any result but a failure.
        let is_deleted = !take_backs.is_empty()
            && take_backs
                .iter()
                .all(|outcome| *outcome == TakeBack::Deleted);
        if is_deleted && !has_failed {
            return Ok(None);
        }
        Ok(Some(admission))
    }

    /// Lets the next run find both partitions, if this one is killed before it has taken them back.
    /// That run moves only the leaders that the file lists, so one write must record both.
    fn record_both_trials(&mut self, reason: DrainReason) -> Result<(), LeadershipError> {
        let [first, second] = &self.trials[..] else {
            return Ok(());
        };

        let cluster = self.command.view().cluster.clone();
        if let Some(mut record) = self.command.drains() {
            let names = [&first.name, &second.name];
            record.begin_for_trials(self.candidate.broker, &names, reason, &cluster)?;
        }
        Ok(())
    }

    fn recorded_drains(&mut self) -> Option<Plan> {
        self.command.drains()?.plan().cloned()
    }

    fn reset_drains(&mut self, earlier: Option<Plan>) -> Result<(), LeadershipError> {
        let cluster = self.command.view().cluster.clone();
        match self.command.drains() {
            Some(mut record) => record.reset(earlier, &cluster),
            None => Ok(()),
        }
    }

    /// Decides from the trial alone.
    fn judge(&self, result: &TrialResult) -> Admission {
        let broker = self.candidate.broker;
        match result {
            TrialResult::Passed => {
                let trial = &self.trials[0];
                let detail = format!("its followers replicate {}", trial.name);
                let mut passed = Admission::new(broker, AdmissionResult::Passed, detail);
                passed.has_accepted_records =
                    trial.has_appended() && self.search.shows_producers(&trial.name);
                passed
            }
            TrialResult::Untested(reason) => untested(&self.candidate, reason),
            TrialResult::Failed(AdmissionStep::Producers, evidence) if self.trials.len() > 1 => {
                let detail = format!("{evidence}; neither has {}", self.trials[1].name);
                Admission::new(broker, AdmissionResult::Failed, detail).at(AdmissionStep::Producers)
            }
            TrialResult::Failed(step, evidence) => {
                Admission::new(broker, AdmissionResult::Failed, evidence).at(*step)
            }
            TrialResult::Undecided(evidence) | TrialResult::NotLeading(evidence) => {
                let mut undecided = Admission::new(broker, AdmissionResult::Deferred, evidence);
                undecided.deferral = Some(super::Deferral::Disturbed);
                undecided
            }
            TrialResult::PartlyStalled(_, evidence) => {
                Admission::new(broker, AdmissionResult::Deferred, evidence)
            }
        }
    }
}

/// Adds the evidence that the take-back of `trial` has produced.
async fn reconsider(
    admission: &mut Admission,
    result: &TrialResult,
    trial: &Trial,
    take_back: &TakeBack,
) {
    let step = match (result, take_back) {
        // Followers that resume under another leader were not at fault.
        (TrialResult::PartlyStalled(stalled, _), &TakeBack::Moved(successor)) => {
            if !trial.resumes_under(successor, stalled).await {
                admission.detail += &format!(", nor from broker {successor}");
                return;
            }
            admission.detail += &format!(", and resumed when broker {successor} took over");
            admission.ground = Some(Ground::ResumedFollowers);
            AdmissionStep::Replication
        }
        (TrialResult::PartlyStalled(..), _) => {
            admission.detail += "; either may be at fault";
            return;
        }
        // The followers have confirmed that it was the leader.
        (
            TrialResult::NotLeading(_),
            TakeBack::Moved(_) | TakeBack::Rejected(_) | TakeBack::Failed(_),
        ) => AdmissionStep::Listeners,
        // A broker that has failed again may still lead the partition, so its drain is urgent.
        (TrialResult::Untested(_), _) if admission.result == AdmissionResult::Failed => {
            AdmissionStep::Replication
        }
        _ => return,
    };

    admission.result = AdmissionResult::Failed;
    admission.step = Some(step);
    admission.deferral = None;
}

/// Notes in `admission` that the refused broker still leads `name`, if `take_back` says so.
fn note_kept_partition(admission: &mut Admission, name: &TopicPartition, take_back: &TakeBack) {
    let (cause, is_stranded) = match take_back {
        TakeBack::Rejected(cause) | TakeBack::Failed(cause) => (cause.as_str(), true),
        // Without evidence against the broker, it is the best leader that the partition has.
        TakeBack::NoSuccessor => (
            "no other replica may lead it",
            admission.result == AdmissionResult::Failed,
        ),
        TakeBack::Moved(_) | TakeBack::Unnecessary | TakeBack::Deleted => return,
    };

    admission.detail += &format!("; {name} was not taken back, because {cause}");
    if is_stranded {
        admission.stranded.get_or_insert_with(|| name.clone());
    }
}

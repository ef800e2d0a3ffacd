//! Makes the elections of a broker's trial in a paced run. Each is a wave of its own.

use klamm_plan::{Obstacle, View};

use super::admit::{Elections, electable_leader};
use super::{PacedRun, PacedWork};
use crate::leadership::admission::{Command, DrainRecord, Progress, Trial};
use crate::leadership::{Admission, AdmissionResult, Deferral, Event, LeadershipError};
use crate::{BrokerId, TopicPartition};

/// A paced run during the admission of one broker.
pub(super) struct TrialRun<'t, 'r, 'c, W: PacedWork, N> {
    pub(super) run: &'t mut PacedRun<'r, 'c, W, N>,
    pub(super) broker: BrokerId,
    pub(super) elections: Elections<'c, W::Change>,
    /// The obstacle for which an election has waited in vain.
    pub(super) obstacle: Option<Obstacle>,
}

impl<W: PacedWork, N: FnMut(Event)> Command for TrialRun<'_, '_, '_, W, N> {
    type Error = LeadershipError;

    fn view(&self) -> &View {
        self.run.work.view()
    }

    async fn may_elect(&mut self, name: &TopicPartition) -> Result<bool, LeadershipError> {
        let change = self.elections[name];
        let run = &mut *self.run;

        // The gate empties `open` once the change is ready, or its wait is over.
        let mut open = vec![change];
        let mut ready = Vec::new();
        while !open.is_empty() {
            let leaders = &run.pacer.elected.leaders;
            let reading = run
                .gate
                .read(run.work, &open, leaders, &mut run.notify)
                .await?;
            ready = run
                .gate
                .take_ready(run.work, run.terms, reading, &mut open, &mut run.notify)
                .await?;
        }
        if ready.is_empty() {
            let obstacle = run.work.hold(change, run.terms);
            self.obstacle = obstacle.or(Some(Obstacle::NotAdmitted(self.broker)));
            return Ok(false);
        }

        let elected = &run.pacer.elected;
        elected.require_still_reachable(run.work.view(), self.broker)?;
        Ok(electable_leader(run.work, change) == Some(self.broker))
    }

    async fn elect(&mut self, trial: &Trial) -> Result<bool, LeadershipError> {
        let broker = self.broker;
        let name = &trial.name;
        let change = self.elections[name];
        self.run.queue.remove(change);
        (self.run.notify)(Event::Trial { broker });

        // This provisional refusal remains if the run is cancelled.
        let detail = format!("its trial as the leader of {name} has not finished");
        let mut unfinished = Admission::new(broker, AdmissionResult::Deferred, detail);
        unfinished.stranded = Some(name.clone());
        unfinished.deferral = Some(Deferral::Unfinished);
        self.run.work.admissions().push(unfinished);

        let has_succeeded = loop {
            if let Some(failed) = self.run.gate.apply(self.run.work, &[change]).await? {
                break failed == 0;
            }

            // The request has timed out. If only the response was lost, the trial must not wait for
            // a view.
            let may_retry = trial.is_elected().await || self.may_elect(name).await?;
            if !may_retry {
                break false;
            }
        };
        if has_succeeded {
            self.run.pacer.elected.leaders.insert(broker);
        }
        Ok(has_succeeded)
    }

    fn drains(&mut self) -> Option<DrainRecord<'_>> {
        self.run.work.drains()
    }

    fn report(&mut self, progress: Progress<'_>) {
        let broker = self.broker;
        match progress {
            Progress::Watching(_) => {}
            Progress::Reopened(name) => {
                self.run.queue.reopen(self.elections[name]);

                // The run can be cancelled without leaving that partition behind.
                let admissions = self.run.work.admissions();
                admissions.retain(|known| known.broker != broker || known.is_admitted());
            }
            Progress::TakingBack(name, state) => {
                let work = &mut *self.run.work;
                work.skip(self.elections[name], Obstacle::NotAdmitted(broker));

                let cluster = &mut work.view_mut().cluster;
                if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0) {
                    partition.clone_from(state);
                }
            }
        }
    }
}

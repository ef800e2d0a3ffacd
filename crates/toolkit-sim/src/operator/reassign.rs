//! `klamm reassignments --execute` and `--cancel`.

use std::cell::RefCell;
use std::error::Error;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_client::Admin;
use klamm_client::leadership::{
    ReassignEvent, ReassignOptions, Reassigner, ReassignmentJournalFile,
};

use super::{Exit, Operator};
use crate::checker::{Checker, RelocationRules, Targets};
use crate::scenario::{Placement, Reaction};

/// `--wait`. It outlasts every scheduled fault, and a short copy after it.
const WAIT: Duration = Duration::from_secs(120);
/// The further time for each partition, which grows while the others are copied.
const COPY_TIME: Duration = Duration::from_secs(40);

impl Operator {
    /// Executes a file, and then the rollback file. The way back from an unfinished run is to
    /// cancel it first, or else to execute the rollback file at once.
    pub(super) async fn reassign(&self, placement: Placement) {
        let targets = self.targets(placement);
        self.set_election_rules(true, [].into());
        {
            let mut checker = self.world.checker();
            // A reassignment lowers the min ISR of a topic that cannot spare a replica.
            checker.stop_rules.excluded_topics.clear();
            checker.relocation = Some(RelocationRules {
                targets: targets.clone(),
                is_paced: self.scenario.pace,
                batch_size: self.scenario.batch_size,
            });
        }
        let rollback = RefCell::default();
        let cancels = self.reaction.get() == Reaction::Undo;
        let execute = async |admin: &Admin| self.relocate(admin, &targets, &rollback).await;
        if !self.complete("reassignments --execute", execute).await && cancels {
            let cancel = async |admin: &Admin| self.cancel(admin).await;
            self.complete("reassignments --cancel", cancel).await;
        }
        let (originals, unused) = (rollback.take().unwrap_or_default(), RefCell::default());
        // A rollback has no other way back than its completion.
        self.reaction.take();
        let roll_back = async |admin: &Admin| self.relocate(admin, &originals, &unused).await;
        self.complete("reassignments --execute ROLLBACK", roll_back)
            .await;
        self.world.check(Checker::check_rolled_back);
    }

    fn targets(&self, placement: Placement) -> Targets {
        let cluster = self.world.cluster();
        let partitions = cluster
            .partitions
            .values()
            .filter(|it| cluster.is_stable(it));
        let targets = partitions.map(|it| {
            let target = placement.apply(&it.assignment, &cluster.spec);
            ((it.topic.as_str().into(), it.index), target)
        });
        targets.collect()
    }

    /// The first run stores the `rollback` file, before it changes anything.
    async fn relocate(
        &self,
        admin: &Admin,
        targets: &Targets,
        rollback: &RefCell<Option<Targets>>,
    ) -> Exit {
        let mut options = ReassignOptions::default();
        (options.pace, options.strict) = (self.scenario.pace, self.scenario.strict);
        options.batch_size = Some(self.scenario.batch_size).filter(|&it| it < NonZeroUsize::MAX);
        let mut reassigner = self.open_journal(admin).await?;
        reassigner.prepare_with(targets, options).await?;
        self.note_unverified(&reassigner.view().unverified);
        self.prompt().await;
        let originals = reassigner.originals().into_iter();
        rollback
            .borrow_mut()
            .get_or_insert_with(|| originals.map(|it| (it.partition, it.replicas)).collect());
        reassigner.start().await?;
        let wait = WAIT + COPY_TIME * targets.len() as u32;
        let result = reassigner.run(wait, |event| match event {
            ReassignEvent::Progress(_) | ReassignEvent::HandOver(_) => {}
            event => self.trace(format_args!("klamm reports {event:?}")),
        });
        let result = result.await;
        self.note_unverified(reassigner.unverified());
        self.note_admissions(reassigner.admissions());
        self.world.check(Checker::check_taken_back);
        result?;
        require_complete(&reassigner)?;
        self.world
            .check(|checker, cluster| checker.check_relocated(cluster, targets));
        Ok(())
    }

    async fn cancel(&self, admin: &Admin) -> Exit {
        let mut reassigner = self.open_journal(admin).await?;
        reassigner.back_out(|_| true).await?;
        require_complete(&reassigner)?;
        self.world.check(Checker::check_cancelled);
        Ok(())
    }

    async fn open_journal<'a>(&self, admin: &'a Admin) -> Result<Reassigner<'a>, Box<dyn Error>> {
        let journal = ReassignmentJournalFile::open(&self.plan_file)?;
        Ok(Reassigner::new(admin, journal).await?)
    }
}

/// The operator also repeats a run that has named a throttle which it could not remove.
fn require_complete(reassigner: &Reassigner<'_>) -> Exit {
    let report = reassigner.report();
    match report.is_complete() && report.unrestored.is_empty() {
        true => Ok(()),
        false => Err(format!("the result is {report:?}").into()),
    }
}

//! The steps that every request shares: the first read of the cluster, and the beginning of a plan.

use klamm_plan::{Plan, Unverified, View, matches_glob};
use tokio::time::Instant;

use super::lasting::{Lasting, Saving};
use super::report::Criteria;
use super::{Activity, Engine, Notice, PlanRequest, PlanRunError, PlanStore, TopicFilter};
use crate::Admin;
use crate::leadership::{Drain, ExecuteOptions, Executor, boxed, read_view};

/// Turns a request into a run. `N` receives the notices.
pub(super) struct Planner<'a, N> {
    pub(super) admin: &'a Admin,
    pub(super) store: &'a mut PlanStore,
    pub(super) view: View,
    /// When the first view was read. A run that begins much later reads another one.
    read_at: Instant,
    /// The options of the run, without the [default files](PlanStore::add_files).
    pub(super) options: ExecuteOptions,
    pub(super) notify: N,
}

/// Where a plan comes from.
pub(super) enum Origin {
    /// A new transfer or balance.
    New,
    /// A new drain, with the request from which its run can plan again.
    Drain(Drain<'static>),
    /// A saved plan that is to be applied.
    Saved,
    /// A saved or an inferred plan that is to be restored, with the way in which it is saved.
    Restore(Saving),
}

impl<'a, N: FnMut(Notice<'_>)> Planner<'a, N> {
    /// Reads the view to plan with. A strict run fails if that lacks evidence.
    pub(super) async fn read(
        admin: &'a Admin,
        store: &'a mut PlanStore,
        options: ExecuteOptions,
        mut notify: N,
    ) -> Result<Self, PlanRunError> {
        let read = boxed(read_view(admin, Default::default()));
        let view = Activity::Reading.run(&mut notify, read).await?.for_moves();
        notify(Notice::Observed(&view));

        // A strict run waits for a bad address of a new leader, and fails before its first wave.
        let can_wait = |item: &Unverified| {
            let broker = item.broker.and_then(|id| view.brokers.get(&id));
            !store.is_dry_run() && broker.is_some_and(|broker| broker.has_bad_address())
        };
        if options.strict && !view.unverified.iter().all(can_wait) {
            return Err(PlanRunError::Unverified(view.unverified));
        }

        Ok(Self {
            admin,
            store,
            view,
            read_at: Instant::now(),
            options,
            notify,
        })
    }

    pub(super) async fn plan(self, request: PlanRequest) -> Result<Engine<'a>, PlanRunError> {
        match request {
            PlanRequest::Drain(request) => self.drain(request).await,
            PlanRequest::Restore(source) => self.restore(source).await,
            PlanRequest::Transfer(request) => self.transfer(request).await,
            PlanRequest::Balance(request) => self.balance(request).await,
            PlanRequest::Apply(_) => self.apply().await,
        }
    }

    pub(super) fn close_stale(&mut self) {
        self.store.close_stale(&self.view.cluster, &mut self.notify);
    }

    /// Reports each excluded name or pattern that matches no topic, not even a hidden one.
    pub(super) fn review_exclusions(&mut self, topics: &TopicFilter) {
        for pattern in &topics.excluded {
            let mut names = self.view.topic_names();
            if !names.any(|name| matches_glob(pattern, name)) {
                (self.notify)(Notice::UnmatchedExclusion(pattern));
            }
        }
    }

    /// Lets a new `plan` replace the stored one, and marks it as being applied.
    pub(super) fn begin_new(&mut self, plan: &mut Plan) -> Result<(), PlanRunError> {
        let cluster = &self.view.cluster;
        plan.verify_cluster(cluster)?;
        self.store.admit(plan, cluster, &mut self.notify)?;
        Ok(plan.begin_apply(cluster)?)
    }

    /// Creates the run of a `plan` that has begun.
    pub(super) async fn into_run(
        self,
        plan: Plan,
        origin: Origin,
        criteria: Criteria,
    ) -> Engine<'a> {
        let read_at = self.read_at.into_std();
        let executor = Executor::with_view(self.admin, plan.clone(), self.view, read_at);
        let (mut executor, saving) = match origin {
            Origin::New => (executor, Saving::New),
            Origin::Drain(drain) => (executor.with_drain(drain), Saving::New),
            Origin::Saved => (executor.saved(), Saving::Stored),
            Origin::Restore(saving) => (executor, saving),
        };
        if saving != Saving::AlreadyRestored {
            boxed(executor.read_registrations()).await;
        }

        Engine::Lasting(Box::new(Lasting {
            executor,
            plan,
            store: self.store,
            saving,
            options: self.options,
            criteria,
        }))
    }
}

//! Applies the [policy for records](screen) to a roll. Comparing a restarted broker with its own
//! past says nothing about its successors, or about a difference that it had before.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Change, Expectation, Expectations, RollNode, RollState, View};
use klamm_protocol::BrokerId;
use tokio::time::{Sleep, sleep};

use super::execute::Setback;
use super::run::Run;
use super::{Roll, RollEvent, StopCause, Waiver};
use crate::leadership::admission::{
    Accepted, Incoming, Policy, Strictness, incoming_of, is_retention, logs, replicas_of, screen,
    successors,
};
use crate::leadership::{Admission, AdmissionStep, LeadershipError, Poller, boxed};

/// The pause after a comparison without a result. Its lookups are too costly for every poll.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Stops the roll if a broker must not receive its `incoming` partitions. `stopping` is the
    /// node that they are taken from, unless leadership is returning.
    pub(super) async fn screen(
        &mut self,
        view: &View,
        incoming: &Incoming,
        stopping: Option<BrokerId>,
    ) -> Result<(), Setback> {
        let policy = Policy {
            compared: self.compared.clone(),
            ..self.roll.policy()
        };
        let mut refusals = self.roll.plan.refusals.clone();
        let screening = screen(self.roll.admin, view, incoming, &policy, &mut refusals);
        let admissions = Box::pin(screening).await;
        let mut is_changed = refusals != self.roll.plan.refusals;
        self.roll.plan.set_refusals(refusals);
        for it in &admissions {
            // Its correction must not count as a change of its later restart.
            if it.step == Some(AdmissionStep::Settings) && self.roll.plan.node(it.broker).is_some()
            {
                self.node_mut(it.broker).discard_unused_baseline();
                is_changed = true;
            }
        }
        if is_changed {
            self.save()?;
        }
        let refused = admissions.iter().filter(|it| !it.is_admitted());
        let Some(refusal) = refused.min_by_key(|it| it.step.is_none()).cloned() else {
            for admission in admissions {
                self.emit(RollEvent::Screened(admission));
            }
            self.compared.extend(replicas_of(incoming));
            return Ok(());
        };
        if refusal.step.is_none() {
            self.pause_before_comparison().await;
            return Err(Setback::Retry(refusal.detail));
        }
        let (broker, detail) = (refusal.broker, refusal.detail.clone());
        let cause = StopCause::Refused(Box::new(refusal));
        let error = match self.roll.plan.node(broker).map(|it| it.state) {
            // It is drained, so that no other election returns its leadership either.
            Some(RollState::Restarted) if stopping.is_none() => self.fail(broker, cause, detail),
            _ => self.stop(stopping.unwrap_or(broker), cause, detail),
        };
        Err(error.into())
    }

    /// Screens the brokers that the controller will elect when `step` stops.
    pub(super) async fn screen_stop(&mut self, step: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        let view = self.roll.latest_view().clone();
        (self.screen(&view, &successors(&view, step), step.first().copied())).await
    }

    /// Fails if the restarted broker `id` has had a shorter retention, and any of its replicas has a
    /// gap. The next stop could elect even a replica that the roll does not return to it.
    pub(super) async fn screen_repaired(&mut self, id: BrokerId) -> Result<(), LeadershipError> {
        let has_refusal = self.roll.plan.refusals.contains(id);
        if !has_refusal && !self.may_be_repaired(id) {
            return Ok(());
        }
        let mut refusals = self.roll.plan.refusals.clone();
        refusals.insert(id, false);

        let policy = self.roll.policy();
        let mut poller = Poller::new(self.roll.options.wait);
        let objection = loop {
            let admin = self.roll.admin;
            let found =
                logs::compare_refused(admin, &self.view, id, |_| true, &policy, &mut refusals);
            let found = boxed(found).await;
            let Some(item) = found.unverified else {
                break found.objection;
            };

            // A mere suspicion must not stop the roll.
            if !has_refusal {
                self.emit(RollEvent::Inconclusive(item));
                return Ok(());
            }
            self.pause_before_comparison().await;
            self.retry_comparison(&mut poller, id, format!("not verified: {item}"))
                .await?;
        };

        if let Some((missing, detail)) = objection {
            self.roll.plan.set_refusals(refusals);
            self.roll.missing_records = Some(missing);
            return Err(self.fail(id, StopCause::IncompleteReplicas, detail));
        }
        if has_refusal {
            self.roll.plan.set_refusals(refusals);
            let subject = format!("that broker {id} has deleted no retained records");
            let reason = "the partitions that it follows start early enough, but klamm cannot check \
                          its other partitions, or detect compaction";
            self.note(id, subject, reason);
        }
        Ok(())
    }

    /// Whether broker `id` may have run with a shorter retention that no run has read.
    fn may_be_repaired(&self, id: BrokerId) -> bool {
        let node = self
            .roll
            .plan
            .node(id)
            .expect("a step has only planned nodes");
        let was_unobserved =
            node.is_repeated() || node.failure.is_some() || self.unwatched.contains(&id);
        let responds = self.view.status(id) == Some(BrokerStatus::Responding);

        was_unobserved && responds && node.has_original_retention()
    }

    fn pause_before_comparison(&self) -> Sleep {
        sleep(RETRY_PAUSE.min(self.roll.options.wait))
    }
}

impl Roll<'_> {
    /// Compares the brokers that would take over in the remaining steps with the present leaders,
    /// and returns the refusals and warnings. This changes nothing.
    pub async fn compare_leaders(&self) -> Vec<Admission> {
        let (view, mut all) = (self.view.clone().for_moves(), Incoming::new());
        for step in self.forecast() {
            let brokers = &step & &view.cluster.broker_ids();
            let drain = (self.needs_drain(&step))
                .then(|| klamm_plan::drain(&view.cluster, &brokers, &[].into(), None));
            let elections = match drain {
                Some(Ok(plan)) => incoming_of(&plan, &view),
                _ => successors(&view, &step),
            };
            for (broker, names) in elections {
                all.entry(broker).or_default().extend(names);
            }
        }
        let refusals = &mut self.plan.refusals.clone();
        screen(self.admin, &view, &all, &self.policy(), refusals).await
    }

    /// Returns how to accept the settings for which a broker was refused.
    pub(super) fn waive_settings(&self, refusal: &Admission) -> Option<Waiver> {
        if refusal.settings.is_empty() {
            return None;
        }
        if self.options.expect.is_empty() {
            return Some(Waiver::OmitStrict);
        }
        let keys = refusal.settings.iter().copied();
        Some(Waiver::Expect(self.expecting(keys)))
    }

    /// A roll accepts the keys that it expects, and those that it has changed itself.
    fn policy(&self) -> Policy {
        let changes = self.nodes().iter().filter_map(RollNode::changes).flatten();
        let changes = changes.filter(|it| !self.is_repair(it));
        Policy {
            strictness: match (self.options.strict, !self.options.expect.is_empty()) {
                (false, false) => Strictness::Logs,
                // Only a roll with expectations requires DESCRIBE_CONFIGS.
                (true, true) => Strictness::MissingEvidence,
                _ => Strictness::Differences,
            },
            accepted: Accepted {
                keys: self.expecting(changes.map(|it| it.key.as_str())),
                ..Default::default()
            },
            clock: self.options.clock,
            zookeeper_topic_configs: true,
            compared: BTreeSet::new(),
        }
    }

    /// Whether `change` gives a broker the longer retention that another already had. That excuses
    /// no broker which still lacks it.
    fn is_repair(&self, change: &Change) -> bool {
        let brokers = self.nodes().iter().filter(|it| it.is_broker);
        let mut baselines = brokers.filter_map(RollNode::baseline);
        is_retention(&change.key)
            && change.hazard().is_none()
            && baselines.any(|it| it.value(&change.key) == Some(&change.after))
    }

    /// Returns the roll's expectations, extended by `keys`.
    fn expecting<'k>(&self, keys: impl Iterator<Item = &'k str>) -> Expectations {
        let declared = self.options.expect.iter().cloned();
        let all = declared.chain(keys.map(|it| Expectation::Key(it.to_owned())));
        all.filter(|it| *it != Expectation::Nothing).collect()
    }
}

//! The runs of `klamm roll` that share a plan file, with their restart and verify commands.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::future::pending;
use std::time::Duration;

use klamm_client::leadership::plan::{Expectation, Gap, RollNode, RollPhase, RollPlan, RollState};
use klamm_client::leadership::{
    LeadershipError, RestartError, Roll, RollAdvice, RollChoice, RollEvent, RollFile, RollOptions,
    RollPart, StopCause, WaitReason, Waiver,
};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use crate::checker::{Check, Checker};
use crate::cluster::{Cluster, Partition};
use crate::fault::{Boundary, CommandFailure, Fault};
use crate::operator::{Exit, Operator};
use crate::report::Milestone;
use crate::scenario::{NEW_SETTING, Restart, RollSpec, SECRET};
use crate::steps::StepKind;

/// `--wait`. It outlasts every scheduled fault, and the catch-up after it.
const WAIT: Duration = Duration::from_secs(90);
/// `--wait` for a bad change, which often has to expire. It suffices for an undisturbed restart.
const SHORT_WAIT: Duration = Duration::from_secs(30);
/// A run takes every interrupted or failed node through these phases again.
const CHECKED_PHASES: [RollPhase; 4] = [
    RollPhase::InSync,
    RollPhase::Compared,
    RollPhase::Tested,
    RollPhase::Leading,
];
/// The time that a view takes while a broker is starting.
const VIEW_TIME: Duration = Duration::from_secs(2);
const VERIFY_TIME: Duration = Duration::from_millis(1_500);

pub(super) struct Deployment<'a> {
    operator: &'a Operator,
    spec: RollSpec,
    options: RollOptions,
    /// The nodes that had failed when the operator last replaced the change.
    failed: BTreeSet<BrokerId>,
    is_revert: bool,
    history: RefCell<History>,
}

#[derive(Default)]
struct History {
    /// The incarnation of each node when it was first restarted with the current change.
    replaced: BTreeMap<BrokerId, u32>,
    /// The nodes for which a restart command has had a working host.
    located: BTreeSet<BrokerId>,
    restart_calls: usize,
    /// Whether a broker has passed all checks since the change was last replaced.
    has_passed_canary: bool,
    /// The broker whose host has not returned from its restart.
    lost: Option<BrokerId>,
    /// The nodes whose restart with the current change the roll has confirmed.
    confirmed: BTreeSet<BrokerId>,
    /// The running nodes whose latest restart command did nothing.
    missed: BTreeSet<BrokerId>,
    /// The incarnation of each of those for which it failed as in a reboot.
    seemingly_rebooted: BTreeMap<BrokerId, u32>,
    /// The nodes that have restarted or failed since they last passed all checks.
    unchecked: BTreeSet<BrokerId>,
    /// The advice of the last run that got past planning.
    advice: Option<RollAdvice>,
    drained: BTreeSet<BrokerId>,
    /// The broker that this run has told to copy replicas again, and their names.
    incomplete: Option<(BrokerId, Vec<String>)>,
    run: Run,
}

/// What has happened in the latest run.
#[derive(Default)]
struct Run {
    is_planned: bool,
    has_failed_command: bool,
    /// Whether a broker has restarted between two polls, while no fetch session could show that.
    has_hidden_restart: bool,
    /// The brokers that began to serve between the last view and their repeated restart.
    just_started: BTreeSet<BrokerId>,
    /// When each node got the current change, if that was in this run.
    restarted_at: BTreeMap<BrokerId, Duration>,
    /// For the nodes whose restart has been requested a second time, when they were in sync.
    watched_since: BTreeMap<BrokerId, Duration>,
    last_step: BTreeSet<BrokerId>,
    /// When the latest drain since that step began.
    drained_at: Option<Duration>,
    verified: BTreeSet<BrokerId>,
    phases: BTreeSet<(BrokerId, RollPhase)>,
    last_wait: Option<(BrokerId, WaitReason)>,
    stop_cause: Option<StopCause>,
    /// Whether every node of the plan was finished at the end.
    has_finished_nodes: bool,
}

/// Records a roll's advice however its run ends, as the binary prints it after Ctrl-C too.
struct AdvisingRoll<'a> {
    roll: Roll<'a>,
    history: &'a RefCell<History>,
}

impl Drop for AdvisingRoll<'_> {
    fn drop(&mut self) {
        let mut history = self.history.borrow_mut();
        let advice = self.roll.advice();
        history.unchecked.extend(&advice.failed);
        history.confirmed.retain(|id| !advice.failed.contains(id));
        history.advice = Some(advice);
        history.drained = self.roll.drained();
        history.run.stop_cause = self.roll.stop_cause().cloned();
        history.run.has_finished_nodes = self
            .roll
            .nodes()
            .iter()
            .all(|node| node.state == RollState::Finished);
        history.incomplete = match self.roll.stop_cause() {
            Some(StopCause::Refused(refusal)) if !refusal.compacted.is_empty() => {
                let names = refusal.compacted.iter().map(ToString::to_string);
                Some((refusal.broker, names.collect()))
            }
            Some(StopCause::IncompleteReplicas) => {
                let mut brokers = self.roll.gaps().chunk_by(|a, b| a.broker == b.broker);
                let first = brokers.next();
                first.map(|gaps| (gaps[0].broker, gaps.iter().map(Gap::name).collect()))
            }
            _ => None,
        };
    }
}

impl<'a> Deployment<'a> {
    pub(super) fn new(operator: &'a Operator, spec: RollSpec, options: RollOptions) -> Self {
        Self {
            operator,
            spec,
            options,
            failed: BTreeSet::new(),
            is_revert: false,
            history: RefCell::default(),
        }
    }

    pub(super) async fn execute(&self) -> Exit {
        let name = match self.options.again.is_empty() {
            true => format!("roll ({:?})", self.options.part),
            false => format!("roll --again {:?}", self.options.again),
        };
        self.operator
            .execute(&name, async |admin| self.run(admin).await)
            .await
    }

    pub(super) fn part(&self) -> RollPart {
        self.options.part
    }

    pub(super) fn select(&mut self, part: RollPart) {
        self.options.part = part;
    }

    pub(super) fn has_defect(&self) -> bool {
        self.spec.change.is_some()
    }

    pub(super) fn remove_defect(&mut self) {
        self.spec.change = None;
    }

    pub(super) fn offers(&self, is_wanted: impl Fn(&RollChoice) -> bool) -> bool {
        let history = self.history.borrow();
        history
            .advice
            .iter()
            .flat_map(|it| &it.choices)
            .any(is_wanted)
    }

    /// Takes the next run's options from the advice. Without such a choice, they stay as they are.
    pub(super) fn choose(&mut self, is_chosen: impl Fn(&RollChoice) -> bool) {
        let history = self.history.get_mut();
        let Some(advice) = &history.advice else {
            return;
        };
        let Some(choice) = advice.choices.iter().find(|it| is_chosen(it)) else {
            return;
        };
        self.options = choice.options(&self.options).expect("the choice is a run");
        if let RollChoice::Recopy(id) = choice {
            self.options.recopied.insert(*id);
        }
        self.operator.reach(match choice {
            RollChoice::Correct(_) => Milestone::Correction,
            RollChoice::Revert(_) => Milestone::Revert,
            _ => return,
        });
        self.is_revert = matches!(choice, RollChoice::Revert(_));
        self.failed.clone_from(&advice.failed);
        history.has_passed_canary = false;
        let again = match self.options.part {
            RollPart::Before(id) => [id].into(),
            _ => self.options.again.clone(),
        };
        history.replaced.retain(|id, _| !again.contains(id));
        history.confirmed.retain(|id| !again.contains(id));
        self.operator.world.checker().stop_rules.again = again;
    }

    pub(super) fn lost_broker(&self) -> Option<BrokerId> {
        self.history.borrow().lost
    }

    pub(super) fn waiver(&self) -> Option<Waiver> {
        self.history.borrow().advice.as_ref()?.waiver.clone()
    }

    /// Returns the drained brokers, if the advice is that `restore` may return their leadership.
    pub(super) fn restorable(&self) -> Option<BTreeSet<BrokerId>> {
        let history = self.history.borrow();
        let is_advised = history
            .advice
            .as_ref()?
            .choices
            .contains(&RollChoice::Restore);
        is_advised.then(|| history.drained.clone())
    }

    /// Returns the broker that is to copy replicas again, and their names.
    pub(super) fn incomplete_replicas(&self) -> Option<(BrokerId, Vec<String>)> {
        let history = self.history.borrow();
        history
            .incomplete
            .clone()
            .filter(|_| history.run.is_planned)
    }

    /// Returns the node for whose safe stop the latest run has waited in vain.
    pub(super) fn blocked_node(&self) -> Option<BrokerId> {
        let (node, reason) = self.history.borrow().run.last_wait?;
        (reason == WaitReason::UnsafeStop).then_some(node)
    }

    /// Whether a node cannot fetch from a leader that still has the bad change. That leader
    /// has not failed, so only a revert tells the roll that it is at fault.
    pub(super) fn is_correction_stuck(&self) -> bool {
        let Some((_, WaitReason::NotInSync | WaitReason::Degraded)) =
            self.history.borrow().run.last_wait
        else {
            return false;
        };
        let Cluster { nodes, spec, .. } = &*self.operator.world.cluster();
        let mut unsuspected = nodes.iter().filter(|it| !self.failed.contains(&it.id));
        !self.is_revert
            && unsuspected.any(|leader| nodes.iter().any(|it| !it.can_fetch_from(leader, spec)))
    }

    /// Whether a node has crashed after a restart command that did nothing, and so lacks the change.
    pub(super) fn has_missed_change(&self) -> bool {
        let (history, cluster) = (self.history.borrow(), self.operator.world.cluster());
        let mut rebooted = history.seemingly_rebooted.iter();
        self.spec.expects && rebooted.any(|(&id, &old)| cluster.nodes[id].incarnation > old)
    }

    /// Adds `--expect` if a successor was refused for a limit that the roll could not see itself
    /// raise: it had no baseline, or has missed the restart.
    pub(super) fn expect_unrecorded_limit(&mut self) -> bool {
        let Ok(plan) = RollFile::read(&self.operator.plan_file) else {
            return false;
        };
        let cluster = self.operator.world.cluster();
        let is_unrecorded = |node: &RollNode| {
            let is_unseen = node.baseline().is_none() || node.state == RollState::Restarting;
            is_unseen && cluster.nodes[node.id].memory.has_change
        };

        let is_refused = matches!(
            &self.history.borrow().run.stop_cause,
            Some(StopCause::Refused(refusal)) if refusal.settings.contains(&NEW_SETTING.0)
        );
        let needs_flag =
            is_refused && self.options.expect.is_empty() && plan.nodes.iter().any(is_unrecorded);
        if needs_flag {
            let key = Expectation::Key(NEW_SETTING.0.into());
            self.options.expect = [key].into_iter().collect();
        }
        needs_flag
    }

    /// Whether the roll has taken the old process of a repaired broker for the new one.
    pub(super) fn has_mistaken_process(&self, error: &(dyn Error + 'static)) -> bool {
        let Some(LeadershipError::Roll { node, .. }) = error.downcast_ref() else {
            return false;
        };

        let run = &self.history.borrow().run;
        run.stop_cause == Some(StopCause::NodeCrashed) && run.just_started.contains(node)
    }

    /// Whether the roll has finished all its nodes, and only gaps have kept it from succeeding.
    pub(super) fn has_left_only_gaps(&self) -> bool {
        let run = &self.history.borrow().run;
        run.stop_cause == Some(StopCause::IncompleteReplicas) && run.has_finished_nodes
    }

    /// A good roll may stop at a harmful fault, at a failed or hidden restart, when its producers
    /// pause, or when a catch-up outlasts `--wait`.
    /// Any disturbance can keep it from starting.
    pub(super) fn had_reason_to_stop(&self) -> bool {
        let run = &self.history.borrow().run;
        self.operator.world.check(|checker, cluster| {
            let has_paused = cluster
                .partitions
                .values()
                .any(|it| it.traffic.is_intermittent() && it.committed_at > checker.started_at);
            let is_catching_up = cluster
                .partitions
                .values()
                .any(|it| it.is_catching_up(cluster.now));
            run.has_failed_command
                || run.has_hidden_restart
                || is_catching_up
                || has_paused
                || cluster.was_harmed_since(checker.started_at)
                || !run.is_planned && cluster.was_disturbed_since(checker.started_at)
        })
    }

    async fn run(&self, admin: &Admin) -> Exit {
        self.history.borrow_mut().run = Run::default();
        let mut options = self.options.clone();
        options.wait = if self.spec.change.is_some() {
            SHORT_WAIT
        } else {
            WAIT
        };
        options.wait += self.operator.scenario.cluster.downtime;
        let world = &self.operator.world;
        world.check(|checker, cluster| checker.kills.record_start(cluster.now));
        let mut file = RollFile::open(&self.operator.plan_file)?;
        let excluded = self.operator.excluded_topics();
        let is_checked = |name: &str| !excluded.contains(name);
        let mut advising = AdvisingRoll {
            roll: Roll::plan(admin, options, is_checked, file.plan()).await?,
            history: &self.history,
        };
        let roll = &mut advising.roll;
        if roll.finished_at_ms().is_some() {
            self.record_result(roll, true);
            return Ok(());
        }

        self.operator.prompt().await;
        roll.confirm_copies()?;
        let run = roll.run_verified(
            &mut file,
            |node| self.restart(node),
            |node| self.verify(node.id),
            |event| self.observe(event),
        );
        let result = run.await;
        self.record_result(roll, result.is_ok());
        result?;
        let stored = file.plan().into_iter().flat_map(RollPlan::unverified);
        assert!(
            stored.eq(roll.current_plan().unverified()),
            "the plan file must list all missing evidence"
        );
        if let RollPart::Before(id) = self.options.part {
            let node = roll.nodes().iter().find(|it| it.id == id);
            self.restart_externally(node.ok_or("the plan lacks the node")?)
                .await?;
        }
        Ok(())
    }

    fn record_result(&self, roll: &Roll<'_>, has_succeeded: bool) {
        let mut history = self.history.borrow_mut();
        history.run.is_planned = true;
        let failed = roll.advice().failed;
        // A paused node looks stopped, so only a later run may find that it was not restarted.
        history.run.has_failed_command |=
            roll.stop_cause() == Some(&StopCause::Restart) && !history.missed.is_disjoint(&failed);
        // A later step begins after the orders of the earlier ones have changed.
        let is_first_step = history.run.phases.is_empty() && history.run.last_step.is_empty();
        if let Some(StopCause::Refused(refusal)) = roll.stop_cause()
            && is_first_step
        {
            let world = &self.operator.world;
            world.check(|checker, cluster| checker.check_compared_first(cluster, refusal));
        }
        let step = &history.run.last_step;
        // A failed restart command says nothing about the broker.
        let has_failed = !failed.is_subset(&self.failed) || !failed.is_disjoint(step);
        let has_failed = has_failed
            && roll
                .stop_cause()
                .is_some_and(|it| *it != StopCause::Restart);
        let restarted = roll
            .nodes()
            .iter()
            .filter(|it| it.state == RollState::Restarted);
        // A repaired broker leads again, but counts as failed until its deferred verification.
        let restarted = restarted.filter(|it| it.phase() != RollPhase::Leading);
        let failed = &failed & &restarted.map(|it| it.id).collect();
        self.operator
            .world
            .check(|checker, cluster| match has_succeeded {
                true => self.check_success(checker, cluster, &history),
                false if has_failed => {
                    let decided_at = history.run.drained_at.unwrap_or(cluster.now);
                    checker.check_demoted(cluster, step, &failed, decided_at);
                }
                false => {}
            });
    }

    fn check_success(&self, checker: &mut Checker, cluster: &mut Cluster, history: &History) {
        let scenario = &self.operator.scenario;
        let mut nodes = match self.options.part {
            RollPart::Whole => self.options.nodes.clone(),
            RollPart::After(id) => [id].into(),
            _ => return,
        };
        let is_replaced = |id| {
            cluster
                .partitions
                .values()
                .all(|it| it.replica(id).is_none())
        };
        nodes.retain(|&id| history.lost != Some(id) || !is_replaced(id));
        let nodes = &nodes;

        let unchecked = &history.unchecked & nodes;
        let detail = format_args!("the roll has not checked {unchecked:?} again");
        checker.require(cluster, Check::Success, unchecked.is_empty(), detail);
        // A crash just after a lost connection cannot be distinguished from a reboot.
        let mut replaced = history.seemingly_rebooted.clone();
        replaced.extend(&history.replaced);
        checker.check_rolled(cluster, nodes, &replaced);
        checker.check_no_bad_change(cluster, &scenario.nodes);
        for (&id, &restarted_at) in &history.run.restarted_at {
            let watched_since = history.run.watched_since.get(&id).unwrap_or(&restarted_at);
            checker.check_no_crash(cluster, id, restarted_at, *watched_since);
        }
        // `--after` only warns of a partition that a gap keeps it from restoring.
        let has_gap = |it: &Partition| it.has_gap_on(it.assignment[0]);
        if self.options.part == RollPart::Whole || !cluster.partitions.values().any(has_gap) {
            checker.check_replica_order(cluster);
        }
        let excluded = checker.stop_rules.excluded_topics.clone();
        checker.check_elected(cluster, |it, id| {
            // On a large cluster, a step does not look for the topics created since its stop.
            let is_known = scenario.scale == 1 || scenario.cluster.has_topic(&it.topic);
            is_known && nodes.contains(&id) && !excluded.contains(it.topic.as_str())
        });
    }

    async fn restart_externally(&self, node: &RollNode) -> Result<(), RestartError> {
        self.operator.world.check(|checker, cluster| {
            cluster.reach(Milestone::ExternalRestart);
            if cluster.partitions.values().all(|it| {
                it.state.leader() != node.id
                    || !cluster.is_stable(it)
                    || checker.stop_rules.excluded_topics.contains(&it.topic)
            }) {
                checker.unwatched.insert(node.id);
            }
        });
        self.restart(node).await
    }

    /// The restart command.
    fn restart(&self, node: &RollNode) -> impl Future<Output = Result<(), RestartError>> + use<> {
        let (id, world, spec) = (node.id, self.operator.world.clone(), self.spec);
        let result = world.take_step(StepKind::Restart, Some(id)).then(|| {
            world.check(|checker, cluster| self.check_restart(checker, cluster, node));
            self.request_restart(&mut world.cluster(), id)
        });
        async move {
            let Some(result) = result else {
                return pending().await;
            };
            world
                .wait_until(|cluster| !(spec.is_blocking && cluster.nodes[id].is_stopping()))
                .await;
            result
        }
    }

    fn check_restart(&self, checker: &mut Checker, cluster: &mut Cluster, node: &RollNode) {
        let id = node.id;
        let is_due = !self.history.borrow().confirmed.contains(&id)
            || self.options.again.contains(&id)
            || self.spec.is_external;
        let is_selected = self.operator.scenario.nodes.contains(&id);
        let detail = format_args!("node {id} needs no restart");
        checker.require(cluster, Check::Preparation, is_due && is_selected, detail);
        let history = &mut *self.history.borrow_mut();
        let located = &mut history.located;
        if node.is_reachable && node.host.is_some() {
            located.insert(id);
        } else if located.contains(&id) {
            let detail = format!("the roll has lost the host of node {id}");
            checker.fail(cluster, Check::Preparation, detail);
        }
        let text = std::fs::read_to_string(&self.operator.plan_file).unwrap_or_default();
        let is_saved = RollPlan::from_json(&text)
            .is_ok_and(|plan| plan.in_state(RollState::Restarting).any(|it| it.id == id));
        let detail = format_args!("the plan file lacks the restart of node {id}");
        checker.require(cluster, Check::Preparation, is_saved, detail);
        checker.require(
            cluster,
            Check::Preparation,
            !text.contains(SECRET),
            "the plan file has a secret",
        );
        if self.spec.drain && cluster.nodes[id].is_serving() {
            checker.check_drained_for_stop(cluster, id);
        }
        let has_just_started = cluster.nodes[id].is_serving()
            && cluster.nodes[id].unavailable_at + VIEW_TIME >= cluster.now;
        (history.run.just_started).extend((has_just_started && node.is_repeated()).then_some(id));
        let is_port_open =
            cluster.nodes[id].is_listening() && !cluster.nodes[id].has(Fault::ClosedPort);
        if has_just_started || !is_port_open {
            checker.unwatched.insert(id);
        }
        checker.check_stop(cluster, &[id].into());
    }

    fn request_restart(&self, cluster: &mut Cluster, id: BrokerId) -> Result<(), RestartError> {
        let (spec, history) = (self.spec, &mut *self.history.borrow_mut());
        let call = history.restart_calls;
        history.restart_calls += 1;
        let failure = spec.failure.filter(|it| it.0 == call).map(|it| it.1);
        if matches!(failure, None | Some(CommandFailure::Reboot)) {
            if history.missed.remove(&id) {
                history.run.watched_since.insert(id, cluster.now);
            }
            history.seemingly_rebooted.remove(&id);
            history.unchecked.insert(id);
            history.replaced.entry(id).or_insert_with(|| {
                history
                    .run
                    .restarted_at
                    .insert(id, cluster.now + spec.delay);
                Checker::observed_incarnation(cluster, id)
            });
            let hides_session = |it| {
                matches!(
                    it,
                    Fault::ClosedPort | Fault::ReusedAddress | Fault::FullSessionCache
                )
            };
            history.run.has_hidden_restart |=
                spec.restart == Restart::Instant && cluster.nodes[id].faults().any(hides_session);
            if spec.lost_restart == Some(call) {
                history.lost = Some(id);
                cluster.inject(Fault::Crash, id, Duration::MAX);
            }
            let is_spared = call < spec.spared_restarts;
            let change = if is_spared { None } else { spec.change };
            cluster.nodes[id].has_new_file = !self.is_revert;
            cluster.restart_after(spec.delay, id, spec.restart, change);
        } else if !cluster.nodes[id].is_down() {
            history.missed.insert(id);
            if failure == Some(CommandFailure::NoConnection) {
                history
                    .seemingly_rebooted
                    .insert(id, cluster.nodes[id].incarnation);
            }
        }
        let Some(failure) = failure else {
            return Ok(());
        };
        history.run.has_failed_command = true;
        cluster.reach(Milestone::CommandFailure(failure));
        Err(match failure {
            CommandFailure::Error => RestartError::Failed("exit status 1".into()),
            _ => RestartError::Disconnected("exit status 255".into()),
        })
    }

    /// The verify command. Like an application, it reaches only the brokers that lead.
    async fn verify(&self, id: BrokerId) -> Result<(), String> {
        if !self
            .operator
            .world
            .take_step(StepKind::Verification, Some(id))
        {
            return pending().await;
        }
        self.history.borrow_mut().run.verified.insert(id);
        self.operator
            .world
            .check(|checker, cluster| checker.check_verifiable(cluster, id));
        if !self.spec.verifies {
            return Ok(());
        }
        sleep(VERIFY_TIME).await;
        let cluster = &mut *self.operator.world.cluster();
        let mut leaders = cluster
            .partitions
            .values()
            .filter_map(|it| it.state.leader().known());
        let Some(id) = leaders.find(|&id| cluster.nodes[id].rejects_writes()) else {
            return Ok(());
        };
        cluster.reach(Milestone::FailedVerification);
        Err(format!("broker {id} rejects the test record"))
    }

    fn observe(&self, event: RollEvent) {
        let (operator, mut history) = (self.operator, self.history.borrow_mut());
        match &event {
            RollEvent::Unverified(item) | RollEvent::Inconclusive(item) => {
                return operator.note_unverified(std::slice::from_ref(item));
            }
            RollEvent::Waiting(_)
            | RollEvent::ElectionTimeLeft(_)
            | RollEvent::Electing { .. }
            | RollEvent::Progress(_) => return,
            RollEvent::WaitingFor(wait) => {
                let wait = (wait.node, wait.reason);
                if history.run.last_wait.replace(wait) == Some(wait) {
                    return;
                }
            }
            RollEvent::Entered(id, phase) => operator.world.check(|checker, cluster| {
                cluster.cross(Boundary::Phase(*phase), *id);
                history.run.phases.insert((*id, *phase));
                match phase {
                    RollPhase::InSync => {
                        if let Some(since) = history.run.watched_since.get_mut(id) {
                            *since = cluster.now;
                        }
                    }
                    RollPhase::Tested if self.spec.settle >= RollOptions::default().settle => {
                        checker.check_tested(cluster, *id)
                    }
                    RollPhase::Verified => {
                        let is_verified = history.run.verified.contains(id);
                        checker.require(
                            cluster,
                            Check::Success,
                            is_verified,
                            "--verify was skipped",
                        );
                        let skipped = CHECKED_PHASES
                            .iter()
                            .find(|&&it| !history.run.phases.contains(&(*id, it)));
                        let detail =
                            format_args!("node {id} has finished without {skipped:?} in this run");
                        checker.require(cluster, Check::Success, skipped.is_none(), detail);
                        checker.check_coordinators(cluster);
                        history.unchecked.remove(id);
                        history.has_passed_canary |= cluster.nodes[*id].is_broker;
                    }
                    _ => {}
                }
            }),
            RollEvent::Screened(admission) => operator.trace_note(admission),
            RollEvent::Draining(_) => history.run.drained_at = Some(operator.world.cluster().now),
            RollEvent::Restarted(id) => _ = history.confirmed.insert(*id),
            RollEvent::Restarting(step) => operator.world.check(|checker, cluster| {
                history.run.last_step.clone_from(step);
                history.run.drained_at = None;
                if step.len() > 1 {
                    cluster.reach(Milestone::ParallelStep);
                    let detail = format_args!("{step:?} restart before any broker has passed");
                    checker.require(cluster, Check::BadChange, history.has_passed_canary, detail);
                    checker.check_copies_outside(cluster, step);
                }
                // A correction cannot be verified before all failed nodes have it.
                let has_failed =
                    |id: &BrokerId| self.failed.contains(id) || cluster.nodes[*id].is_down();
                if !step.iter().all(has_failed) {
                    let restarted = BTreeSet::from_iter(history.replaced.keys().copied());
                    checker.check_no_bad_change(cluster, &(&restarted - step));
                }
            }),
            _ => {}
        }
        operator.trace(format_args!("klamm reports {event:?}"));
    }
}

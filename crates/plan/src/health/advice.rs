//! Turns the problems of a check into their effects on applications, and one ordered list of steps.
//!
//! An operator takes the steps in order, skips those whose condition did not hold at the time of the
//! check, and then checks again. `klamm-cli` only words the steps, and the toolkit's simulator
//! executes them.
//!
//! Each cause has a procedure, which is a short sequence of steps. Causes with the same procedure
//! share it. The procedures are ordered by urgency: offline partitions, blocked clients, and the
//! rest. Without a controller, the list has only the steps that restore the quorum.

mod brokers;
mod effects;
mod leaders;
mod min_isr;
mod offline;
mod quorum;
mod replacement;
mod risks;
mod step;
mod transfers;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

pub use self::effects::{Effect, TopicEffect, effects, is_internal_topic};
pub use self::min_isr::MinIsrChange;
pub use self::quorum::voter_steps;
pub use self::replacement::{IdReuse, Replacement};
pub use self::risks::{MAX_RISKS_PER_KIND, Mitigation, risk_steps};
pub use self::step::{Action, Condition, Link, Loss, Place, Section, Shutdown, Step, Suspect};
pub use self::unfinished::{ReassignmentTraces, UnfinishedWork};
use crate::{BrokerStatus, Cause, Finding, FindingKind, NodeProfile, Partition, View};

/// The evidence from which the steps are chosen.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The checked topics, with their min ISRs and the ELRs that [`View::needs_elr`] selects.
    pub view: &'a View,
    /// All topics. Excluding a topic accepts its outage, but not the loss of its records.
    pub unfiltered: &'a View,
    /// The problems that the check has found.
    pub problems: &'a [(Cause, Finding)],
    /// The nodes whose stop was checked.
    pub stop: &'a [BrokerId],
    /// The brokers' settings, as far as they were read.
    pub profiles: &'a BTreeMap<BrokerId, NodeProfile>,
}

/// The steps for one or more causes.
struct Procedure {
    causes: BTreeSet<Cause>,
    section: Option<Section>,
    steps: Vec<Step>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Offline,
    ClientsBlocked,
    Degraded,
}

/// Returns the steps for the whole cluster, in the order in which to take them.
pub fn steps(situation: Situation<'_>) -> Vec<Step> {
    let urgencies = situation.urgencies();
    let mut open: BTreeSet<_> = urgencies.keys().cloned().collect();

    // No broker can start, stop or take over, and the metadata behind the other causes is frozen.
    if let Some(procedure) = quorum::restore(situation) {
        return procedure.for_causes(open).into_steps();
    }

    // A combined node follows the steps of its broker, which may have to stay stopped.
    let combined = take(&mut open, |cause| {
        situation.is_voter_of_failed_broker(cause)
    });
    let offline = situation.offline_procedure(&mut open);

    let mut procedures = Vec::new();
    procedures.extend(brokers::unreachable_leaders(situation.view, &open));
    procedures.extend(brokers::down(situation, &mut open));
    procedures.extend(transfers::stalled_links(situation.view, &mut open));
    procedures.extend(transfers::dead_coordinators(situation.view, &mut open));
    for cause in open {
        procedures.push(situation.procedure(&cause).for_causes([cause].into()));
    }

    // A wait would hold up every later step, and a checked stop would rule out an unchecked one.
    procedures.sort_by_cached_key(|procedure| {
        let has_checked_stop = procedure.steps.iter().any(is_checked_stop);
        (
            procedure.waits(),
            procedure.urgency(&urgencies),
            has_checked_stop,
        )
    });
    procedures.splice(..0, offline);
    remove_later_unchecked_stops(&mut procedures);

    merge(procedures)
        .into_iter()
        .flat_map(|procedure| procedure.with_voters(&combined).into_steps())
        .collect()
}

/// Returns only the steps for the offline partitions, from a view with all topics but no min ISRs.
pub fn offline_steps(view: &View) -> Vec<Step> {
    offline::procedure(view, false).into_steps()
}

impl View {
    /// Returns the rack that consists of exactly these `fenced` brokers.
    pub fn whole_rack(&self, fenced: &BTreeSet<BrokerId>) -> Option<&SmallString> {
        let rack = self.fenced_racks.get(fenced.first()?)?;
        let rack_of = |id: &BrokerId| match self.cluster.brokers.get(id) {
            Some(rack) => rack.as_ref(),
            None => self.fenced_racks.get(id),
        };

        let mut members = self.cluster.broker_ids();
        members.retain(|id| rack_of(id) == Some(rack));
        (members == *fenced).then_some(rack)
    }

    /// Whether the steps depend on a partition's ELR, or on its last known leader.
    pub fn needs_elr(&self, partition: &Partition) -> bool {
        offline::has_rival_logs(partition) || leaders::is_stranded(self, partition)
    }
}

impl Situation<'_> {
    /// Whether the view has all topics and their min ISRs.
    fn is_complete(self) -> bool {
        let has_all_topics = self.view.topic_names().eq(self.unfiltered.topic_names());
        has_all_topics && !self.view.assumes_default_min_isr
    }

    /// Returns the urgency of each cause's worst problem.
    fn urgencies(self) -> BTreeMap<Cause, Urgency> {
        let mut urgencies = BTreeMap::new();
        for (cause, finding) in self.problems {
            let urgency = match finding.kind {
                FindingKind::Offline => Urgency::Offline,
                kind if self.view.is_critical(kind) => Urgency::ClientsBlocked,
                _ => Urgency::Degraded,
            };

            let worst = urgencies.entry(cause.clone()).or_insert(urgency);
            *worst = urgency.min(*worst);
        }
        urgencies
    }

    fn is_voter_of_failed_broker(self, cause: &Cause) -> bool {
        let &Cause::VoterLagging(voter) = cause else {
            return false;
        };

        self.problems
            .iter()
            .any(|(other, _)| failed_broker(other) == Some(voter))
    }

    /// Returns the steps for the offline partitions if a problem depends on them, and removes the
    /// causes that need no further step from `open`.
    fn offline_procedure(self, open: &mut BTreeSet<Cause>) -> Option<Procedure> {
        let hosts = offline::stopped_hosts(self.unfiltered);
        let mut causes = take(open, |cause| match cause {
            Cause::BrokerDown(id) | Cause::VoterLagging(id) => hosts.contains(id),
            _ => false,
        });

        for (cause, finding) in self.problems {
            if partition_of(self.view, finding).is_some_and(Partition::is_offline) {
                causes.insert(cause.clone());
            }
        }
        if causes.is_empty() {
            return None;
        }

        let procedure = offline::procedure(self.unfiltered, self.is_complete());
        if !procedure.steps.is_empty() {
            open.remove(&Cause::NoEligibleLeader);
        }
        Some(procedure.for_causes(causes))
    }

    fn procedure(self, cause: &Cause) -> Procedure {
        let view = self.view;
        let only = |action| Procedure::new(None, [action].map(Step::general));

        match *cause {
            Cause::NoQuorum => quorum::permit_stop(self),
            Cause::VoterLagging(id) => quorum::lagging_voter(view, id),
            Cause::BrokerFaulty(id, status) => brokers::faulty(self, id, status),
            Cause::BrokenVoter(id) => quorum::broken_voter(id),
            Cause::BrokenAddress(id) => brokers::broken_address(view, id),
            Cause::LogDirFailed(id) => brokers::failed_disk(view, id),
            Cause::NotServing(id) => brokers::not_serving(id),
            Cause::IsrStuck(id) => leaders::stuck_isr(self, id),
            Cause::BrokerStarting(id) => brokers::wait(id, Suspect::Fencing),
            Cause::Throttled(id) => brokers::wait(id, Suspect::Throttle),
            Cause::ReplicasLagging(id) => brokers::lagging(view, id),
            Cause::Reassignment => replacement::reassignments(view),
            Cause::MissingListener => brokers::missing_listener(view),
            Cause::NoEligibleLeader => only(Action::PreviewRecovery),
            Cause::UnfitSuccessor(id) => only(Action::RepairSuccessor(id)),
            Cause::TooManyNodes => only(Action::StopFewerNodes),
            Cause::Unreadable => only(Action::AllowDescribeTopics),
            Cause::TooFewReplicas => {
                let nodes = self.stop.iter().copied();
                Procedure::new(None, [Step::new(Action::AddReplicas, nodes)])
            }
            Cause::BrokerDown(_)
            | Cause::ReplicationStalled { .. }
            | Cause::CommitsStalled(_)
            | Cause::CoordinatorDead(_) => {
                unreachable!("all causes of this kind share a procedure")
            }
        }
    }
}

impl Procedure {
    fn new(section: impl Into<Option<Section>>, steps: impl IntoIterator<Item = Step>) -> Self {
        Self {
            causes: BTreeSet::new(),
            section: section.into(),
            steps: steps.into_iter().collect(),
        }
    }

    fn for_causes(self, causes: BTreeSet<Cause>) -> Self {
        Self { causes, ..self }
    }

    /// Adds those of the `lagging` voters whose brokers this procedure is for.
    fn with_voters(mut self, lagging: &BTreeSet<Cause>) -> Self {
        let brokers = self.causes.iter().filter_map(failed_broker);
        let voters: BTreeSet<_> = brokers.map(Cause::VoterLagging).collect();

        self.causes.extend(&voters & lagging);
        self
    }

    /// An unreachable leader has no cause, and blocks the clients that cannot reach it either.
    fn urgency(&self, urgencies: &BTreeMap<Cause, Urgency>) -> Urgency {
        let worst = self.causes.iter().map(|cause| urgencies[cause]).min();
        worst.unwrap_or(Urgency::ClientsBlocked)
    }

    fn waits(&self) -> bool {
        self.steps.iter().any(|step| step.action == Action::Wait)
    }

    fn differs_only_in_nodes(&self, other: &Self) -> bool {
        fn form(step: &Step) -> (&Action, Option<Condition>) {
            (&step.action, step.condition)
        }

        self.steps.iter().map(form).eq(other.steps.iter().map(form))
    }

    fn into_steps(mut self) -> Vec<Step> {
        for index in 1..self.steps.len() {
            self.steps[index].place = self.steps[index].place_after(&self.steps[index - 1]);
        }

        for step in &mut self.steps {
            step.causes.clone_from(&self.causes);
            step.section = self.section;
        }
        self.steps
    }
}

/// Each stop was judged with all other brokers running, so a second one needs a new check.
fn remove_later_unchecked_stops(procedures: &mut [Procedure]) {
    let is_stop = |step: &Step| is_unchecked_stop(step) || is_checked_stop(step);

    let stopping = procedures
        .iter_mut()
        .filter(|procedure| procedure.steps.iter().any(is_stop));
    for later in stopping.skip(1) {
        later
            .steps
            .retain(|step| !is_unchecked_stop(step) && step.action != Action::CheckAllTopics);
    }
}

fn is_checked_stop(step: &Step) -> bool {
    matches!(step.action, Action::StopIfSafe(_))
}

/// Whether `step` stops a broker that `check --stop` would refuse.
fn is_unchecked_stop(step: &Step) -> bool {
    matches!(
        step.action,
        Action::StopLeader | Action::StopLastLeader | Action::RestartLastReplica
    )
}

/// Joins the procedures that differ only in their nodes, at the place of the most urgent one.
fn merge(procedures: Vec<Procedure>) -> Vec<Procedure> {
    let mut merged: Vec<Procedure> = Vec::new();
    for procedure in procedures {
        let same = merged
            .iter_mut()
            .find(|earlier| earlier.differs_only_in_nodes(&procedure));
        let Some(same) = same else {
            merged.push(procedure);
            continue;
        };

        same.causes.extend(procedure.causes);
        for (step, other) in same.steps.iter_mut().zip(procedure.steps) {
            step.nodes.extend(other.nodes);
        }
    }
    merged
}

/// Removes and returns the causes that `is_taken` selects.
fn take(open: &mut BTreeSet<Cause>, is_taken: impl Fn(&Cause) -> bool) -> BTreeSet<Cause> {
    let (taken, rest) = std::mem::take(open).into_iter().partition(is_taken);
    *open = rest;
    taken
}

/// Returns the broker of a cause that may mean that its process has exited.
fn failed_broker(cause: &Cause) -> Option<BrokerId> {
    match *cause {
        Cause::BrokerDown(id) | Cause::BrokerFaulty(id, BrokerStatus::Silent) => Some(id),
        _ => None,
    }
}

fn partition_of<'a>(view: &'a View, finding: &Finding) -> Option<&'a Partition> {
    let (name, index) = finding.partition.as_ref()?;
    view.cluster.partition(name, *index)
}

fn partitions(view: &View) -> impl Iterator<Item = &Partition> {
    view.cluster.partitions().map(|(.., partition)| partition)
}

//! The steps for the risks. Each procedure begins with its usual case.

use std::collections::BTreeSet;
use std::mem::discriminant;

use klamm_protocol::BrokerId;

use super::{Action, Condition, Procedure, Shutdown, Situation, Step, UnfinishedWork};
use crate::health::risks::{RackOutages, has_nearly_full_disk};
use crate::{Correction, Finding, FindingKind, MaintenanceRisk, View, fill_brokers};

/// The number of risks of one kind that a report shows, and has commands for.
pub const MAX_RISKS_PER_KIND: usize = 10;

/// The risks that only a restart of every broker removes.
const UNCREATABLE_TOPICS: [(FindingKind, Mitigation); 2] = [
    (
        FindingKind::OffsetsTopicUncreatable,
        Mitigation::LowerOffsetsFactor,
    ),
    (
        FindingKind::TransactionTopicUncreatable,
        Mitigation::LowerTransactionFactor,
    ),
];

/// An [`Action`] against a risk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mitigation {
    /// Find out why a follower is slow. Holds the problem that its stop would cause, if any.
    InspectFollower(Option<Finding>),
    /// Let `__consumer_offsets` be created on the brokers that exist.
    LowerOffsetsFactor,
    /// The same for `__transaction_state`.
    LowerTransactionFactor,
    /// Enlarge a volume, or free space on it.
    FreeDiskSpace,
    /// Move replicas from the nearly full disks of these brokers to their other disks.
    EvenOutDisks,
    /// Renew a certificate, and load it.
    RenewCertificate,
    /// Add the replicas without which a roll of the brokers would block.
    PrepareRoll,
    /// Give empty brokers their share of the replicas.
    FillBrokers,
    /// Give all partitions of a topic the same number of replicas.
    LevelFactors,
    /// Spread the replicas of each partition over the racks.
    SpreadRacks,
    /// Restore a drained broker.
    RestoreDrain,
    /// Leave brokers drained, because the nodes differ as they do when a roll has rejected one.
    KeepDrained,
    /// Repeat the command of a reassignment whose journal is elsewhere. The nodes are the brokers
    /// that appear drained.
    ContinueElsewhere,
    /// Make these corrections, which are of one kind.
    Correct(Vec<Correction>),
    /// Continue the interrupted work, instead of making this correction or levelling the factors.
    Resume(Option<Correction>),
    /// Wait for the cluster to settle, because a correction could do harm now.
    AwaitHealth,
}

/// Returns the steps for the `standing` risks of the checked topics, and those from `maintenance`.
pub fn risk_steps(
    situation: Situation<'_>,
    standing: &[Finding],
    maintenance: &[MaintenanceRisk],
    unfinished: &UnfinishedWork,
) -> Vec<Step> {
    let mut procedures = Vec::new();
    for (&id, broker) in &situation.view.brokers {
        if !broker.trails_on.is_empty() {
            procedures.push(slow_follower(situation.view, id));
        }
    }

    let if_found = |(kind, mitigation)| {
        let is_found = standing.iter().any(|risk| risk.kind == kind);
        is_found.then(|| vec![general(mitigation)])
    };

    // The fault of one broker, such as a full disk, may be about to hit the others.
    if standing
        .iter()
        .any(|risk| risk.kind == FindingKind::DiskNearlyFull)
    {
        procedures.extend(full_disks(situation, unfinished));
    }
    procedures.extend(if_found((
        FindingKind::CertificateExpiring,
        Mitigation::RenewCertificate,
    )));

    // During an incident, these steps would distract from the urgent ones, or make it worse.
    if situation.problems.is_empty() {
        procedures.extend(UNCREATABLE_TOPICS.into_iter().filter_map(if_found));
        procedures.extend(corrections(situation, maintenance, unfinished));
    }

    procedures
        .into_iter()
        .flat_map(|steps| Procedure::new(None, steps).into_steps())
        .collect()
}

/// Returns a procedure for the brokers that have room on other disks, and one for the rest.
fn full_disks(situation: Situation<'_>, unfinished: &UnfinishedWork) -> Vec<Vec<Step>> {
    let view = situation.unfiltered;

    // A rebalance must not cross another reassignment, or copy between brokers during an incident.
    // It copies nothing while a broker with replicas accepts none.
    let moves_only_between_disks = view
        .cluster
        .partitions()
        .flat_map(|(.., partition)| &partition.replicas)
        .any(|&id| !view.accepts_replicas(id));
    let can_rebalance = (situation.problems.is_empty() || moves_only_between_disks)
        && view.reassignments.is_empty()
        && continuation(unfinished).is_none();
    let relieved = if can_rebalance {
        view.brokers_with_room_elsewhere()
    } else {
        BTreeSet::new()
    };

    let mut procedures = Vec::new();
    let mut others = view.brokers.iter().filter(|(id, _)| !relieved.contains(id));
    if others.any(|(&id, broker)| has_nearly_full_disk(id, broker)) {
        procedures.push(vec![general(Mitigation::FreeDiskSpace)]);
    }
    if !relieved.is_empty() {
        let action = Action::Mitigate(Mitigation::EvenOutDisks);
        procedures.push(vec![Step::new(action, relieved)]);
    }
    procedures
}

fn corrections(
    situation: Situation<'_>,
    maintenance: &[MaintenanceRisk],
    unfinished: &UnfinishedWork,
) -> Vec<Vec<Step>> {
    let (settings, mut others): (Vec<_>, Vec<_>) = group_corrections(maintenance)
        .into_iter()
        .partition(|group| concerns_node_settings(&group[0]));
    let nodes_differ = settings.iter().flatten().any(shows_differing_nodes);

    // These come first, because the other steps can elect a broker that has bad settings.
    let mut procedures: Vec<_> = settings.into_iter().map(correct).collect();

    // The reassignment explains the replica lists, the leaders, the throttles and the min ISRs.
    if let Some(continuation) = continuation(unfinished) {
        procedures.push(vec![continuation]);
        return procedures;
    }

    procedures.extend(placement(situation));

    let drained = &unfinished.drained;
    let ends_drain = |group: &Vec<Correction>| elects_any(&group[0], drained, situation.unfiltered);
    if others.iter().any(ends_drain) {
        others.retain(|group| !ends_drain(group));
        procedures.push(end_drain(drained, nodes_differ));
    }

    procedures.extend(others.into_iter().map(correct));
    if maintenance.iter().any(|risk| risk.correction.is_none()) {
        procedures.push(vec![general(Mitigation::AwaitHealth)]);
    }
    procedures
}

/// Returns the step that continues an unfinished reassignment, if there is evidence of one.
fn continuation(unfinished: &UnfinishedWork) -> Option<Step> {
    let action = if unfinished.has_journal {
        Action::ContinueReassignment
    } else if unfinished.traces.is_some() {
        Action::Mitigate(Mitigation::ContinueElsewhere)
    } else {
        return None;
    };
    Some(Step::new(action, unfinished.drained.clone()))
}

/// Whether `correction` can give leadership to one of `brokers`.
fn elects_any(correction: &Correction, brokers: &BTreeSet<BrokerId>, view: &View) -> bool {
    match correction {
        Correction::Reorder => !brokers.is_empty(),
        // A topic that is newer than a drain can prefer the drained broker.
        Correction::Elect => view
            .cluster
            .partitions()
            .filter(|(.., partition)| !partition.is_led_by_preferred())
            .filter_map(|(.., partition)| partition.preferred_leader())
            .any(|id| brokers.contains(&id)),
        _ => false,
    }
}

/// A restore erases the trace by which a new roll recognizes a rejected broker.
fn end_drain(drained: &BTreeSet<BrokerId>, nodes_differ: bool) -> Vec<Step> {
    let step = |mitigation| Step::new(Action::Mitigate(mitigation), drained.clone());
    if nodes_differ {
        return vec![step(Mitigation::KeepDrained)];
    }

    vec![
        step(Mitigation::RestoreDrain),
        resume(Some(Correction::Reorder)),
    ]
}

fn shows_differing_nodes(correction: &Correction) -> bool {
    matches!(
        correction,
        Correction::AlignRetention { .. } | Correction::FinishRoll
    )
}

fn concerns_node_settings(correction: &Correction) -> bool {
    matches!(
        correction,
        Correction::AlignRetention { .. }
            | Correction::FinishRoll
            | Correction::Finalize
            | Correction::StoreMinIsr(_)
            | Correction::ReviewOverride
    )
}

fn slow_follower(view: &View, id: BrokerId) -> Vec<Step> {
    let step = |action| Step::new(action, [id]);
    let inspect = |problem| step(Action::Mitigate(Mitigation::InspectFollower(problem)));

    if let Some((_, problem)) = view.check_stop(&[id].into()).problems.first() {
        return vec![inspect(Some(problem.clone()))];
    }

    // The comparison cannot tell a bad disk from uneven load, which a stop would only move.
    let stop = step(Action::StopIfSafe(Shutdown::Stop)).when(Condition::HostAtFault);
    vec![inspect(None), stop]
}

/// Returns the procedures that need a reassignment.
fn placement(
    Situation {
        view, unfiltered, ..
    }: Situation<'_>,
) -> Vec<Vec<Step>> {
    let only = |mitigation, nodes| vec![Step::new(Action::Mitigate(mitigation), nodes)];
    let mut procedures = Vec::new();

    let brokers = view.cluster.broker_ids();
    if brokers.len() > 1 && !view.roll_blockers(&brokers).is_empty() {
        procedures.push(only(Mitigation::PrepareRoll, brokers));
    }
    if let Some(empty) = fillable_brokers(unfiltered) {
        procedures.push(only(Mitigation::FillBrokers, empty));
    }
    if unfiltered.reassignments.is_empty() && view.uneven_topics().next().is_some() {
        procedures.push(vec![general(Mitigation::LevelFactors), resume(None)]);
    }
    if unfiltered.reassignments.is_empty() && RackOutages::find(view).has_avoidable() {
        procedures.push(vec![general(Mitigation::SpreadRacks)]);
    }
    procedures
}

/// Returns the empty brokers, if a reassignment would give them any replica.
fn fillable_brokers(view: &View) -> Option<BTreeSet<BrokerId>> {
    let mut ids: BTreeSet<_> = view.brokers.keys().copied().collect();
    ids.retain(|&id| view.brokers[&id].hosts_no_replica() && view.accepts_replicas(id));
    if ids.is_empty() {
        return None;
    }

    let filling = fill_brokers(view, &ids, |_, _| true).ok()?;
    (!filling.assignments.is_empty()).then_some(ids)
}

/// Groups the distinct corrections by kind. Each broker's retention has a procedure of its own.
fn group_corrections(risks: &[MaintenanceRisk]) -> Vec<Vec<Correction>> {
    let corrections = risks
        .chunk_by(|a, b| a.finding.kind == b.finding.kind)
        .flat_map(|risks| risks.iter().take(MAX_RISKS_PER_KIND))
        .filter_map(|risk| risk.correction.clone());

    let mut groups: Vec<Vec<Correction>> = Vec::new();
    for correction in corrections {
        if groups.iter().any(|group| group.contains(&correction)) {
            continue;
        }

        let kind = discriminant(&correction);
        if matches!(correction, Correction::AlignRetention { .. }) {
            // This comes first, because a roll can elect the broker.
            groups.insert(0, vec![correction]);
        } else if let Some(group) = groups
            .iter_mut()
            .find(|group| discriminant(&group[0]) == kind)
        {
            group.push(correction);
        } else {
            groups.push(vec![correction]);
        }
    }
    groups
}

fn correct(group: Vec<Correction>) -> Vec<Step> {
    let first = group[0].clone();
    let correction = general(Mitigation::Correct(group));

    match first {
        Correction::AwaitReassignment => vec![Step::general(Action::WatchReassignments)],
        // A drain of only some topics remains possible.
        Correction::Reorder => vec![
            general(Mitigation::RestoreDrain).when(Condition::Drained),
            resume(Some(first)),
            correction.when(Condition::NoMaintenance),
        ],
        Correction::Elect
        | Correction::RemoveThrottle(..)
        | Correction::RaiseMinIsr(..)
        | Correction::AlignRetention { .. } => vec![correction, resume(Some(first))],
        Correction::AddReplicas(..)
        | Correction::FinishRoll
        | Correction::Finalize
        | Correction::StoreMinIsr(_)
        | Correction::ReviewOverride => vec![correction],
    }
}

fn resume(instead_of: Option<Correction>) -> Step {
    general(Mitigation::Resume(instead_of)).when(Condition::Interrupted)
}

fn general(mitigation: Mitigation) -> Step {
    Step::general(Action::Mitigate(mitigation))
}

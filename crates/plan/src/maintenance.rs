//! The risks that running or unfinished maintenance causes, and how to correct them.
//!
//! Kafka does not record why a broker was drained or a setting was changed, so any of these risks
//! may be intended. A correction is a proposal for the operator, never an automatic action.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

use crate::{Controllers, Finding, FindingKind, Topic, Verdict, View};

/// Leadership is imbalanced if a broker leads this many times as many partitions as a follower.
const IMBALANCE_FACTOR: usize = 2;
/// A smaller difference between two leader counts is common with few partitions.
const MIN_IMBALANCE: usize = 10;

/// An element of [`View::maintenance_risks`] or [`View::change_risks`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MaintenanceRisk {
    /// The kind and description of the risk.
    pub finding: Finding,
    /// The next step. A change is proposed only if the whole cluster is verified to be healthy, and
    /// no reassignment is running.
    pub correction: Option<Correction>,
}

/// The next step for a [`MaintenanceRisk`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Correction {
    /// Elect the preferred leaders.
    Elect,
    /// Restore a drain, or balance the leaders. An election would not help.
    Reorder,
    /// Delete this broker's replication throttle rates.
    RemoveThrottle(BrokerId),
    /// Raise this topic's min ISR to this value, which still lets one replica restart.
    RaiseMinIsr(SmallString, usize),
    /// Raise this topic's replication factor to this value before its min ISR.
    AddReplicas(SmallString, usize),
    /// Wait for the reassignment to finish.
    AwaitReassignment,
    /// Restart the deviating nodes with the others' release or settings.
    FinishRoll,
    /// Finalize the upgrade, once no downgrade is needed.
    Finalize,
    /// Store this min ISR, which the brokers have now, as the cluster's dynamic default.
    StoreMinIsr(usize),
    /// Make a dynamic value and the file agree.
    ReviewOverride,
    /// Decide which retention is the intended one. If it is not that of `broker`, which deletes
    /// records sooner than another, that broker must not lead before it has copied them again.
    #[non_exhaustive]
    AlignRetention {
        /// One of the brokers with a shorter retention.
        broker: BrokerId,
        /// Whether no preferred election can choose it.
        is_drained: bool,
    },
}

impl View {
    /// Lists the risks from running or unfinished maintenance, by kind. Like the standing
    /// [risks](Self::risks), they do not affect any verdict.
    ///
    /// The view must have all topics, because they share the brokers. A risk of a single topic is
    /// listed only if `is_checked` returns true for it, and needs that topic's min ISR.
    pub fn maintenance_risks(&self, is_checked: impl Fn(&str) -> bool) -> Vec<MaintenanceRisk> {
        let mut risks = self.uneven_leadership();
        risks.extend(self.idle_throttles());
        let defaults = self.brokers.values().filter_map(|it| it.default_min_isr);
        if let Some(default) = defaults.min() {
            for (name, topic) in &self.cluster.topics {
                if is_checked(name) && !self.min_isr_errors.contains_key(name) {
                    risks.extend(min_isr_below_default(name, topic, default));
                }
            }
        }
        risks.sort_by_key(|risk| risk.finding.kind == FindingKind::LowRedundancy);
        // A throttle may protect a recovery, and a change of the min ISR clears the ELR.
        if !risks.is_empty() && !self.is_settled() {
            risks.iter_mut().for_each(|risk| risk.correction = None);
        }
        for (name, index) in self.healthy_reassignments() {
            if is_checked(name) {
                let detail = format!("{name}-{index} is being reassigned");
                let correction = Correction::AwaitReassignment;
                risks.push(risk(FindingKind::Reassignment, detail, correction));
            }
        }
        risks
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.reassignments.is_empty() && self.check_health().verdict() == Verdict::Safe
    }

    /// Lists the idle brokers, and the largest imbalance among the others. A broker is compared only
    /// with the leaders that it could relieve, so uneven replica placement alone is no risk.
    fn uneven_leadership(&self) -> Vec<MaintenanceRisk> {
        if self.brokers.values().any(|it| !it.hidden.is_empty()) {
            return Vec::new();
        }
        let counts = self.cluster.leader_counts();
        let count = |id: BrokerId| counts.get(&id).copied().unwrap_or_default();
        let mut leaders = BTreeSet::new();
        let mut awaiting_election = BTreeSet::new();
        // The pairs of a leader and a follower between which a transfer would even out the counts.
        let mut transfers = BTreeSet::new();
        for (_, _, partition) in self.cluster.partitions() {
            // A drained broker still leads its unreplicated partitions.
            if partition.replicas.len() < 2 {
                continue;
            }
            let Some(leader) = partition.leader else {
                continue;
            };
            leaders.insert(leader);
            for follower in partition.in_sync().filter(|&id| id != leader) {
                if partition.preferred_leader() == Some(follower) {
                    awaiting_election.insert(follower);
                }
                if count(leader) > count(follower) + 1 && self.is_usable(follower) {
                    transfers.insert((leader, follower));
                }
            }
        }
        let correction = |id| match awaiting_election.contains(&id) {
            true => Correction::Elect,
            false => Correction::Reorder,
        };

        let followers = BTreeSet::from_iter(transfers.iter().map(|&(_, follower)| follower));
        let idle = followers.difference(&leaders).map(|&id| {
            let detail = format!("broker {id} is in sync, but leads no replicated partition");
            risk(FindingKind::IdleBroker, detail, correction(id))
        });
        let imbalances = transfers.into_iter().filter(|&(leader, follower)| {
            leaders.contains(&follower)
                && count(leader) >= count(follower) * IMBALANCE_FACTOR
                && count(leader) >= count(follower) + MIN_IMBALANCE
        });
        let largest = imbalances.max_by_key(|&(leader, follower)| count(leader) - count(follower));
        let imbalance = largest.map(|(leader, follower)| {
            let detail = format!(
                "broker {leader} leads {} partitions, and broker {follower} only {}",
                count(leader),
                count(follower)
            );
            risk(FindingKind::LeaderImbalance, detail, correction(follower))
        });
        idle.chain(imbalance).collect()
    }

    fn idle_throttles(&self) -> Vec<MaintenanceRisk> {
        // Only an active controller can list the reassignments.
        if matches!(self.controllers, Controllers::Unavailable(_)) {
            return Vec::new();
        }
        let throttled = self
            .brokers
            .iter()
            .filter(|&(&id, it)| it.has_throttle_rate && !self.is_copying(id));
        Vec::from_iter(throttled.map(|(&id, _)| {
            let detail = format!(
                "broker {id} has a replication throttle, but takes part in no reassignment"
            );
            risk(
                FindingKind::IdleThrottle,
                detail,
                Correction::RemoveThrottle(id),
            )
        }))
    }
}

fn min_isr_below_default(
    name: &SmallString,
    topic: &Topic,
    default: usize,
) -> Option<MaintenanceRisk> {
    let replicas = topic.partitions.iter().map(|it| it.replicas.len()).min()?;
    if replicas < 2 || topic.min_isr >= default {
        return None;
    }
    let (kind, correction) = match replicas > default {
        true => (
            FindingKind::MinIsrBelowDefault,
            Correction::RaiseMinIsr(name.clone(), default),
        ),
        false => (
            FindingKind::LowRedundancy,
            Correction::AddReplicas(name.clone(), default.saturating_add(1)),
        ),
    };
    let detail = format!(
        "topic {name} has min.insync.replicas={}, below the brokers' default of {default}",
        topic.min_isr
    );
    Some(risk(kind, detail, correction))
}

pub(crate) fn risk(kind: FindingKind, detail: String, correction: Correction) -> MaintenanceRisk {
    MaintenanceRisk {
        finding: Finding::general(kind, detail),
        correction: Some(correction),
    }
}

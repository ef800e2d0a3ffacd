//! The risks that running or unfinished maintenance causes, and how to correct them.
//!
//! Kafka does not record why a broker was drained or a setting was changed, so any of these risks
//! may be intended. A correction is a proposal for the operator, never an automatic action.
//!
//! An idle broker and an imbalance are judged by the leaders of all topics, whichever the check
//! selects.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use crate::{Controllers, Finding, FindingKind, SettingSource, Topic, Verdict, View};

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
    /// Delete this broker's throttle rates, which have this source.
    RemoveThrottle(BrokerId, SettingSource),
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
        /// Whether its cleanup policy differs, which may leave no gap.
        is_cleanup_policy: bool,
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
        risks.extend(self.low_min_isrs(&is_checked));
        risks.sort_by_key(|risk| risk.finding.kind == FindingKind::LowRedundancy);

        // A throttle may protect a recovery, and a change of the min ISR clears the ELR.
        if !risks.is_empty() && !self.is_settled() {
            for risk in &mut risks {
                risk.correction = None;
            }
        }

        for (name, index) in self.healthy_reassignments() {
            if is_checked(name) {
                let mut detail = format!("{name}-{index} is being reassigned");
                // Without the journal, only this shows the low rate that a killed run has left.
                let partition = self.cluster.partition(name, *index);
                if let Some(leader) = partition.and_then(|partition| partition.leader)
                    && let Some(rate) = self.brokers.get(&leader).and_then(|it| it.leader_rate)
                {
                    detail +=
                        &format!("; broker {leader} has a throttle of {rate} bytes per second");
                }
                let correction = Correction::AwaitReassignment;
                risks.push(risk(FindingKind::Reassignment, detail, correction));
            }
        }

        risks
    }

    /// The leaders of hidden partitions cannot be counted.
    pub(crate) fn has_hidden_partitions(&self) -> bool {
        self.brokers
            .values()
            .any(|broker| !broker.hidden.is_empty())
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.reassignments.is_empty() && self.check_health().verdict() == Verdict::Safe
    }

    /// Lists the idle brokers, and the largest imbalance among the others. A broker is compared
    /// only with the leaders that it could relieve, so uneven replica placement alone is no risk.
    fn uneven_leadership(&self) -> Vec<MaintenanceRisk> {
        if self.has_hidden_partitions() {
            return Vec::new();
        }

        let leaders = LeaderDistribution::new(self);
        let mut risks = leaders.idle_brokers();
        risks.extend(leaders.largest_imbalance());
        risks
    }

    fn idle_throttles(&self) -> impl Iterator<Item = MaintenanceRisk> {
        // The throttles cannot be cleared while any move is running.
        let moving: BTreeSet<_> = self.dir_moves().map(|dir_move| dir_move.broker).collect();
        let is_any_moving = !moving.is_empty();
        let idle = move |id, source, detail| {
            let correction = if is_any_moving {
                Correction::AwaitReassignment
            } else {
                Correction::RemoveThrottle(id, source)
            };
            risk(FindingKind::IdleThrottle, detail, correction)
        };

        let of_copies = self.brokers_with_idle_throttle().map(move |id| {
            let detail = format!(
                "broker {id} has a replication throttle, but takes part in no reassignment"
            );
            // An own rate hides the others, so the next check reports those.
            let source = self.brokers[&id].throttle_sources.first().copied();
            idle(id, source.unwrap_or(SettingSource::Node), detail)
        });
        let of_moves = self.brokers.iter().filter_map(move |(&id, broker)| {
            let is_idle = broker.log_dirs.is_some() && !moving.contains(&id);
            let source = broker.dir_rate_source.filter(|_| is_idle)?;
            let detail = format!(
                "broker {id} has a throttle for moves between log directories, but no move"
            );
            Some(idle(id, source, detail))
        });
        of_copies.chain(of_moves)
    }

    pub(crate) fn brokers_with_idle_throttle(&self) -> impl Iterator<Item = BrokerId> {
        // Only an active controller can list the reassignments.
        let knows_reassignments = !matches!(self.controllers, Controllers::Unavailable(_));

        self.brokers
            .iter()
            .filter(move |(_, broker)| knows_reassignments && !broker.throttle_sources.is_empty())
            .map(|(&id, _)| id)
            .filter(|&id| !self.is_copying(id))
    }

    /// Lists the checked topics whose min ISR is below every broker's default.
    fn low_min_isrs(&self, is_checked: impl Fn(&str) -> bool) -> Vec<MaintenanceRisk> {
        let defaults = self
            .brokers
            .values()
            .filter_map(|broker| broker.default_min_isr);
        let Some(default) = defaults.min() else {
            return Vec::new();
        };

        self.cluster
            .topics
            .iter()
            .filter(|&(name, _)| is_checked(name) && !self.min_isr_errors.contains_key(name))
            .filter_map(|(name, topic)| min_isr_below_default(name, topic, default))
            .collect()
    }
}

/// How leadership is spread over the brokers, and which transfers would even it out.
#[derive(Default)]
struct LeaderDistribution {
    counts: BTreeMap<BrokerId, usize>,
    /// The brokers that lead a replicated partition.
    leaders: BTreeSet<BrokerId>,
    /// The brokers that are the preferred leader of a partition, and follow it in sync.
    awaiting_election: BTreeSet<BrokerId>,
    /// The pairs of a leader and a follower between which a transfer would even out the counts.
    transfers: BTreeSet<(BrokerId, BrokerId)>,
}

impl LeaderDistribution {
    fn new(view: &View) -> Self {
        let mut distribution = Self {
            counts: view.cluster.leader_counts(),
            ..Self::default()
        };

        for (_, _, partition) in view.cluster.partitions() {
            // A drained broker still leads its unreplicated partitions.
            if partition.replicas.len() < 2 {
                continue;
            }
            let Some(leader) = partition.leader else {
                continue;
            };

            distribution.leaders.insert(leader);
            for follower in partition.in_sync().filter(|&id| id != leader) {
                if partition.preferred_leader() == Some(follower) {
                    distribution.awaiting_election.insert(follower);
                }

                let evens_out = distribution.count(leader) > distribution.count(follower) + 1;
                if evens_out && view.is_usable(follower) {
                    distribution.transfers.insert((leader, follower));
                }
            }
        }

        distribution
    }

    fn idle_brokers(&self) -> Vec<MaintenanceRisk> {
        let followers: BTreeSet<_> = self
            .transfers
            .iter()
            .map(|&(_, follower)| follower)
            .collect();

        followers
            .difference(&self.leaders)
            .map(|&id| {
                let detail = format!("broker {id} is in sync, but leads no replicated partition");
                risk(FindingKind::IdleBroker, detail, self.correction(id))
            })
            .collect()
    }

    fn largest_imbalance(&self) -> Option<MaintenanceRisk> {
        // An idle broker has its own risk.
        let &(leader, follower) = self
            .transfers
            .iter()
            .filter(|(_, follower)| self.leaders.contains(follower))
            .filter(|&&(leader, follower)| self.is_imbalanced(leader, follower))
            .max_by_key(|&&(leader, follower)| self.count(leader) - self.count(follower))?;

        let detail = format!(
            "broker {leader} leads {} partitions, and broker {follower} only {}",
            self.count(leader),
            self.count(follower)
        );
        Some(risk(
            FindingKind::LeaderImbalance,
            detail,
            self.correction(follower),
        ))
    }

    fn is_imbalanced(&self, leader: BrokerId, follower: BrokerId) -> bool {
        self.count(leader) >= self.count(follower) * IMBALANCE_FACTOR
            && self.count(leader) >= self.count(follower) + MIN_IMBALANCE
    }

    fn count(&self, broker: BrokerId) -> usize {
        self.counts.get(&broker).copied().unwrap_or_default()
    }

    /// Returns the step that gives `broker` more partitions to lead.
    fn correction(&self, broker: BrokerId) -> Correction {
        if self.awaiting_election.contains(&broker) {
            Correction::Elect
        } else {
            Correction::Reorder
        }
    }
}

fn min_isr_below_default(
    name: &SmallString,
    topic: &Topic,
    default: usize,
) -> Option<MaintenanceRisk> {
    let replicas = topic
        .partitions
        .iter()
        .map(|partition| partition.replicas.len())
        .min()?;
    if replicas < 2 || topic.min_isr >= default {
        return None;
    }

    let detail = format!(
        "topic {name} has min.insync.replicas={}, below the brokers' default of {default}",
        topic.min_isr
    );

    // Without a spare replica, the default would make every restart block writes.
    if replicas <= default {
        let correction = Correction::AddReplicas(name.clone(), default.saturating_add(1));
        return Some(risk(FindingKind::LowRedundancy, detail, correction));
    }

    let correction = Correction::RaiseMinIsr(name.clone(), default);
    Some(risk(FindingKind::MinIsrBelowDefault, detail, correction))
}

pub(crate) fn risk(kind: FindingKind, detail: String, correction: Correction) -> MaintenanceRisk {
    MaintenanceRisk {
        finding: Finding::general(kind, detail),
        correction: Some(correction),
    }
}

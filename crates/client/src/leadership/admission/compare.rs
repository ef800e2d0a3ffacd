//! Compares a broker with the present leaders of the partitions that it is to receive. This changes
//! nothing in the cluster.

pub(crate) mod defaults;
mod effective;
mod listeners;
pub(crate) mod logs;
mod settings;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use klamm_plan::admission::{Finding, Part};
use klamm_plan::policy::{Evidence, Overrides, Rules};
use klamm_plan::{BrokerStatus, ReassignmentPlan, Refusal, Refusals, Unfit, View};
use klamm_protocol::SmallString;

use super::{Admission, AdmissionResult, AdmissionStep, Deferral, Incoming, Policy, find};
use crate::leadership::file::drains::unconfirmed_copies;
use crate::leadership::{DrainFile, boxed, topic_partition};
use crate::{Admin, BrokerId, TopicPartition};

/// What the compared brokers are about to become.
#[derive(Clone, Copy)]
pub(crate) enum Role<'a> {
    /// The hosts of new replicas, which these targets give them.
    Replica(&'a ReassignmentPlan),
    /// Leaders. Only an unproven one has its listeners compared, just before its trial.
    Leader,
}

/// The result of [`compare`].
#[derive(Debug)]
pub(crate) struct Comparison {
    pub(crate) findings: Vec<Finding>,
    pairs: Pairs,
    peers: Peers,
    /// The default files that drain the brokers with a recorded compaction or failed trial.
    records: BTreeMap<BrokerId, DrainFile>,
}

/// For each broker, its incoming partitions with the brokers that it is compared with.
type Peers = BTreeMap<BrokerId, Vec<(TopicPartition, BrokerId)>>;

/// For each broker, the present leaders of its incoming partitions, with the topics of those.
type Pairs = BTreeMap<BrokerId, BTreeMap<BrokerId, BTreeSet<SmallString>>>;

/// Compares each broker with the present leaders of its `incoming` partitions. This waits up to a
/// minute for a listener that does not accept connections.
pub(crate) async fn compare(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
    role: Role<'_>,
) -> Comparison {
    let mut peers = find_peers(view, incoming);
    if let Role::Replica(plan) = role {
        add_stand_ins(view, plan, &mut peers);
    }

    let pairs = pairs_of(&peers);
    let mut findings = settings::compare(admin, view, &pairs, policy, role).await;
    if let Role::Replica(_) = role {
        let overrides = &policy.rules.overrides;
        findings.extend(listeners::compare(admin, view, &pairs, overrides, None).await);
    }
    Comparison::new(findings, pairs, peers)
}

/// Like [`compare`], but only for the listeners. A trial is about to use the `tested` one.
pub(super) async fn compare_listeners(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    overrides: &Overrides,
    tested: Option<&str>,
) -> Comparison {
    let peers = find_peers(view, incoming);
    let pairs = pairs_of(&peers);
    let findings = listeners::compare(admin, view, &pairs, overrides, tested).await;
    Comparison::new(findings, pairs, peers)
}

/// An in-sync follower stands in for a leader that does not respond. Without one, the leader stays
/// in the pair, and is reported as not verified.
fn find_peers(view: &View, incoming: &Incoming) -> Peers {
    let mut peers = Peers::new();
    for (&broker, names) in incoming {
        for name in names {
            let Some(partition) = find(&view.cluster, name) else {
                continue;
            };
            if partition.leader == Some(broker) {
                continue;
            }

            let replicas = partition.leader.iter().chain(&partition.isr);
            if let Some(peer) = find_peer(view, broker, replicas).or(partition.leader) {
                peers.entry(broker).or_default().push((name.clone(), peer));
            }
        }
    }
    peers
}

/// Gives each new replica of `plan` a second peer if its first one does not respond. Otherwise, a
/// harmful setting would go unnoticed until a failover elects that replica.
fn add_stand_ins(view: &View, plan: &ReassignmentPlan, peers: &mut Peers) {
    let responds = |id| view.status(id).is_some_and(BrokerStatus::responds);

    for (&broker, replicas) in peers {
        let uncompared: BTreeSet<_> = replicas
            .iter()
            .filter(|(_, peer)| !responds(*peer))
            .map(|(name, _)| name.clone())
            .collect();
        if uncompared.is_empty() {
            continue;
        }

        let mut stand_ins = BTreeMap::new();
        for assignment in plan.assignments() {
            let name = topic_partition(&assignment.partition);
            if !assignment.adding.contains(&broker) || !uncompared.contains(&name) {
                continue;
            }

            let stand_in = stand_ins
                .entry(name.topic.clone())
                .or_insert_with(|| find_stand_in(view, broker, &name.topic));
            replicas.extend(stand_in.map(|id| (name, id)));
        }
    }
}

/// Returns the responding broker whose settings are the most likely to be right for `topic`: the
/// one that leads the most partitions of it, or else of the cluster. A broker that is new too, or
/// that was refused, leads none.
fn find_stand_in(view: &View, broker: BrokerId, topic: &str) -> Option<BrokerId> {
    let mut led = BTreeMap::<_, (usize, usize)>::new();
    for (name, _, partition) in view.cluster.partitions() {
        if let Some(leader) = partition.leader {
            let (of_topic, of_all) = led.entry(leader).or_default();
            *of_topic += usize::from(**name == *topic);
            *of_all += 1;
        }
    }

    let mut candidates: Vec<_> = view.brokers.keys().copied().collect();
    candidates.sort_by_key(|id| Reverse(led.get(id)));
    find_peer(view, broker, &candidates)
}

fn pairs_of(peers: &Peers) -> Pairs {
    let mut pairs = Pairs::new();
    for (&broker, replicas) in peers {
        let by_peer = pairs.entry(broker).or_default();
        for (name, peer) in replicas {
            by_peer.entry(*peer).or_default().insert(name.topic.clone());
        }
    }
    pairs
}

/// Returns the first of `replicas` with which `broker` can be compared, because it responds.
pub(super) fn find_peer<'r>(
    view: &View,
    broker: BrokerId,
    replicas: impl IntoIterator<Item = &'r BrokerId>,
) -> Option<BrokerId> {
    replicas
        .into_iter()
        .copied()
        .find(|&id| id != broker && view.status(id).is_some_and(BrokerStatus::responds))
}

fn brokers_of(pairs: &Pairs) -> BTreeSet<BrokerId> {
    let leaders = pairs.values().flat_map(BTreeMap::keys);
    pairs.keys().chain(leaders).copied().collect()
}

impl Comparison {
    fn new(findings: Vec<Finding>, pairs: Pairs, peers: Peers) -> Self {
        Self {
            findings,
            pairs,
            peers,
            records: BTreeMap::new(),
        }
    }

    /// Compares the logs of the brokers whose settings delete no records, and adds what earlier
    /// commands have recorded. `refusals` are those of the command's own file.
    ///
    /// Once its setting is corrected, nothing shows that a broker has compacted its logs. Every
    /// comparison therefore records that, both in `refusals` and in the broker's default file.
    pub(crate) async fn add_logs(
        &mut self,
        admin: &Admin,
        view: &View,
        incoming: &Incoming,
        policy: &Policy,
        refusals: &mut Refusals,
    ) {
        let recorded = policy.files.recorded(&view.cluster);
        self.records = recorded.files;
        let mut doubts = recorded.doubts;
        doubts.extend(unconfirmed_copies(&refusals.close_stale(&view.cluster)));

        // A command whose own file has the failed trial repeats that trial.
        for broker in recorded.failed {
            if !refusals.get(broker).is_some_and(|own| own.failed_trial) {
                self.findings.push(Finding::EarlierTrial { broker });
            }
        }

        let mut remaining = incoming.clone();
        for (broker, compacts) in self.deleting() {
            // A reverted broker differs from the leaders that still compact, and must copy first.
            let was_compacted =
                refusals.may_be_compacted(broker) || recorded.compacted.contains(&broker);
            if !compacts && was_compacted {
                continue;
            }

            if remaining.remove(&broker).is_some() && compacts {
                refusals.record(broker, &Refusal::compaction());
                doubts.extend(policy.files.record_compaction(&view.cluster, broker).err());
            }
        }
        refusals.note_demoted(&view.cluster);
        self.findings
            .extend(doubts.into_iter().map(Finding::Inconclusive));

        let found = logs::compare(
            admin,
            view,
            &remaining,
            policy,
            refusals,
            &recorded.compacted,
        );
        self.findings.extend(boxed(found).await);
    }

    /// Probes the listeners of the compared brokers, and of the present leaders.
    pub(crate) async fn add_listeners(
        &mut self,
        admin: &Admin,
        view: &View,
        overrides: &Overrides,
    ) {
        let found = listeners::compare(admin, view, &self.pairs, overrides, None);
        self.findings.extend(boxed(found).await);
    }

    /// Defers `broker` if `rules` refuse one of its findings, except that a gap refuses only its
    /// replica. The other findings become warnings, or the [note](Admission::note).
    pub(crate) fn decide(&self, broker: BrokerId, rules: &Rules) -> Admission {
        let mut admission = Admission::compared(broker);
        let mut settings = Vec::new();
        let mut grounds = Vec::new();
        for finding in self.findings_about(broker) {
            match finding {
                Finding::Setting { key, .. } => settings.push(*key),
                Finding::Unverified { item, .. } => admission.unverified.push(item.clone()),
                Finding::Unjudged { replicas, .. } => {
                    admission.unjudged.clone_from(replicas);
                    continue;
                }
                _ => {}
            }

            if !finding.refuses(broker, rules) {
                admission.accepts_loss |= finding.step() == Some(AdmissionStep::Logs);
                admission.warnings.push(finding.to_string());
                continue;
            }

            finding.add_to(&mut admission.compared);
            if let Finding::Gaps { gaps, .. } = finding {
                admission.gaps.clone_from(gaps);
            } else {
                if let Finding::Compacted { replicas, .. } = finding {
                    admission.compacted = replicas.iter().map(topic_partition).collect();
                }
                grounds.push(finding);
            }
        }
        admission.settings = settings.into();
        admission.unfit = self.find_unfit(broker, rules);

        if let Some(first) = grounds.first() {
            let details: Vec<_> = grounds.iter().map(ToString::to_string).collect();
            admission.result = AdmissionResult::Deferred;
            admission.step = first.step();
            admission.detail = details.join("; ");
            admission.saved_in = self.records.get(&broker).cloned();
            admission.deferral = if grounds.iter().all(|ground| ground.is_failed_read()) {
                Some(Deferral::FailedRead)
            } else {
                self.needs_broker_configs()
                    .then_some(Deferral::MissingPermission)
            };

            let lenient = Rules {
                strict: false,
                ..rules.clone()
            };
            let overrides = admission.overrides.insert(Overrides::default());
            for ground in grounds
                .iter()
                .filter(|ground| ground.refuses(broker, &lenient))
            {
                ground.add_override(broker, overrides);
            }
        }
        admission
    }

    /// Returns the compared replicas of `broker` that are unfit. An outage does not change that,
    /// because a replica order outlasts it.
    fn find_unfit(&self, broker: BrokerId, rules: &Rules) -> Unfit {
        let rules = Rules {
            is_urgent: false,
            ..rules.clone()
        };

        let mut unfit = Unfit::default();
        for finding in self.findings_about(broker) {
            let is_refusal = |&evidence: &Evidence| rules.refuses(evidence, broker);
            let Some(evidence) = finding
                .evidence()
                .filter(|evidence| evidence.is_lasting() && is_refusal(evidence))
            else {
                continue;
            };

            for (name, peer) in self.peers.get(&broker).into_iter().flatten() {
                let partition = (name.topic.clone(), name.partition.0);
                if finding.concerns(&partition, *peer) {
                    unfit.insert(partition, broker, evidence);
                }
            }
        }
        unfit
    }

    /// Returns the brokers that delete records too early, and whether each does so by compaction.
    pub(crate) fn deleting(&self) -> BTreeMap<BrokerId, bool> {
        let mut deleting = BTreeMap::<_, bool>::new();
        for (broker, compacts) in self.findings.iter().filter_map(Finding::deleting_broker) {
            *deleting.entry(broker).or_default() |= compacts;
        }
        deleting
    }

    /// Iterates over the brokers that have failed a read.
    pub(super) fn unread_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.findings.iter().filter_map(|finding| match finding {
            Finding::Unverified { item, .. } if finding.is_failed_read() => item.broker,
            _ => None,
        })
    }

    /// Whether the user may not read the brokers' settings.
    pub(crate) fn needs_broker_configs(&self) -> bool {
        self.findings.iter().any(|finding| match finding {
            Finding::Unverified { evidence, .. } => *evidence == Evidence::DeniedSettings,
            _ => false,
        })
    }

    /// Returns the findings that concern `broker`. Those that prove a fault come first.
    pub(crate) fn findings_about(&self, id: BrokerId) -> Vec<&Finding> {
        let leaders = self.pairs.get(&id);
        let is_compared =
            |other| other == id || leaders.is_some_and(|all| all.contains_key(&other));
        let concerns = |finding: &&Finding| match finding {
            Finding::Setting { broker, .. }
            | Finding::Listener { broker, .. }
            | Finding::Gaps { broker, .. }
            | Finding::Unjudged { broker, .. }
            | Finding::EarlierTrial { broker }
            | Finding::Compacted { broker, .. } => *broker == id,
            Finding::Unverified { part, item, .. } => match part {
                Part::Logs => item.broker == Some(id),
                _ => item.broker.is_none_or(is_compared),
            },
            Finding::Inconclusive(_) => true,
        };

        let mut findings: Vec<_> = self.findings.iter().filter(concerns).collect();

        // Once the broker's own settings are hidden, the same about its leaders adds nothing.
        if findings
            .iter()
            .any(|finding| finding.hidden_broker() == Some(id))
        {
            findings.retain(|finding| finding.hidden_broker().is_none_or(|hidden| hidden == id));
        }

        findings.sort_by_key(|finding| finding.step().is_none());
        findings
    }
}

//! Compares the original replicas to which a cancellation or a back-out returns a partition.

use std::collections::BTreeMap;

use klamm_plan::policy::{Evidence, Overrides, Rules};
use klamm_plan::{BrokerStatus, PartitionId, Unverified, View};

use crate::leadership::admission::logs::{read_gaps, unverified};
use crate::leadership::admission::{Finding, Policy, Role, compare, incoming};
use crate::leadership::moves::find;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{boxed, topic_partition};
use crate::{Admin, BrokerId};

/// The replicas that each partition had before its reassignment.
pub(super) type Originals = BTreeMap<PartitionId, Vec<BrokerId>>;

/// The result of [`compare_originals`].
#[derive(Default)]
pub(super) struct Hazards {
    /// The replicas that would delete records as leaders, each with the cause and the remedies.
    pub(super) replicas: BTreeMap<(PartitionId, BrokerId), String>,
    /// The comparisons without a result.
    pub(super) unverified: Vec<(Evidence, Unverified)>,
}

/// Finds the `originals` that have a gap or a shorter retention, unless `overrides` accept that.
pub(super) async fn compare_originals(
    admin: &Admin,
    view: &View,
    originals: &Originals,
    overrides: &Overrides,
) -> Hazards {
    let mut replicas = Vec::new();
    for (id, brokers) in originals {
        replicas.extend(brokers.iter().map(|&broker| (topic_partition(id), broker)));
    }
    let mut followers = incoming(view, replicas);
    followers.retain(|&id, _| view.status(id) == Some(BrokerStatus::Responding));

    let rules = Rules {
        overrides: overrides.clone(),
        ..Rules::default()
    };
    let policy = Policy::new(rules, TopicConfigs::Always);
    let mut hazards = Hazards::default();

    let settings = boxed(compare(admin, view, &followers, &policy, Role::Leader)).await;
    hazards.add_settings(settings.findings, originals);

    followers.retain(|id, _| !overrides.brokers.contains(id));
    for (broker, mut report) in boxed(read_gaps(admin, view, &followers, &policy)).await {
        // An offline or unfinished replica cannot be elected.
        report.unreadable.retain(|name, _| {
            find(&view.cluster, name).is_some_and(|partition| partition.isr.contains(&broker))
        });
        hazards.unverified.extend(unverified(broker, &report));

        for gap in report.gaps {
            let cause = format!(
                "broker {broker} has deleted records of which the leader has a copy; run 'klamm \
                 check --gaps' for the repair, or accept their loss with --force-broker {broker}"
            );
            hazards.replicas.insert((gap.partition, broker), cause);
        }
    }
    hazards
}

impl Hazards {
    fn add_settings(&mut self, findings: Vec<Finding>, originals: &Originals) {
        let mut deleting = BTreeMap::new();
        for finding in findings {
            match finding {
                Finding::Setting { broker, key, .. } if finding.deleting_broker().is_some() => {
                    let remedies = format!("correct it, or accept the loss with --expect {key}");
                    deleting.insert(broker, format!("{finding}; {remedies}"));
                }
                Finding::Unverified { evidence, item, .. } => {
                    self.unverified.push((evidence, item));
                }
                _ => {}
            }
        }

        for (id, brokers) in originals {
            // Only the new leader differs, so the partition gets back the retention that it had.
            if brokers.iter().all(|broker| deleting.contains_key(broker)) {
                continue;
            }

            for (&broker, cause) in &deleting {
                if brokers.contains(&broker) {
                    self.replicas.insert((id.clone(), broker), cause.clone());
                }
            }
        }
    }
}

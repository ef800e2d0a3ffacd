//! Applies the policy for records to the brokers that would take over after a stop.

use klamm_plan::policy::Rules;
use klamm_plan::{Refusals, Verdict};

use super::{CheckOptions, CheckOutcome};
use crate::Admin;
use crate::leadership::admission::logs::has_healthy_leader;
use crate::leadership::admission::{Finding, Incoming, Part, Policy, Role, compare, successors};
use crate::leadership::moves::find;
use crate::leadership::read::retention::TopicConfigs;

/// Adds the findings about the successors to `outcome`. They fail only a strict check.
pub(super) async fn screen(admin: &Admin, options: &CheckOptions, outcome: &mut CheckOutcome) {
    // Excluding a topic accepts its outage, but not the loss of its records.
    let view = outcome.unfiltered.as_ref().unwrap_or(&outcome.view);
    let mut planned = Incoming::new();
    let mut repairs = Incoming::new();
    for (broker, names) in successors(view, &options.stop) {
        for name in names {
            let partition = find(&view.cluster, &name);
            let can_wait = partition.is_some_and(|partition| has_healthy_leader(view, partition));
            let group = if can_wait { &mut planned } else { &mut repairs };
            group.entry(broker).or_default().push(name);
        }
    }

    // The stop of a faulty leader is a repair, which must not be blocked.
    for (incoming, is_repair) in [(planned, false), (repairs, true)] {
        let rules = Rules {
            strict: options.strict,
            is_urgent: is_repair,
            ..Default::default()
        };
        let mut policy = Policy::new(rules, options.clock);
        if options.topic_configs && options.zookeeper_topic_configs {
            policy.zookeeper_topic_configs = TopicConfigs::Always;
        }
        let mut comparison = compare(admin, view, &incoming, &policy, Role::Leader).await;
        comparison
            .add_logs(admin, view, &incoming, &policy, &mut Refusals::default())
            .await;
        let needs_broker_configs = comparison.needs_broker_configs();

        // The verdict is "unverified" for whatever a strict check would refuse.
        let strict_form = Rules {
            strict: true,
            ..policy.rules.clone()
        };
        let unverified = &mut outcome.assessment.unverified;
        comparison.findings.retain(|finding| {
            let Finding::Unverified { part, item, .. } = finding else {
                return true;
            };

            // The view already names a broker that cannot be read at all.
            let is_reported = !matches!(part, Part::Logs { .. })
                && unverified.iter().any(|other| other.broker == item.broker);
            if !is_reported
                && item
                    .broker
                    .is_none_or(|id| finding.refuses(id, &strict_form))
            {
                unverified.push(item.clone());
            } else {
                outcome.notes.push(item.clone());
            }
            false
        });

        for broker in incoming.into_keys() {
            let mut admission = comparison.decide(broker, &policy.rules);
            admission.needs_broker_configs = needs_broker_configs;
            if !admission.is_admitted() {
                outcome
                    .assessment
                    .refuse_successor(broker, admission.detail.clone());
            } else if admission.warnings.is_empty() {
                continue;
            }
            admission.merge_into(&mut outcome.successors);
        }
    }

    if options.strict && outcome.assessment.verdict() != Verdict::Safe {
        outcome.passed = false;
    }
}

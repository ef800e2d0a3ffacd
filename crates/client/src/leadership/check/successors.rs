//! Applies the policy to the brokers that would take over after a stop.

use std::collections::BTreeSet;

use klamm_plan::policy::{Evidence, Overrides, Rules};
use klamm_plan::{Assessment, Cause, FindingKind, Gap, Refusals, UnjudgedReplica, Verdict};

use super::{CheckOptions, CheckOutcome};
use crate::leadership::admission::{
    Comparison, Finding, Part, Policy, Role, compare, split_by_urgency, successors,
};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{AdmissionStep, Deferral};
use crate::{Admin, BrokerId};

/// Adds the findings about the successors to `outcome`, and the overrides that would accept them.
pub(super) async fn screen(admin: &Admin, options: &CheckOptions, outcome: &mut CheckOutcome) {
    // Excluding a topic accepts its outage, but not the loss of its records.
    let view = outcome.unfiltered();
    let mut comparisons = Vec::new();
    let successors = successors(view, &options.stop);
    for (incoming, is_urgent) in split_by_urgency(view, &successors) {
        let rules = Rules {
            strict: false,
            overrides: options.overrides.clone(),
            is_urgent,
        };
        let topic_configs = if options.reads_zookeeper_topic_configs() {
            TopicConfigs::Always
        } else {
            TopicConfigs::Never
        };
        let policy = Policy::new(rules, topic_configs).with_files(&options.drain_files);

        let mut comparison = compare(admin, view, &incoming, &policy, Role::Leader).await;
        if !is_urgent {
            comparison
                .add_listeners(admin, view, &options.overrides)
                .await;
        }
        comparison
            .add_logs(admin, view, &incoming, &policy, &mut Refusals::default())
            .await;
        comparisons.push((incoming, comparison, policy.rules));
    }

    let mut needed = Overrides::default();
    for (incoming, mut comparison, rules) in comparisons {
        let needs_broker_configs = options.strict && comparison.needs_broker_configs();
        take_missing_evidence(&mut comparison, &rules, outcome);

        for &broker in incoming.keys() {
            for finding in comparison.findings_about(broker) {
                if finding.refuses(broker, &rules) {
                    finding.add_override(broker, &mut needed);
                }
            }
            add_decision(&comparison, broker, &rules, needs_broker_configs, outcome);
        }
    }

    outcome.accepted_by = complete_overrides(outcome, needed);
    outcome.passed &= match outcome.assessment.verdict() {
        Verdict::Safe => true,
        Verdict::Unverified => !options.strict,
        _ => false,
    };
}

/// Whether successors are refused only for reasons that may have ended at the next attempt.
pub(super) fn may_pass_later(outcome: &CheckOutcome) -> bool {
    let mut refusals = outcome
        .successors
        .iter()
        .filter(|admission| admission.has_objection())
        .peekable();
    refusals.peek().is_some()
        && refusals.all(|refusal| refusal.may_pass_later() && refusal.gaps.is_empty())
}

/// Moves the reads that were ruled out to `outcome`. They make the verdict "unverified" if a strict
/// run refuses them.
fn take_missing_evidence(comparison: &mut Comparison, rules: &Rules, outcome: &mut CheckOutcome) {
    // The listeners of a broker are among its settings, so one item covers both.
    let mut unread = BTreeSet::new();
    for finding in &comparison.findings {
        if let Finding::Unverified {
            part: Part::Settings | Part::RecordLimits,
            item,
            ..
        } = finding
        {
            unread.insert(item.broker);
        }
    }

    comparison.findings.retain(|finding| {
        let (part, item) = match finding {
            Finding::Unverified {
                part,
                evidence: Evidence::DeniedSettings | Evidence::RuledOut,
                item,
            } => (part, item),
            Finding::Inconclusive(item) => {
                if !unread.contains(&item.broker) && !unread.contains(&None) {
                    outcome.notes.push(item.clone());
                }
                return false;
            }
            Finding::Unjudged { broker, replicas } => {
                let item = UnjudgedReplica::describe(*broker, replicas);
                outcome.notes.push(item);
                return false;
            }
            _ => return true,
        };

        // The view already names a broker that cannot be read at all.
        let unverified = &mut outcome.assessment.unverified;
        let is_reported = *part != Part::Logs
            && item.broker.is_some()
            && unverified.iter().any(|other| other.broker == item.broker);
        if is_reported || rules.is_urgent {
            outcome.notes.push(item.clone());
        } else {
            unverified.push(item.clone());
        }
        false
    });
}

fn add_decision(
    comparison: &Comparison,
    broker: BrokerId,
    rules: &Rules,
    needs_broker_configs: bool,
    outcome: &mut CheckOutcome,
) {
    let mut admission = comparison.decide(broker, rules);
    if needs_broker_configs && !admission.is_admitted() {
        admission
            .deferral
            .get_or_insert(Deferral::MissingPermission);
    }

    if !admission.gaps.is_empty() {
        let detail = Gap::describe(&admission.gaps);
        let assessment = &mut outcome.assessment;
        assessment.refuse_successor(broker, FindingKind::RecordLoss, detail);
    }
    if !admission.is_admitted() {
        let kind = match admission.step {
            Some(AdmissionStep::Listeners | AdmissionStep::EarlierTrial) => {
                FindingKind::BrokerUnreachable
            }
            Some(_) => FindingKind::RecordLoss,
            None => FindingKind::Unreadable,
        };
        let detail = admission.detail.clone();
        outcome.assessment.refuse_successor(broker, kind, detail);
    } else if admission.warnings.is_empty() && admission.gaps.is_empty() {
        return;
    }
    admission.merge_into(&mut outcome.successors);
}

/// Adds the overrides for the view's problems to those that the successors' findings need. Returns
/// `None` without a problem, or if one has no override.
fn complete_overrides(outcome: &CheckOutcome, mut needed: Overrides) -> Option<Overrides> {
    for problem in &outcome.assessment.problems {
        match problem.0 {
            Cause::UnfitSuccessor(_) => {}
            Cause::BrokenVoter(id) => {
                let fault = &outcome.view.broken_voters[&id];
                needed.listeners.insert(fault.listener.clone());
            }
            _ => {
                needed.brokers.insert(Assessment::broker_to_force(problem)?);
            }
        }
    }

    (needed != Overrides::default()).then_some(needed)
}

//! The risks in the report, and their next steps.

use std::collections::BTreeMap;

use klamm_plan::{BrokerId, Finding, FindingKind, MaintenanceRisk, NodeProfile, Verdict, View};
use serde::Serialize;

use super::corrections;
use super::steps::Steps;
use crate::engines::remedy::goals::level_factors;
use crate::engines::remedy::{Remedy, add_replicas, fill_empty_brokers};
use crate::ui::table::{Look, Style, closing, printable, wrapped};

/// The number of risks of one kind that the table shows.
const MAX_ROWS: usize = 10;

/// The steps for the risks that lead to an outage without any further failure, most urgent first.
const OUTAGE_ADVICE: [(FindingKind, &str); 3] = [
    (
        FindingKind::OffsetsTopicUncreatable,
        "start the missing brokers. If the cluster is complete, set \
         offsets.topic.replication.factor to the number of brokers in each broker's properties \
         file, and restart the brokers one at a time",
    ),
    (
        FindingKind::DiskNearlyFull,
        "enlarge the volume, or delete files outside the log directory, because a full disk stops \
         the broker. Never delete segment files. If the largest topic is compacted, search the \
         broker's logs for log cleaner errors. Otherwise, if you can lose that topic's oldest \
         records on every broker, lower its retention.ms or retention.bytes",
    ),
    (
        FindingKind::CertificateExpiring,
        "renew the certificate, because new connections fail once it has expired. Then reload the \
         key store or restart the brokers one at a time, because Kafka does not notice a new file. \
         Check the certificates of the other listeners too",
    ),
];

#[derive(Default, Serialize)]
pub(super) struct Risks {
    #[serde(rename = "risks")]
    rows: Vec<Row>,
    #[serde(rename = "risk_advice")]
    steps: Steps,
    /// A suffix for the closing line, because a slow follower affects clients already.
    #[serde(skip)]
    pub(super) caveat: String,
}

#[derive(Serialize)]
struct Row {
    kind: &'static str,
    detail: String,
}

impl Risks {
    /// `view` has only the checked topics of `unfiltered`.
    pub(super) fn new(
        view: &View,
        unfiltered: &View,
        profiles: &BTreeMap<BrokerId, NodeProfile>,
        verdict: Verdict,
    ) -> Self {
        let mut maintenance =
            unfiltered.maintenance_risks(|name| view.cluster.topics.contains_key(name));
        maintenance.extend(unfiltered.change_risks(profiles));
        let mut findings = view.risks();
        findings.extend(maintenance.iter().map(|it| it.finding.clone()));
        let rows = findings.iter().map(|risk| Row {
            kind: risk.kind.name(),
            detail: risk.detail.clone(),
        });
        let (mut steps, mut caveat) = (Vec::new(), String::new());
        for (&id, _) in view
            .brokers
            .iter()
            .filter(|(_, it)| !it.trails_on.is_empty())
        {
            steps.push(slow_follower_advice(view, id).into());
            caveat += &format!("; broker {id} slows down replication");
        }
        // The fault of one broker, such as a full disk, may be about to hit the others.
        steps.extend(outage_steps(&findings));

        let brokers = view.cluster.broker_ids();
        // During an incident, these steps would distract from the urgent ones.
        if verdict != Verdict::Unsafe {
            if brokers.len() > 1 && !view.roll_blockers(&brokers).is_empty() {
                let mut remedy = add_replicas(view, &brokers);
                remedy.advice.insert_str(0, "before a roll, ");
                steps.push(remedy);
            }
            steps.extend(fill_empty_brokers(unfiltered));
            if unfiltered.reassignments.is_empty() {
                steps.extend(level_factors(view, &Default::default(), "", |_| true));
            }
            steps.extend(maintenance_steps(&maintenance));
        }
        Self {
            rows: rows.collect(),
            steps: Steps(steps),
            caveat,
        }
    }

    pub(super) fn count(&self, kind: FindingKind) -> usize {
        self.rows.iter().filter(|it| it.kind == kind.name()).count()
    }

    pub(super) fn render(&self, look: Look) -> Option<String> {
        let prose = |text: &str| wrapped(&printable(text), "  ", look.width);
        let mut text = closing("risks, which do not fail the check", Style::Warn, look);
        for rows in self.rows.chunk_by(|a, b| a.kind == b.kind) {
            text.extend(rows.iter().take(MAX_ROWS).map(|row| prose(&row.detail)));
            if let more @ 1.. = rows.len().saturating_sub(MAX_ROWS) {
                text += &prose(&format!("and {more} more; --output json lists all"));
            }
        }
        (!self.rows.is_empty()).then(|| text + &self.steps.render(look))
    }
}

fn outage_steps(risks: &[Finding]) -> impl Iterator<Item = Remedy> {
    OUTAGE_ADVICE
        .into_iter()
        .filter(|&(kind, _)| risks.iter().any(|risk| risk.kind == kind))
        .map(|(_, advice)| advice.to_owned().into())
}

/// Returns the steps for the risks that the table shows.
fn maintenance_steps(risks: &[MaintenanceRisk]) -> Vec<Remedy> {
    let kinds = risks.chunk_by(|a, b| a.finding.kind == b.finding.kind);
    let shown = kinds.flat_map(|risks| risks.iter().take(MAX_ROWS));
    let mut steps = corrections::steps(shown.filter_map(|it| it.correction.as_ref()));
    if risks.iter().any(|it| it.correction.is_none()) {
        let wait = "change leaders, throttles or min ISRs only once 'klamm check --strict --wait 10m' \
                    passes; it then prints the commands";
        steps.push(wait.to_owned().into());
    }
    steps
}

/// The comparison cannot tell a bad disk from uneven load, which a stop would only move.
fn slow_follower_advice(view: &View, id: BrokerId) -> String {
    let stop = match view.check_stop(&[id].into()).problems.first() {
        None => format!(
            "If its disk or host is at fault, the other brokers can take its load, and 'klamm check \
             --stop {id}' passes, stop it gracefully"
        ),
        Some((_, problem)) => format!("A graceful stop would, but is not safe now: {problem}"),
    };
    format!(
        "check the disks, network and load of broker {id}. A drain will not help, because writes \
         with acks=all also wait for followers. {stop}"
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_plan::{Certificate, LogDir};

    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn outage_risk_of_every_broker_has_one_step() {
        let mut view = View::new(cluster(&[1, 2], &[]));
        for broker in view.brokers.values_mut() {
            let mut dir = LogDir::default();
            dir.total_bytes = Some(100);
            dir.usable_bytes = Some(1);
            broker.log_dirs = Some(vec![dir]);
            broker.offsets_replication_factor = Some(3);
            broker.certificates = vec![Certificate::new("", Duration::MAX, Duration::ZERO)];
        }

        for verdict in [Verdict::Safe, Verdict::Unsafe] {
            let risks = Risks::new(&view, &view, &BTreeMap::new(), verdict);

            assert_eq!(OUTAGE_ADVICE.map(|(kind, _)| risks.count(kind)), [1, 2, 2]);
            assert_eq!(risks.steps.0.len(), 3);
        }
    }

    #[test]
    fn stopping_a_slow_follower_is_advised_only_if_safe() {
        for (replicas, advice) in [
            (&[3, 1][..], "stop it gracefully"),
            (&[3], "t-0 would be offline"),
        ] {
            let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 3, replicas, replicas)]));
            view.brokers.get_mut(&BrokerId(3)).unwrap().trails_on = [1, 2].map(BrokerId).into();
            let risks = Risks::new(&view, &view, &BTreeMap::new(), Verdict::Safe);
            assert_eq!(risks.rows.last().unwrap().kind, "slow_follower");
            let step = &risks.steps.0[0];
            assert!(step.advice.contains(advice), "{step:?}");
        }
    }
}

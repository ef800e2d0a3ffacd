//! `--output prometheus`, for the node exporter's textfile collector.

use std::fmt::Display;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_plan::FindingKind;
use klamm_server::prometheus::{Descriptor, Kind, Samples};

use super::report::Report;
use crate::ui::escape::printable;

/// The risks that only a topic's own configuration can show.
const RISKS_OF_TOPIC_CONFIGS: [FindingKind; 3] = [
    FindingKind::MinIsrBelowDefault,
    FindingKind::LowRedundancy,
    FindingKind::RackOutage,
];

/// Renders the metrics. Without a `report`, the counts are omitted, because zero would mean healthy.
pub(super) fn render(report: Option<&Report>, bootstrap: &str) -> String {
    let mut metrics = Metrics {
        bootstrap: &printable(bootstrap),
        text: String::new(),
    };
    metrics.gauge(
        "klamm_check_up",
        "1 if the check reached a verdict, otherwise 0.",
        u8::from(report.is_some()),
    );
    metrics.gauge(
        "klamm_check_ok",
        "1 if the check passed, otherwise 0.",
        u8::from(report.is_some_and(|it| it.ok)),
    );
    if let Some(report) = report {
        metrics.report(report);
    }
    // This must be last: release/klamm-check.service takes it as proof of a complete file.
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    metrics.gauge(
        "klamm_check_timestamp_seconds",
        "Unix time at which the check ended.",
        now.unwrap_or_default().as_secs(),
    );
    metrics.text
}

struct Metrics<'a> {
    /// Labels every sample. Unlike the cluster id, it is known while the cluster is unreachable.
    bootstrap: &'a str,
    text: String,
}

impl Metrics<'_> {
    fn report(&mut self, report: &Report) {
        let bootstrap = self.bootstrap;
        let mut info = self.begin(
            "klamm_check_info",
            "bootstrap,cluster_id",
            "Always 1. The labels identify the cluster.",
        );
        info.with_labels(&[&bootstrap, &printable(&report.cluster_id)], 1);
        self.gauge(
            "klamm_check_partitions",
            "Partitions that were checked.",
            report.partitions_checked,
        );
        self.gauge(
            "klamm_check_unverified",
            "Items of missing evidence.",
            report.unverified.len(),
        );
        self.gauge(
            "klamm_check_unreachable_leaderships",
            "Partitions whose leader the check could not connect to.",
            report.unreachable_leaderships(),
        );
        self.gauge(
            "klamm_check_topic_configs",
            "1 if the topics' min ISRs were read, 0 if the brokers' default is assumed.",
            u8::from(!report.assumes_default_min_isr),
        );

        let mut problems = self.begin(
            "klamm_check_problems",
            "bootstrap,kind,severity",
            "Problems, which fail the check.",
        );
        for (kind, severity) in &report.severities {
            let count = report.counts.get(kind.name()).unwrap_or(&0);
            problems.with_labels(&[&bootstrap, &kind.name(), severity], count);
        }
        let mut risks = self.begin(
            "klamm_check_risks",
            "bootstrap,kind",
            "Risks, which do not fail the check.",
        );
        for &kind in FindingKind::RISKS {
            if report.assumes_default_min_isr && RISKS_OF_TOPIC_CONFIGS.contains(&kind) {
                continue;
            }
            risks.with_labels(&[&bootstrap, &kind.name()], report.risks.count(kind));
        }
    }

    fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Display) {
        let bootstrap = self.bootstrap;
        self.begin(name, "bootstrap", help)
            .labelled(bootstrap, value);
    }

    fn begin(
        &mut self,
        name: &'static str,
        label: &'static str,
        help: &'static str,
    ) -> Samples<'_> {
        let descriptor = Descriptor {
            name,
            kind: Kind::Gauge,
            label,
            help,
        };
        Samples::begin(descriptor, &mut self.text)
    }
}

//! Checks whether a controller would start on another controller's file and directory, and what
//! would change.
//!
//! The check runs the validation and the log recovery of a real start-up. Recovery writes, so it
//! runs on an [`overlay`] of the directory.

mod configs;
mod directory;
mod features;
mod network;
mod overlay;
mod report;

use klamm_config::Properties;

pub use report::{CheckFinding, CheckKind, CheckReport};

use crate::settings::{Review, is_plugin_key};
use directory::Metadata;

const BROKER_SETTINGS: &str = "set replica.fetch.backoff.ms=50 and replica.fetch.wait.max.ms=100 \
    in the brokers' files; with the defaults, a leader change stalls acks=all for about a second";
const HTTP_LISTENER: &str = "set klamm.http.listener, which Apache Kafka ignores, and scrape \
    /metrics; klamm has no JMX";

/// Reports what would block or change if a klamm controller started with `properties`. Must be
/// called within a tokio runtime.
///
/// This is safe while another controller uses the file and its directory: nothing is written,
/// locked, bound or registered. The check connects to the voters and brokers in the metadata log.
pub async fn check_controller(properties: Properties) -> CheckReport {
    let files = tokio::task::spawn_blocking(move || check_files(&properties)).await;
    let (mut report, review, metadata) =
        files.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    network::check(&review, metadata.as_ref(), &mut report).await;
    report
}

fn check_files(properties: &Properties) -> (CheckReport, Review, Option<Metadata>) {
    let mut report = CheckReport::default();
    let review = Review::new(properties);
    let kind = |key: &str| match is_plugin_key(key) {
        true => CheckKind::Plugin,
        false => CheckKind::Config,
    };
    for problem in &review.problems {
        report.problem(kind(&problem.key), problem);
    }
    for warning in &review.warnings {
        report.change(kind(&warning.key), warning);
    }
    for risk in review.settings.failure_detection.risks() {
        let detail = format!("{risk}; see docs/nodes/failure-detection.md");
        report.change(CheckKind::Fencing, detail);
    }
    let metadata = directory::check(&review, &mut report);
    if let Some(metadata) = &metadata {
        features::check(&review.settings.node, metadata, &mut report);
        configs::check(&review, &metadata.image, &mut report);
    }
    let image = metadata.as_ref().map(|metadata| &metadata.image);
    configs::check_principal_builders(&review.settings.node, properties, image, &mut report);
    report.recommendations.push(BROKER_SETTINGS.to_owned());
    if review.settings.http_listener.is_none() {
        report.recommendations.push(HTTP_LISTENER.to_owned());
    }
    (report, review, metadata)
}

//! Reports what a guard could do, by running one that takes no action until it is armed.

use std::time::Duration;

use super::coverage::{self, Coverage};
use super::disk::Disk;
use super::tasks::now;
use super::wait::Wait;
use super::{Config, Driver, reset};
use crate::ui::table::plural;

/// How long the check waits for the broker, the controllers and the disks.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The result of `--check`.
pub(crate) struct Report {
    /// What was checked, and the result.
    pub(crate) findings: Vec<(&'static str, Finding)>,
    pub(crate) coverage: Coverage,
}

pub(crate) enum Finding {
    Passed(String),
    Warning(String),
    Failed(String),
}

pub(crate) async fn check(config: Config) -> Report {
    let mut driver = Driver::new(config);
    let deadline = now() + TIMEOUT;
    while now() < deadline && !is_complete(&driver) {
        driver.step().await;
    }
    let metadata = driver.check_metadata().map(|it| {
        let unfenced = it.image.cluster().brokers().filter(|it| !it.fenced);
        let brokers = plural(unfenced.count(), "unfenced broker");
        format!("read the metadata log, which lists {brokers}")
    });
    let mut findings = vec![("controllers", metadata.into())];
    for disk in &driver.disks {
        let finding = match check_disk(disk) {
            Ok(text) if disk.device().is_none() => Finding::Warning(format!(
                "{text}; no block device counted it, so a slow disk can count as hung; \
                 keep --timeout above its slowest write"
            )),
            result => result.into(),
        };
        findings.push(("directory", finding));
    }
    let process = match (driver.obstacle(), &driver.broker) {
        (None, Some(broker)) => Ok(format!(
            "{} is registered and responds",
            broker.process().pid
        )),
        (obstacle, _) => Err(obstacle.unwrap_or(Wait::Pending).to_string()),
    };
    findings.push(("process", process.into()));
    let setup = driver.broker.as_ref().map(|it| &it.setup);
    let proofs = match setup.and_then(|it| it.abilities.as_ref()) {
        Some(abilities) => (abilities.reset.clone(), abilities.drain.clone()),
        None => (reset::prove_without_broker(), Ok(())),
    };
    let reset = match proofs {
        (Ok(()), Ok(())) => Finding::Passed("reset a test connection".to_owned()),
        (Ok(()), Err(warning)) => Finding::Warning(warning),
        (Err(error), _) => Finding::Failed(format!("the guard cannot reset connections: {error}")),
    };
    findings.push(("reset", reset));
    if let Some(warning) = coverage::topic_warning(&coverage::uncovered_topics(&driver)) {
        findings.push(("topics", Finding::Warning(warning)));
    }
    Report {
        findings,
        coverage: coverage::assess(&driver),
    }
}

/// Whether waiting longer would change nothing.
fn is_complete(driver: &Driver) -> bool {
    let is_settled = match &driver.broker {
        Some(broker) => broker.epoch().is_some() && driver.rehearsals.failures().is_some(),
        None if driver.holder().is_ok() => false,
        None => driver.controllers.is_none() || driver.check_metadata().is_ok(),
    };
    is_settled && driver.disks.iter().all(Disk::has_completed_a_probe)
}

fn check_disk(disk: &Disk) -> Result<String, String> {
    let path = disk.path.display();
    if let Some(error) = disk.write_error() {
        return Err(error);
    }
    if !disk.has_completed_a_probe() {
        return Err(format!("a write to {path} is pending for {TIMEOUT:?}"));
    }
    disk.holder(Duration::ZERO).transpose()?;
    let latency = disk.latency().unwrap_or_default();
    Ok(format!("a synced write to {path} took {latency:.0?}"))
}

impl From<Result<String, String>> for Finding {
    fn from(result: Result<String, String>) -> Self {
        result.map_or_else(Self::Failed, Self::Passed)
    }
}

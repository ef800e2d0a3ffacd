//! The commands of the shipped restart hooks, `klamm-drain@.service` and `klamm-restore@.service`.

use std::path::PathBuf;
use std::time::Duration;

use klamm_client::BrokerId;
use klamm_client::leadership::{DrainDeadline, DrainFile, DrainRequest, PlanOptions, PlanRequest};

/// The `--deadline` of the drain unit.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
/// The `--wait` of the restore unit.
const RESTORE_WAIT: Duration = Duration::from_secs(30 * 60);

/// `drain BROKER --deadline DEADLINE --plan FILE`, whose time begins now.
pub(crate) fn drain(
    broker: BrokerId,
    file: PathBuf,
    deadline: Duration,
) -> (PlanRequest, PlanOptions) {
    let mut request = DrainRequest::new([broker]);
    request.deadline = Some(DrainDeadline::after(deadline));
    request.file = Some(file);
    (PlanRequest::Drain(request), PlanOptions::default())
}

/// `restore --wait 30m --plan FILE`.
pub(crate) fn restore(file: PathBuf) -> (PlanRequest, PlanOptions) {
    let mut options = PlanOptions::default();
    options.wait = Some(RESTORE_WAIT);
    (PlanRequest::Restore(DrainFile::Named(file)), options)
}

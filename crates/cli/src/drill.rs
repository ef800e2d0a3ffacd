//! `klamm drill`: rehearses a failover under produce load and verifies the records.
//!
//! `embedded` runs a scripted failover on an in-process cluster; `external` observes a cluster that
//! the operator disrupts. Both produce numbered records (`load`), poll metadata (`watch`), consume
//! the topic (`read_back`) and compare it with the acknowledgements (`audit`).

mod args;
mod audit;
mod embedded;
mod external;
mod fault;
mod history;
mod live;
mod load;
mod messages;
pub(crate) mod page;
mod progress;
mod read_back;
mod report;
mod snapshot;
mod spread;
mod topic;
mod watch;

pub(crate) use args::DrillArgs;

use crate::connect::Target;
use crate::errors::Problem;
use crate::exit::Exit;
use crate::interrupt::Interrupted;
use crate::node;
use crate::output::{Output, WriteError};
use history::History;
use load::Sent;
use page::{PageData, PageFile};
use report::Report;

/// The results of a completed drill.
#[derive(Debug)]
struct DrillResult {
    report: Report,
    history: History,
    /// The produced records, indexed by partition.
    sent: Vec<Vec<Sent>>,
}

pub(crate) fn run(args: &DrillArgs, out: &Output) -> Result<Exit, Problem> {
    args.check()?;
    let level = if args.connection.verbose {
        node::LogLevel::Debug
    } else {
        args.log_level
    };
    crate::logging::init(level.into())?;
    let target = match args.is_external() {
        true => Some(target(args, out)?),
        false => None,
    };
    let page = args.html.as_deref().map(PageFile::open).transpose()?;
    let result = match &target {
        Some(target) => node::run(external::run(args, target, out))?,
        None => node::run(embedded::run(args, out))?,
    };
    let result = match result {
        Ok(result) => result,
        Err(Interrupted(signal)) => return Ok(Exit::Interrupted(signal)),
    };
    let DrillResult {
        report,
        history,
        sent,
    } = &result;
    match out.results(&report.render(args.output)) {
        Ok(()) | Err(WriteError::Closed) => {}
        Err(WriteError::Problem(problem)) => return Err(problem),
    }
    if let Some(file) = page {
        file.write(&page::page(PageData {
            report,
            history,
            sent,
        }))?;
    }
    Ok(match report.is_sound() {
        true => Exit::Done,
        false => Exit::Failed,
    })
}

fn target(args: &DrillArgs, out: &Output) -> Result<Target, Problem> {
    // A drill writes to its cluster, so the command line must name that cluster.
    let target = Target::without_default_cluster(&args.connection, out)?;
    if target.is_controllers() {
        return Err(
            Problem::misuse("klamm drill does not support --bootstrap-controller")
                .because("controllers do not serve Produce or Metadata requests")
                .next("use --bootstrap-server with a broker"),
        );
    }
    Ok(target)
}

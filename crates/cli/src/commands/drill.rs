//! `klamm drill`: rehearses a failover under produce load and verifies the records.

mod args;
mod page;

pub(crate) use args::DrillArgs;

use crate::connect::Target;
use crate::engines::drill::{DrillResult, embedded, external};
use crate::engines::node;
use crate::ui::errors::Problem;
use crate::ui::escape::escape_json;
use crate::ui::exit::Exit;
use crate::ui::html::PageFile;
use crate::ui::interrupt::Interrupted;
use crate::ui::output::{Output, show};
use args::ReportFormat;
use page::PageData;

pub(crate) fn run(args: &DrillArgs, out: &Output) -> Result<Exit, Problem> {
    args.check()?;
    let level = if args.connection.verbose {
        node::LogLevel::Debug
    } else {
        args.log_level
    };
    crate::ui::logging::init(level.into())?;
    let target = match args.is_external() {
        true => Some(target(args, out)?),
        false => None,
    };
    let page = args.html.as_deref().map(PageFile::open).transpose()?;
    let result = match &target {
        Some(target) => node::run(external::run(&args.options(), target, out))?,
        None => node::run(embedded::run(&args.options(), out))?,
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
    let text = match args.output {
        ReportFormat::Text => report.text(),
        ReportFormat::Json => escape_json(&format!("{:#}\n", report.json())).into_owned(),
    };
    show(&text, out)?;
    if let Some(file) = page {
        file.write(&page::page(PageData {
            report,
            history,
            sent,
        }))?;
    }
    Ok(match report.is_sound() && report.unwritable == 0 {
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

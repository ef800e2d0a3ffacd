//! Runs the guard, its check, or one of its child processes.

use std::path::Path;

use klamm_server::settings::GuardedBroker;

use super::GuardArgs;
use crate::engines::guard::{self, Config, Finding, Report};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};
use crate::ui::table::{Align, Cell, Style, Table};
use crate::ui::{logging, properties};

pub(crate) fn run(args: &GuardArgs, out: &Output) -> Result<Exit, Problem> {
    let path = match (&args.config, &args.child_probe, args.child_pause) {
        (Some(path), ..) => path,
        (_, Some(directory), _) => return Ok(child_exit(guard::serve_probes(directory))),
        (.., Some(pid)) => return Ok(child_exit(block_on(guard::serve_pauses(pid))?)),
        (None, None, None) => unreachable!("clap requires one of the three"),
    };
    let config = Config {
        broker: read(path, args)?,
        timeout: args.timeout,
        dry_run: args.dry_run || args.check,
    };
    if args.check {
        let report = block_on(guard::check(config))?;
        show(&render(&report, out), out)?;
        let is_covered = report.coverage.iter().all(|(_, it)| it.is_ok());
        return Ok(if is_covered { Exit::Done } else { Exit::Failed });
    }
    logging::init(args.log_level.into())?;
    block_on(guard::run(config, args.metrics_address))??;
    Ok(Exit::Done)
}

fn read(path: &Path, args: &GuardArgs) -> Result<GuardedBroker, Problem> {
    let properties = properties::read_with_overrides(path, "--config", &args.overrides)?;
    let is_set = |key| {
        properties
            .get(key)
            .is_some_and(|it| !it.value.trim().is_empty())
    };
    let file = properties.file();
    if is_set("zookeeper.connect") && !is_set("process.roles") {
        return Err(
            Problem::misuse(format!("{file} is for a broker in ZooKeeper mode"))
                .because("the guard needs a KRaft controller")
                .next("migrate the cluster to KRaft first"),
        );
    }
    GuardedBroker::read(&properties).map_err(|error| {
        Problem::misuse(format!("{file} is not a valid configuration for a guard"))
            .because(error.to_string())
    })
}

fn block_on<T>(work: impl Future<Output = T>) -> Result<T, Problem> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().map_err(|error| {
        Problem::failure("failed to start the async runtime").because(error.to_string())
    })?;
    let output = runtime.block_on(work);
    runtime.shutdown_background();
    Ok(output)
}

fn child_exit(result: std::io::Result<()>) -> Exit {
    result.map_or(Exit::Failed, |()| Exit::Done)
}

fn render(report: &Report, out: &Output) -> String {
    let mut table = Table::new(&[("CHECK", Align::Left), ("RESULT", Align::Wrap)]);
    for (subject, finding) in &report.findings {
        let result = match finding {
            Finding::Passed(text) => Cell::new(format!("ok: {text}"), Style::Plain),
            Finding::Warning(text) => Cell::new(format!("warning: {text}"), Style::Warn),
            Finding::Failed(text) => Cell::new(format!("failed: {text}"), Style::Bad),
        };
        table.row(vec![subject.into(), result]);
    }
    for (fault, coverage) in &report.coverage {
        let result = match coverage {
            Ok(()) => Cell::new("covered", Style::Good),
            Err(reason) => Cell::new(format!("not covered: {reason}"), Style::Bad),
        };
        table.row(vec![fault.name().replace('_', " ").into(), result]);
    }
    table.render(out.look())
}

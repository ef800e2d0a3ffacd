//! Runs the guard, its check, or one of its child processes.

use super::GuardArgs;
use crate::engines::guard::{self, Config, Finding, Report, Source};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::logging;
use crate::ui::output::{Output, show};
use crate::ui::table::{Align, Cell, Style, Table};

pub(crate) fn run(args: &GuardArgs, out: &Output) -> Result<Exit, Problem> {
    // The guard reports a failure for its child processes too, which have the same limits.
    let memory_lock = guard::lock_memory();
    let path = match (&args.config, &args.child_probe, args.child_pause) {
        (Some(path), ..) => path,
        (_, Some(directory), _) => return Ok(child_exit(guard::serve_probes(directory))),
        (.., Some(pid)) => return Ok(child_exit(block_on(guard::serve_pauses(pid))?)),
        (None, None, None) => unreachable!("clap requires one of the three"),
    };
    let source = Source {
        path: path.clone(),
        overrides: args.overrides.clone(),
    };
    let config = Config {
        broker: source.load()?,
        source,
        memory_lock,
        timeout: args.timeout,
        dry_run: args.dry_run || args.check,
    };
    if args.check {
        let report = block_on(guard::check(config))?;
        show(&render(&report, out), out)?;
        let is_covered = report.coverage.iter().all(|(_, it)| it.is_empty());
        return Ok(if is_covered { Exit::Done } else { Exit::Failed });
    }
    logging::init(args.log_level.into())?;
    block_on(guard::run(config, args.metrics_address))??;
    Ok(Exit::Done)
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
    for (fault, obstacles) in &report.coverage {
        let covered = obstacles
            .is_empty()
            .then(|| Cell::new("covered", Style::Good));
        let obstacles = obstacles
            .iter()
            .map(|it| Cell::new(format!("not covered: {it}"), Style::Bad));
        for result in obstacles.chain(covered) {
            table.row(vec![fault.name().replace('_', " ").into(), result]);
        }
    }
    table.render(out.look())
}

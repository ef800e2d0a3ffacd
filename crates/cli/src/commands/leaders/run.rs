use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use klamm_client::leadership::{observe_merged, observe_with_elr};
use klamm_client::{Admin, TopicSelection};
use tokio::time::{sleep, timeout};

use crate::connect::{Target, client_problem};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::{Format, Output, WriteError, show};
use crate::ui::progress::reading;
use crate::ui::unverified;

use super::args::{Filter, LeadersArgs};
use super::frame::{Frame, TICK};
use super::report::render;
use super::snapshot::Snapshot;

/// Runs `klamm leaders`.
pub(crate) fn run(args: &LeadersArgs, out: &Output) -> Result<Exit, Problem> {
    let target = Target::new(&args.connection, out)?;
    if target.is_controllers() {
        return Err(
            Problem::misuse("klamm leaders does not work with --bootstrap-controller")
                .because("controllers do not serve topic metadata")
                .next("use --bootstrap-server with a broker"),
        );
    }
    crate::connect::block_on(leaders(args, &target, out))
}

async fn leaders(args: &LeadersArgs, target: &Target, out: &Output) -> Result<Exit, Problem> {
    let mut interrupt = Interrupt::new();
    let interrupted = |by| Problem::interrupted(by, "nothing was shown");
    let admin = interrupt
        .race(target.connect())
        .await
        .map_err(interrupted)??;
    let view = View {
        admin: &admin,
        filter: args.filter(),
        partitions: args.lists_partitions(),
        format: args.output,
        out,
        warned: Cell::new(false),
    };
    let first = interrupt
        .race(reading(&admin, out, view.fetch_report()))
        .await
        .map_err(interrupted)??;
    match args.watch {
        None => show(&first, out).map(|()| Exit::Done),
        Some(interval) => match view.watch(first, interval, &mut interrupt).await {
            Ok(Interrupted(signal)) => Ok(Exit::Interrupted(signal)),
            Err(WriteError::Closed) => Ok(Exit::Done),
            Err(WriteError::Problem(problem)) => Err(problem),
        },
    }
}

/// The selection and output settings of a `klamm leaders` report.
struct View<'a> {
    admin: &'a Admin,
    filter: Filter,
    partitions: bool,
    format: Format,
    out: &'a Output,
    /// Whether the warnings were printed. `--watch` prints them only once.
    warned: Cell<bool>,
}

impl View<'_> {
    /// Fetches metadata and renders the report.
    async fn fetch_report(&self) -> Result<String, Problem> {
        let names: Option<Vec<&str>> = self
            .filter
            .topics
            .iter()
            .map(|topic| topic.name())
            .collect();
        let topics = match names {
            Some(names) if !names.is_empty() => {
                TopicSelection::named(names.into_iter().map(str::to_owned))
            }
            _ => TopicSelection::All,
        };
        let problem = |error| client_problem("failed to fetch metadata", &error);
        let merged = observe_merged(self.admin, &topics).await;
        let (mut cluster, unverified) = merged.map_err(problem)?;
        if self.partitions {
            // The client now prefers the brokers with current metadata.
            let described = observe_with_elr(self.admin, &topics).await;
            cluster = described.map_err(problem)?;
        }
        if !self.warned.replace(true) {
            unverified::warn(&unverified, self.out);
            for warning in self.filter.unmatched(&cluster) {
                self.out.warn(&warning);
            }
        }
        let snapshot = Snapshot::new(cluster, &self.filter);
        Ok(render(
            &snapshot,
            self.partitions,
            self.format,
            self.out.look(),
        ))
    }

    /// Refreshes the report until a signal arrives.
    async fn watch(
        &self,
        first: String,
        interval: Duration,
        interrupt: &mut Interrupt,
    ) -> Result<Interrupted, WriteError> {
        let mut frame = Frame::start(self.out, self.format, interval, first)?;
        loop {
            let mut refresh = pin!(async {
                sleep(interval).await;
                self.fetch_report().await
            });
            let result = loop {
                match interrupt.race(timeout(TICK, &mut refresh)).await {
                    Ok(Ok(result)) => break result,
                    Ok(Err(_elapsed)) => frame.tick()?,
                    Err(interrupted) => return Ok(interrupted),
                }
            };
            frame.update(result)?;
        }
    }
}

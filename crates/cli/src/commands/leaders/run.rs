use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use klamm_client::leadership::{
    LeadershipError, ViewOptions, observe_merged, observe_with_elr, read_view, sample_traffic,
};
use klamm_client::{Admin, TopicSelection};
use klamm_plan::LoadUnit;
use tokio::time::{sleep, timeout};

use crate::connect::{Target, client_problem, read_problem};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::{Format, Output, WriteError, show};
use crate::ui::patterns::any_matches;
use crate::ui::progress::reading;
use crate::ui::{traffic, unverified};

use super::args::{Filter, LeadersArgs};
use super::frame::{Frame, TICK};
use super::load::Traffic;
use super::report::render;
use super::size::{Sizes, unread_brokers};
use super::snapshot::Snapshot;
use super::topics;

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
        sample: args.sample(),
        shows_sizes: args.size,
        lists_topics: args.topics,
        format: args.output,
        out,
        is_first: Cell::new(true),
    };
    let first = interrupt
        .race(view.fetch_report())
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
    /// How long to sample the traffic, with `--traffic`.
    sample: Option<Duration>,
    shows_sizes: bool,
    lists_topics: bool,
    format: Format,
    out: &'a Output,
    /// Only the first report has progress and warnings, which would disturb the `--watch` display.
    is_first: Cell<bool>,
}

impl View<'_> {
    /// Reads the cluster and renders the report.
    async fn fetch_report(&self) -> Result<String, Problem> {
        let traffic = match self.sample {
            Some(duration) => Some(self.measure(duration).await.map_err(read_problem)?),
            None => None,
        };

        // The metadata follows the sample, so that a partition counts for its present leader.
        let mut snapshot = self.read(self.fetch_snapshot()).await?;
        if let Some(traffic) = traffic {
            snapshot.add_traffic(traffic);
        }
        if self.shows_sizes {
            snapshot.add_sizes(self.read_sizes().await?);
        }

        self.is_first.set(false);
        let look = self.out.look();
        if self.lists_topics {
            return Ok(topics::render(&snapshot, self.format, look));
        }
        Ok(render(&snapshot, self.partitions, self.format, look))
    }

    /// Awaits `read`, with its progress if this is the first report.
    async fn read<T>(&self, read: impl Future<Output = T>) -> T {
        if self.is_first.get() {
            reading(self.admin, self.out, read).await
        } else {
            read.await
        }
    }

    /// Samples all partitions of the selected topics, because the shares refer to their total.
    async fn measure(&self, duration: Duration) -> Result<Traffic, LeadershipError> {
        // Only a verified view shows the stale brokers, which must not be sampled. This one needs
        // no active controller.
        let options = ViewOptions::unprivileged(false);
        let mut view = self.read(read_view(self.admin, options)).await?;
        view.retain_topics(|name| any_matches(&self.filter.topics, name));

        let (admin, selected, unit) = (self.admin, &view.cluster, LoadUnit::Bytes);
        let sample = if self.is_first.get() {
            let sample = traffic::sample(admin, &view, selected, unit, duration, self.out).await?;
            unverified::warn(&sample.unverified, self.out);
            sample
        } else {
            sample_traffic(admin, &view, selected, unit, duration).await?
        };
        Ok(Traffic::new(sample.load, selected, duration))
    }

    /// Reads the log directories of the brokers that respond. Fails if none of them reports any.
    async fn read_sizes(&self) -> Result<Sizes, Problem> {
        let mut options = ViewOptions::unprivileged(false);
        options.log_dirs = true;
        let view = self.read(read_view(self.admin, options)).await;
        let view = view.map_err(read_problem)?;

        let unread = unread_brokers(&view);
        if let Some(first) = unread.first()
            && unread.len() == view.brokers.len()
        {
            return Err(
                Problem::failure("failed to read the log sizes of any broker")
                    .because(first.reason.clone())
                    .next(
                        "check that this user has DESCRIBE on the cluster, and run 'klamm check'",
                    ),
            );
        }
        if self.is_first.get() {
            unverified::warn(&unread, self.out);
        }
        Ok(Sizes::new(view))
    }

    async fn fetch_snapshot(&self) -> Result<Snapshot, Problem> {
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
        if self.is_first.get() {
            unverified::warn(&unverified, self.out);
            for warning in self.filter.unmatched(&cluster) {
                self.out.warn(&warning);
            }
        }
        Ok(Snapshot::new(cluster, &self.filter))
    }

    /// Refreshes the report until a signal arrives.
    async fn watch(
        &self,
        first: String,
        interval: Duration,
        interrupt: &mut Interrupt,
    ) -> Result<Interrupted, WriteError> {
        let period = interval + self.sample.unwrap_or_default();
        let mut frame = Frame::start(self.out, self.format, period, first)?;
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

//! The drill on an existing cluster that the operator disrupts.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Admin, BrokerId, ClientBuilder};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep, timeout};

use super::audit::audit;
use super::history::History;
use super::load::{Load, LoadSpec, MAX_RECORDS, Sent, produce_problem};
use super::messages::EventFormatter;
use super::progress::Progress;
use super::read_back::{ReadTimeouts, read_back};
use super::report::{ClusterKind, Report, failures, leaderless, unwritable};
use super::snapshot::{PartitionState, Snapshot};
use super::spread::{Spread, longest_wait};
use super::topic::DrillTopic;
use super::watch::{ClusterEvent, Watch};
use super::{DrillResult, Options};
use crate::connect::{Target, client_problem};
use crate::ui::errors::Problem;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::Output;
use crate::ui::table::plural;

/// Timeout for the new topic's partitions to have a leader and a full ISR, and then for their first
/// acknowledgements.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks that the producer is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The produce latency that counts as a stall. A stalled partition is reported as affected by the
/// failover, even if its leader did not change.
const STALL: Duration = Duration::from_secs(1);

/// The result of a failover drill that returned no error. The drill either completed or was stopped
/// by a signal.
enum Outcome {
    Completed(Box<DrillResult>),
    /// A signal stopped the drill before every partition had acknowledged a record.
    Cancelled(Interrupted),
    /// A signal stopped the drill while it was awaiting the last acknowledgements or verifying the
    /// records. The drill's topic is not deleted.
    Aborted(Interrupted),
}

/// Runs the failover drill on an existing cluster. Produces until `--duration` elapses or a signal
/// arrives, then verifies the records. A signal during verification aborts the drill.
pub(crate) async fn run(
    options: &Options,
    target: &Target,
    out: &Output,
) -> Result<Result<DrillResult, Interrupted>, Problem> {
    let began = Instant::now();
    let progress = Progress::new(out, began);
    let mut interrupt = Interrupt::new();
    let setup = match interrupt.race(Setup::prepare(options, target, began)).await {
        Ok(setup) => setup?,
        Err(interrupted) => return Ok(Err(interrupted)),
    };
    match interrupt.race(setup.topic.create(&setup.admin)).await {
        Ok(created) => created?,
        Err(interrupted) => {
            drop(progress);
            out.warn(&setup.topic.interrupted_creation_warning());
            return Ok(Err(interrupted));
        }
    }
    let drill = setup.drill(options, &progress, &mut interrupt);
    let ended = progress.draw_during(drill).await;
    setup.clean_up(options, &ended, progress, out).await;
    match ended? {
        Outcome::Completed(result) => {
            if !result.history.has_leader_change() {
                out.warn(
                    "no leader changed, so the drill tested no failover; disrupt a broker that \
                     leads one of its partitions",
                );
            }
            Ok(Ok(*result))
        }
        Outcome::Cancelled(interrupted) | Outcome::Aborted(interrupted) => Ok(Err(interrupted)),
    }
}

/// The Kafka clients and the test topic for a failover drill on an existing cluster.
struct Setup {
    client: ClientBuilder,
    admin: Admin,
    topic: DrillTopic,
    began: Instant,
}

impl Setup {
    /// Connects and checks the broker count, without modifying the cluster.
    async fn prepare(options: &Options, target: &Target, began: Instant) -> Result<Self, Problem> {
        let admin = target.connect().await?;
        let cluster = admin.describe_cluster(Default::default()).await;
        let cluster =
            cluster.map_err(|error| client_problem("failed to describe the cluster", &error))?;
        let topic = options.topic.as_deref();
        let topic = DrillTopic::plan(topic, options.partitions, cluster.brokers.len())?;
        Ok(Self {
            // Measure the cluster's failover rather than the producer's backoff.
            client: target
                .client_with_backoff(Duration::from_millis(10), Duration::from_millis(50)),
            admin,
            topic,
            began,
        })
    }

    async fn drill(
        &self,
        options: &Options,
        progress: &Progress<'_>,
        interrupt: &mut Interrupt,
    ) -> Result<Outcome, Problem> {
        progress.event(&format!(
            "topic {}: {}",
            self.topic.name,
            self.topic.describe()
        ));
        progress.step("waiting for leaders and full ISRs");
        let begin = async {
            let watch = self.watch(options.partitions).await?;
            progress.event(&format!(
                "producing {} records/s with acks=all",
                options.rate
            ));
            progress.step("waiting for every partition to acknowledge a record");
            let load = self.load(options).await?;
            Ok((watch, load))
        };
        let (watch, load) = match interrupt.race(begin).await {
            Ok(begun) => begun?,
            Err(interrupted) => return Ok(Outcome::Cancelled(interrupted)),
        };
        progress.follow_cluster(&watch);
        progress.follow_load(&load);
        let (before, events) = watch.subscribe();
        let mut monitor = Monitor {
            from: self.began.elapsed(),
            before,
            events,
            formatter: EventFormatter::default(),
            progress,
        };
        progress
            .event("disrupt the cluster now: kill or restart brokers, elect leaders; Ctrl-C stops");
        progress.step("producing; disrupt the cluster, or press Ctrl-C");
        // A signal has the same effect as reaching `--duration`.
        let _ = interrupt
            .race(monitor.until_over(options.duration, &load))
            .await;
        let mut second = Interrupt::new();
        match second
            .race(self.finish(options, monitor, &watch, load))
            .await
        {
            Ok(result) => result.map(|result| Outcome::Completed(Box::new(result))),
            Err(interrupted) => Ok(Outcome::Aborted(interrupted)),
        }
    }

    /// Starts polling metadata and waits until every partition has a leader and a full ISR.
    async fn watch(&self, partitions: u16) -> Result<Watch, Problem> {
        let watch = Watch::begin(self.client.clone(), self.topic.name.clone(), self.began).await;
        let watch = watch.map_err(|error| client_problem("failed to fetch metadata", &error))?;
        let is_healthy = |snapshot: &Snapshot| {
            snapshot.led.len() == usize::from(partitions)
                && snapshot.led.iter().all(PartitionState::is_healthy)
        };
        match watch.until(TIMEOUT, is_healthy).await {
            Ok(_) => Ok(watch),
            Err(last_error) => {
                let seconds = TIMEOUT.as_secs();
                let late = format!("partitions lack a leader or a full ISR after {seconds} s");
                let why = last_error.map(|last_error| format!("\n{last_error}"));
                Err(Problem::failure("the topic is not ready")
                    .because(late + why.as_deref().unwrap_or_default())
                    .next("run 'klamm leaders', and retry when the cluster is healthy"))
            }
        }
    }

    /// Starts the producer, and waits until every partition has acknowledged a record.
    async fn load(&self, options: &Options) -> Result<Load, Problem> {
        let spec = LoadSpec {
            topic: self.topic.name.clone(),
            partitions: options.partitions,
            rate: options.rate,
        };
        let load = Load::begin(self.client.clone(), spec, self.began).await;
        let mut load = load.map_err(|error| produce_problem(&error))?;

        // At a low rate, the last partition gets its first record late.
        let limit = TIMEOUT + Duration::from_secs(options.partitions.into()) / options.rate;
        let cause = match timeout(limit, load.wait_for_writes()).await {
            Ok(Ok(())) => return Ok(load),
            Ok(Err(error)) => error,
            Err(_) => format!(
                "not every partition acknowledged a record within {} s",
                limit.as_secs()
            ),
        };
        Err(Problem::failure("failed to write to the drill's topic")
            .because(cause)
            .next(
                "check that the client has WRITE on the topic, that the brokers' default \
                 cleanup.policy is not compact, and that 'klamm check' passes",
            ))
    }

    /// Stops the producer, reads the records back and builds the report.
    async fn finish(
        &self,
        options: &Options,
        mut monitor: Monitor<'_>,
        watch: &Watch,
        load: Load,
    ) -> Result<DrillResult, Problem> {
        let totals = load.counts().totals();
        let waiting = plural(totals.sent.saturating_sub(totals.ended) as usize, "record");
        monitor.progress.event(&format!(
            "stopping the producer; {waiting} not acknowledged yet"
        ));
        monitor
            .progress
            .step("waiting for pending acknowledgements; Ctrl-C aborts");
        let sent = monitor.meanwhile(load.end()).await;
        let sent = sent.map_err(|error| produce_problem(&error))?;
        monitor.progress.event("reading the records back");
        monitor
            .progress
            .step("reading the records back; Ctrl-C aborts");
        let read = read_back(
            self.client.clone(),
            &self.topic.name,
            &sent,
            ReadTimeouts::default(),
        );
        let consumed = monitor.meanwhile(read).await;
        let history = watch.history();
        if history.is_truncated() {
            monitor
                .progress
                .event("history limit reached: later leader changes are not counted");
        }
        let took = self.began.elapsed();
        let (affected, waits) = affected(&sent, &history, monitor.from);
        let after = watch.state().now().snapshot;
        let leads = |snapshot: &Snapshot| -> BTreeMap<BrokerId, usize> {
            snapshot.leads(history.brokers.keys().copied())
        };
        let report = Report {
            partitions: options.partitions,
            rate: options.rate,
            audit: audit(&sent, &consumed.numbers),
            unread: consumed.last_error,
            unavailability: Spread::of(waits),
            leaderless: leaderless(&history, took),
            affected,
            failures: failures(&sent),
            unwritable: unwritable(&sent),
            leaders: vec![("before", leads(&monitor.before)), ("after", leads(&after))],
            events: monitor.progress.events(),
            form: ClusterKind::External {
                topic: self.topic.name.clone(),
            },
            took,
        };
        Ok(DrillResult {
            report,
            history,
            sent,
        })
    }

    /// Deletes the drill's topic. The topic is kept if `--keep-topic` is set, the drill was
    /// aborted, or record verification failed.
    async fn clean_up(
        &self,
        options: &Options,
        ended: &Result<Outcome, Problem>,
        progress: Progress<'_>,
        out: &Output,
    ) {
        let name = &self.topic.name;
        let leftover_warning = match ended {
            Ok(Outcome::Aborted(_)) => Some(self.topic.leftover_warning("the drill was aborted")),
            _ if options.keep_topic => {
                progress.event(&format!("keeping topic {name}"));
                None
            }
            Ok(Outcome::Completed(result)) if !result.report.is_sound() => {
                progress.event(&format!("keeping topic {name} because verification failed"));
                None
            }
            _ => match Interrupt::new().race(self.topic.delete(&self.admin)).await {
                Ok(deleted) => deleted.err().map(|why| self.topic.leftover_warning(&why)),
                Err(_) => Some(
                    self.topic
                        .leftover_warning("interrupted during its deletion"),
                ),
            },
        };
        drop(progress);
        if let Some(leftover_warning) = leftover_warning {
            out.warn(&leftover_warning);
        }
    }
}

/// Prints cluster events as they occur.
struct Monitor<'a> {
    /// When the disruption could begin, relative to the start of the drill.
    from: Duration,
    before: Arc<Snapshot>,
    events: broadcast::Receiver<ClusterEvent>,
    formatter: EventFormatter,
    progress: &'a Progress<'a>,
}

impl Monitor<'_> {
    /// Prints events until `duration` elapses or the producer stops.
    async fn until_over(&mut self, duration: Option<Duration>, load: &Load) {
        let end = async {
            match duration {
                Some(duration) => sleep(duration).await,
                None => pending().await,
            }
        };
        let over = async {
            while !load.is_over() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let progress = self.progress;
        tokio::select! {
            () = end => {}
            () = over => {
                if load.counts().totals().sent >= MAX_RECORDS {
                    progress.event(&format!("reached the limit of {MAX_RECORDS} records"));
                }
            }
            _ = print_events(&mut self.events, &mut self.formatter, progress) => {}
        }
    }

    /// Prints events until `work` completes.
    async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            done = work => done,
            never = print_events(&mut self.events, &mut self.formatter, self.progress) => never,
        }
    }
}

/// Prints cluster events until cancelled.
async fn print_events(
    events: &mut broadcast::Receiver<ClusterEvent>,
    formatter: &mut EventFormatter,
    progress: &Progress<'_>,
) -> ! {
    loop {
        match events.recv().await {
            Ok(event) => {
                let (at, lines) = formatter.format(&event);
                for line in lines {
                    progress.event_at(at, &line);
                }
            }
            Err(RecvError::Lagged(count)) => {
                progress.event(&format!(
                    "skipped {count} events because the output fell behind"
                ));
            }
            Err(RecvError::Closed) => pending().await,
        }
    }
}

/// Returns the number of partitions that a failover affected, and the maximum produce latency of
/// each. A partition is affected if its leader changed or its produce latency exceeded `STALL`.
/// Only events after the time `from` count.
fn affected(sent: &[Vec<Sent>], history: &History, from: Duration) -> (usize, Vec<Duration>) {
    let mut waits = Vec::new();
    let mut affected = 0;
    for (partition, sent) in sent.iter().enumerate() {
        let wait = longest_wait(sent, (from, Duration::MAX));
        if history.is_disturbed(partition, from) || wait > Some(STALL) {
            affected += 1;
            waits.extend(wait);
        }
    }
    (affected, waits)
}

#[cfg(test)]
mod tests {
    use super::super::history::Change;
    use super::*;

    #[test]
    fn drill_counts_a_partition_as_affected_after_a_leader_change_or_produce_stall() {
        let ms = Duration::from_millis;
        let sent = |took: u64| {
            vec![Sent {
                at: ms(100),
                ended: ms(100 + took),
                failure: None,
            }]
        };
        let mut history = History::default();
        let mut led = |at, partition, leader| {
            let change = Change::Leader {
                partition,
                before: None,
                leader: BrokerId(leader).known(),
            };
            history.note(ms(at), &change);
        };
        for partition in 0..3 {
            led(10, partition, 1);
        }
        led(150, 1, -1);
        led(180, 1, 2);
        let all = [sent(5), sent(80), sent(1_001), Vec::new()];
        let waits = vec![ms(80), ms(1_001)];
        assert_eq!(affected(&all, &history, ms(50)), (2, waits));
    }
}

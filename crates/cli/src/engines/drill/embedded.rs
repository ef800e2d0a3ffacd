//! The scripted drill on an embedded cluster: fault, failover, repair and preferred election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, BrokerId, ClientBuilder, ClientConfig, ElectLeadersOptions, ElectionScope,
    ElectionType, NewTopic, ServerAddress,
};
use klamm_server::EmbeddedCluster;
use tokio::time::{Instant, sleep, timeout};

use super::audit::audit;
use super::fault::{Fault, Outage};
use super::load::{Load, LoadSpec, MAX_RECORDS, Sent, produce_problem};
use super::messages::with_leader;
use super::progress::Progress;
use super::read_back::{ReadTimeouts, read_back};
use super::report::{ClusterKind, Report, failures, leaderless, unwritable};
use super::snapshot::{PartitionState, Snapshot, busiest};
use super::spread::{Spread, longest_wait};
use super::watch::Watch;
use super::{DrillResult, Options};
use crate::connect::client_problem;
use crate::ui::errors::Problem;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::Output;
use crate::ui::table::plural;

const TOPIC: &str = "drill";
const REPLICATION: i16 = 3;
/// The timeout of each admin call, and of each wait for the cluster to reach an expected state.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The producer's request timeout when the fault makes requests hang.
const HUNG_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The names of the drill phases for which the report shows leader counts per broker.
const PHASES: [&str; 4] = ["before", "failover", "restart", "election"];

/// Runs the drill until it completes or a signal interrupts it.
pub(crate) async fn run(
    options: &Options,
    out: &Output,
) -> Result<Result<DrillResult, Interrupted>, Problem> {
    let mut interrupt = Interrupt::new();
    let began = Instant::now();
    let progress = Progress::new(out, began);
    match interrupt
        .race(progress.draw_during(drill(options, &progress, began)))
        .await
    {
        Ok(result) => result.map(Ok),
        Err(interrupted) => Ok(Err(interrupted)),
    }
}

async fn drill(
    options: &Options,
    progress: &Progress<'_>,
    began: Instant,
) -> Result<DrillResult, Problem> {
    progress.step(format!(
        "starting {}",
        plural(options.brokers.into(), "broker")
    ));
    let started = EmbeddedCluster::builder()
        .brokers(options.brokers)
        .controllers(options.controllers)
        .start()
        .await;
    let mut cluster = started.map_err(|error| {
        Problem::failure("failed to start the cluster").because(error.to_string())
    })?;
    let ready = began.elapsed();
    progress.event(&format!(
        "started {}",
        plural(options.brokers.into(), "broker")
    ));
    progress.step("creating the topic");
    let mut setup = Setup::prepare(options, &cluster, began).await?;
    progress.follow_cluster(&setup.watch);
    let failover = setup.run_failover(options, &mut cluster, progress).await?;
    progress.event("producer stopped; reading the records back");
    progress.step("reading the records back");
    let client = setup.client.clone();
    let consumed = read_back(
        client,
        &TOPIC.into(),
        &failover.sent,
        ReadTimeouts::default(),
    )
    .await;
    let affected = failover
        .sent
        .iter()
        .zip(&failover.affected)
        .filter(|(_, affected)| **affected);
    let waits = affected.filter_map(|(sent, _)| longest_wait(sent, failover.away));
    let leaders = PHASES.into_iter().zip(failover.leaders);
    let history = setup.watch.history();
    let report = Report {
        partitions: options.partitions,
        rate: options.rate,
        audit: audit(&failover.sent, &consumed.numbers),
        unread: consumed.last_error,
        unavailability: Spread::of(waits.collect()),
        leaderless: leaderless(&history, began.elapsed()),
        affected: failover
            .affected
            .iter()
            .filter(|affected| **affected)
            .count(),
        failures: failures(&failover.sent),
        unwritable: unwritable(&failover.sent),
        leaders: leaders.collect(),
        events: progress.events(),
        form: ClusterKind::Embedded {
            ready,
            controllers: options.controllers,
            outage: failover.outage,
            led_again: failover.led_again,
            in_sync_again: failover.in_sync_again,
        },
        took: began.elapsed(),
    };
    // The data is discarded, so skip controlled shutdown.
    for id in setup.brokers {
        node(cluster.kill_broker(id).await)?;
    }
    node(cluster.stop().await)?;
    Ok(DrillResult {
        report,
        history,
        sent: failover.sent,
    })
}

/// The Kafka clients and the metadata poller for a failover drill on an embedded cluster.
struct Setup {
    client: ClientBuilder,
    admin: Admin,
    watch: Watch,
    brokers: Vec<BrokerId>,
    began: Instant,
}

/// The measurements of the scripted failover.
#[derive(Debug)]
struct Failover {
    outage: Outage,
    /// For each partition, whether the failed broker was its leader.
    affected: Vec<bool>,
    /// The times at which the broker fault began and ended, relative to the start of the drill.
    away: (Duration, Duration),
    /// Time from the fault until metadata showed a new leader for every affected partition.
    led_again: Duration,
    /// Time from restarting, resuming or reconnecting the failed broker until all replicas were in
    /// sync.
    in_sync_again: Duration,
    /// The number of partitions that each broker leads, at four points: before the fault, after the
    /// failover, after the broker's return, and after the preferred leader election.
    leaders: [BTreeMap<BrokerId, usize>; 4],
    /// The produced records, indexed by partition.
    sent: Vec<Vec<Sent>>,
}

impl Setup {
    /// Creates the topic and waits until every partition has a leader and a full ISR.
    async fn prepare(
        options: &Options,
        cluster: &EmbeddedCluster,
        began: Instant,
    ) -> Result<Self, Problem> {
        let servers = ServerAddress::parse_list(&cluster.bootstrap_servers());
        let servers = servers.map_err(|error| {
            Problem::failure("invalid bootstrap servers").because(error.to_string())
        })?;
        let mut client = ClientBuilder::from(ClientConfig::new(Bootstrap::Brokers(servers)));
        client.config.default_api_timeout = TIMEOUT;
        let admin = client.admin().await;
        let admin =
            admin.map_err(|error| client_problem("failed to connect to the cluster", &error))?;
        let mut topic = NewTopic::new(TOPIC, options.partitions.into(), REPLICATION);
        topic
            .configs
            .extend([("min.insync.replicas".into(), "2".into())]);
        let created = admin.create_topics(&[topic], Default::default()).await;
        let created =
            created.map_err(|error| client_problem("failed to create the topic", &error))?;
        for (_, result) in created {
            result.map_err(|error| {
                Problem::failure("failed to create the topic").because(error.to_string())
            })?;
        }
        let watch = Watch::begin(client.clone(), TOPIC.into(), began).await;
        let watch = watch.map_err(|error| client_problem("failed to fetch metadata", &error))?;
        let setup = Self {
            client,
            admin,
            watch,
            brokers: cluster.brokers().map(|(id, _)| id).collect(),
            began,
        };
        let partitions = usize::from(options.partitions);
        let what = "leaders and full ISRs";
        setup
            .until(what, |snapshot| {
                snapshot.led.len() == partitions
                    && snapshot.led.iter().all(PartitionState::is_healthy)
            })
            .await?;
        Ok(setup)
    }

    async fn until(
        &self,
        what: &str,
        predicate: impl FnMut(&Snapshot) -> bool,
    ) -> Result<Arc<Snapshot>, Problem> {
        self.watch
            .until(TIMEOUT, predicate)
            .await
            .map_err(|last_error| {
                let seconds = TIMEOUT.as_secs();
                let late = format!("timed out after {seconds} s waiting for {what}");
                let why = last_error
                    .map(|last_error| format!("\n{last_error}"))
                    .unwrap_or_default();
                Problem::failure("the drill failed").because(late + &why)
            })
    }

    fn leads(&self, snapshot: &Snapshot) -> BTreeMap<BrokerId, usize> {
        snapshot.leads(self.brokers.iter().copied())
    }

    /// Reconnects the metadata poller to the brokers other than `victim`, the broker that is about
    /// to fail. If `victim` were network-partitioned, it would keep returning stale metadata.
    async fn watch_survivors(
        &mut self,
        cluster: &EmbeddedCluster,
        victim: BrokerId,
    ) -> Result<(), Problem> {
        let survivors = cluster
            .brokers()
            .filter_map(|(id, address)| address.filter(|_| id != victim));
        let servers = survivors.map(|it| ServerAddress::new(it.ip().to_string(), it.port()));
        let mut client = self.client.clone();
        client.config.bootstrap = Bootstrap::Brokers(servers.collect());
        let connected = self.watch.reconnect(client, TOPIC.into()).await;
        connected.map_err(|error| client_problem("failed to fetch metadata", &error))
    }

    /// Injects the broker fault, brings the broker back and runs a preferred leader election, while
    /// a producer keeps sending records.
    async fn run_failover(
        &mut self,
        options: &Options,
        cluster: &mut EmbeddedCluster,
        progress: &Progress<'_>,
    ) -> Result<Failover, Problem> {
        let spec = LoadSpec {
            topic: TOPIC.into(),
            partitions: options.partitions,
            rate: options.rate,
        };
        // Measure the cluster's failover rather than the producer's backoff.
        let mut producer = self.client.clone();
        producer.config.retry_backoff = Duration::from_millis(5);
        producer.config.retry_backoff_max = Duration::from_millis(10);
        if options.fault.hangs_requests() {
            producer.config.request_timeout = HUNG_REQUEST_TIMEOUT;
        }
        let load = Load::begin(producer, spec, self.began).await;
        let load = load.map_err(|error| produce_problem(&error))?;
        progress.event(&format!(
            "producing {} records/s to {} with acks=all",
            options.rate,
            plural(options.partitions.into(), "partition")
        ));
        progress.follow_load(&load);
        progress.step("producing");
        sleep(options.calm).await;

        let before = self
            .until("partitions", |snapshot| !snapshot.led.is_empty())
            .await?;
        let led_before = self.leads(&before);
        // The cluster has brokers, so the fallback is never used.
        let victim = busiest(&led_before).unwrap_or(BrokerId(1));
        let affected: Vec<bool> = before
            .led
            .iter()
            .map(|led| led.leader == Some(victim))
            .collect();
        self.watch_survivors(cluster, victim).await?;
        let outage = Outage {
            fault: options.fault,
            broker: victim,
            controller: match options.fault {
                Fault::Controller => Some(active_controller(cluster).await?),
                _ => None,
            },
        };
        let failed_at = self.began.elapsed();
        node(outage.inject(cluster).await)?;
        // Metadata lists the broker as leader until the controller fences it.
        self.watch.killed(victim, failed_at);
        let count = affected.iter().filter(|affected| **affected).count();
        progress.event(&format!("{outage}; it led {}", plural(count, "partition")));
        if outage.controller.is_some() {
            progress.step("waiting for a new active controller");
            let id = active_controller(cluster).await?;
            progress.event(&format!("controller {id} is active"));
        }
        progress.step(format!("waiting for failover from broker {victim}"));
        let is_led = |led: &PartitionState| led.leader.is_some_and(|leader| leader != victim);
        let failed_over = self
            .until("new leaders", |snapshot| snapshot.led.iter().all(is_led))
            .await?;
        let led_again = self.began.elapsed().saturating_sub(failed_at);
        let history = self.watch.history();
        let again: Vec<_> = history.leaderless(self.began.elapsed()).collect();
        with_leader(&again)
            .iter()
            .for_each(|line| progress.event(line));
        progress.step(format!("producing while broker {victim} is offline"));
        sleep(options.calm).await;

        progress.step(format!("bringing broker {victim} back"));
        let repaired_at = self.began.elapsed();
        self.watch.starts();
        node(outage.repair(cluster).await)?;
        progress.event(&format!("broker {victim} is back"));
        progress.step(format!("waiting for broker {victim} to rejoin the ISRs"));
        let repaired = self
            .until("all replicas to be in sync", |snapshot| {
                snapshot.led.iter().all(PartitionState::is_in_sync)
            })
            .await?;
        let in_sync_again = self.began.elapsed().saturating_sub(repaired_at);
        progress.event(&format!(
            "its replicas are in sync {} ms after the {}; it leads {}",
            in_sync_again.as_millis(),
            options.fault.nouns().1,
            plural(self.leads(&repaired)[&victim], "partition")
        ));

        // The timeline should show the imbalance that the election repairs.
        progress.step(format!("producing while broker {victim} is idle"));
        sleep(options.calm).await;

        progress.step("electing preferred leaders");
        let elected = self.admin.elect_leaders(
            ElectionType::Preferred,
            ElectionScope::All,
            ElectLeadersOptions::default(),
        );
        elected.all().await.map_err(|error| {
            Problem::failure("preferred leader election failed").because(error.to_string())
        })?;
        progress.event("elected preferred leaders");
        let is_preferred = |led: &PartitionState| led.leader == led.preferred;
        let after = self
            .until("the preferred leaders", |snapshot| {
                snapshot.led.iter().all(is_preferred)
            })
            .await?;
        progress.step("producing");
        sleep(options.calm).await;
        progress.step("waiting for pending acknowledgements");
        let sent = load.end().await.map_err(|error| produce_problem(&error))?;
        let count: usize = sent.iter().map(Vec::len).sum();
        if count as u64 >= MAX_RECORDS {
            return Err(
                Problem::failure("the producer stopped before the drill finished")
                    .because(format!("reached the limit of {MAX_RECORDS} records"))
                    .next("lower --rate or --calm"),
            );
        }
        Ok(Failover {
            outage,
            affected,
            away: (failed_at, repaired_at),
            led_again,
            in_sync_again,
            leaders: [
                led_before,
                self.leads(&failed_over),
                self.leads(&repaired),
                self.leads(&after),
            ],
            sent,
        })
    }
}

async fn active_controller(cluster: &EmbeddedCluster) -> Result<BrokerId, Problem> {
    let elected = async {
        loop {
            match cluster.active_controller().await {
                Some(id) => return id,
                None => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(TIMEOUT, elected).await.map_err(|_| {
        Problem::failure("the drill failed").because("timed out waiting for an active controller")
    })
}

fn node<T>(done: Result<T, klamm_server::EmbeddedError>) -> Result<T, Problem> {
    done.map_err(|error| Problem::failure("the drill failed").because(error.to_string()))
}

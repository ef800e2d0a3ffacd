//! klamm's controller with 100 scripted brokers: its probe traffic, fencing time, rack and power
//! failures, and memory.
//!
//! - Probe traffic is that of the busiest broker over ten seconds, in both directions.
//! - Fencing runs from closing a broker's sockets until the fencing has committed.
//! - In the rack failure, 30 brokers fail at once, and the active controller must keep its
//!   leadership. Then 100 more connections each request up to 8 MiB and never read the response,
//!   like frozen brokers.
//! - Recovery follows a power failure of all brokers, and runs until all partitions have leaders.

use std::time::{Duration, Instant};

use klamm_harness::Program;
use klamm_metadata::Image;
use klamm_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use klamm_protocol::{EpochEnd, ErrorCode};
use klamm_testkit::{BackgroundBroker, Incarnation, MetadataFollower, Poll};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::replicas::{Replicas, SharedMetadata, Traffic};
use super::server::{CLUSTER, Server};
use crate::{Client, Report, Result, Samples, Target, Unit, check, usage};

/// The broker ids, which start above the controller's.
const BROKERS: std::ops::Range<i32> = 101..201;
const TOPIC_PARTITIONS: usize = 100;
const TOPICS_PER_REQUEST: usize = 100;
/// The numbers of partitions and of voters.
const SIZES: [(usize, usize, &str); 4] = [
    (10_000, 1, "10,000 partitions"),
    (100_000, 1, "100,000 partitions"),
    (1_000_000, 1, "1,000,000 partitions"),
    (1_000_000, 3, "1,000,000 partitions, 3 voters"),
];
/// The number of brokers that fail together in a rack failure.
const RACK: usize = 30;
const FENCING_SAMPLES: usize = 5;
/// 600 MB.
const MAX_MIB: f64 = 572.0;
const MAX_FENCING_MS: f64 = 500.0;
/// The documented limits per broker and second: two rounds, each with a request for 64 leaders and
/// 256 followers, and one for the leaders. A measurement can include one more round.
const MAX_PROBE_REQUESTS: f64 = 4.0 * 1.05;
const MAX_PROBE_PARTITIONS: f64 = 768.0 * 1.05;
const MAX_PROBE_BYTES: f64 = 64_000.0;
const MAX_IDLE_CPU_PERCENT: f64 = 35.0;
/// A recovery may take this many requests per broker, and one more for every ten partitions.
const RECOVERY_BASE_REQUESTS: usize = 100;
/// A recovery may take five seconds, and 0.1 ms more for each partition.
const RECOVERY_BASE_MS: f64 = 5_000.0;
/// The pause in which the brokers catch up before a measurement.
const SETTLE: Duration = Duration::from_secs(2);
const STEADY_STATE: Duration = Duration::from_secs(10);
/// Less than the session timeout, so that only early fencing is measured.
const FENCING_TIMEOUT: Duration = Duration::from_secs(100);
const METADATA_TIMEOUT: Duration = Duration::from_secs(600);

/// Measures every size with a new controller.
pub(crate) async fn measure(klamm: &Program, report: &mut Report) -> Result<()> {
    for (partitions, voters, label) in SIZES {
        let servers = Server::start_quorum(klamm, voters).await?;
        let server = &servers[0];
        let mut scenario = Scenario {
            server,
            voters: &servers,
            metadata: SharedMetadata::follow(&server.address)?,
            brokers: Vec::new(),
            partitions,
            label,
            report,
        };
        let result = scenario.run().await;
        result.map_err(|error| format!("{error}\n{}", server.node.tail()))?;
    }
    Ok(())
}

/// The measurements of one size.
struct Scenario<'a> {
    /// The active controller. The scripted brokers fail if it loses its leadership.
    server: &'a Server,
    voters: &'a [Server],
    metadata: SharedMetadata,
    /// The running brokers, in the order of their ids.
    brokers: Vec<(i32, BackgroundBroker, Replicas)>,
    partitions: usize,
    label: &'a str,
    report: &'a mut Report,
}

impl Scenario<'_> {
    async fn run(&mut self) -> Result<()> {
        self.start_brokers(1).await?;
        let client = crate::connect(&self.server.address).await?;
        create_topics(&client, self.partitions / TOPIC_PARTITIONS).await?;
        let is_complete = |image: &Image| image.topics().partition_count() == self.partitions;
        self.wait_for("all partitions", is_complete).await?;
        self.steady_state().await?;
        let before_failures = self.metadata.latest().1.ok_or("no metadata was fetched")?;
        self.fencing(&client).await?;
        self.rack_failure(&client).await?;
        let _frozen = self.freeze_fetchers(before_failures).await?;
        self.add_peak_memory("peak memory")?;
        self.power_failure().await?;
        self.add_peak_memory("peak memory with the recovery")
    }

    async fn steady_state(&mut self) -> Result<()> {
        sleep(3 * SETTLE).await;
        let process = self.server.process_id()?;
        self.take_traffic();
        let (start, cpu_before) = (Instant::now(), usage::cpu_time(process)?);
        sleep(STEADY_STATE).await;
        let (traffic, seconds) = (self.take_traffic(), start.elapsed().as_secs_f64());
        let cpu = (usage::cpu_time(process)? - cpu_before).as_secs_f64() / seconds;
        if traffic.iter().any(|it| it.requests == 0) {
            return Err("the controller did not probe every broker".into());
        }
        let busiest = |count: fn(&Traffic) -> usize| {
            traffic.iter().map(count).max().unwrap_or(0) as f64 / seconds
        };
        for (what, rate, most) in [
            ("requests", busiest(|it| it.requests), MAX_PROBE_REQUESTS),
            (
                "partitions",
                busiest(|it| it.partitions),
                MAX_PROBE_PARTITIONS,
            ),
            ("bytes", busiest(|it| it.bytes), MAX_PROBE_BYTES),
        ] {
            let what = format!("probe {what} per broker and second");
            self.add(&what, Samples::of_klamm(rate), Unit::Count, most);
        }
        let cpu = Samples::of_klamm(100.0 * cpu);
        self.add("idle CPU", cpu, Unit::Percent, MAX_IDLE_CPU_PERCENT);
        Ok(())
    }

    async fn fencing(&mut self, client: &Client) -> Result<()> {
        let mut samples = Samples::default();
        for nth in 0..FENCING_SAMPLES {
            let index = nth * self.brokers.len() / FENCING_SAMPLES;
            let (id, broker, _) = self.brokers.remove(index);
            let start = Instant::now();
            drop(broker);
            wait_until_fenced(client, id).await?;
            samples.add_time(true, start.elapsed());
            sleep(SETTLE).await;
        }
        self.check_brokers()?;
        self.add("fencing", samples, Unit::Milliseconds, MAX_FENCING_MS);
        Ok(())
    }

    async fn rack_failure(&mut self, client: &Client) -> Result<()> {
        let start = Instant::now();
        // Replicas are placed on consecutive brokers, so every partition keeps one in another rack.
        let mut index = 0;
        let is_in_rack = |_: &mut _| {
            index += 1;
            index % 3 == 0 && index <= 3 * RACK
        };
        let rack: Vec<_> = self
            .brokers
            .extract_if(.., is_in_rack)
            .map(|(id, ..)| id)
            .collect();
        for id in rack {
            wait_until_fenced(client, id).await?;
        }
        let time = Samples::of_klamm(start.elapsed().as_secs_f64() * 1e3);
        self.check_brokers()?;
        self.add(
            "rack failure",
            time,
            Unit::Milliseconds,
            RACK as f64 * MAX_FENCING_MS,
        );
        Ok(())
    }

    /// Opens a connection for every broker, which fetches from `log_end` and reads nothing.
    async fn freeze_fetchers(&self, log_end: EpochEnd) -> Result<Vec<TcpStream>> {
        let (controller, mut frozen) = (self.server.address.parse()?, Vec::new());
        for _ in BROKERS {
            let (stream, size) = MetadataFollower::freeze_in_fetch(&controller, log_end).await;
            if (size as usize) < 8 * self.partitions {
                return Err(format!("a frozen fetcher got only {size} bytes").into());
            }
            frozen.push(stream);
        }
        Ok(frozen)
    }

    /// Takes every partition offline without a clean candidate, and times the brokers' return.
    async fn power_failure(&mut self) -> Result<()> {
        self.brokers.clear();
        // Each registration reports an unclean shutdown, and leaves the broker fenced.
        for id in BROKERS {
            let request = incarnation(id, 2).registration();
            let client = crate::connect(&self.server.address).await?;
            let (poll, what) = (Poll::default(), "a registration");
            crate::call_until(&client, &request, poll, what, |it| it.error_code == 0).await?;
        }
        let is_offline = |image: &Image| image.topics().leaderless_count() == self.partitions;
        let offline = self.wait_for("the outage", is_offline).await?;
        sleep(SETTLE).await;

        let process = self.server.process_id()?;
        let (start, cpu_before) = (Instant::now(), usage::cpu_time(process)?);
        self.start_brokers(3).await?;
        let is_online = |image: &Image| image.topics().leaderless_count() == 0;
        let online = self.wait_for("the recovery", is_online).await?;
        let time = Samples::of_klamm(start.elapsed().as_secs_f64() * 1e3);
        let cpu = Samples::of_klamm((usage::cpu_time(process)? - cpu_before).as_secs_f64() * 1e3);
        let requests: usize = self.take_traffic().iter().map(|it| it.requests).sum();
        self.check_brokers()?;

        let truncated = offline.topics().leaderless().filter(|(place, before)| {
            let after = online.topics().partition(*place);
            after.is_none_or(|it| before.last_known_elr().iter().all(|id| *id == it.leader()))
        });
        let truncated = Samples::of_klamm(truncated.count() as f64);
        self.add(
            "recovery, truncated partitions",
            truncated,
            Unit::Count,
            0.0,
        );
        let most = RECOVERY_BASE_REQUESTS * BROKERS.len() + self.partitions / 10;
        let requests = Samples::of_klamm(requests as f64);
        self.add("recovery, requests", requests, Unit::Count, most as f64);
        let most = RECOVERY_BASE_MS + self.partitions as f64 / 10.0;
        self.add("recovery, time", time, Unit::Milliseconds, most);
        self.add("recovery, CPU time", cpu, Unit::Milliseconds, most);
        Ok(())
    }

    /// Starts all brokers concurrently, each with a current metadata log.
    async fn start_brokers(&mut self, generation: u8) -> Result<()> {
        let (mut starting, (_, log_end)) = (JoinSet::new(), self.metadata.latest());
        for id in BROKERS {
            let (controller, replicas) = (self.server.address.parse()?, self.metadata.replicas(id));
            let (incarnation, served) = (incarnation(id, generation), replicas.clone());
            starting.spawn(async move {
                let respond = move |request: &_| served.respond(request);
                let broker =
                    BackgroundBroker::start_with(&controller, incarnation, log_end, respond);
                (id, broker.await, replicas)
            });
        }
        self.brokers = starting.join_all().await;
        self.brokers.sort_by_key(|(id, ..)| *id);
        Ok(())
    }

    fn check_brokers(&self) -> Result<()> {
        match self.brokers.iter().all(|(_, it, _)| it.is_running()) {
            true => Ok(()),
            false => Err("a scripted broker stopped following the metadata log".into()),
        }
    }

    async fn wait_for(&self, what: &str, holds: impl Fn(&Image) -> bool) -> Result<Image> {
        let poll = Poll::within(METADATA_TIMEOUT).every(Duration::from_millis(20));
        let check = async || Some(self.metadata.latest().0).filter(&holds);
        Ok(poll.until(what, check).await?)
    }

    fn take_traffic(&self) -> Vec<Traffic> {
        let replicas = self.brokers.iter().map(|(.., replicas)| replicas);
        replicas.map(Replicas::take_traffic).collect()
    }

    fn add_peak_memory(&mut self, what: &str) -> Result<()> {
        let mut peak = 0.0;
        for voter in self.voters {
            peak = usage::peak_resident_mib(voter.process_id()?)?.max(peak);
        }
        self.add(what, Samples::of_klamm(peak), Unit::MiB, MAX_MIB);
        Ok(())
    }

    fn add(&mut self, what: &str, samples: Samples, unit: Unit, most: f64) {
        let name = format!("100 brokers, {}: {what}", self.label);
        // Several voters compete for the machine's cores.
        let target = match unit {
            Unit::Milliseconds if self.voters.len() > 1 => Target::NONE,
            _ => Target::most(most),
        };
        self.report.add(samples.row(name, unit, target));
    }
}

fn incarnation(id: i32, generation: u8) -> Incarnation {
    Incarnation {
        generation,
        ..Incarnation::new(CLUSTER, id)
    }
}

async fn create_topics(client: &Client, count: usize) -> Result<()> {
    for batch in 0..count / TOPICS_PER_REQUEST {
        let topic = |nth| CreatableTopic {
            name: format!("topic-{batch}-{nth}").as_str().into(),
            num_partitions: TOPIC_PARTITIONS as i32,
            replication_factor: 3,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: (0..TOPICS_PER_REQUEST).map(topic).collect(),
            timeout_ms: 120_000,
            ..CreateTopicsRequest::default()
        };
        for topic in client.try_call(&request).await?.topics {
            check(
                &topic.name,
                topic.error_code,
                topic.error_message.as_deref(),
            )?;
        }
    }
    Ok(())
}

/// Waits until the fencing of a broker has committed. The controller rejects an assignment to only
/// fenced brokers, and holds a response until the metadata that it reflects is committed.
async fn wait_until_fenced(client: &Client, id: i32) -> Result<()> {
    let assignment = CreatableReplicaAssignment {
        broker_ids: [id][..].into(),
        ..CreatableReplicaAssignment::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "never-created".into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..CreatableTopic::default()
        }],
        validate_only: true,
        ..CreateTopicsRequest::default()
    };
    let poll = Poll::within(FENCING_TIMEOUT).every(Duration::from_millis(1));
    let what = format!("the early fencing of broker {id}");
    let response = crate::call_until(client, &request, poll, &what, |response| {
        response.topics.iter().any(|topic| topic.error_code != 0)
    });
    match ErrorCode(response.await?.topics[0].error_code) {
        ErrorCode::INVALID_REPLICA_ASSIGNMENT => Ok(()),
        code => check("CreateTopics", code.0, None),
    }
}

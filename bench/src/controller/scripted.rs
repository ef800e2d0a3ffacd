//! Measurements with scripted brokers. Both controllers run throughout, and receive requests
//! alternately.
//!
//! klamm gets one request per operation. Apache Kafka limits a request to 10,000 records, so it
//! gets several.

use std::time::Duration;

use klamm_harness::Program;
use klamm_testkit::BackgroundBroker;
use tokio::time::sleep;

use super::server::{CLUSTER, Server};
use crate::{Client, Report, Result, Samples, TOPIC_PARTITIONS, Target, Topics, Unit, usage};

const BROKERS: [i32; 3] = [1, 2, 3];
/// How long a controller is idle before its memory is measured.
const IDLE: Duration = Duration::from_secs(2);
/// Partitions per election request for Apache Kafka's controller. At 10,000, which it allows, it
/// fails with "Append failed because there are no records" and resigns leadership (4.4.0).
const APACHE_ELECTS: usize = 9_000;
/// Partitions per creation request. Partition and topic records together are limited to 10,000.
const APACHE_CREATES: usize = 5_000;

/// The number of samples to take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Samples of each start, and of each operation on few partitions.
    samples: usize,
    /// Samples of each operation on many partitions.
    large_samples: usize,
}

impl Size {
    pub(crate) const FULL: Self = Self {
        samples: 15,
        large_samples: 5,
    };
    pub(crate) const QUICK: Self = Self {
        samples: 1,
        large_samples: 1,
    };
}

/// A controller with its brokers.
struct Side {
    server: Server,
    client: Option<Client>,
    brokers: Vec<BackgroundBroker>,
}

impl Side {
    fn is_klamm(&self) -> bool {
        self.server.is_klamm
    }

    fn client(&self) -> Result<&Client> {
        let client = self.client.as_ref();
        client.ok_or_else(|| "the controller is not connected".into())
    }

    async fn connect(&mut self) -> Result<()> {
        self.client = Some(crate::connect(&self.server.address).await?);
        Ok(())
    }

    async fn start_brokers(&mut self) -> Result<()> {
        for id in BROKERS {
            self.brokers
                .push(BackgroundBroker::start(&self.server.address.parse()?, CLUSTER, id).await);
        }
        Ok(())
    }

    /// Topics that one request may change.
    fn topics_at_once(&self, apache: usize) -> usize {
        match self.is_klamm() {
            true => usize::MAX,
            false => apache / TOPIC_PARTITIONS,
        }
    }
}

pub(crate) async fn measure(programs: &[Program], size: Size, report: &mut Report) -> Result<()> {
    let mut sides = Vec::new();
    for program in programs {
        sides.push(Side {
            server: Server::format(program)?,
            client: None,
            brokers: Vec::new(),
        });
    }
    let twentieth = Target::ratio(20.0);

    let first = starts(&mut sides, 1).await?;
    report.add(first.row("first start to ready", Unit::Milliseconds, twentieth));
    let again = starts(&mut sides, size.large_samples).await?;
    report.add(again.row("start after kill -9", Unit::Milliseconds, twentieth));
    sleep(IDLE).await;
    let most = Some(13.5);
    let target = Target { most, ..twentieth };
    report.add(memory(&sides)?.row("memory, idle", Unit::MiB, target));

    for side in &mut sides {
        side.connect().await?;
        side.start_brokers().await?;
    }
    let none = Target::NONE;
    let time = Unit::Milliseconds;
    let created = creations(&sides, 10_000, size.large_samples).await?;
    report.add(created.row("creating 10,000 partitions", time, none));
    let others = create(&sides, "other", 2_000).await?;
    let mut topics = create(&sides, "one", 1_000).await?;
    let elected = elections(&sides, &mut topics, size.samples).await?;
    let most = Some(15.0);
    let target = Target { most, ..none };
    report.add(elected.row("electing 1,000 partitions of 3,000", time, target));
    delete(&sides, topics).await?;
    delete(&sides, others).await?;
    let mut topics = create(&sides, "ten", 10_000).await?;
    let elected = elections(&sides, &mut topics, size.large_samples).await?;
    report.add(elected.row("electing 10,000 partitions", time, none));
    delete(&sides, topics).await?;
    let mut topics = create(&sides, "hundred", 100_000).await?;
    let elected = elections(&sides, &mut topics, size.large_samples.min(3)).await?;
    report.add(elected.row("electing 100,000 partitions", time, none));
    report.add(memory(&sides)?.row("memory, 100,000 partitions", Unit::MiB, none));
    let again = starts(&mut sides, size.large_samples.min(3)).await?;
    report.add(again.row("start after kill -9, 100,000 partitions", time, none));
    report.add(memory(&sides)?.row("memory after that start", Unit::MiB, none));
    Ok(())
}

/// Kills each running controller, and starts it.
async fn starts(sides: &mut [Side], count: usize) -> Result<Samples> {
    let mut samples = Samples::default();
    for _ in 0..count {
        for side in &mut *sides {
            side.server.node.kill();
            side.brokers.clear();
            let took = side.server.start().await?;
            samples.add_time(side.is_klamm(), took);
        }
    }
    Ok(samples)
}

fn memory(sides: &[Side]) -> Result<Samples> {
    let mut samples = Samples::default();
    for side in sides {
        samples.add(
            side.is_klamm(),
            usage::resident_mib(side.server.process_id()?)?,
        );
    }
    Ok(samples)
}

async fn creations(sides: &[Side], partitions: usize, count: usize) -> Result<Samples> {
    let mut samples = Samples::default();
    for nth in 0..count {
        for side in sides {
            let client = side.client()?;
            let at_once = side.topics_at_once(APACHE_CREATES);
            let name = format!("new-{nth}");
            let created = Topics::create(client, &name, partitions, at_once).await;
            let (topics, took) = created.map_err(|problem| with_tail(side, &*problem))?;
            samples.add_time(side.is_klamm(), took);
            topics.delete(client).await?;
        }
    }
    Ok(samples)
}

/// Creates the same topics on each side.
async fn create(sides: &[Side], prefix: &str, partitions: usize) -> Result<Vec<Topics>> {
    let mut all = Vec::new();
    for side in sides {
        let at_once = APACHE_CREATES / TOPIC_PARTITIONS;
        let created = Topics::create(side.client()?, prefix, partitions, at_once).await;
        all.push(created.map_err(|problem| with_tail(side, &*problem))?.0);
    }
    Ok(all)
}

async fn delete(sides: &[Side], topics: Vec<Topics>) -> Result<()> {
    for (side, topics) in sides.iter().zip(topics) {
        topics.delete(side.client()?).await?;
    }
    Ok(())
}

/// Times elections of all partitions. Before each, no partition is on its preferred leader.
async fn elections(sides: &[Side], topics: &mut [Topics], count: usize) -> Result<Samples> {
    let mut samples = Samples::default();
    for _ in 0..count {
        for (side, topics) in sides.iter().zip(&mut *topics) {
            let client = side.client()?;
            let at_once = side.topics_at_once(APACHE_ELECTS);
            topics.swap(client).await?;
            let elected = topics.elect(client, at_once).await;
            let took = elected.map_err(|problem| with_tail(side, &*problem))?;
            samples.add_time(side.is_klamm(), took);
        }
    }
    Ok(samples)
}

fn with_tail(side: &Side, problem: &dyn std::error::Error) -> String {
    format!("{problem}\n{}", side.server.node.tail())
}

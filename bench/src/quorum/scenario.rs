//! The faults, and the events that end each measurement.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::probes;
use super::testbed::{BROKERS, Brokers, CONTROLLERS, Testbed};
use crate::{Result, Topics};

/// The idle time before a fault, in which a restarted JVM finishes its startup work and klamm
/// validates its probes.
const SETTLE: Duration = Duration::from_secs(1);
/// The longest wait of a metadata fetch.
const FETCH_PERIOD: Duration = Duration::from_millis(500);
/// The default of `broker.heartbeat.interval.ms`.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);
/// Unmeasured elections before the first sample, for the JIT compiler.
const WARM_UP_ELECTIONS: usize = 10;

/// In this order, the scenarios share two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Scenario {
    Elections,
    ControllerFreeze,
    ControllerKill,
    ControllerTerm,
    #[value(name = "controller-kill-100k")]
    ControllerKillLarge,
    BrokerFreeze,
    BrokerKill,
    BothKill,
}

impl Scenario {
    /// One row title for each time that a sample returns.
    pub(crate) fn titles(self) -> &'static [&'static str] {
        match self {
            Self::Elections => &["1,000 elections, until the response"],
            Self::ControllerFreeze => &["frozen active controller, until a write commits"],
            Self::ControllerKill => &["kill -9 of the active controller, until a write commits"],
            Self::ControllerTerm => &["SIGTERM of the active controller, until a write commits"],
            Self::ControllerKillLarge => &["kill -9 of the active controller, 100,000 partitions"],
            Self::BrokerFreeze => &["frozen broker, until new leaders are in Metadata"],
            Self::BrokerKill => &["kill -9 of a broker, until new leaders are in Metadata"],
            Self::BothKill => &[
                "kill -9 of a broker and the active controller, until the fencing commits",
                "the same, until new leaders are in Metadata",
            ],
        }
    }

    /// How many times faster than Apache Kafka klamm should be in the first row.
    pub(crate) fn target(self) -> Option<f64> {
        Some(match self {
            // Both controllers wait for the session timeout.
            Self::BrokerFreeze => return None,
            Self::ControllerFreeze => 1.0,
            Self::ControllerTerm => 4.0,
            Self::Elections => 5.0,
            Self::ControllerKill | Self::ControllerKillLarge | Self::BothKill => 10.0,
            Self::BrokerKill => 40.0,
        })
    }

    pub(crate) fn brokers(self) -> Brokers {
        match self {
            Self::BrokerFreeze | Self::BrokerKill | Self::BothKill => Brokers::Apache,
            _ => Brokers::Phantom,
        }
    }

    /// Restores the cluster and takes one sample. `phase`, from 0 to 1, spreads the samples' faults
    /// over the fetch or heartbeat period.
    pub(crate) async fn sample(self, testbed: &mut Testbed, phase: f64) -> Result<Vec<Duration>> {
        if self == Self::ControllerKillLarge {
            testbed.ensure_partitions(100_000).await?;
        }
        testbed.restore().await?;
        let period = match self.brokers() {
            Brokers::Apache => HEARTBEAT_PERIOD,
            Brokers::Phantom => FETCH_PERIOD,
        };
        sleep(SETTLE + period.mul_f64(phase)).await;
        match self {
            Self::Elections => elections(testbed, phase == 0.0).await,
            Self::ControllerFreeze => controller_fault(testbed, "STOP").await,
            Self::ControllerKill | Self::ControllerKillLarge => {
                controller_fault(testbed, "KILL").await
            }
            Self::ControllerTerm => controller_fault(testbed, "TERM").await,
            Self::BrokerFreeze => broker_fault(testbed, "STOP").await,
            Self::BrokerKill => broker_fault(testbed, "KILL").await,
            Self::BothKill => double_fault(testbed).await,
        }
    }
}

async fn elections(testbed: &Testbed, warm_up: bool) -> Result<Vec<Duration>> {
    let leader = testbed.connect(testbed.leader().await?).await?;
    let (mut topics, _) = Topics::create(&leader, "elected", 1_000, 1).await?;
    for _ in 0..if warm_up { WARM_UP_ELECTIONS } else { 0 } {
        topics.swap(&leader).await?;
        topics.elect(&leader, 1).await?;
    }
    topics.swap(&leader).await?;
    // The standbys would otherwise replay the reassignments during the measurement.
    testbed.sync().await?;
    let time = topics.elect(&leader, 1).await?;
    topics.delete(&leader).await?;
    Ok(vec![time])
}

async fn controller_fault(testbed: &mut Testbed, signal: &'static str) -> Result<Vec<Duration>> {
    let leader = testbed.leader().await?;
    let standbys = testbed.connect_except(CONTROLLERS, leader).await?;
    let start = Instant::now();
    testbed.inject(signal, &[leader]);
    probes::until_write_commits(&standbys).await?;
    Ok(vec![start.elapsed()])
}

/// The broker that fails. It is always the same one, so that the survivors' JVMs stay warm.
const VICTIM: u32 = BROKERS[0];

async fn broker_fault(testbed: &mut Testbed, signal: &'static str) -> Result<Vec<Duration>> {
    let survivors = testbed.connect_except(BROKERS, VICTIM).await?;
    testbed.require_balanced().await?;
    let start = Instant::now();
    testbed.inject(signal, &[VICTIM]);
    probes::until_leaders_leave(&survivors, VICTIM).await?;
    Ok(vec![start.elapsed()])
}

async fn double_fault(testbed: &mut Testbed) -> Result<Vec<Duration>> {
    let leader = testbed.leader().await?;
    let standbys = testbed.connect_except(CONTROLLERS, leader).await?;
    let survivors = testbed.connect_except(BROKERS, VICTIM).await?;
    testbed.require_balanced().await?;
    let start = Instant::now();
    testbed.inject("KILL", &[leader, VICTIM]);
    probes::until_first_broker_is_fenced(&standbys).await?;
    let fenced = start.elapsed();
    probes::until_leaders_leave(&survivors, VICTIM).await?;
    Ok(vec![fenced, start.elapsed()])
}

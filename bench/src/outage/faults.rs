//! Injects and repairs faults, and observes the outage in between.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use klamm_client::BrokerId;
use klamm_testkit::MetadataFollower;
use tokio::time::sleep;

use super::clients::{Application, PERIOD_MS};
use super::testbed::{ASSIGNMENT, BROKERS, SURVIVORS, Testbed, VICTIM, partitions};
use crate::client::metadata;
use crate::events::now_ms;
use crate::{Client, Result, connect};

/// A failure is injected this long before the producers send, so that a send spans the whole outage.
const BEFORE_SEND_MS: i64 = 30;
/// Shorter than a session, even if the last heartbeat was a whole interval earlier.
const PAUSE: Duration = Duration::from_secs(5);
const SLOW_WRITE: Duration = Duration::from_millis(100);
/// The observation lasts until all clients have completed the records that were sent this long
/// after the leader change, or after the end of a pause.
const AFTER_RECOVERY_MS: i64 = 3_000;
/// The same, counted from the fault, as long as neither has happened.
const WITHOUT_RECOVERY_MS: i64 = 20_000;
/// In a power failure, the last leader loses the writes of this period.
const UNFLUSHED: Duration = Duration::from_secs(5);

/// A fault of the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A preferred election moves its leaderships to the other brokers.
    Election,
    Term,
    Kill,
    /// It is frozen for [`PAUSE`].
    Pause,
    /// It is frozen until the observation ends.
    Freeze,
    SlowDisk,
    HungDisk,
}

/// The durations of an outage in milliseconds, or infinity for those that exceed the window.
pub(super) struct Outage {
    pub(super) new_leaders: f64,
    /// The longest gap on the partitions that the victim led, and on those that it followed.
    pub(super) gaps: BTreeMap<Application, [f64; 2]>,
}

impl Fault {
    /// Injects the fault, and observes it until all clients have resumed or the window ends.
    ///
    /// `phase`, from 0 to 1, spreads planned leader changes over the producers' period. They stall
    /// only the sends that coincide with them, so a fixed phase would favour the controller whose
    /// latency happens to miss a send.
    pub(super) async fn observe(
        self,
        testbed: &mut Testbed,
        window: Duration,
        phase: f64,
    ) -> Result<Outage> {
        if self == Self::Election {
            testbed.reorder(demote_victim).await?;
        }
        let mut survivors = Vec::new();
        for id in SURVIVORS {
            survivors.push(connect(&testbed.nodes.broker(id)).await?);
        }
        let before_send = match self {
            Self::Election | Self::Term => (phase * PERIOD_MS as f64) as i64,
            _ => BEFORE_SEND_MS,
        };
        let delay = PERIOD_MS - (now_ms() + before_send) % PERIOD_MS;
        sleep(Duration::from_millis(delay.try_into()?)).await;
        testbed.clients.ledger().reset_gaps();
        let start = now_ms();
        match self {
            Self::Election => testbed.elect_preferred_leaders().await?,
            Self::Term => testbed.nodes.signal(VICTIM, "TERM"),
            Self::Kill => testbed.nodes.signal(VICTIM, "KILL"),
            Self::Pause | Self::Freeze => testbed.nodes.pause(VICTIM),
            Self::SlowDisk => testbed.nodes.slow_disk(VICTIM, SLOW_WRITE),
            Self::HungDisk => testbed.nodes.stall_disk(VICTIM),
        }
        let (mut moved, mut resumed) = (None, None);
        loop {
            if moved.is_none() && have_new_leaders(&survivors).await? {
                moved = Some(now_ms());
            }
            let now = now_ms();
            let elapsed = Duration::from_millis((now - start).try_into()?);
            if self == Self::Pause && resumed.is_none() && elapsed >= PAUSE {
                testbed.nodes.resume(VICTIM);
                resumed = Some(now);
            }
            let mark = resumed.or(moved);
            let mark = mark.map_or(start + WITHOUT_RECOVERY_MS, |it| it + AFTER_RECOVERY_MS);
            if elapsed >= window || testbed.clients.lagging(mark, now).is_empty() {
                testbed.clients.require_running()?;
                return Ok(Outage {
                    new_leaders: moved.map_or(f64::INFINITY, |it| (it - start) as f64),
                    gaps: testbed.clients.gaps(mark, now),
                });
            }
            // This bounds both the error of the time to new leaders and the load on the brokers.
            sleep((elapsed / 100).max(Duration::from_millis(10))).await;
        }
    }

    pub(super) async fn repair(self, testbed: &Testbed) -> Result<()> {
        let nodes = &testbed.nodes;
        match self {
            Self::Election => return testbed.reorder(|replicas| replicas).await,
            Self::Pause | Self::Freeze => nodes.resume(VICTIM),
            Self::SlowDisk | Self::HungDisk => nodes.resume_disk(VICTIM),
            Self::Term | Self::Kill => {
                nodes.kill(VICTIM);
                nodes.restart(VICTIM);
            }
        }
        Ok(())
    }
}

/// Kills all brokers, truncates each partition's log on its last leader, and starts them together.
pub(super) async fn fail_power(testbed: &Testbed, topic: &str) -> Result<()> {
    let nodes = &testbed.nodes;
    let mut flushed = BTreeMap::new();
    for id in BROKERS {
        for index in 0..ASSIGNMENT.len() {
            let segment = nodes.segments(id, topic, index)?.pop();
            let segment = segment.ok_or("a replica has no segment")?;
            let size = segment.metadata()?.len();
            flushed.insert((BrokerId(id as i32), index as i32), (segment, size));
        }
    }
    sleep(UNFLUSHED).await;
    let mut log = MetadataFollower::connect(&nodes.controllers().parse()?, -1).await;
    for id in BROKERS {
        log.fetch_until_fenced(id as i32, false).await;
    }
    // Killing a broker takes long enough for the controller to fail over to the others.
    BROKERS.into_iter().for_each(|id| nodes.pause(id));
    BROKERS.into_iter().for_each(|id| nodes.kill(id));

    for id in BROKERS {
        log.fetch_until_fenced(id as i32, true).await;
    }
    for index in 0..ASSIGNMENT.len() as i32 {
        let last_leader = log.partition(topic, index).last_known_elr().first();
        let last_leader = *last_leader.ok_or("a partition has no last known leader")?;
        let (segment, size) = &flushed[&(last_leader, index)];
        File::options().write(true).open(segment)?.set_len(*size)?;
    }
    BROKERS.into_iter().for_each(|id| nodes.restart(id));
    Ok(())
}

fn demote_victim(mut replicas: [u32; 3]) -> [u32; 3] {
    if replicas[0] == VICTIM {
        replicas.rotate_left(1);
    }
    replicas
}

async fn have_new_leaders(survivors: &[Client]) -> Result<bool> {
    for broker in survivors {
        let metadata = metadata(broker).await?;
        if partitions(&metadata).any(|it| [-1, VICTIM as i32].contains(&it.leader_id)) {
            return Ok(false);
        }
    }
    Ok(true)
}

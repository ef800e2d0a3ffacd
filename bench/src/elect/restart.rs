//! The return of leaders to a broker that leads nothing, as after its restart, and therefore needs
//! a trial.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use klamm_client::ReplicaOffsetKind::{self, HighWatermark, LogEnd};
use klamm_client::{Admin, BrokerId, ElectionScope, ElectionType, TopicPartition};
use klamm_harness::elect_all;
use klamm_testkit::{Poll, TIMEOUT};

use super::cluster::{Cluster, PREFERRED, TOPIC};
use super::method::{Method, elect};
use super::setup::Setup;
use crate::process::{self, apache_tool, klamm_tool};
use crate::{Report, Result, Samples, Target, Unit};

const POLL: Poll = Poll::within(Duration::from_secs(60)).every(Duration::from_millis(20));

/// How many times faster than Apache Kafka's tool klamm must be with nothing to elect.
const MIN_RATIO_WITHOUT_ELECTIONS: f64 = 5.0;

/// Elects all leaders with klamm, and fails unless the broker has passed a trial.
pub(super) fn require_trial(cluster: &Cluster) -> Result<()> {
    let mut command = klamm_tool("elect");
    command.extend(["--all", "--bootstrap-server"].map(str::to_owned));
    command.push(cluster.nodes.bootstrap());

    let admissions = &process::json_report(&command)?["admissions"];
    if admissions[0]["result"] != "passed" {
        return Err(format!("broker {PREFERRED} has passed no trial: {admissions}").into());
    }
    Ok(())
}

/// Does the least that tests the broker: klamm's comparison, one committed record, and then all
/// other elections at once. Returns the milliseconds that this takes.
pub(super) fn run_prototype(cluster: &Cluster) -> Result<f64> {
    let admin = cluster.admin()?;
    let names: Vec<_> = (0..cluster.partitions.into())
        .map(|index| TopicPartition::new(TOPIC, index))
        .collect();

    let start = Instant::now();
    let before = cluster.runtime.block_on(offsets(&admin, &names, LogEnd));
    elect(&cluster.nodes, &klamm_tool("elect"), &["--dry-run"])?;
    cluster.runtime.block_on(async {
        let find_grown = async || {
            let mut ends = offsets(&admin, &names, LogEnd).await.into_iter();
            ends.find(|(name, end)| before.get(name).is_some_and(|previous| previous < end))
        };
        let (first, _) = POLL.until("a write", find_grown).await?;
        test_leader(&admin, first).await?;
        elect_all(&admin, ElectionType::Preferred).await?;
        Ok(start.elapsed().as_secs_f64() * 1e3)
    })
}

/// Elects the broker for one partition, and waits until it has committed a record of its own.
async fn test_leader(admin: &Admin, name: TopicPartition) -> Result<()> {
    let scope = ElectionScope::Partitions(vec![name.clone()]);
    let election = admin.elect_leaders(ElectionType::Preferred, scope, Default::default());
    election.partition(&name).await?;

    let names = std::slice::from_ref(&name);
    let offset = async |kind| offsets(admin, names, kind).await.remove(&name);
    let serves = async || offset(HighWatermark).await;
    POLL.until("the new leader", serves).await?;

    let taken_over = offset(LogEnd).await.ok_or("failed to read the log end")?;
    let has_committed = async || offset(HighWatermark).await.filter(|&end| end > taken_over);
    POLL.until("a committed record", has_committed).await?;
    Ok(())
}

/// Reads the offsets on the preferred broker. A partition whose read fails has none.
async fn offsets(
    admin: &Admin,
    names: &[TopicPartition],
    kind: ReplicaOffsetKind,
) -> BTreeMap<TopicPartition, i64> {
    let broker = BrokerId(PREFERRED as i32);
    let results = admin.replica_offsets(broker, names, kind, TIMEOUT).await;
    results
        .into_iter()
        .flatten()
        .filter_map(|(name, result)| Some((name, result.ok()?.offset.0)))
        .collect()
}

/// Times the commands on a cluster whose leaders have returned, and whose clients have stopped.
pub(super) fn measure_idle(
    cluster: &Cluster,
    setup: Setup,
    samples: usize,
    report: &mut Report,
) -> Result<()> {
    let [mut nothing_to_elect, mut idle]: [Samples; 2] = Default::default();
    let (klamm, apache) = (klamm_tool("elect"), apache_tool());
    for (is_klamm, tool) in [(true, &klamm), (false, &apache)].repeat(samples) {
        cluster.move_leaders_away()?;
        idle.add(is_klamm, elect(&cluster.nodes, tool, &[])?.milliseconds);
        cluster.wait_for_preferred_leaders()?;
        nothing_to_elect.add(is_klamm, elect(&cluster.nodes, tool, &[])?.milliseconds);
    }

    let target = Target::ratio(MIN_RATIO_WITHOUT_ELECTIONS);
    for (case, times, target) in [
        ("idle cluster", idle, Target::NONE),
        ("nothing to elect", nothing_to_elect, target),
    ] {
        let name = format!("{setup}, {case}, {}: time", Method::Paced);
        let mut row = times.row(name, Unit::Milliseconds, target);
        row.notes = format!("the peer is {}", Method::Apache);
        report.add(row.with_ratio_of_medians());
    }
    Ok(())
}

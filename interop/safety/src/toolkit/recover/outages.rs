//! Takes a cluster through the phases of a plan, until all partitions are offline.

use std::collections::BTreeSet;

use klamm_client::ElectionType;
use klamm_harness::{elect_all, new_topic};

use super::plan::{LogKind, Plan};
use super::writer::Writer;
use crate::testbed::Attempt;
use crate::toolkit::BROKERS;
use crate::toolkit::cluster::{Cluster, POLL};
use crate::toolkit::metadata::Metadata;

/// Returns with all brokers running except the lost one.
pub(super) async fn run(cluster: &mut Cluster, plan: &Plan, writers: &mut [Writer<'_>]) {
    cluster.create_topics(&plan.topics()).await;
    for (phase, running) in plan.phases.iter().enumerate() {
        running.iter().for_each(|broker| cluster.revive(*broker));
        wait_until_current(cluster, &format!("phase-{phase}")).await;
        let metadata = elect_uncleanly(cluster).await;
        for writer in &mut *writers {
            let history = writer.history;
            let count = history.writes[phase].replicated;
            if count > 0 && metadata.leader(&history.partitions()[0]).is_some() {
                writer.write_replicated(cluster, count).await;
            }
            if phase == 0 && history.kind == LogKind::Deleted {
                writer.delete_all(cluster).await;
            }
        }
        if let Some(next) = plan.phases.get(phase + 1) {
            fail(cluster, &(running - next), phase, writers).await;
        }
    }
    cluster.kill(plan.lost);
    plan.restarted.iter().for_each(|id| cluster.kill(*id));
    // Two brokers that resumed together could replicate from each other in an old epoch.
    for broker in BROKERS.into_iter().filter(|id| *id != plan.lost) {
        cluster.revive(broker);
        wait_until_current(cluster, &format!("return-{broker}")).await;
    }
}

/// Requests Kafka's own unclean election until every partition with a running replica is in sync.
pub(super) async fn elect_uncleanly(cluster: &Cluster) -> Metadata {
    POLL.eventually("unclean elections", async || -> Attempt<Metadata> {
        let metadata = cluster.metadata().await?;
        if metadata.is_in_sync() {
            return Ok(metadata);
        }
        let results = elect_all(&cluster.admin().await?, ElectionType::Unclean).await?;
        Err(format!("{results:?} in {metadata}").into())
    })
    .await
}

/// Freezes brokers, after they have appended records that the remaining brokers do not get.
async fn fail(
    cluster: &mut Cluster,
    failing: &BTreeSet<u32>,
    phase: usize,
    writers: &mut [Writer<'_>],
) {
    let metadata = cluster.wait_for("full ISRs", Metadata::is_in_sync).await;
    let remaining = &cluster.running_brokers() - failing;
    remaining.iter().for_each(|broker| cluster.pause(*broker));
    for writer in writers {
        let count = writer.history.writes[phase].unreplicated;
        if count > 0 {
            writer.write_unreplicated(cluster, &metadata, count).await;
        }
    }
    failing.iter().for_each(|broker| cluster.pause(*broker));
    remaining.iter().for_each(|broker| cluster.revive(*broker));
}

/// Waits until the running brokers know a new topic. A resumed broker first has old metadata.
async fn wait_until_current(cluster: &Cluster, marker: &str) {
    let replicas = Vec::from_iter(cluster.running_brokers().first().copied());
    cluster
        .create_topics(&[new_topic(marker, &[replicas], &[])])
        .await;
}

//! Reads from the controller quorum directly.

use std::time::Duration;

use klamm_client::TopicPartition;
use klamm_protocol::messages::describe_quorum::ResponsePartitionData;
use klamm_testkit::{MetadataFollower, Poll};

use crate::plan::CONTROLLERS;
use crate::testbed::Attempt;
use crate::toolkit::BROKERS;
use crate::toolkit::cluster::{Cluster, POLL};
use crate::toolkit::metadata::{Metadata, PartitionState};
use crate::toolkit::requests::call;

/// Gives up on a leader, which may have resigned.
const CATCH_UP: Poll = Poll::within(Duration::from_secs(5));
const NOT_A_REPLICA: i32 = -1;

/// A copy of the committed metadata log.
#[derive(Default)]
pub(super) struct MetadataLog {
    /// The follower and its quorum epoch. It cannot truncate, so a new epoch needs a new follower.
    follower: Option<(i32, MetadataFollower)>,
}

impl MetadataLog {
    /// Returns the state that the active controller has committed.
    pub(super) async fn read(&mut self, cluster: &Cluster) -> Metadata {
        let read = async || self.try_read(cluster).await;
        POLL.eventually("reading the metadata log", read).await
    }

    pub(super) async fn try_read(&mut self, cluster: &Cluster) -> Attempt<Metadata> {
        let quorum = describe(cluster).await?;
        let leader = cluster.nodes.controller(quorum.leader_id.unsigned_abs());
        let mut follower = match self.follower.take() {
            Some((epoch, follower)) if epoch == quorum.leader_epoch => follower,
            _ => MetadataFollower::connect(&leader.parse()?, NOT_A_REPLICA).await,
        };
        let fetch = async || {
            follower.fetch(0).await;
            follower.applied() + 1 >= quorum.high_watermark
        };
        CATCH_UP.until("the high watermark", fetch).await?;
        let metadata = metadata(&follower);
        self.follower = Some((quorum.leader_epoch, follower));
        Ok(metadata)
    }
}

fn metadata(follower: &MetadataFollower) -> Metadata {
    let image = follower.image();
    let brokers = image.cluster().brokers().filter(|it| !it.fenced);
    let partitions = image.topics().iter().flat_map(|topic| {
        topic.partitions().map(|(index, it)| {
            let (replicas, isr) = (it.replicas().to_wire(), it.isr().to_wire());
            let state = PartitionState::new(it.leader().0, &replicas, &isr, it.partition_epoch().0);
            (TopicPartition::new(topic.name(), index.0), state)
        })
    });
    Metadata {
        brokers: brokers.map(|it| it.id.0.unsigned_abs()).collect(),
        partitions: partitions.collect(),
    }
}

/// Waits until every node has fetched the metadata that is committed now.
pub(super) async fn wait_until_replicated(cluster: &Cluster) {
    let mut committed = None;
    POLL.eventually("metadata replication", async || -> Attempt {
        let quorum = describe(cluster).await?;
        let committed = *committed.get_or_insert(quorum.high_watermark);
        let replicas = quorum.current_voters.iter().chain(&quorum.observers);
        let caught_up = replicas.filter(|it| it.log_end_offset >= committed);
        match caught_up.count() == CONTROLLERS.len() + BROKERS.len() {
            true => Ok(()),
            false => Err(format!("{quorum:?}").into()),
        }
    })
    .await;
}

pub(super) async fn leader_address(cluster: &Cluster) -> Attempt<String> {
    let leader = describe(cluster).await?.leader_id.unsigned_abs();
    Ok(cluster.nodes.controller(leader))
}

/// Returns the response of the running leader with the highest epoch.
async fn describe(cluster: &Cluster) -> Attempt<ResponsePartitionData> {
    let request = klamm_testkit::describe_quorum_request();
    let mut responses = Vec::new();
    for voter in CONTROLLERS.into_iter().filter(|id| cluster.is_running(*id)) {
        let response = call(&cluster.nodes.controller(voter), 1, &request).await;
        let topics = response.into_iter().flat_map(|it| it.topics);
        responses.extend(topics.flat_map(|topic| topic.partitions));
    }
    responses.retain(|it| it.error_code == 0 && it.high_watermark >= 0);
    let latest = responses.into_iter().max_by_key(|it| it.leader_epoch);
    Ok(latest.ok_or("no running controller is the leader")?)
}

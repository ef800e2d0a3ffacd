//! Followers outside the ISR of a leader that this client cannot reach.

use klamm_client::leadership::plan::Cause;
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::evidence::End::{self, Crawling, Level, Stuck};
use super::evidence::{ALL, FOLLOWER_THROTTLE, LEADER_THROTTLE, causes, replicating, set_throttle};
use super::*;

const LEADER: BrokerId = BrokerId(2);

/// Broker 2 is behind a firewall. It leads one partition, and follows broker 1 in another.
fn firewalled(isr: &'static [i32], followers: End) -> Cluster {
    let cluster = replicating(&[
        (2, isr, [followers, Level, followers]),
        (1, ALL, [Level; 3]),
    ]);
    cluster.network.swallow(&broker(2));
    cluster
}

fn list_followers_as_added(cluster: &Cluster) {
    for server in &cluster.brokers {
        server.on(|_, _: ListPartitionReassignmentsRequest| {
            let partition = OngoingPartitionReassignment {
                replicas: ALL.iter().copied().collect(),
                adding_replicas: [1, 3].into_iter().collect(),
                ..Default::default()
            };
            let topic = OngoingTopicReassignment {
                name: "t".into(),
                partitions: vec![partition],
                ..Default::default()
            };
            Reply::Answer(ListPartitionReassignmentsResponse {
                topics: vec![topic],
                ..Default::default()
            })
        });
    }
}

fn enable_tiered_storage(cluster: &Cluster) {
    for id in 1..=3 {
        let configs = vec![
            ("min.insync.replicas", "1"),
            ("remote.storage.enable", "true"),
        ];
        set_configs(cluster, id, Ok(configs));
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_no_follower_reaches_is_hung() {
    let view = view(&firewalled(&[2], Stuck)).await;

    assert_eq!(causes(&view), [Cause::BrokerFaulty(LEADER, Hung)]);
    assert!(view.brokers[&LEADER].serves_no_follower);
    assert!(!view.brokers[&LEADER].is_unconfirmed);
    assert_eq!(stop(&view, 1), Verdict::Unsafe);
}

#[tokio::test(start_paused = true)]
async fn single_follower_is_a_stalled_link() {
    let view = view(&firewalled(&[2, 1], Stuck)).await;

    let link = Cause::ReplicationStalled {
        leader: LEADER,
        follower: BrokerId(3),
    };
    assert_eq!(causes(&view), [link]);
    assert_eq!(stop(&view, 1), Verdict::Unsafe);
}

#[tokio::test(start_paused = true)]
async fn firewall_in_front_of_the_client_stalls_no_link() {
    for (isr, followers) in [(ALL, Level), (&[2], Crawling)] {
        let view = view(&firewalled(isr, followers)).await;

        assert_eq!(view.stalled_links, []);
        assert_eq!(stop(&view, 1), Verdict::Unverified);
    }
}

#[tokio::test(start_paused = true)]
async fn replica_with_an_excuse_stays_unverified() {
    type Excuse = fn(&Cluster);
    let excuses: [(Excuse, &str); 4] = [
        (list_followers_as_added, "reassignment"),
        (enable_tiered_storage, "remote storage"),
        (
            |cluster| set_throttle(cluster, LEADER_THROTTLE, "*", "1"),
            "throttles",
        ),
        (
            |cluster| set_throttle(cluster, FOLLOWER_THROTTLE, "*", "1"),
            "throttles",
        ),
    ];

    for (excuse, reason) in excuses {
        let cluster = firewalled(&[2], Stuck);
        excuse(&cluster);
        let view = view(&cluster).await;

        assert_eq!(view.stalled_links, [], "{reason}");
        let is_named = view
            .unverified
            .iter()
            .any(|item| item.reason.contains(reason));
        assert!(is_named, "{reason}: {:?}", view.unverified);
    }
}

//! The check between the waves of a plan.

use std::num::NonZeroUsize;

use klamm_client::leadership::plan::{self, FindingKind};
use klamm_client::leadership::{ExecuteOptions, Executor, LeadershipError};
use klamm_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

use super::*;

const WAVES: i32 = 3;

/// What happens to broker 2 during the first wave.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disk {
    Works,
    Hangs,
    Fails,
    /// A log directory without replicas fails.
    SpareFails,
}

/// Broker 2 leads the partitions that prefer broker 1.
fn displaced() -> Cluster {
    let cluster = healthy(&modern(), 0);
    cluster.metadata().topics.clear();
    cluster.add_topic("t", (0..WAVES).map(|_| 2));
    for server in &cluster.brokers {
        let shared = cluster.clone();
        server.on(move |_, request: ElectLeadersRequest| {
            let partition_id = request.topic_partitions.unwrap()[0].partitions[0];
            let mut metadata = shared.metadata();
            let partition = &mut metadata.topics[0].partitions[partition_id as usize];
            (partition.leader_id, partition.leader_epoch) = (1, 1);
            let result = ReplicaElectionResult {
                topic: "t".into(),
                partition_result: vec![PartitionResult {
                    partition_id,
                    ..Default::default()
                }],
                ..Default::default()
            };
            Reply::Answer(ElectLeadersResponse {
                replica_election_results: vec![result],
                ..Default::default()
            })
        });
    }
    cluster
}

/// Gives broker 2 two log directories, and returns how often it has listed its replicas.
fn set_disk(cluster: &Cluster, disk: Disk) -> Arc<Mutex<usize>> {
    let (shared, listings) = (cluster.clone(), Arc::new(Mutex::new(0)));
    let count = listings.clone();
    let respond = move |_, request: DescribeLogDirsRequest| {
        let has_begun = shared.metadata().topics[0].partitions[0].leader_id == 1;
        let mut results = vec![DescribeLogDirsResult::default(); 2];
        match disk {
            Disk::Hangs if has_begun => return Reply::Silence,
            Disk::Fails if has_begun => results[0].error_code = ErrorCode::KAFKA_STORAGE_ERROR.0,
            Disk::SpareFails if has_begun => {
                results[1].error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
            }
            _ => {}
        }
        if request.topics.is_none() && results[0].error_code == 0 {
            *count.lock().unwrap() += 1;
            let replica = |partition_index| DescribeLogDirsPartition {
                partition_index,
                ..Default::default()
            };
            results[0].topics.push(DescribeLogDirsTopic {
                name: "t".into(),
                partitions: (0..WAVES).map(replica).collect(),
                ..Default::default()
            });
        }
        Reply::Answer(DescribeLogDirsResponse {
            results,
            ..Default::default()
        })
    };
    cluster.broker(2).on(respond);
    listings
}

#[tokio::test(start_paused = true)]
async fn batched_leader_election_aborts_if_a_log_directory_that_holds_replicas_fails_or_hangs() {
    for (disk, finding, elected) in [
        (Disk::Works, None, 3),
        (Disk::SpareFails, None, 3),
        (Disk::Hangs, Some(FindingKind::BrokerSlow), 1),
        (Disk::Fails, Some(FindingKind::UnderReplicated), 1),
    ] {
        let cluster = displaced();
        let listings = set_disk(&cluster, disk);
        let admin = cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let mut plan = plan::elect(&view.cluster, (0..WAVES).map(|index| ("t", index))).unwrap();
        plan.begin_apply(&view.cluster).unwrap();
        let mut executor = Executor::with_view(&admin, plan, view, std::time::Instant::now());
        let mut options = ExecuteOptions::default();
        options.batch_size = NonZeroUsize::MIN;

        let found = match executor.run(options, |_| {}).await {
            Err(LeadershipError::Degraded(finding)) => Some(finding.kind),
            result => result.map(|()| None).unwrap(),
        };
        assert_eq!(
            found, finding,
            "{disk:?}: wrong reason for stopping the elections"
        );
        let leaders = executor.finish().after.leader_counts();
        assert_eq!(
            leaders[&BrokerId(1)],
            elected,
            "{disk:?}: wrong number of leaders elected"
        );
        assert_eq!(*listings.lock().unwrap() == 1, disk != Disk::SpareFails);
    }
}

#[tokio::test(start_paused = true)]
async fn trial_is_waived_only_for_the_successor_of_a_faulty_leader() {
    for (is_refusing, waived) in [(false, 0), (true, WAVES as usize)] {
        let cluster = displaced();
        if is_refusing {
            cluster.network.remove(&broker(2));
        }

        let admin = cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let mut plan = plan::elect(&view.cluster, (0..WAVES).map(|index| ("t", index))).unwrap();
        plan.begin_apply(&view.cluster).unwrap();

        let mut executor = Executor::with_view(&admin, plan, view, std::time::Instant::now());
        let mut options = ExecuteOptions::default();
        options.batch_size = NonZeroUsize::MIN;
        executor.run(options, |_| {}).await.unwrap();

        let execution = executor.finish();
        assert_eq!(execution.after.leader_counts()[&BrokerId(1)], 3);
        assert_eq!(execution.waived_trials.len(), waived, "{is_refusing}");
    }
}

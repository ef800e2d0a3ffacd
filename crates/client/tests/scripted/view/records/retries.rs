//! Comparisons without a result, and the topic configs that a command reads in ZooKeeper mode.
//! Broker 2 is the preferred leader of `t-0`, and broker 1 leads it.

use klamm_client::leadership::{LeadershipError, PlanFile, find_unfit};
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

use super::*;

const WAIT: Duration = Duration::from_secs(300);

/// A cluster in ZooKeeper mode whose logs end at offset 10.
struct Site {
    cluster: Cluster,
    described_topics: Arc<AtomicUsize>,
}

impl Site {
    /// `start` returns the log start of a broker.
    fn new(start: impl Fn(usize) -> Result<i64, ErrorCode> + Clone + Send + 'static) -> Self {
        let cluster = healthy(&zookeeper_mode(), 1);
        set_replicas(&cluster, 0, &[2, 1]);
        set_timed_offsets(&cluster, 0, move |id, _, timestamp| match timestamp {
            -1 => Ok(10),
            // A time limit covers no record.
            1.. => Ok(-1),
            _ => start(id),
        });

        for server in &cluster.brokers {
            let cluster = cluster.clone();
            server.on(move |_, _: ElectLeadersRequest| {
                let partition = &mut cluster.metadata().topics[0].partitions[0];
                partition.leader_id = 2;
                partition.leader_epoch += 1;
                Reply::Answer(elected([("t", 0, ErrorCode::NONE)]))
            });
        }

        let site = Self {
            cluster,
            described_topics: Arc::default(),
        };
        site.set_own_retention(Some("1000"));
        site
    }

    fn with_follower_start(start: i64) -> Self {
        Self::new(move |id| Ok(if id == 2 { start } else { 0 }))
    }

    /// Without a value, ZooKeeper is down.
    fn set_own_retention(&self, millis: Option<&'static str>) {
        for server in &self.cluster.brokers {
            server.on(
                move |_, _: AlterPartitionReassignmentsRequest| match millis {
                    Some(_) => Reply::Answer(Default::default()),
                    None => Reply::Silence,
                },
            );

            let count = self.described_topics.clone();
            server.on(move |_, request: DescribeConfigsRequest| {
                let is_for_topics = request.resources[0].resource_type == TOPIC;
                let mut response = describe_min_isr(request);
                if !is_for_topics {
                    return Reply::Answer(response);
                }

                count.fetch_add(1, Ordering::Relaxed);
                let Some(millis) = millis else {
                    return Reply::Silence;
                };
                for (name, value) in [("cleanup.policy", "delete"), ("retention.ms", millis)] {
                    response.results[0]
                        .configs
                        .push(DescribeConfigsResourceResult {
                            name: name.into(),
                            value: Some(value.into()),
                            ..Default::default()
                        });
                }
                Reply::Answer(response)
            });
        }
    }

    fn has_described_topics(&self) -> bool {
        self.described_topics.load(Ordering::Relaxed) > 0
    }

    fn leader(&self) -> i32 {
        self.cluster.metadata().topics[0].partitions[0].leader_id
    }

    /// Runs a strict election.
    async fn elect(&self, pace: bool, file: Option<PlanFile>) {
        let admin = self.cluster.admin().await;
        let mut election = Election::new(&admin, ElectionType::Preferred);
        if let Some(file) = file {
            election = election.with_plan_file(file);
        }
        let mut options = scheduled();
        options.pace = pace;
        options.leader_wait = Some(WAIT);

        match election.elect(&WholeCluster, options, drop).await {
            Ok(true) => assert_eq!(self.leader(), 2),
            Ok(false) | Err(LeadershipError::NotAdmitted(_)) => assert_eq!(self.leader(), 1),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn election_describes_only_a_topic_with_a_later_start() {
    for (start, retention, leader) in [(0, "-1", 2), (5, "1000", 2), (5, "-1", 1)] {
        let site = Site::with_follower_start(start);
        site.set_own_retention(Some(retention));

        site.elect(true, None).await;
        assert_eq!(site.leader(), leader, "{start} {retention}");
        assert_eq!(site.has_described_topics(), start > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn election_describes_no_topic_while_zookeeper_is_down() {
    let site = Site::with_follower_start(5);
    site.set_own_retention(None);

    for pace in [false, true] {
        site.elect(pace, None).await;
        assert_eq!(site.leader(), 1);
        assert!(!site.has_described_topics());
    }
}

#[tokio::test(start_paused = true)]
async fn list_describes_no_topic_while_zookeeper_is_down() {
    for retention in [None, Some("-1")] {
        let site = Site::with_follower_start(5);
        site.set_own_retention(retention);

        let admin = site.cluster.admin().await;
        let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();
        let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |_| true).await;

        let is_up = retention.is_some();
        assert_eq!(site.has_described_topics(), is_up);
        assert_eq!(list.gaps.len(), usize::from(is_up), "{list:?}");
        assert_eq!(list.unverified.is_empty(), is_up, "{list:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn drain_describes_no_topic_while_zookeeper_is_down() {
    let site = Site::with_follower_start(5);
    site.set_own_retention(None);

    let admin = site.cluster.admin().await;
    let view = read_view(&admin, Default::default()).await.unwrap();
    let options = ExecuteOptions::default();
    assert_eq!(find_unfit(&admin, &view, &options, |_, _| true).await, []);

    let plan = plan::drain(&view.cluster, &[BrokerId(1)].into(), &[].into(), None).unwrap();
    let mut executor = Executor::with_view(&admin, plan, view, Instant::now().into_std());
    let result = executor.run(ExecuteOptions::default(), drop).await;

    assert!(matches!(result, Err(LeadershipError::NotAdmitted(_))));
    assert!(!site.has_described_topics());
}

/// The test of ZooKeeper needs ALTER on the cluster, which an observer lacks.
#[tokio::test(start_paused = true)]
async fn list_needs_no_permission_to_alter() {
    let site = Site::with_follower_start(5);
    site.set_own_retention(Some("-1"));
    for server in &site.cluster.brokers {
        server.on(|_, _: AlterPartitionReassignmentsRequest| {
            Reply::Answer(AlterPartitionReassignmentsResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            })
        });
    }

    let admin = site.cluster.admin().await;
    let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();
    let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |_| true).await;

    assert_eq!((list.gaps.len(), list.unverified), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn election_honours_a_recorded_compaction() {
    for (may_be_compacted, leader) in [(false, 2), (true, 1)] {
        let site = Site::with_follower_start(0);
        let admin = site.cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let plan = plan::transfer_partitions(&view.cluster, "t", [0], BrokerId(2)).unwrap();

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("elect.json");
        std::fs::write(&path, with_refusal(&plan, may_be_compacted).to_json()).unwrap();
        site.elect(true, Some(PlanFile::open(path).unwrap())).await;
        assert_eq!(site.leader(), leader);
        assert!(!site.has_described_topics());
    }
}

#[tokio::test(start_paused = true)]
async fn plan_reads_the_configs_of_a_topic_with_a_later_start() {
    let site = Site::with_follower_start(10);
    assert_eq!(preview(&site.cluster, false).await, []);

    site.set_own_retention(Some("-1"));
    assert_eq!(names(&preview(&site.cluster, false).await[0].gaps), ["t-0"]);

    site.set_own_retention(None);
    assert!(!preview(&site.cluster, false).await[0].is_admitted());
}

#[tokio::test(start_paused = true)]
async fn only_a_read_that_keeps_failing_refuses() {
    for code in [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::KAFKA_STORAGE_ERROR,
    ] {
        for (duration, leader) in [(20 * SECOND, 2), (10 * WAIT, 1)] {
            let repair = Instant::now() + duration;
            let site = Site::new(move |id| match id {
                2 if Instant::now() < repair => Err(code),
                _ => Ok(0),
            });

            site.elect(true, None).await;
            assert_eq!(site.leader(), leader, "{code}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_of_an_election_points_to_zookeeper_only_in_that_mode() {
    for (offers, uses_zookeeper) in [(zookeeper_mode(), true), (modern(), false)] {
        for options in [scheduled(), WaveOptions::default()] {
            let cluster = healthy(&offers, 1);
            set_replicas(&cluster, 0, &[2, 1]);
            for server in &cluster.brokers {
                server.on(|_, _: ElectLeadersRequest| Reply::Silence);
            }

            let admin = cluster.admin().await;
            let mut election = Election::new(&admin, ElectionType::Preferred);
            let error = election
                .elect(&WholeCluster, options, drop)
                .await
                .unwrap_err();
            assert_eq!(election.may_await_zookeeper(), uses_zookeeper, "{error}");
        }
    }
}

//! The queue of lookups, and the reuse of their results. Broker 1 leads all partitions of `t`.
//! Broker 2 starts later, but has no gap.

use klamm_client::leadership::{Drain, Event, GapList, report_download};

use super::*;

/// What brokers 1 and 3 have, and what they have served.
struct Leader {
    log_start: i64,
    /// The result of each lookup.
    first_covered: i64,
    follower_start: i64,
    lookup_time: Duration,
    /// The number of lookups in each request, and when that request ends.
    requests: Vec<(usize, Instant)>,
    most_running: usize,
}

struct Site {
    cluster: Cluster,
    admin: Admin,
    leader: Arc<Mutex<Leader>>,
}

impl Leader {
    /// Returns how long a request with this many `lookups` takes.
    fn serve(&mut self, lookups: usize) -> Duration {
        let time = self.lookup_time * lookups as u32;
        self.requests.push((lookups, Instant::now() + time));

        let running = self
            .requests
            .iter()
            .filter(|(_, end)| *end > Instant::now());
        self.most_running = self.most_running.max(running.count());
        time
    }
}

impl Site {
    async fn new(partitions: usize, lookup_time: Duration) -> Self {
        let cluster = healthy(&modern(), partitions);
        let leader = Arc::new(Mutex::new(Leader {
            log_start: 0,
            first_covered: 5,
            follower_start: 5,
            lookup_time,
            requests: Vec::new(),
            most_running: 0,
        }));

        for id in 1..=3 {
            let leader = leader.clone();
            let respond = move |_, request| respond(&mut leader.lock().unwrap(), id, request);
            cluster.broker(id).on(respond);
        }

        let site = Self {
            admin: cluster.admin().await,
            cluster,
            leader,
        };
        site.set_retention("604800000");
        site
    }

    fn set_retention(&self, millis: &'static str) {
        set_described(&self.cluster, move |_, _| {
            let policy = ("cleanup.policy", "delete", 4);
            Ok(vec![policy, ("retention.ms", millis, 4)])
        });
    }

    fn leader(&self) -> std::sync::MutexGuard<'_, Leader> {
        self.leader.lock().unwrap()
    }

    fn lookups(&self) -> usize {
        self.leader().requests.iter().map(|(count, _)| count).sum()
    }

    async fn list(&self) -> GapList {
        let view = read_view(&self.admin, ViewOptions::METADATA).await.unwrap();
        let brokers = view.cluster.broker_ids();
        list_gaps(&self.admin, &view, &brokers, |_| true).await
    }

    async fn require_no_gap(&self) {
        let list = self.list().await;
        assert_eq!((list.gaps, list.unverified), (vec![], vec![]));
    }
}

fn respond(
    leader: &mut Leader,
    broker: usize,
    request: ListOffsetsRequest,
) -> Reply<ListOffsetsResponse> {
    let mut response = ListOffsetsResponse::default();
    let mut lookups = 0;
    for topic in request.topics {
        let partitions = topic.partitions.iter().map(|requested| {
            lookups += usize::from(requested.timestamp >= 0);
            ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                offset: match requested.timestamp {
                    -1 => 10,
                    -2 if broker != 2 => leader.log_start,
                    -2 => leader.follower_start,
                    _ => leader.first_covered,
                },
                ..Default::default()
            }
        });
        response.topics.push(ListOffsetsTopicResponse {
            partitions: partitions.collect(),
            name: topic.name,
            ..Default::default()
        });
    }

    if broker != 2 && lookups > 0 {
        return Reply::After(leader.serve(lookups), response);
    }
    Reply::Answer(response)
}

#[tokio::test(start_paused = true)]
async fn slow_leader_gets_one_small_request_at_a_time() {
    for (millis, largest) in [(1, 50), (120, 8), (3_000, 1)] {
        let site = Site::new(120, Duration::from_millis(millis)).await;
        for partition in &mut site.cluster.metadata().topics[0].partitions {
            partition.replica_nodes = [1, 2, 3].into_iter().collect();
        }
        site.require_no_gap().await;

        // Both followers share each lookup, unless its result has aged.
        let lookups = site.lookups();
        assert!(lookups == 120 || millis == 3_000, "{millis}: {lookups}");

        let leader = site.leader();
        let sizes = leader.requests.iter().map(|&(count, _)| count);
        assert_eq!((sizes.max(), leader.most_running), (Some(largest), 1));
    }
}

#[tokio::test(start_paused = true)]
async fn comparison_survives_a_sudden_slowdown_and_reports_its_progress() {
    let site = Site::new(300, Duration::from_millis(10)).await;
    let mut left = Vec::new();
    let notify = |event| {
        if let Event::Comparing { replicas, .. } = event {
            site.leader().lookup_time = SECOND / 2;
            left.push(replicas);
        }
    };

    report_download(&site.admin, site.require_no_gap(), notify).await;
    assert_eq!(site.lookups(), 300);
    assert!(left.first() > left.last(), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn result_is_reused_until_its_inputs_change() {
    let site = Site::new(1, Duration::ZERO).await;
    let count_lookups = async || {
        let before = site.lookups();
        site.require_no_gap().await;
        site.lookups() - before
    };
    assert_eq!(count_lookups().await, 1);

    tokio::time::sleep(299 * SECOND).await;
    assert_eq!(count_lookups().await, 0);
    tokio::time::sleep(SECOND).await;
    assert_eq!(count_lookups().await, 1);

    site.leader().log_start = 1;
    assert_eq!(count_lookups().await, 1);
    site.set_retention("704800000");
    assert_eq!(count_lookups().await, 1);
    site.cluster.metadata().topics[0].partitions[0].leader_epoch += 2;
    assert_eq!(count_lookups().await, 1);

    // The follower's log start is read every time.
    site.leader().follower_start = 6;
    assert_eq!(site.list().await.gaps[0].offsets, 5..6);
    assert_eq!(site.lookups(), 5);
}

#[tokio::test(start_paused = true)]
async fn expired_log_is_searched_again_once_the_follower_deletes_more() {
    let site = Site::new(1, Duration::ZERO).await;
    site.leader().first_covered = -1;
    site.require_no_gap().await;

    site.leader().first_covered = 5;
    site.leader().follower_start = 6;
    assert_eq!(names(&site.list().await.gaps), ["t-0"]);
}

#[tokio::test(start_paused = true)]
async fn hung_leader_is_named_and_keeps_its_request_handlers() {
    let site = Site::new(100, 3_600 * SECOND).await;
    for _ in 0..20 {
        let list = site.list().await;
        let reason = &list.unverified[0].reason;
        assert!(reason.contains("has failed on broker 1"), "{reason}");
        tokio::time::sleep(5 * SECOND).await;
    }
    assert_eq!(site.leader().most_running, 2);
}

#[tokio::test(start_paused = true)]
async fn slow_lookups_do_not_prolong_an_outage() {
    let site = Site::new(100, SECOND).await;
    for partition in &mut site.cluster.metadata().topics[0].partitions {
        partition.replica_nodes = [1, 2, 3].into_iter().collect();
        partition.isr_nodes = partition.replica_nodes.clone();
        partition.offline_replicas = [1].into_iter().collect();
    }
    let view = read_view(&site.admin, ViewOptions::METADATA).await.unwrap();

    let started = Instant::now();
    let mut drain = Drain::new([BrokerId(1)].into());
    let options = ExecuteOptions::default();
    let plan = drain
        .plan(&site.admin, &view.for_moves(), None, &options)
        .await;

    assert_eq!(plan.unwrap().moves().len(), 100);
    assert!(site.lookups() > 0 && started.elapsed() < 5 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn result_is_not_reused_once_the_clock_has_changed() {
    let site = Site::new(1, Duration::ZERO).await;
    for server in &site.cluster.brokers {
        server.on(|_, _: DescribeQuorumRequest| {
            Reply::Answer(DescribeQuorumResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            })
        });
    }
    assert_eq!(site.list().await.gaps, []);

    // The controller's clock is behind that of this host, so it covers an earlier record.
    set_quorum(&site.cluster, &[]);
    site.leader().first_covered = 2;
    assert_eq!(names(&site.list().await.gaps), ["t-0"]);
}

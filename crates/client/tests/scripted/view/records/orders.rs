//! The replica orders that a plan leaves. Broker 2 has a shorter retention than the others.

use klamm_client::leadership::plan::Plan;
use klamm_client::leadership::{Execution, LeadershipError};
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};

use super::*;

const TOPICS: [&str; 3] = ["t", "u", "v"];
/// The source of a config.
const FILE: i8 = 4;

/// Each topic has one partition.
struct Site {
    cluster: Cluster,
    /// The topics of the reorders, in the order of their arrival.
    reordered: Arc<Mutex<Vec<String>>>,
}

impl Site {
    /// The first replica of each list is its leader.
    fn new(lists: [&[i32]; 3]) -> Self {
        let cluster = healthy(&modern(), 1);
        for topic in &TOPICS[1..] {
            cluster.add_topic(topic, [1]);
        }
        for (topic, list) in lists.into_iter().enumerate() {
            set_replicas(&cluster, topic, list);
            cluster.metadata().topics[topic].partitions[0].leader_id = list[0];
        }
        set_described(&cluster, |id, resource| {
            let millis = if id == 2 { "1000" } else { "2000" };
            let retention = ("log.retention.ms", millis, FILE);
            Ok(Vec::from_iter(
                (resource.resource_type != TOPIC).then_some(retention),
            ))
        });

        let reordered = Arc::default();
        let site = Self { cluster, reordered };
        for id in 1..=3 {
            set_logs(&site.cluster, id, &TOPICS);
            site.accept_changes(id);
        }
        site
    }

    fn accept_changes(&self, id: usize) {
        let position = |name: &str| TOPICS.iter().position(|topic| *topic == name).unwrap();
        let server = self.cluster.broker(id);

        let (cluster, reordered) = (self.cluster.clone(), self.reordered.clone());
        server.on(move |_, request: AlterPartitionReassignmentsRequest| {
            let mut response = AlterPartitionReassignmentsResponse::default();
            for topic in request.topics {
                let order = topic.partitions[0].replicas.iter().flatten();
                cluster.metadata().topics[position(&topic.name)].partitions[0].replica_nodes =
                    order.copied().collect();
                reordered.lock().unwrap().push(topic.name.to_string());
                response.responses.push(ReassignableTopicResponse {
                    name: topic.name,
                    partitions: vec![ReassignablePartitionResponse::default()],
                    ..Default::default()
                });
            }
            Reply::Answer(response)
        });

        let cluster = self.cluster.clone();
        server.on(move |_, request: ElectLeadersRequest| {
            let names = asked(&request).unwrap();
            for name in &names {
                let mut metadata = cluster.metadata();
                let partition = &mut metadata.topics[position(&name.topic)].partitions[0];
                partition.leader_id = partition.replica_nodes[0];
                partition.leader_epoch += 1;
            }
            let results = names
                .iter()
                .map(|name| (name.topic.as_str(), 0, ErrorCode::NONE));
            Reply::Answer(elected(results))
        });
    }

    fn reordered(&self) -> Vec<String> {
        self.reordered.lock().unwrap().clone()
    }

    fn leaders(&self) -> [i32; 3] {
        [0, 1, 2].map(|topic| self.cluster.metadata().topics[topic].partitions[0].leader_id)
    }

    /// Applies a plan, and requires that its preview has predicted the outcomes.
    async fn apply(
        &self,
        options: ExecuteOptions,
        planner: impl Fn(&plan::Cluster) -> Plan,
    ) -> (Result<(), LeadershipError>, Execution) {
        let admin = self.cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let view = view.for_moves();
        let mut plan = planner(&view.cluster);
        plan.begin_apply(&view.cluster).unwrap();

        let mut executor =
            Executor::with_view(&admin, plan, view, Instant::now().into_std()).saved();
        executor.compare_leaders(&options).await;
        let forecast = executor.forecast(&options);

        let result = executor.run(options, drop).await;
        let execution = executor.finish();
        assert_eq!(forecast.outcomes, execution.outcomes, "{result:?}");
        (result, execution)
    }
}

fn options(pace: bool, strict: bool) -> ExecuteOptions {
    let mut options = ExecuteOptions::default();
    options.pace = pace;
    options.strict = strict;
    options
}

fn drain_first(cluster: &plan::Cluster) -> Plan {
    plan::drain(cluster, &[BrokerId(1)].into(), &[].into(), None).unwrap()
}

#[track_caller]
fn assert_refused(result: Result<(), LeadershipError>) {
    let Err(LeadershipError::NotAdmitted(refusal)) = result else {
        panic!("{result:?}");
    };
    assert_eq!(refusal.broker, BrokerId(2));
    assert_eq!(refusal.step, Some(AdmissionStep::Settings));
}

#[tokio::test(start_paused = true)]
async fn refused_saved_balance_changes_no_order() {
    for (pace, strict) in [(false, false), (false, true), (true, false), (true, true)] {
        let site = Site::new([&[1, 3], &[1, 3], &[1, 2]]);
        let balance = |cluster: &_| {
            plan::plan_balance(cluster, None, &Default::default())
                .unwrap()
                .plan
        };
        let (result, execution) = site.apply(options(pace, strict), balance).await;

        assert_refused(result);
        assert!(site.reordered().is_empty(), "{:?}", site.reordered());
        let skipped = Outcome::Skipped(Obstacle::NotAdmitted(BrokerId(2)));
        assert_eq!(execution.outcomes, vec![skipped; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn drain_skips_only_the_partition_without_a_fit_successor() {
    for (pace, strict) in [(false, false), (false, true), (true, false), (true, true)] {
        let site = Site::new([&[1, 3], &[3, 1, 2], &[1, 2]]);
        let (result, execution) = site.apply(options(pace, strict), drain_first).await;

        assert_refused(result);
        assert_eq!(site.reordered(), ["t"]);
        assert_eq!(site.leaders(), [3, 3, 1]);
        let skipped = Outcome::Skipped(Obstacle::NotAdmitted(BrokerId(2)));
        assert_eq!(
            execution.outcomes,
            [Outcome::Changed, Outcome::NotNeeded, skipped]
        );
        assert_eq!(execution.followers[0].broker, BrokerId(2));
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_expected_key_accepts_a_harmful_setting() {
    let site = Site::new([&[1, 3], &[3, 1, 2], &[1, 2]]);
    let mut forcing = ExecuteOptions::default();
    forcing.overrides.brokers.insert(BrokerId(2));
    assert_refused(site.apply(forcing, drain_first).await.0);

    let mut expecting = ExecuteOptions::default();
    expecting.overrides.keys = ["log.retention.*".parse().unwrap()].into_iter().collect();
    site.apply(expecting, drain_first).await.0.unwrap();
    assert_eq!(site.leaders(), [3, 3, 2]);
}

#[tokio::test(start_paused = true)]
async fn refused_plan_moves_a_partition_without_a_working_leader() {
    for pace in [false, true] {
        let site = Site::new([&[1, 3], &[3, 1, 2], &[1, 2]]);
        site.cluster.metadata().topics[0].partitions[0].offline_replicas =
            [1].into_iter().collect();
        let (result, _) = site.apply(options(pace, true), drain_first).await;

        assert_refused(result);
        assert_eq!(site.reordered(), ["t"]);
        assert_eq!(site.leaders(), [3, 3, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn refused_election_plan_elects_the_other_brokers() {
    for pace in [false, true] {
        let site = Site::new([&[2, 1], &[3, 1], &[3, 1]]);
        for topic in &mut site.cluster.metadata().topics[..2] {
            topic.partitions[0].leader_id = 1;
        }
        let elect = |cluster: &_| plan::elect(cluster, [("t", 0), ("u", 0)]).unwrap();
        let (result, _) = site.apply(options(pace, true), elect).await;

        assert_refused(result);
        assert_eq!(site.leaders(), [1, 3, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn drain_keeps_the_order_without_a_successor() {
    for (pace, strict) in [(false, false), (false, true), (true, true), (true, false)] {
        let site = Site::new([&[1, 3], &[1, 2], &[3, 1]]);
        set_isr(&site.cluster, 1, &[1]);
        site.cluster.metadata().brokers.remove(1);
        let (result, execution) = site.apply(options(pace, strict), drain_first).await;

        result.unwrap();
        assert!(!site.reordered().contains(&"u".to_owned()));
        let skipped = Outcome::Skipped(Obstacle::NotInSync(BrokerId(2)));
        assert_eq!(execution.outcomes, [Outcome::Changed, skipped]);
    }
}

#[tokio::test(start_paused = true)]
async fn follower_that_becomes_preferred_without_an_election_is_compared() {
    for pace in [false, true] {
        let site = Site::new([&[1, 2, 3], &[3, 2], &[2, 3]]);
        set_isr(&site.cluster, 0, &[1]);
        let drain = drain_first(&view(&site.cluster).await.cluster);

        // Both followers have caught up since the plan, and broker 3 has taken over.
        set_isr(&site.cluster, 0, &[1, 2, 3]);
        site.cluster.metadata().topics[0].partitions[0].leader_id = 3;
        let (result, _) = site.apply(options(pace, true), |_| drain.clone()).await;

        assert_refused(result);
        let metadata = site.cluster.metadata();
        assert_eq!(metadata.topics[0].partitions[0].replica_nodes, [1, 3, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn paced_plan_reorders_followers_last() {
    let site = Site::new([&[3, 1, 2], &[1, 3], &[1, 3]]);
    set_described(&site.cluster, |_, _| Ok(Vec::new()));
    let (result, _) = site.apply(options(true, true), drain_first).await;

    result.unwrap();
    assert_eq!(site.reordered(), ["u", "v", "t"]);
}

#[tokio::test(start_paused = true)]
async fn gap_skips_only_its_partition_and_keeps_its_order() {
    for pace in [false, true] {
        let site = Site::new([&[1, 2], &[1, 2], &[2, 3]]);
        set_described(&site.cluster, |_, _| Ok(Vec::new()));
        set_offsets(&site.cluster, |id, topic, timestamp| {
            offset(id == 2 && topic == "t", timestamp)
        });

        let (result, execution) = site.apply(options(pace, false), drain_first).await;
        result.unwrap();
        assert!(!execution.is_complete(|_, _| true));
        assert_eq!(site.reordered(), ["u"]);
        assert_eq!(site.leaders(), [1, 2, 2]);

        let mut forcing = options(pace, false);
        forcing.overrides.brokers.insert(BrokerId(2));
        let (result, execution) = site.apply(forcing, drain_first).await;
        result.unwrap();
        assert!(execution.admissions[0].accepts_loss);
        assert_eq!(site.leaders(), [2, 2, 2]);
    }
}

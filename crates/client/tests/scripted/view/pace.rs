//! Paced elections that move the partitions of `t` from broker 3 to brokers 1 and 2 in turn.

mod late_reorders;
mod leaders;
mod quiet;
mod rounds;
mod stalls;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use klamm_client::ElectionType;
use klamm_client::leadership::plan::{self, Obstacle};
use klamm_client::leadership::{
    Election, ExecuteOptions, Executor, LeadershipError, Outcome, WaveOptions,
};
use klamm_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, TopicResponse,
};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::*;
use crate::support::{asked, elected, partition};

const PARTITIONS: usize = 60;
/// How long a broker takes to apply an election.
const APPLY_TIME: Duration = Duration::from_secs(2);

/// The two users of the paced loop.
#[derive(Clone, Copy, Debug)]
enum Api {
    Election,
    Plan,
}

const APIS: [Api; 2] = [Api::Election, Api::Plan];

#[derive(Clone)]
struct Fixture {
    cluster: Cluster,
    /// When each partition was elected.
    elections: Arc<Mutex<BTreeMap<i32, Instant>>>,
    /// The options of both APIs.
    options: ExecuteOptions,
}

struct Finished {
    result: Result<(), LeadershipError>,
    outcomes: Vec<Outcome>,
    unverified: String,
    lagging_leaders: Vec<BrokerId>,
}

fn without_transactions(
    _version: i16,
    request: DescribeProducersRequest,
) -> Reply<DescribeProducersResponse> {
    let topics = request.topics.into_iter().map(|topic| TopicResponse {
        name: topic.name,
        partitions: vec![PartitionResponse::default()],
        ..Default::default()
    });
    Reply::Answer(DescribeProducersResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

impl Fixture {
    /// Slow brokers with a short backoff, which receive one leadership at a time.
    fn new() -> Self {
        Self::with(PARTITIONS, ["50"; 3])
    }

    fn with(partitions: usize, backoffs: [&'static str; 3]) -> Self {
        let (cluster, elections) = (healthy(&modern(), partitions), Arc::default());
        for it in &mut cluster.metadata().topics[0].partitions {
            (it.leader_id, it.leader_epoch) = (3, 0);
            it.replica_nodes = [1 + it.partition_index % 2, 3].into_iter().collect();
            it.isr_nodes = it.replica_nodes.clone();
        }
        let mut options = ExecuteOptions::default();
        options.pace = true;
        let fixture = Self {
            cluster,
            elections,
            options,
        };
        for (id, backoff) in (1..).zip(backoffs) {
            set_configs(
                &fixture.cluster,
                id,
                Ok(vec![("replica.fetch.backoff.ms", backoff)]),
            );
            let f = fixture.clone();
            fixture
                .cluster
                .broker(id)
                .on(move |_, request: ElectLeadersRequest| {
                    let ids = asked(&request).unwrap().into_iter();
                    Reply::Answer(elected(
                        ids.map(|id| ("t", id.partition.0, f.elect(id.partition.0))),
                    ))
                });
            fixture.cluster.broker(id).on(without_transactions);
            fixture.on_probe(id, |f, index| {
                let is_applied = f.elections.lock().unwrap()[&index].elapsed() >= APPLY_TIME;
                if is_applied {
                    ErrorCode::NONE
                } else {
                    ErrorCode::NOT_LEADER_OR_FOLLOWER
                }
            });
        }
        fixture
    }

    fn elect(&self, index: i32) -> ErrorCode {
        if !self.set_leader(index, 1 + index % 2) {
            return ErrorCode::ELECTION_NOT_NEEDED;
        }
        self.elections.lock().unwrap().insert(index, Instant::now());
        ErrorCode::NONE
    }

    /// Returns whether the leader has changed.
    fn set_leader(&self, index: i32, leader: i32) -> bool {
        let partition = &mut self.cluster.metadata().topics[0].partitions[index as usize];
        let has_changed = std::mem::replace(&mut partition.leader_id, leader) != leader;
        partition.leader_epoch += i32::from(has_changed);
        has_changed
    }

    /// Sets a broker's error for a consumer's ListOffsets, but not for those of the health check.
    fn on_probe(&self, id: usize, error: fn(&Self, i32) -> ErrorCode) {
        self.on_late_probe(id, Duration::ZERO, error);
    }

    fn on_late_probe(
        &self,
        id: usize,
        latency: Duration,
        error: impl Fn(&Self, i32) -> ErrorCode + Send + 'static,
    ) {
        let f = self.clone();
        self.cluster
            .broker(id)
            .on(move |_, request: ListOffsetsRequest| {
                let requested = request.topics[0].partitions.iter();
                let partitions = requested.map(|it| ListOffsetsPartitionResponse {
                    partition_index: it.partition_index,
                    error_code: match request.replica_id {
                        -1 => error(&f, it.partition_index).0,
                        // The partitions count as written while their old leader has no offset.
                        _ if id == 3 => ErrorCode::OFFSET_NOT_AVAILABLE.0,
                        _ => 0,
                    },
                    // An empty log has no record for any timestamp.
                    offset: if it.timestamp < 0 { 0 } else { -1 },
                    ..Default::default()
                });
                Reply::After(latency, offsets_response(partitions))
            });
    }

    fn hang(&self, id: usize) {
        let server = self.cluster.broker(id);
        server.on(|_, _: MetadataRequest| Reply::Silence);
        server.on(|_, _: ListOffsetsRequest| Reply::Silence);
        server.on(|_, _: ElectLeadersRequest| Reply::Silence);
    }

    /// Returns the times at which a broker was elected, in order.
    fn elections_of(&self, id: i32) -> Vec<Instant> {
        let elections = self.elections.lock().unwrap();
        let own = elections.iter().filter(|(index, _)| 1 + *index % 2 == id);
        let mut times: Vec<_> = own.map(|(_, &time)| time).collect();
        times.sort();
        times
    }

    fn shortest_gap(&self, id: i32) -> Duration {
        let times = self.elections_of(id);
        times.windows(2).map(|it| it[1] - it[0]).min().unwrap()
    }

    async fn run(&self, api: Api) -> Finished {
        let indexes = 0..self.cluster.metadata().topics[0].partitions.len() as i32;
        let admin = self.cluster.admin().await;
        let (result, unverified, lagging_leaders, outcomes) = match api {
            Api::Election => {
                let partitions = Vec::from_iter(indexes.map(|index| partition("t", index)));
                let mut election = Election::new(&admin, ElectionType::Preferred);
                let mut options = WaveOptions::default();
                options.pace = self.options.pace;
                options.strict = self.options.strict;
                options.batch_size = self.options.batch_size;
                options.leader_wait = self.options.leader_wait;
                options.overrides = self.options.overrides.clone();
                let result = election.run(&partitions, options, |_| {}).await;
                let unverified = election.unverified();
                (
                    result,
                    unverified,
                    election.lagging_leaders().clone(),
                    election.finish().into_values().collect(),
                )
            }
            Api::Plan => {
                let view = read_view(&admin, Default::default()).await.unwrap();
                let mut plan = plan::elect(&view.cluster, indexes.map(|it| ("t", it))).unwrap();
                plan.begin_apply(&view.cluster).unwrap();
                let mut executor =
                    Executor::with_view(&admin, plan, view, Instant::now().into_std());
                let result = executor.run(self.options.clone(), |_| {}).await;
                let execution = executor.finish();
                (
                    result,
                    execution.view.unverified,
                    execution.lagging_leaders,
                    execution.outcomes,
                )
            }
        };
        let unverified = unverified.iter().map(ToString::to_string).collect();
        Finished {
            result,
            outcomes,
            unverified,
            lagging_leaders: Vec::from_iter(lagging_leaders),
        }
    }

    /// Calls `change` while broker 2 is applying its third election.
    async fn disturb(&self, api: Api, change: fn(&Self)) -> Finished {
        let disturbance = async {
            while self.elections_of(2).len() < 3 {
                tokio::time::sleep(APPLY_TIME / 2).await;
            }
            change(self);
        };
        tokio::join!(self.run(api), disturbance).0
    }
}

/// Builds the response for `partitions` of `t`.
fn offsets_response(
    partitions: impl Iterator<Item = ListOffsetsPartitionResponse>,
) -> ListOffsetsResponse {
    let topic = ListOffsetsTopicResponse {
        name: "t".into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    ListOffsetsResponse {
        topics: vec![topic],
        ..Default::default()
    }
}

impl Finished {
    fn count(&self, outcome: &Outcome) -> usize {
        self.outcomes.iter().filter(|it| *it == outcome).count()
    }

    fn assert_complete(&self) {
        self.result.as_ref().unwrap();
        assert_eq!(self.count(&Outcome::Changed), self.outcomes.len());
    }
}

#[tokio::test(start_paused = true)]
async fn next_election_waits_for_the_leader() {
    for api in APIS {
        let (f, start) = (Fixture::new(), Instant::now());
        let finished = f.run(api).await;
        finished.assert_complete();
        assert_eq!(finished.unverified, "");
        assert!(f.shortest_gap(1).min(f.shortest_gap(2)) > APPLY_TIME);
        assert_eq!(f.elections_of(1)[0], f.elections_of(2)[0]);
        assert!(
            start.elapsed() > 60 * SECOND,
            "must outlast the API timeout"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failed_broker_gets_no_more_leaders() {
    let faults: [fn(&Fixture); 4] = [
        |f| f.hang(2),
        |f| {
            f.cluster.network.remove(&broker(2));
            f.cluster
                .broker(2)
                .on(|_, _: ListOffsetsRequest| Reply::Close);
        },
        |f| f.on_probe(2, |_, _| ErrorCode::NOT_LEADER_OR_FOLLOWER),
        |f| f.on_probe(2, |_, _| ErrorCode::KAFKA_STORAGE_ERROR),
    ];
    for (api, fault) in APIS.into_iter().flat_map(|api| faults.map(|it| (api, it))) {
        let f = Fixture::new();
        let finished = f.disturb(api, fault).await;
        assert_eq!(finished.count(&Outcome::Pending), PARTITIONS - 6);
        assert_eq!(
            finished.outcomes[4..6],
            [Outcome::Changed, Outcome::Unknown]
        );
        let error = finished.result.unwrap_err().to_string();
        assert!(error.starts_with("broker 2 does not serve"), "{error}");
        assert_eq!(f.elections_of(2).len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn faulty_broker_is_skipped() {
    for api in APIS {
        let f = Fixture::new();
        f.hang(2);
        let finished = f.run(api).await;
        let skipped = Outcome::Skipped(Obstacle::Faulty(BrokerId(2), Hung));
        assert_eq!(finished.count(&skipped), PARTITIONS / 2);
        assert_eq!(
            [1, 2].map(|id| f.elections_of(id).len()),
            [PARTITIONS / 2, 0]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_of_a_hung_leader_do_not_wait() {
    for api in APIS {
        let f = Fixture::new();
        f.hang(3);
        f.run(api).await.assert_complete();
        let times = f.elections_of(1);
        assert_eq!(times.first(), times.last());
    }
}

#[tokio::test(start_paused = true)]
async fn leaderless_partition_is_elected_first() {
    let f = Fixture::new();
    f.set_leader(59, -1);
    f.run(Api::Election).await.assert_complete();
    let elections = f.elections.lock().unwrap();
    assert_eq!(elections.values().min(), elections.get(&59));
}

#[tokio::test(start_paused = true)]
async fn missing_probe_is_reported() {
    let obstacles: [fn(&Fixture); 2] = [
        |f| f.cluster.network.swallow(&broker(2)),
        |f| f.on_probe(2, |_, _| ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    ];
    for (api, obstacle) in APIS
        .into_iter()
        .flat_map(|api| obstacles.map(|it| (api, it)))
    {
        let mut f = Fixture::new();
        // An unreachable broker's backoff is unknown, which would otherwise make the rounds large.
        f.options.batch_size = NonZeroUsize::new(2).unwrap();
        f.on_probe(1, |f, index| {
            match f.elections.lock().unwrap()[&index].elapsed() < 10 * SECOND {
                true => ErrorCode::OFFSET_NOT_AVAILABLE,
                false => ErrorCode::NONE,
            }
        });
        // Timeouts would refuse a broker that leads nothing.
        f.set_leader(1, 2);
        obstacle(&f);
        let finished = f.run(api).await;
        assert_eq!(finished.count(&Outcome::Changed), PARTITIONS - 1);
        finished.result.unwrap();
        assert_eq!(finished.unverified.matches("fixed pause").count(), 1);
        assert!(f.shortest_gap(2) >= SECOND / 10);
    }
}

#[tokio::test(start_paused = true)]
async fn later_leader_change_is_not_a_broker_fault() {
    for api in APIS {
        let f = Fixture::new();
        let change = |f: &Fixture| {
            f.set_leader(5, 3);
            f.on_probe(2, |_, index| match index {
                5 => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                _ => ErrorCode::NONE,
            });
        };
        let finished = f.disturb(api, change).await;
        assert_eq!(finished.outcomes[5], Outcome::Unknown);
        assert_eq!(finished.count(&Outcome::Changed), PARTITIONS - 1);
        finished.result.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn automatic_rebalance_is_no_error() {
    for api in APIS {
        let (f, start) = (Fixture::new(), Instant::now());
        let rebalance = |f: &Fixture| (0..PARTITIONS as i32).for_each(|index| _ = f.elect(index));
        let finished = f.disturb(api, rebalance).await;
        let done = finished.count(&Outcome::Changed) + finished.count(&Outcome::NotNeeded);
        assert_eq!(done, PARTITIONS);
        finished.result.unwrap();
        assert!(start.elapsed() < 15 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_fails_after_its_last_probe_is_reported() {
    let faults: [fn(&Fixture); 2] = [
        |f| set_quorum(&f.cluster, &[2]),
        |f| drop(f.cluster.metadata().brokers.remove(1)),
    ];
    for (api, fault) in APIS.into_iter().flat_map(|api| faults.map(|it| (api, it))) {
        let f = Fixture::new();
        // Broker 2 needs only its first two elections, and all fit into one wave.
        for index in 5..PARTITIONS as i32 {
            f.set_leader(index, 1 + index % 2);
        }
        let failure = async {
            while f.elections_of(1).len() < 3 {
                tokio::time::sleep(APPLY_TIME / 2).await;
            }
            f.cluster
                .broker(2)
                .on(|_, _: ListOffsetsRequest| Reply::Silence);
            fault(&f);
        };
        let (finished, ()) = tokio::join!(f.run(api), failure);
        assert_eq!(finished.count(&Outcome::Pending), 0);
        let error = finished.result.unwrap_err().to_string();
        assert!(error.contains("broker 2 "), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn pacing_ends_when_the_old_leader_hangs() {
    let f = Fixture::new();
    f.disturb(Api::Election, |f| f.hang(3))
        .await
        .assert_complete();
    let times = f.elections_of(1);
    assert_eq!(times[15], times[29]);
}

#[tokio::test(start_paused = true)]
async fn hung_leader_fails_every_strict_election() {
    // Nothing is selected, nothing needs an election, or another broker is elected.
    for selected in [&[][..], &[1], &[0]] {
        let f = Fixture::new();
        f.set_leader(1, 2);
        f.hang(2);
        let admin = f.cluster.admin().await;
        let partitions = Vec::from_iter(selected.iter().map(|&it| partition("t", it)));
        let mut options = WaveOptions::default();
        options.pace = true;
        options.strict = true;
        let mut election = Election::new(&admin, ElectionType::Preferred);
        let error = election.run(&partitions, options, drop).await.unwrap_err();
        assert!(error.to_string().contains("broker 2 "), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn stale_follower_keeps_the_leader() {
    let f = Fixture::new();
    for partition in &mut f.cluster.metadata().topics[0].partitions {
        let preferred = partition.replica_nodes[0];
        partition.leader_id = 3 - preferred;
        partition.replica_nodes = [preferred, partition.leader_id, 3].into_iter().collect();
        partition.isr_nodes = partition.replica_nodes.clone();
    }
    for id in 1..=3 {
        f.on_probe(id, |_, _| ErrorCode::NONE);
    }
    set_quorum(&f.cluster, &[3]);
    tokio::time::sleep(20 * SECOND).await;

    let skipped = Outcome::Skipped(Obstacle::Faulty(BrokerId(3), Stale));
    assert_eq!(f.run(Api::Election).await.count(&skipped), PARTITIONS);
    assert!(f.elections.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn stale_leader_is_replaced_without_a_trial_or_pacing() {
    let f = Fixture::new();
    set_quorum(&f.cluster, &[3]);
    tokio::time::sleep(20 * SECOND).await;

    let finished = f.run(Api::Election).await;
    assert_eq!(finished.count(&Outcome::Changed), PARTITIONS);
    assert_eq!(f.elections_of(1).first(), f.elections_of(2).last());
}

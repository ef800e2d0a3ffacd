//! Moves in which most partitions are not written.

use klamm_client::leadership::{Event, estimate_paced_time};

use super::*;

const TOTAL: usize = 400;
/// The number of partitions, counted from the first, that receive records.
const WRITTEN: i32 = 20;
const SHORT: [&str; 3] = ["50"; 3];
const DEFAULT: [&str; 3] = ["1000"; 3];

impl Fixture {
    /// The logs of the written partitions grow. The new leaders need
    /// `millis` for each partition of a round.
    fn skewed(backoffs: [&'static str; 3], millis: u32) -> Self {
        let (f, start) = (Self::with(TOTAL, backoffs), Instant::now());
        let end = move |index| match index {
            ..WRITTEN => start.elapsed().as_secs() as i64,
            _ => 7,
        };
        set_end_offsets(&f.cluster, 3, end);
        for id in 1..=2 {
            let elections = f.elections.clone();
            f.cluster
                .broker(id)
                .on(move |_, request: ListOffsetsRequest| {
                    let elections = elections.lock().unwrap();
                    let is_applied = |index: i32| {
                        elections.get(&index).is_some_and(|elected_at| {
                            let round = elections.range(..=index).filter(|it| it.1 == elected_at);
                            let turn = round.count().div_ceil(2) as u32;
                            elected_at.elapsed() >= turn * millis * SECOND / 1_000
                        })
                    };
                    let partitions = request.topics[0].partitions.iter().map(|it| {
                        let error = match request.replica_id != -1 || is_applied(it.partition_index)
                        {
                            true => ErrorCode::NONE,
                            false => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                        };
                        ListOffsetsPartitionResponse {
                            partition_index: it.partition_index,
                            error_code: error.0,
                            offset: end(it.partition_index),
                            ..Default::default()
                        }
                    });
                    Reply::Answer(offsets_response(partitions))
                });
        }
        f
    }

    /// Returns the sorted times at which broker 1 was elected for written or quiet partitions.
    fn times(&self, is_written: bool) -> Vec<Instant> {
        let elections = self.elections.lock().unwrap();
        let own = (elections.iter()).filter(|it| it.0 % 2 == 0 && (*it.0 < WRITTEN) == is_written);
        let mut times = Vec::from_iter(own.map(|(_, &time)| time));
        times.sort();
        times
    }

    fn round_sizes(&self, is_written: bool) -> Vec<usize> {
        let times = self.times(is_written);
        times.chunk_by(PartialEq::eq).map(<[_]>::len).collect()
    }

    /// Drains broker 3. Returns the estimate of a dry run, and the time left in each progress event
    /// with the time that the run then still took.
    async fn drain(&self) -> (Duration, Vec<(Duration, Duration)>) {
        let admin = self.cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let mut plan = plan::drain(&view.cluster, &[BrokerId(3)].into(), &[].into(), None).unwrap();
        plan.begin_apply(&view.cluster).unwrap();
        let after = plan.forecast(&view.cluster);
        let estimate = estimate_paced_time(&admin, &view, &view.cluster, &after).await;
        let mut executor = Executor::with_view(&admin, plan, view, Instant::now().into_std());
        let mut events = Vec::new();
        let run = executor.run(self.options.clone(), |event| {
            if let Event::Paced { time_left, .. } = event {
                events.push((time_left, Instant::now()));
            }
        });
        run.await.unwrap();
        assert_eq!(self.elections.lock().unwrap().len(), TOTAL);
        let events = events.into_iter().map(|(left, at)| (left, at.elapsed()));
        (estimate, events.collect())
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_partitions_go_first_in_short_rounds() {
    for (backoffs, written_rounds) in [(SHORT, vec![1; 10]), (DEFAULT, vec![1, 9])] {
        for api in APIS {
            let f = Fixture::skewed(backoffs, 5);
            f.run(api).await.assert_complete();
            assert_eq!(f.round_sizes(true), written_rounds);
            let (quiet, written) = (f.times(false), f.times(true));
            // The first written partition is that of the trial.
            assert!(quiet[quiet.len() - 1] < written[1]);
            assert!(written[1] - quiet[0] < 3 * SECOND, "{backoffs:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_partitions_go_last_in_a_drain() {
    for backoffs in [SHORT, DEFAULT] {
        let f = Fixture::skewed(backoffs, 5);
        f.drain().await;
        assert!(f.times(true).last() < f.times(false).first());
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_rounds_follow_the_leaders_speed() {
    for (millis, second) in [(0, 100..=100), (5, 30..=40), (100, 10..=10)] {
        let f = Fixture::skewed(SHORT, millis);
        f.run(Api::Election).await.assert_complete();
        let sizes = f.round_sizes(false);
        assert!(
            sizes[0] == 25 && second.contains(&sizes[1]),
            "{millis} ms: {sizes:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_offsets_count_as_written() {
    let obstacles: [fn(&Fixture); 2] = [
        |f| set_end_offset(&f.cluster, 3, || -1),
        |f| f.on_late_probe(3, 4 * SECOND, |_, _| ErrorCode::NONE),
    ];
    for obstacle in obstacles {
        let f = Fixture::skewed(SHORT, 0);
        let admin = f.cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let mut after = view.cluster.clone();
        for it in &mut after.topics.get_mut("t").unwrap().partitions {
            it.leader = it.preferred_leader();
        }
        obstacle(&f);
        let start = Instant::now();
        let estimate = estimate_paced_time(&admin, &view, &view.cluster, &after).await;
        assert!(start.elapsed() < 3 * SECOND);
        assert_eq!((estimate - start.elapsed()).as_secs_f64().round(), 20.0);
    }
}

#[tokio::test(start_paused = true)]
async fn internal_topic_counts_as_written() {
    let f = Fixture::skewed(SHORT, 0);
    (1..=3).for_each(|id| set_end_offset(&f.cluster, id, || 7));
    let admin = f.cluster.admin().await;
    let view = read_view(&admin, Default::default()).await.unwrap();
    for (name, seconds) in [("t", 6.0), ("__consumer_offsets", 20.0)] {
        let mut before = view.cluster.clone();
        let mut topic = before.topics.remove("t").unwrap();
        before.topics.insert(name.into(), topic.clone());
        for it in &mut topic.partitions {
            it.leader = it.preferred_leader();
        }
        let mut after = before.clone();
        after.topics.insert(name.into(), topic);
        let estimate = estimate_paced_time(&admin, &view, &before, &after).await;
        assert_eq!(estimate.as_secs_f64().round(), seconds, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn expected_time_is_close_to_the_real_time() {
    for backoffs in [SHORT, DEFAULT] {
        let (estimate, events) = Fixture::skewed(backoffs, 10).drain().await;
        let (_, whole) = events[0];
        let is_close = |left: Duration, real: Duration| left.abs_diff(real) < whole / 2;
        assert!(
            is_close(estimate, whole + 2 * SECOND),
            "{estimate:?}, {whole:?}"
        );
        assert!(events.iter().all(|it| is_close(it.0, it.1)), "{events:?}");
        assert_eq!(events[events.len() - 1].0, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn expected_time_allows_for_the_distance() {
    let mut f = Fixture::with(TOTAL, SHORT);
    f.cluster.round_trip = Duration::from_millis(80);
    for id in 1..=2 {
        f.on_probe(id, |_, _| ErrorCode::NONE);
    }

    let (estimate, events) = f.drain().await;
    let (_, whole) = events[0];
    assert!(
        estimate.abs_diff(whole) < whole / 3,
        "{estimate:?}, {whole:?}"
    );
}

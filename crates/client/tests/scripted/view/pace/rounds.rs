//! The sizes of the rounds of written partitions, and their pauses.

use super::*;

const DEFAULT: [&str; 3] = ["1000"; 3];

impl Fixture {
    /// The new leaders need `millis` for each partition of a round, and respond after `latency`.
    fn set_speed(&self, millis: u32, latency: Duration) {
        for id in 1..=2 {
            self.on_late_probe(id, latency, move |f, index| {
                let elections = f.elections.lock().unwrap();
                let elected_at = elections[&index];
                let earlier = elections.range(..=index).rev();
                let turn = earlier.take_while(|(_, at)| **at == elected_at).count() / 2;
                match elected_at.elapsed() >= turn as u32 * millis * SECOND / 1_000 {
                    true => ErrorCode::NONE,
                    false => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                }
            });
        }
    }

    /// A move to one or two new leaders with a short backoff. They need `millis` for each partition
    /// of a round, which receives the number of elections so far.
    fn with_disks(
        new_leaders: usize,
        millis: impl Fn(usize) -> u32 + Copy + Send + 'static,
    ) -> Self {
        let f = Self::new();
        if new_leaders == 1 {
            for index in (1..PARTITIONS as i32).step_by(2) {
                f.set_leader(index, 2);
            }
        }
        for id in 1..=new_leaders {
            f.on_late_probe(id, Duration::ZERO, move |f, index| {
                let elections = f.elections.lock().unwrap();
                let is_applied = elections.get(&index).is_none_or(|elected_at| {
                    let round = elections.values().filter(|it| *it == elected_at);
                    let size = round.count().div_ceil(new_leaders) as u32;
                    elected_at.elapsed() >= size * millis(elections.len()) * SECOND / 1_000
                });
                match is_applied {
                    true => ErrorCode::NONE,
                    false => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                }
            });
        }
        f
    }

    /// Returns the size of each round, over all new leaders.
    fn whole_rounds(&self) -> Vec<usize> {
        let mut times = [self.elections_of(1), self.elections_of(2)].concat();
        times.sort();
        times.chunk_by(PartialEq::eq).map(<[_]>::len).collect()
    }

    /// Returns the size of each round of broker 1, and the shortest time between two.
    fn rounds(&self) -> (Vec<usize>, Duration) {
        let times = self.elections_of(1);
        assert_eq!(
            times,
            self.elections_of(2),
            "the leaders must share their rounds"
        );
        let gaps = times.windows(2).map(|it| it[1] - it[0]);
        let gap = gaps.filter(|it| !it.is_zero()).min().unwrap_or_default();
        (times.chunk_by(PartialEq::eq).map(<[_]>::len).collect(), gap)
    }
}

#[tokio::test(start_paused = true)]
async fn largest_backoff_decides() {
    for (backoffs, first, rest) in [
        (["100"; 3], 1, 30),
        (["50", "50", "101"], 50, 303),
        (["50", "50", "unreadable"], 50, 3_000),
        (["50", "3000", "unreadable"], 50, 9_000),
    ] {
        for api in APIS {
            let f = Fixture::with(200, backoffs);
            f.set_speed(0, Duration::ZERO);
            f.run(api).await.assert_complete();
            let (sizes, gap) = f.rounds();
            assert_eq!(sizes[0], first, "{backoffs:?}");
            assert!(
                (rest..rest + 100).contains(&gap.as_millis()),
                "{backoffs:?}: {gap:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rounds_follow_the_leaders_speed() {
    for (millis, second) in [
        (0, 200..=200),
        (4, 140..=175),
        (10, 56..=70),
        (100, 25..=25),
    ] {
        for api in APIS {
            let f = Fixture::with(600, DEFAULT);
            f.set_speed(millis, Duration::ZERO);
            f.run(api).await.assert_complete();
            let (sizes, _) = f.rounds();
            assert!(second.contains(&sizes[1]), "{millis} ms: {sizes:?}");
            assert!(sizes.iter().all(|&it| it >= 25), "{millis} ms: {sizes:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn latency_keeps_the_floor() {
    for (api, millis) in APIS.into_iter().flat_map(|api| [(api, 300), (api, 2_000)]) {
        let f = Fixture::with(620, DEFAULT);
        f.set_speed(2, Duration::from_millis(millis));
        f.run(api).await.assert_complete();
        let (sizes, _) = f.rounds();
        assert!(sizes.iter().all(|&it| it >= 25), "{millis} ms: {sizes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn second_backoff_extends_the_rest() {
    for api in APIS {
        let f = Fixture::with(200, DEFAULT);
        (1..=2).for_each(|id| set_end_offset(&f.cluster, id, || 10));
        let elections = f.elections.clone();
        let old_leader = f.cluster.broker(3);
        old_leader.on(move |_, request: ListOffsetsRequest| {
            let partitions = request.topics[0].partitions.iter().map(|requested| {
                let mut response = ListOffsetsPartitionResponse {
                    partition_index: requested.partition_index,
                    ..Default::default()
                };
                match elections.lock().unwrap().get(&requested.partition_index) {
                    Some(at) if at.elapsed() < 3 * SECOND => response.offset = 9,
                    Some(_) => response.offset = 10,
                    None if requested.timestamp == -2 => response.offset = 10,
                    // An unknown log end counts as written.
                    None => response.error_code = ErrorCode::OFFSET_NOT_AVAILABLE.0,
                }
                response
            });
            Reply::Answer(offsets_response(partitions))
        });
        f.run(api).await.assert_complete();
        assert_eq!(f.rounds().1.as_secs(), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn batch_size_limits_a_round() {
    for api in APIS {
        let mut f = Fixture::with(PARTITIONS, DEFAULT);
        f.options.batch_size = NonZeroUsize::new(20).unwrap();
        f.run(api).await.assert_complete();
        assert_eq!(f.rounds().0, [10; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn one_unserved_partition_ends_the_run() {
    for api in APIS {
        let f = Fixture::with(200, DEFAULT);
        f.on_probe(2, |_, index| match index {
            31 => ErrorCode::KAFKA_STORAGE_ERROR,
            _ => ErrorCode::NONE,
        });
        let finished = f.run(api).await;
        assert_eq!(finished.outcomes[31], Outcome::Unknown);
        assert_eq!(finished.count(&Outcome::Changed), 99);
        assert_eq!(f.rounds().0, [50]);
        let error = finished.result.unwrap_err().to_string();
        assert!(error.contains("t-31 still failed"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn small_rounds_follow_the_leaders_speed() {
    for (millis, expected) in [
        (5, [1, 2, 2, 2]),
        (20, [1, 2, 2, 2]),
        (40, [1; 4]),
        (2_000, [1; 4]),
    ] {
        for api in APIS {
            let f = Fixture::with_disks(1, move |_| millis);
            f.run(api).await.result.unwrap();
            assert_eq!(f.whole_rounds()[..4], expected, "{millis} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn small_rounds_shrink_and_grow_again() {
    for api in APIS {
        let f = Fixture::with_disks(1, |elected| match elected {
            6..=9 => 200,
            _ => 5,
        });
        f.run(api).await.result.unwrap();
        assert_eq!(f.whole_rounds()[..8], [1, 2, 2, 2, 1, 1, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn small_rounds_leave_time_for_the_followers() {
    for (millis, least) in [(0, 30), (300, 570)] {
        let f = Fixture::with_disks(1, move |_| millis);
        f.run(Api::Plan).await.result.unwrap();
        let mut times = f.elections_of(1);
        times.dedup();
        let gap = times.windows(2).map(|it| it[1] - it[0]).min().unwrap();
        assert!((least..least * 3 / 2).contains(&gap.as_millis()), "{gap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unmeasured_rounds_do_not_grow() {
    let f = Fixture::with_disks(1, |_| 0);
    f.on_probe(1, |_, _| ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    f.run(Api::Election).await.result.unwrap();
    assert_eq!(f.whole_rounds(), [1; PARTITIONS / 2]);
}

#[tokio::test(start_paused = true)]
async fn slow_old_leader_keeps_rounds_small() {
    for api in APIS {
        let f = Fixture::with_disks(1, |_| 0);
        let elections = f.elections.clone();
        f.cluster
            .broker(3)
            .on(move |_, request: ListOffsetsRequest| {
                let elections = elections.lock().unwrap();
                let partitions = request.topics[0].partitions.iter().map(|it| {
                    let elapsed = elections.get(&it.partition_index).map(Instant::elapsed);
                    ListOffsetsPartitionResponse {
                        partition_index: it.partition_index,
                        leader_epoch: i32::from(elapsed > Some(SECOND / 5)),
                        offset: 0,
                        ..Default::default()
                    }
                });
                Reply::Answer(offsets_response(partitions))
            });
        f.run(api).await.result.unwrap();
        assert_eq!(f.whole_rounds(), [1; PARTITIONS / 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn shared_old_leader_limits_a_small_round() {
    for api in APIS {
        let f = Fixture::with_disks(2, |_| 0);
        f.run(api).await.assert_complete();
        assert_eq!(f.whole_rounds().into_iter().max(), Some(2));
        assert_eq!(f.rounds().0[..3], [1; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn shared_old_leader_lengthens_the_pause() {
    let mut gaps = Vec::new();
    for new_leaders in [1, 2] {
        let f = Fixture::with_disks(new_leaders, |_| 200);
        f.run(Api::Plan).await.result.unwrap();
        gaps.push(f.shortest_gap(1));
    }
    assert!(gaps[1] >= 2 * gaps[0], "{gaps:?}");
}

#[tokio::test(start_paused = true)]
async fn small_move_takes_one_round() {
    for api in APIS {
        let f = Fixture::with(200, DEFAULT);
        for index in (1..200).step_by(2) {
            f.set_leader(index, 2);
        }
        f.run(api).await.result.unwrap();
        let times = f.elections_of(1);
        assert_eq!(times, [times[0]; 100]);
    }
}

#[tokio::test(start_paused = true)]
async fn distance_does_not_shrink_the_rounds_of_a_fast_broker() {
    for (millis, expected_size) in [(1, 2), (200, 1)] {
        let mut f = Fixture::with_disks(1, move |_| millis);
        f.cluster.round_trip = Duration::from_millis(80);
        f.run(Api::Election).await.result.unwrap();

        let times = f.elections_of(1);
        let mut sizes: Vec<_> = times.chunk_by(PartialEq::eq).map(<[_]>::len).collect();
        sizes.sort_unstable();
        assert_eq!(sizes[sizes.len() / 2], expected_size, "{sizes:?}");
    }
}

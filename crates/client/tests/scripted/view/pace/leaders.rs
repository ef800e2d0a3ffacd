//! Runs elect only the brokers that may lead.

use super::*;

const TWO: BrokerId = BrokerId(2);
const MAX_ADMISSION: Duration = Duration::from_secs(5);
const FOREVER: Duration = Duration::MAX;

/// Yields a fixture for each API with and without pacing and strictness.
fn modes() -> impl Iterator<Item = (Api, Fixture)> {
    let modes = [(false, false), (true, false), (false, true), (true, true)];
    let cases = APIS
        .into_iter()
        .flat_map(move |api| modes.map(|it| (api, it)));
    cases.map(|(api, mode)| {
        let mut f = Fixture::with(PARTITIONS, ["1000"; 3]);
        (f.options.pace, f.options.strict) = mode;
        (api, f)
    })
}

impl Fixture {
    /// All partitions are being written. For `duration`, broker 2 is two seconds behind on t-1.
    fn lag(&self, duration: Duration) {
        let start = Instant::now();
        for id in 1..=3 {
            set_end_offsets(&self.cluster, id, move |index| {
                let lags = (id, index) == (2, 1) && start.elapsed() < duration;
                start.elapsed().as_millis() as i64 + if lags { 0 } else { 2_000 }
            });
        }
    }

    fn elected_at(&self, index: i32) -> Option<Instant> {
        self.elections.lock().unwrap().get(&index).copied()
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_replica_is_skipped() {
    for (api, f) in modes() {
        let start = Instant::now();
        f.lag(FOREVER);
        let finished = f.run(api).await;
        assert_eq!(
            finished.outcomes[1],
            Outcome::Skipped(Obstacle::Lagging(TWO))
        );
        assert_eq!(finished.count(&Outcome::Changed), PARTITIONS - 1);
        assert_eq!(f.elected_at(1), None);
        // The run first tests both new leaders.
        let start = start + 2 * MAX_ADMISSION;
        assert!(
            f.elected_at(3) < Some(start + 5 * SECOND),
            "the others must not wait"
        );
        assert!(
            (30..45).contains(&start.elapsed().as_secs()),
            "{:?}",
            start.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn replica_is_elected_once_it_catches_up() {
    for (api, f) in modes() {
        let start = Instant::now();
        f.lag(20 * SECOND);
        f.run(api).await.assert_complete();
        assert!(f.elected_at(1) >= Some(start + 20 * SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn gap_in_writes_does_not_end_the_wait() {
    for api in APIS {
        let (f, start) = (Fixture::with(4, ["1000"; 3]), Instant::now());
        for id in 1..=3 {
            set_end_offsets(&f.cluster, id, move |index| {
                let end = start.elapsed().as_millis() as i64 + if id == 2 { 0 } else { 2_000 };
                if index == 1 { end.min(10_000) } else { end }
            });
        }
        f.run(api).await.result.unwrap();
        assert_eq!(f.elections_of(2), []);
    }
}

#[tokio::test(start_paused = true)]
async fn one_sample_skips_nothing() {
    for api in APIS {
        let mut f = Fixture::with(2, ["1000"; 3]);
        f.options.leader_wait = Some(Duration::ZERO);
        f.set_leader(0, 1);
        f.lag(3 * SECOND);
        assert_eq!(f.run(api).await.outcomes[1], Outcome::Changed);
    }
}

#[tokio::test(start_paused = true)]
async fn forced_broker_is_elected_at_once_despite_its_lag() {
    for api in APIS {
        let (mut f, start) = (Fixture::with(PARTITIONS, ["1000"; 3]), Instant::now());
        f.options.pace = false;
        f.options.overrides.brokers = [BrokerId(1), TWO].into();
        f.lag(FOREVER);

        let finished = f.run(api).await;
        finished.assert_complete();
        assert_eq!(finished.lagging_leaders, [TWO]);
        assert!(f.elected_at(1) < Some(start + 10 * SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn forcing_another_broker_does_not_accept_a_lag() {
    for api in APIS {
        let mut f = Fixture::with(PARTITIONS, ["1000"; 3]);
        f.options.overrides.brokers = [BrokerId(1)].into();
        f.lag(FOREVER);

        let skipped = Outcome::Skipped(Obstacle::Lagging(TWO));
        assert_eq!(f.run(api).await.outcomes[1], skipped);
    }
}

#[tokio::test(start_paused = true)]
async fn one_forwarded_port_only_warns() {
    for api in APIS {
        // Broker 1 leads the partitions that prefer broker 2, and only its address works.
        let f = Fixture::with(2, ["1000"; 3]);
        f.cluster.metadata().topics[0].partitions[1].replica_nodes = [2, 1].into_iter().collect();
        f.cluster.metadata().topics[0].partitions[1].isr_nodes = [2, 1].into_iter().collect();
        f.set_leader(1, 1);
        f.on_probe(1, |_, _| ErrorCode::NONE);
        for id in [2, 3] {
            f.cluster.network.remove(&broker(id));
        }

        let finished = f.run(api).await;
        finished.assert_complete();
        assert!(finished.unverified.contains("broker 2"), "{api:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn broker_with_a_bad_address_is_skipped() {
    let faults: [fn(&Cluster); 2] = [
        |it| it.network.remove(&broker(2)),
        |it| it.network.add(&broker(2), it.broker(1)),
    ];
    for fault in faults {
        for (api, f) in modes() {
            fault(&f.cluster);
            let finished = f.run(api).await;
            let skipped = Outcome::Skipped(Obstacle::BadAddress(TWO));
            assert_eq!(finished.count(&skipped), PARTITIONS / 2);
            assert_eq!(f.elections_of(2), []);
            assert_eq!(f.elections_of(1).is_empty(), f.options.strict);
            assert_eq!(finished.result.is_err(), f.options.strict);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn repaired_address_ends_the_wait() {
    for (api, f) in modes() {
        f.cluster.network.remove(&broker(2));
        let repair = async {
            tokio::time::sleep(40 * SECOND).await;
            assert_eq!(f.elections_of(2), []);
            f.cluster.network.add(&broker(2), f.cluster.broker(2));
        };
        tokio::join!(f.run(api), repair).0.assert_complete();
    }
}

#[tokio::test(start_paused = true)]
async fn broker_whose_address_times_out_is_skipped_after_the_wait() {
    for (api, f) in modes().filter(|(_, f)| !f.options.strict) {
        let start = Instant::now();
        f.cluster.network.swallow(&broker(2));

        let skipped = Outcome::Skipped(Obstacle::BadAddress(TWO));
        assert_eq!(f.run(api).await.count(&skipped), PARTITIONS / 2);
        assert_eq!(f.elections_of(2), []);
        assert!(start.elapsed() >= 30 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn only_strict_runs_stop_at_a_firewalled_leader() {
    for (api, f) in modes() {
        f.set_leader(1, 2);
        f.cluster.network.swallow(&broker(2));
        assert_eq!(f.run(api).await.result.is_err(), f.options.strict);
        assert_eq!(f.elections_of(2).is_empty(), f.options.strict);
    }
}

#[tokio::test(start_paused = true)]
async fn replica_outside_the_isr_is_not_requested() {
    for (api, f) in modes() {
        f.cluster.metadata().topics[0].partitions[1].isr_nodes = [3].into_iter().collect();
        assert_eq!(f.run(api).await.count(&Outcome::Changed), PARTITIONS - 1);
        assert_eq!(f.elected_at(1), None);
    }
}

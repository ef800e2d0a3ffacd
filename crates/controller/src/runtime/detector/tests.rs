use super::*;
use crate::runtime::ConnectionId;
use crate::runtime::testing::registration;
use crate::testing::{Fixture, NODE};

const SESSION_MS: u64 = 9_000;
const GRACE_MS: u64 = 300;

fn at(millis: u64) -> Now {
    Now(Duration::from_millis(millis))
}

/// A detector whose brokers all connected and sent a heartbeat at time 0.
struct Harness {
    fixture: Fixture,
    detector: FailureDetector,
    now: Now,
    /// The broker, reason and time in milliseconds of each fencing.
    fenced: Vec<(i32, Why, u64)>,
}

impl Harness {
    fn new(brokers: i32) -> Self {
        let fixture = Fixture::new(brokers);
        let mut config = Config::new(String::new(), registration(NODE, 1));
        config.session_timeout = at(SESSION_MS).0;
        config.connection_loss_grace = Some(at(GRACE_MS).0);
        let cluster = fixture.image.cluster();
        let mut harness = Self {
            detector: FailureDetector::new(&config, cluster, Offset(0), at(0)),
            fixture,
            now: at(0),
            fenced: Vec::new(),
        };
        (1..=brokers).for_each(|id| harness.connect(id));
        harness
    }

    fn connect(&mut self, id: i32) {
        let connections = &mut self.detector.connections;
        connections.identify(ConnectionId(id as u64), BrokerId(id), None);
        self.check_at(self.now);
    }

    fn disconnect(&mut self, id: i32) {
        self.detector
            .connections
            .close(ConnectionId(id as u64), self.now);
        self.check_at(self.now);
    }

    fn check_at(&mut self, now: Now) {
        self.now = now;
        self.detector
            .discount_stall(self.fixture.image.cluster(), now);
        self.detector
            .check_majority(self.fixture.image.cluster(), now);
        while let Some((broker, why)) = self.detector.next_failed(self.fixture.image.cluster(), now)
        {
            let id = broker.id.0;
            self.fenced.push((id, why, now.0.as_millis() as u64));
            self.fixture.fence(id, true);
        }
    }

    fn run_until(&mut self, millis: u64) {
        while self.now < at(millis) {
            let deadline = self
                .detector
                .deadline(self.fixture.image.cluster())
                .unwrap();
            assert!(deadline > self.now, "the driver would spin");
            self.check_at(deadline.min(at(millis)));
        }
    }
}

#[test]
fn brokers_are_fenced_early_only_if_at_most_half_are_disconnected() {
    for brokers in 1..=6 {
        for lost in 1..=brokers {
            let mut harness = Harness::new(brokers);
            (1..=lost).for_each(|id| harness.disconnect(id));
            harness.run_until(SESSION_MS + 1);
            let expected = (1..=brokers).map(|id| match id <= lost && 2 * lost <= brokers {
                true => (id, Why::ConnectionLost, GRACE_MS),
                false => (id, Why::SessionTimedOut, SESSION_MS),
            });
            assert_eq!(
                harness.fenced,
                Vec::from_iter(expected),
                "{lost} of {brokers}"
            );
        }
    }
}

#[test]
fn brokers_get_one_backoff_to_reconnect_after_a_proxy_restart() {
    for outage in [100, 200, 500, 1_000, 5_000] {
        let mut harness = Harness::new(4);
        (1..=4).for_each(|id| harness.disconnect(id));
        harness.run_until(outage);
        harness.connect(1);
        harness.connect(2);
        harness.run_until(outage + 599);
        harness.connect(3);
        harness.run_until(SESSION_MS);
        assert_eq!(harness.fenced, [(4, Why::ConnectionLost, outage + 600)]);
    }
}

#[test]
fn stall_counts_against_no_timeout() {
    for pause in [400, 8_900, 12_000, 600_000] {
        let mut harness = Harness::new(2);
        harness.disconnect(1);
        harness.check_at(at(pause));
        harness.run_until(pause + SESSION_MS);
        let stall = pause - MAX_CHECK_GAP.as_millis() as u64;
        let expected = [
            (1, Why::ConnectionLost, stall + GRACE_MS),
            (2, Why::SessionTimedOut, stall + SESSION_MS),
        ];
        assert_eq!(harness.fenced, expected);
    }
}

#[test]
fn stall_postpones_unclean_elections() {
    let mut harness = Harness::new(2);
    harness.detector.fenced_early(BrokerId(1), at(0));
    harness.check_at(at(12_000).after(MAX_CHECK_GAP));
    let deadline = harness.detector.early_fenced.next_deadline();
    assert_eq!(deadline, Some(at(12_000 + SESSION_MS)));
}

#[test]
fn overloaded_controller_still_fences_a_dead_broker() {
    let mut harness = Harness::new(1);
    (1..=100).for_each(|turn| harness.check_at(at(turn * 300)));
    assert_eq!(harness.fenced, [(1, Why::SessionTimedOut, 18_300)]);
}

#[test]
fn local_broker_is_not_fenced_early() {
    let mut harness = Harness::new(3);
    harness.detector.local_broker = Some(BrokerId(1));
    harness.disconnect(1);
    harness.disconnect(2);
    harness.run_until(SESSION_MS);
    assert_eq!(harness.fenced, [(2, Why::ConnectionLost, GRACE_MS)]);
}

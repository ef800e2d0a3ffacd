use klamm_protocol::data::metadata::RegisterBrokerRecord;
use klamm_protocol::data::metadata::register_broker_record::BrokerEndpoint;

use super::Evidence::{GraceExpired, ProbesRefused, Unresponsive};
use super::ProbeOutcome::{Answered, Closed, Inconclusive, Refused, Unanswered};
use super::*;
use crate::runtime::testing::registration;
use crate::testing::{Fixture, NODE};

const SESSION_MS: u64 = 9_000;
/// The port of a listener that a firewall always blocks. It is tried first.
const BLOCKED_PORT: u16 = 1;
/// The time at which a new harness has validated the listeners.
const START: u64 = 1_000;

fn at(millis: u64) -> Now {
    Now(Duration::from_millis(START + millis))
}

/// A detector with brokers that share one ISR. Times are in milliseconds after the setup.
struct Harness {
    fixture: Fixture,
    config: Config,
    detector: FailureDetector,
    probes: Probes,
    now: Now,
    /// The brokers that send a heartbeat at every check.
    in_contact: BTreeSet<i32>,
    /// The outcome of probes to each broker; `Answered` by default. `Unanswered` never finishes.
    listeners: BTreeMap<i32, ProbeOutcome>,
    probes_sent: usize,
    fenced: Vec<(i32, Option<Evidence>, u64)>,
}

impl Harness {
    fn new(brokers: i32) -> Self {
        Self::with(brokers, |_| {})
    }

    fn with(brokers: i32, configure: impl FnOnce(&mut Self)) -> Self {
        let mut config = Config::new(String::new(), registration(NODE, 1));
        config.probes = true;
        config.silence_timeout = Some(config.session_timeout / 4);
        let now = Now::default();
        let mut harness = Self {
            fixture: Fixture::new(0),
            detector: FailureDetector::new(&config, &Cluster::default(), Offset(0), now),
            config,
            probes: Probes::default(),
            now,
            in_contact: BTreeSet::new(),
            listeners: BTreeMap::new(),
            probes_sent: 0,
            fenced: Vec::new(),
        };
        (1..=brokers).for_each(|id| harness.register(id, 1));
        harness
            .fixture
            .topic("orders", &[&Vec::from_iter(1..=brokers)]);
        configure(&mut harness);
        harness.activate();
        harness.in_contact.extend(1..=brokers);
        harness.run_until(0);
        harness.probes_sent = 0;
        harness
    }

    fn register(&mut self, broker_id: i32, broker_epoch: i64) {
        let endpoint = |(name, port): (&str, u16)| BrokerEndpoint {
            name: name.into(),
            port,
            ..Default::default()
        };
        self.fixture.apply(RegisterBrokerRecord {
            broker_id,
            broker_epoch,
            fenced: false,
            end_points: [("EXTERNAL", BLOCKED_PORT), ("INTERNAL", 2)]
                .map(endpoint)
                .into(),
            ..Default::default()
        });
    }

    /// Starts a new term as the active controller, which no broker has found yet.
    fn activate(&mut self) {
        let cluster = self.fixture.image.cluster();
        self.detector = FailureDetector::new(&self.config, cluster, Offset(0), self.now);
        self.in_contact.clear();
    }

    fn silence(&mut self, id: i32, listener: ProbeOutcome) {
        self.in_contact.remove(&id);
        self.listeners.insert(id, listener);
    }

    fn disconnect(&mut self, id: i32, listener: ProbeOutcome) {
        self.silence(id, listener);
        self.detector
            .connection_closed(ConnectionId(id as u64), self.now);
    }

    fn check_at(&mut self, now: Now) {
        self.now = now;
        let (cluster, detector) = (self.fixture.image.cluster(), &mut self.detector);
        detector.discount_stall(cluster, now);
        for &id in &self.in_contact {
            let broker = cluster.broker(BrokerId(id)).unwrap();
            detector.sessions.heard(broker, Offset(0), now);
            detector.contact(ConnectionId(id as u64), broker.id, Some(broker.epoch), now);
        }
        let outbox = &mut Outbox::<()>::new();
        self.probes
            .validate(cluster, |it| detector.is_connected(it), outbox, now);
        detector.probe_suspects(cluster, &mut self.probes, outbox, now, now);
        while let Some(output) = outbox.pop() {
            let Output::Probe(probe) = output else {
                continue;
            };
            self.probes_sent += 1;
            let outcome = match probe.endpoint.port {
                BLOCKED_PORT => Refused,
                _ => *self.listeners.get(&probe.broker.0).unwrap_or(&Answered),
            };
            if outcome != Unanswered {
                self.probes.finished(&probe, outcome, outbox, now);
                detector.probe_finished(&probe, outcome, now);
            }
        }
        while let Some((id, evidence)) = detector.next_failed(&self.fixture.image, now) {
            self.fenced
                .push((id.0, evidence, now.0.as_millis() as u64 - START));
            self.fixture.fence(id.0, true);
        }
    }

    fn run_until(&mut self, millis: u64) {
        self.check_at(self.now);
        while self.now < at(millis) {
            let deadline = self.detector.deadline(self.fixture.image.cluster());
            let deadline = deadline
                .into_iter()
                .chain(self.probes.deadline())
                .min()
                .unwrap();
            assert!(
                deadline > self.now,
                "the next deadline must be in the future, or the event loop would busy-wait"
            );
            self.check_at(deadline.min(at(millis)));
        }
    }

    /// Runs until every session has expired or been renewed, and returns the early fencings.
    fn early_fencings(&mut self) -> Vec<(i32, Evidence, u64)> {
        self.run_until(self.now.0.as_millis() as u64 + SESSION_MS);
        let fenced = self.fenced.iter();
        fenced
            .filter_map(|&(id, evidence, at)| Some((id, evidence?, at)))
            .collect()
    }
}

#[test]
fn time_to_fence_a_failed_broker_depends_on_how_its_connection_and_health_checks_fail() {
    for (is_closed, listener, grace, evidence, millis) in [
        (true, Refused, None, Some(ProbesRefused), 30),
        (true, Refused, Some(5_000), Some(ProbesRefused), 5_030),
        (true, Closed, None, Some(ProbesRefused), 30),
        (true, Answered, None, None, SESSION_MS),
        (true, Answered, Some(300), None, SESSION_MS),
        (true, Unanswered, None, Some(Unresponsive), 2_750),
        (true, Unanswered, Some(5_000), Some(Unresponsive), 5_500),
        (true, Inconclusive, None, None, SESSION_MS),
        (true, Inconclusive, Some(300), Some(GraceExpired), 300),
        (false, Unanswered, None, Some(Unresponsive), 2_750),
        (false, Refused, None, Some(Unresponsive), 2_750),
        (false, Answered, None, None, SESSION_MS),
        (false, Inconclusive, Some(300), None, SESSION_MS),
    ] {
        let grace = grace.map(Duration::from_millis);
        let mut harness = Harness::with(3, |it| it.config.connection_loss_grace = grace);
        match is_closed {
            true => harness.disconnect(1, listener),
            false => harness.silence(1, listener),
        }
        harness.run_until(2 * SESSION_MS);
        let case = (is_closed, listener, grace);
        assert_eq!(
            harness.fenced,
            [(1, evidence, millis)],
            "wrong fencing reason or time for {case:?}"
        );
        assert!(
            harness.probes_sent < 15,
            "too many health checks for {case:?}"
        );
    }
}

#[test]
fn by_default_only_a_broker_that_refuses_or_closes_connections_is_fenced_before_its_timeout() {
    for is_closed in [true, false] {
        for listener in [Answered, Closed, Inconclusive, Refused, Unanswered] {
            let mut harness = Harness::with(3, |it| it.config.silence_timeout = None);
            match is_closed {
                true => harness.disconnect(1, listener),
                false => harness.silence(1, listener),
            }
            harness.run_until(2 * SESSION_MS);
            let expected = match is_closed && [Closed, Refused].contains(&listener) {
                true => (1, Some(ProbesRefused), 30),
                false => (1, None, SESSION_MS),
            };
            assert_eq!(
                harness.fenced,
                [expected],
                "wrong fencing reason or time (disconnected: {is_closed}, listener: {listener:?})"
            );
        }
    }
}

#[test]
fn crashed_broker_keeps_its_session_if_the_only_other_isr_member_is_unresponsive() {
    let mut harness = Harness::with(2, |it| it.config.silence_timeout = None);
    harness.silence(2, Unanswered);
    harness.run_until(3_000);
    harness.disconnect(1, Refused);
    harness.run_until(SESSION_MS + 1_000);
    assert_eq!(harness.fenced, [(2, None, SESSION_MS)]);
}

#[test]
fn broker_is_not_fenced_if_it_heartbeats_within_the_grace_period_after_session_expiry() {
    for (absence, fenced) in [(9_900, &[][..]), (10_100, &[(1, None, 10_000)])] {
        let mut harness = Harness::with(3, |it| {
            it.config.silence_timeout = None;
            it.config.session_expiry_delay = Duration::from_secs(1);
        });
        harness.silence(1, Unanswered);
        harness.run_until(absence);
        harness.in_contact.insert(1);
        harness.run_until(2 * SESSION_MS);
        assert_eq!(harness.fenced, fenced);
    }
}

#[test]
fn isr_members_are_fenced_in_the_order_in_which_they_failed() {
    for is_closed in [false, true] {
        let mut harness = Harness::with(4, |it| {
            it.config.silence_timeout = None;
            it.fixture.topic("pair", &[&[1, 2]]);
        });
        match is_closed {
            true => harness.disconnect(2, Inconclusive),
            false => harness.silence(2, Unanswered),
        }
        harness.run_until(5_000);
        harness.disconnect(1, Refused);
        harness.run_until(6_000);
        // Broker 2 is killed and restarts, which does not change the order.
        harness.disconnect(2, Inconclusive);
        harness.detector.record_request(BrokerId(2), harness.now);
        let (image, detector) = (&harness.fixture.image, &harness.detector);
        let broker = image.cluster().broker(BrokerId(1)).unwrap();
        assert!(detector.defers_registration(image, broker, harness.now));
        harness.run_until(2 * SESSION_MS);
        let order = Vec::from_iter(harness.fenced.iter().map(|it| (it.0, it.1)));
        assert_eq!(
            order,
            [(2, None), (1, Some(ProbesRefused))],
            "brokers must be fenced in the order of failure (disconnected: {is_closed})"
        );
    }
}

#[test]
fn fencing_of_a_crashed_broker_waits_until_a_paused_isr_member_resumes_or_is_fenced() {
    for silence in [100, 500, 1_000, 2_000] {
        for resumes in [false, true] {
            let mut harness = Harness::with(4, |it| {
                it.config.silence_timeout = None;
                it.fixture.topic("pair", &[&[1, 2]]);
            });
            harness.silence(2, Unanswered);
            harness.run_until(silence);
            harness.disconnect(1, Refused);
            harness.run_until(silence + 3_000);
            assert_eq!(
                harness.fenced,
                [],
                "no broker may be fenced yet (broker 2 paused {silence} ms before the crash)"
            );
            harness.in_contact.extend(resumes.then_some(2));
            harness.run_until(2 * SESSION_MS);
            let first = if resumes { 1 } else { 2 };
            assert_eq!(
                harness.fenced[0].0, first,
                "wrong broker fenced first (broker 2 paused {silence} ms before the crash)"
            );
        }
    }
}

#[test]
fn no_broker_is_fenced_before_session_expiry_if_more_than_half_of_the_brokers_are_down() {
    for brokers in 1..=6 {
        for lost in 1..=brokers {
            let mut harness = Harness::new(brokers);
            for id in 1..=lost {
                harness.disconnect(id, Refused);
                harness.run_until(5 * id as u64);
            }
            let expected = if 2 * lost <= brokers { lost } else { 0 };
            assert_eq!(
                harness.early_fencings().len(),
                expected as usize,
                "wrong number of brokers fenced before session expiry with {lost} of {brokers} down"
            );
        }
    }
}

#[test]
fn network_partitioned_controller_fences_no_broker_before_session_expiry() {
    for stagger in [0, 250, 500, 1_000, 1_500] {
        let mut harness = Harness::new(3);
        harness.silence(1, Unanswered);
        harness.run_until(stagger);
        harness.silence(2, Unanswered);
        harness.silence(3, Unanswered);
        assert_eq!(
            harness.early_fencings(),
            [],
            "no broker may be fenced before session expiry (disconnects {stagger} ms apart)"
        );
    }
}

#[test]
fn brokers_are_not_fenced_during_their_reconnect_backoff_after_a_proxy_restart() {
    for outage in [100, 200, 500, 1_000, 5_000] {
        let mut harness = Harness::new(4);
        (1..=4).for_each(|id| harness.disconnect(id, Refused));
        harness.run_until(outage);
        harness.in_contact.extend([1, 2]);
        harness.run_until(outage + 599);
        harness.in_contact.insert(3);
        assert_eq!(harness.early_fencings(), [(4, ProbesRefused, outage + 630)]);
    }
}

#[test]
fn broker_whose_listener_is_firewalled_is_not_fenced_before_session_expiry() {
    let from_the_start = Harness::with(3, |it| it.silence(1, Refused));
    let mut added_later = Harness::new(3);
    added_later.listeners.insert(1, Refused);
    added_later.run_until(60_000);
    let mut new_incarnation = Harness::new(3);
    new_incarnation.listeners.insert(1, Refused);
    new_incarnation.register(1, 2);
    new_incarnation.run_until(1);
    for mut harness in [from_the_start, added_later, new_incarnation] {
        harness.disconnect(1, Refused);
        assert_eq!(harness.early_fencings(), []);
    }
}

#[test]
fn single_refused_connection_does_not_fence_a_broker_before_session_expiry() {
    let mut harness = Harness::new(3);
    harness.disconnect(1, Refused);
    harness.run_until(29);
    harness.listeners.clear();
    assert_eq!(harness.early_fencings(), []);
}

#[test]
fn successful_health_check_postpones_fencing_of_a_broker_that_sends_no_heartbeats() {
    let mut harness = Harness::new(3);
    harness.silence(1, Answered);
    harness.run_until(2_250);
    harness.silence(1, Unanswered);
    assert_eq!(harness.early_fencings(), [(1, Unresponsive, 5_000)]);
}

#[test]
fn controller_health_checks_a_healthy_broker_once_a_minute() {
    let mut harness = Harness::new(1);
    harness.run_until(600_000);
    assert_eq!(harness.probes_sent, 10);
}

#[test]
fn new_controller_fences_a_crashed_broker_before_session_expiry_only_if_most_brokers_respond() {
    for (listeners, expected) in [
        ([Refused, Answered, Answered], &[(1, ProbesRefused, 30)][..]),
        ([Unanswered, Answered, Answered], &[]),
        ([Refused, Refused, Answered], &[]),
        ([Refused, Unanswered, Unanswered], &[]),
    ] {
        let mut harness = Harness::new(3);
        harness.activate();
        harness.listeners.extend((1..).zip(listeners));
        assert_eq!(
            harness.early_fencings(),
            expected,
            "wrong brokers fenced before session expiry with listeners {listeners:?}"
        );
    }
}

/// A proxy closes the probes of a broker that has exited, and so does a live broker at its
/// connection limit.
#[test]
fn new_controller_gives_a_whole_session_to_a_broker_that_closes_probes() {
    for (is_alive, expected) in [(true, &[][..]), (false, &[(1, None, SESSION_MS)])] {
        let mut harness = Harness::with(3, |it| it.config.silence_timeout = None);
        harness.activate();
        harness.listeners.insert(1, Closed);
        harness.in_contact.extend([2, 3]);
        harness.run_until(SESSION_MS - 100);
        harness.in_contact.extend(is_alive.then_some(1));
        harness.run_until(2 * SESSION_MS);
        assert_eq!(harness.fenced, expected);
    }
}

#[test]
fn broker_with_only_single_replica_partitions_is_not_fenced_before_session_expiry() {
    let mut harness = Harness::with(3, |it| it.register(4, 1));
    harness.fixture.topic("alone", &[&[4]]);
    harness.in_contact.insert(4);
    harness.run_until(1_000);
    harness.disconnect(4, Refused);
    assert_eq!(harness.early_fencings(), []);
    assert!(harness.probes_sent < 30);
}

#[test]
fn combined_mode_controller_does_not_fence_its_own_broker_before_session_expiry() {
    let mut harness = Harness::with(3, |it| it.config.local_broker = Some(BrokerId(1)));
    harness.disconnect(1, Refused);
    harness.disconnect(2, Refused);
    assert_eq!(harness.early_fencings(), [(2, ProbesRefused, 30)]);
}

#[test]
fn unresponsive_but_connected_broker_is_not_fenced_before_session_expiry_by_default() {
    let mut harness = Harness::with(3, |it| it.config.silence_timeout = None);
    harness.silence(1, Unanswered);
    assert_eq!(harness.early_fencings(), []);
}

#[test]
fn controller_pause_does_not_count_toward_broker_fencing_timeouts() {
    for (start, pause) in [(0, 400), (0, 12_000), (2_300, 8_900), (2_300, 600_000)] {
        let mut harness = Harness::new(4);
        harness.silence(1, Unanswered);
        harness.silence(2, Answered);
        harness.run_until(start);
        harness.check_at(at(start + pause));
        harness.run_until(pause + SESSION_MS);
        let stall = pause - MAX_CHECK_GAP.as_millis() as u64;
        let expected = [
            (1, Some(Unresponsive), stall + 2_750),
            (2, None, stall + SESSION_MS),
        ];
        assert_eq!(harness.fenced, expected);
    }
}

#[test]
fn controller_pause_does_not_count_toward_the_delay_before_an_unclean_election() {
    let mut harness = Harness::new(2);
    harness.detector.fenced_early(BrokerId(1), at(0));
    harness.check_at(at(12_000).after(MAX_CHECK_GAP));
    let deadline = harness.detector.early_fenced.next_deadline();
    assert_eq!(deadline, Some(at(12_000 + SESSION_MS)));
}

#[test]
fn overloaded_controller_still_fences_a_dead_broker() {
    let mut harness = Harness::new(1);
    harness.silence(1, Unanswered);
    (1..=100).for_each(|turn| harness.check_at(at(turn * 300)));
    assert_eq!(harness.fenced, [(1, None, 18_300)]);
}

#[test]
fn disconnected_broker_is_not_considered_stopped_until_it_is_fenced() {
    let mut harness = Harness::new(3);
    harness.disconnect(2, Answered);
    harness.fixture.fence(3, true);
    harness.detector.fenced_early(BrokerId(3), at(0));
    let brokers = harness.fixture.image.cluster().brokers();
    let states = brokers.map(|broker| harness.detector.incarnation(broker));
    assert!(states.eq([EarlierRun::Connected, EarlierRun::Unknown, EarlierRun::Gone]));
}

#[test]
fn broker_reregistration_waits_for_an_isr_member_that_paused_just_before_the_crash() {
    let mut harness = Harness::with(3, |it| {
        it.config.silence_timeout = None;
        it.fixture.topic("pair", &[&[1, 2]]);
    });
    harness.silence(2, Unanswered);
    harness.run_until(300);
    harness.disconnect(1, Refused);
    harness.run_until(600);
    // The new incarnation fetches metadata before it registers.
    (harness.detector).contact(ConnectionId(9), BrokerId(1), None, harness.now);
    let (image, detector) = (&harness.fixture.image, &harness.detector);
    let broker = image.cluster().broker(BrokerId(1)).unwrap();
    assert!(detector.defers_registration(image, broker, harness.now));
}

#[test]
fn broker_reregistration_is_deferred_while_another_isr_member_is_unresponsive() {
    // Broker 2 is paused, or has exited together with broker 1.
    for (is_closed, fences_early) in [(false, true), (true, true), (true, false)] {
        let mut harness = Harness::with(3, |it| {
            it.config.silence_timeout = None;
            it.config.probes = fences_early;
        });
        let defers = |it: &Harness| {
            let image = &it.fixture.image;
            let broker = image.cluster().broker(BrokerId(1)).unwrap();
            it.detector.defers_registration(image, broker, it.now)
        };
        assert!(!defers(&harness));
        match is_closed {
            true => harness.disconnect(2, Inconclusive),
            false => harness.silence(2, Unanswered),
        }
        harness.run_until(1_000);
        assert!(
            defers(&harness),
            "broker 1 must not register while broker 2 is silent (closed: {is_closed}, probes: \
             {fences_early})"
        );
        harness.in_contact.insert(2);
        harness.run_until(1_100);
        assert!(
            !defers(&harness),
            "broker 1 must register once broker 2 responds (closed: {is_closed}, probes: \
             {fences_early})"
        );
    }
}

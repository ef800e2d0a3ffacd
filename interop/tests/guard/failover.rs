//! One broker fails, and the guard shortens the outage.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::Duration;

use klamm_harness::is_full;

use crate::clients::{Client, Library};
use crate::cluster::address;
use crate::faults::Fault;
use crate::guards::{FENCE, PAUSE, RESET, TIMEOUT};
use crate::outcome::Outcome;
use crate::sandbox::run;
use crate::testbed::{JAVA, LIBRDKAFKA, Mode, Testbed};

/// Apache Kafka alone never recovers from a hung disk, so a fault ends after this time. It outlasts
/// every client's default request timeout.
pub(crate) const FAULT_LIMIT: Duration = Duration::from_secs(70);
const RUNS: usize = 5;
/// The limit of the longest send after a freeze or a hang.
const LIMIT_MS: i64 = TIMEOUT.as_millis() as i64 + 4_000;

/// The short form checks the effects of one fault, and the full form also compares times.
pub(crate) fn check(testbed: &mut Testbed, fault: Fault) {
    if !is_full() {
        return once(testbed, fault);
    }
    // Only the limit for an exit depends on the baseline.
    let baseline_runs = if fault == Fault::Kill { RUNS } else { 1 };
    let (mut guarded, mut unguarded) = (Vec::new(), Vec::new());
    for run in 0..RUNS {
        guarded.push(with_guard(testbed, fault));
        if run >= RUNS - baseline_runs {
            unguarded.push(without_guard(testbed, fault));
        }
    }
    println!("  {fault:?}: the longest times (ms), with and without a guard");
    for &client in guarded[0].longest.keys() {
        let (with, without) = (times(&guarded, client), times(&unguarded, client));
        println!("    {client}: {with:?}, {without:?}");
    }
    guarded.iter().for_each(|it| assert_handled(it, fault));
    for client in [JAVA, LIBRDKAFKA] {
        let limit = match fault {
            Fault::Kill => median(&unguarded, client) / 3,
            _ => LIMIT_MS,
        };
        assert!(
            median(&guarded, client) <= limit,
            "{client}: the median outage with guards exceeded {limit} ms"
        );
    }
}

pub(crate) fn once(testbed: &mut Testbed, fault: Fault) {
    assert_handled(&with_guard(testbed, fault), fault);
}

/// The clients reconnect faster than a frozen broker's listener can queue them.
pub(crate) fn many_clients(testbed: &mut Testbed, library: Library) {
    let topic = match library {
        Library::Java => "crowded-java",
        _ => "crowded",
    };
    // Each client also has a connection to a healthy broker. Without one, a Java client that is
    // short of CPU can fail to refresh its metadata.
    let assignment = [[3, 1, 2], [3, 2, 1], [1, 2, 3]].repeat(2);
    testbed.cluster.admin().create_topic(topic, &assignment);
    let client = Client::producer(library, topic);
    testbed.set_load(&[client; 200]);
    testbed.wait_for_clients();
    let before = listen_overflows();
    let outcome = with_guard(testbed, Fault::Sigstop);
    println!("    {} accept queue overflows", listen_overflows() - before);
    let unguarded = without_guard(testbed, Fault::Sigstop);
    assert_handled(&outcome, Fault::Sigstop);
    let limit = match library {
        // These producers spin while they retry, so the machine's CPU bounds their recovery.
        Library::Java => unguarded.longest[&client] / 2,
        _ => LIMIT_MS,
    };
    assert!(
        outcome.longest[&client] <= limit,
        "the longest outage with guards exceeded {limit} ms"
    );
}

fn with_guard(testbed: &mut Testbed, fault: Fault) -> Outcome {
    testbed.trial(Mode::Guarded, |testbed| {
        let mut idle = TcpStream::connect(address(testbed.victim)).unwrap();
        idle.set_nonblocking(true).unwrap();
        testbed.inject(fault, &[testbed.victim]);
        let lagging = testbed.wait_for_failover(FAULT_LIMIT);
        let recovered = lagging.iter().all(|client| client.is_consumer);
        assert!(recovered, "{:#?}", testbed.guards.take_log());
        let is_open = idle.read(&mut [0]);
        let is_open = is_open.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        assert!(!is_open, "an idle connection is still open");
        if is_hang(fault) {
            assert!(
                testbed.cluster.is_stopped(testbed.victim),
                "the hung broker should be paused"
            );
        }
    })
}

fn without_guard(testbed: &mut Testbed, fault: Fault) -> Outcome {
    testbed.trial(Mode::Unguarded, |testbed| {
        testbed.inject(fault, &[testbed.victim]);
        testbed.wait_for_failover(FAULT_LIMIT);
    })
}

pub(crate) fn assert_handled(outcome: &Outcome, fault: Fault) {
    let mut actions = outcome.actions();
    actions.dedup();
    match fault {
        Fault::Kill => assert_eq!(actions, [FENCE]),
        _ if is_hang(fault) => assert_eq!(actions, [PAUSE, RESET, FENCE]),
        _ => assert_eq!(actions, [RESET, FENCE]),
    }
    outcome.assert_records_are_safe();
    assert_eq!(outcome.unclean_elections, 0);
    let is_older = outcome.lost_with_acks_1.iter().all(|sent| *sent <= 0);
    assert!(is_older, "acks=1 writes during the fault were lost");
}

fn listen_overflows() -> u64 {
    let counter = run("nstat --ignore --zeros --noupdate TcpExtListenOverflows");
    counter.split_whitespace().nth(2).unwrap().parse().unwrap()
}

fn is_hang(fault: Fault) -> bool {
    matches!(fault, Fault::FrozenFileSystem | Fault::HungDevice)
}

/// A client's longest time in each trial, in ascending order.
fn times(outcomes: &[Outcome], client: Client) -> Vec<i64> {
    let mut times = Vec::from_iter(outcomes.iter().map(|it| it.longest[&client]));
    times.sort_unstable();
    times
}

fn median(outcomes: &[Outcome], client: Client) -> i64 {
    times(outcomes, client)[outcomes.len() / 2]
}

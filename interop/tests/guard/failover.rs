//! One broker fails, and the guard shortens the outage.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::Duration;

use klamm_harness::is_full;

use crate::cluster::{DEADLINE, address};
use crate::faults::Fault;
use crate::guards::{FENCE, PAUSE, RESET};
use crate::outcome::Outcome;
use crate::testbed::{Mode, Testbed};

/// Without a guard, default Java producers need this long after a freeze.
const FAULT_LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn once(testbed: &mut Testbed, fault: Fault) {
    assert_handled(&with_guard(testbed, fault), fault);
}

fn with_guard(testbed: &mut Testbed, fault: Fault) -> Outcome {
    testbed.trial(Mode::Guarded, |testbed| {
        let mut idle = TcpStream::connect(address(testbed.victim)).unwrap();
        idle.set_nonblocking(true).unwrap();
        testbed.inject(fault, &[testbed.victim]);
        let lagging = testbed.wait_for_failover(if is_full() { FAULT_LIMIT } else { DEADLINE });
        let recovered = lagging.iter().all(|client| client.is_consumer);
        assert!(recovered, "{:#?}", testbed.guards.take_log());
        let is_open = idle.read(&mut [0]);
        let is_open = is_open.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        assert!(!is_open, "an idle connection is still open");
        if is_hang(fault) {
            assert!(testbed.cluster.is_stopped(testbed.victim), "not paused");
        }
    })
}

fn assert_handled(outcome: &Outcome, fault: Fault) {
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

fn is_hang(fault: Fault) -> bool {
    matches!(fault, Fault::FrozenFileSystem | Fault::HungDevice)
}

//! Which broker failures are detected before the session expires. The tests assert the evidence, and
//! only print the time.

use std::time::{Duration, Instant};

use klamm_harness::{Cluster, Wire, full_metadata_request, is_full};

use crate::healthy::{assert_no_fencing, restart_controllers};
use crate::{CONTROLLERS, Logs, hung, wait_for_full_isrs};

const VICTIM: u32 = 1;

fn assert_detected(cluster: &Cluster, evidence: &str, fail: impl FnOnce(), repair: impl FnOnce()) {
    wait_for_full_isrs(cluster);
    let mut survivor = Wire::connect(&cluster.broker(2));
    let mut metadata = || survivor.call(12, &full_metadata_request());
    // After the previous failure, the victim's own metadata can be stale and show full ISRs. A
    // broker that is in no ISR is not fenced early.
    cluster.wait("the survivor to list the victim in an ISR", || {
        let mut partitions = metadata().topics.into_iter().flat_map(|it| it.partitions);
        partitions.any(|it| it.isr_nodes.len() > 1 && it.isr_nodes.contains(&(VICTIM as i32)))
    });
    let logs = Logs::from_now(cluster);
    let start = Instant::now();
    fail();
    let line = format!("broker={VICTIM} {evidence}");
    let mut detected_after = None;
    let check = || {
        let is_fenced = metadata()
            .brokers
            .iter()
            .all(|it| it.node_id != VICTIM as i32);
        detected_after =
            detected_after.or_else(|| (logs.count(&line) > 0).then(|| start.elapsed()));
        // The controller logs asynchronously, so the line may appear after the fencing.
        let state = format!("fenced: {is_fenced}; logged after {detected_after:?}");
        detected_after.filter(|_| is_fenced).ok_or(state)
    };
    let detected_after = klamm_testkit::Poll::default()
        .until_blocking(&line, check)
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.tails()));
    println!(
        "{evidence} after {detected_after:.2?}, in Metadata after {:.2?}",
        start.elapsed()
    );
    repair();
    logs.wait_for_validation(VICTIM);
}

/// By default, a broker gets its whole session, although it blocks writes meanwhile.
pub(crate) fn paused_broker(cluster: &mut Cluster) {
    hung::balance(cluster);
    assert_no_fencing(cluster, "a pause", || {
        cluster.pause(VICTIM);
        std::thread::sleep(Duration::from_secs(4));
        cluster.resume(VICTIM);
    });
}

pub(crate) fn frozen_broker_with_silence_timeout(cluster: &mut Cluster) {
    let configure = |millis| {
        for id in CONTROLLERS {
            cluster.set_property(id, "klamm.broker.silence.timeout.ms", millis);
        }
        restart_controllers(cluster);
    };
    configure("2250");
    assert_detected(
        cluster,
        "evidence=Unresponsive",
        || cluster.pause(VICTIM),
        || cluster.resume(VICTIM),
    );
    configure("0");
}

/// Kills a broker, and in the long form also together with the active controller.
pub(crate) fn killed_broker(cluster: &mut Cluster) {
    let kill = |ids: &[u32], evidence| {
        assert_detected(
            cluster,
            evidence,
            || ids.iter().for_each(|id| cluster.kill(*id)),
            || ids.iter().for_each(|id| cluster.restart(*id)),
        );
    };
    kill(&[VICTIM], "evidence=ProbesRefused");
    if is_full() {
        // The broker's proxy accepts the new controller's probes and closes them, as a live broker
        // at its connection limit would.
        let both = [cluster.active_controller(), VICTIM];
        kill(&both, r#"why="session-timed-out""#);
    }
}

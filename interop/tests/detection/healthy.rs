//! Disturbances that must not cause a healthy broker to be fenced.

use std::thread::sleep;
use std::time::Duration;

use klamm_harness::{Cluster, is_full};

use crate::{BROKERS, CONTROLLERS, Logs, firewall, wait_for_full_isrs};

pub(crate) fn assert_no_fencing(cluster: &Cluster, what: &str, disturb: impl FnOnce()) {
    wait_for_full_isrs(cluster);
    let logs = Logs::from_now(cluster);
    disturb();
    // The long form outlasts a session, and the short form a heartbeat interval.
    sleep(Duration::from_secs(if is_full() { 10 } else { 2 }));
    cluster.wait_for_observers(&BROKERS);
    assert_eq!(
        logs.count("fencing broker"),
        0,
        "{what}\n{}",
        cluster.tails()
    );
}

/// Takes down the proxies between these brokers and all controllers, for several durations.
fn restart_proxies(cluster: &Cluster, brokers: &[u32]) {
    let outages: &[u64] = if is_full() {
        &[100, 300, 1_000, 3_000, 5_000]
    } else {
        &[500]
    };
    let proxies = || {
        brokers
            .iter()
            .flat_map(|from| CONTROLLERS.map(|to| cluster.link(*from, to)))
    };
    for &millis in outages {
        assert_no_fencing(cluster, &format!("{brokers:?} for {millis} ms"), || {
            proxies().for_each(|proxy| proxy.close());
            sleep(Duration::from_millis(millis));
            proxies().for_each(|proxy| proxy.open());
        });
    }
}

pub(crate) fn proxy_restarts(cluster: &mut Cluster) {
    restart_proxies(cluster, &[1]);
    restart_proxies(cluster, &BROKERS);
}

/// Pauses the whole quorum, and in the long form also the active controller alone.
pub(crate) fn controller_pause(cluster: &mut Cluster) {
    let pause = |ids: &[u32]| {
        assert_no_fencing(cluster, &format!("pause of {ids:?}"), || {
            ids.iter().for_each(|id| cluster.pause(*id));
            sleep(Duration::from_secs(if is_full() { 12 } else { 3 }));
            ids.iter().for_each(|id| cluster.resume(*id));
        });
    };
    pause(&CONTROLLERS);
    if is_full() {
        pause(&[cluster.active_controller()]);
    }
}

pub(crate) fn rolling_restart(cluster: &mut Cluster) {
    for _ in 0..if is_full() { 3 } else { 1 } {
        assert_no_fencing(cluster, "rolling restart", || restart_controllers(cluster));
    }
}

pub(crate) fn restart_controllers(cluster: &Cluster) {
    for id in CONTROLLERS {
        cluster.stop(id);
        let logs = Logs::from_now(cluster);
        cluster.restart(id);
        cluster.wait("the controller to rejoin", || {
            let line = |id| format!("broker responds to probes broker={id}");
            BROKERS.iter().all(|id| logs.count(&line(id)) > 0)
        });
    }
}

/// A disconnected broker whose probes are rejected looks exactly like a crashed one, except that
/// its listeners were never validated.
pub(crate) fn firewall(cluster: &mut Cluster) {
    const BROKER: u32 = 3;
    cluster.stop(BROKER);
    firewall::install(cluster, BROKER);
    let logs = Logs::from_now(cluster);
    cluster.restart(BROKER);
    cluster.wait("rejected probes", || firewall::rejections() >= 12);
    restart_proxies(cluster, &[BROKER]);
    assert_eq!(
        logs.count(&format!("broker responds to probes broker={BROKER}")),
        0
    );
}

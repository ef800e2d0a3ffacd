//! Brokers that lose their clients, their controller or a disk, or that freeze.

use std::fs;

use klamm_harness::Wire;
use klamm_harness::java::json;

use crate::site::{CLIENTS, CONTROLLER, ORDERS, Site};

pub(crate) fn client_connections_are_closed(site: &Site) {
    site.link(CLIENTS, 1).close();
    assert_eq!(site.clients.unwritable(), [0, 3]);
    let mut steps = site.diagnose(&["broker_unreachable 1"]);
    steps.drain("If broker 1 is unreachable for applications too", 1);
    site.assert_serving();
    steps.take("the advertised.listeners of broker 1, or the DNS record, firewall, proxy");
    site.link(CLIENTS, 1).open();
    site.assert_healthy();
}

pub(crate) fn connection_limit_is_reached(site: &Site) {
    let set_limit = |limit: i32| {
        let configs = json!({ format!("listener.name.broker_{CLIENTS}.max.connections"): limit });
        site.admin("configure", json!({ "broker": 1, "configs": configs }));
    };
    let _only_client = Wire::connect(&site.clients.addresses[0]);
    set_limit(1);
    site.wait("the limit", || site.clients.unwritable() == [0, 3]);
    let mut steps = site.diagnose(&["broker_hung 1"]);
    steps.take("the listener of broker 1 has reached max.connections");
    steps.drain("If broker 1 is unreachable for applications too", 1);
    site.assert_serving();
    set_limit(i32::MAX);
}

pub(crate) fn controller_is_unreachable(site: &Site) {
    site.link(1, CONTROLLER).close();
    kill_fenced_broker(site, 1);
    site.link(1, CONTROLLER).open();
    site.restart(1);
    site.assert_healthy();
}

pub(crate) fn process_is_frozen(site: &Site) {
    site.pause(3);
    assert!(site.clients.unwritable().contains(&2));
    kill_fenced_broker(site, 3);

    site.diagnose(&["broker_down 3"]).take("Start broker 3");
    site.restart(3);
    site.assert_healthy();
}

fn kill_fenced_broker(site: &Site, id: u32) {
    site.wait_for_state(id, "down");
    let mut steps = site.diagnose(&[&format!("broker_down {id}")]);

    // A start does nothing, because the process is running.
    steps.take(&format!("Start broker {id}"));
    steps.take("loses acks=1 writes. Kill it with SIGKILL");

    // JSON also has the guide's step.
    let advice = site.check("")["causes"].to_string();
    let repair = "klamm guard has not paused it, repair its host";
    assert!(advice.contains(repair), "{advice}");
    site.kill(id);
    site.assert_serving();
}

pub(crate) fn log_directory_fails(site: &Site) {
    let (dir, removed) = (&site.data_dirs(3)[1], site.dir().join("removed"));
    fs::rename(dir, &removed).unwrap();
    site.wait_for_topic(ORDERS, "offline replicas", |all| {
        all.iter().any(|it| it.isr.len() < 3)
    });
    let mut steps = site.diagnose(&["log_dir_failed 3"]);
    steps.drain("Move leadership off broker 3", 3);
    steps.run("stop broker 3 gracefully", "check --stop 3");
    site.stop(3);
    site.assert_serving();
    steps.take("Repair the failed disk of broker 3");
    fs::rename(removed, dir).unwrap();
    site.restart(3);
    site.assert_healthy();
}

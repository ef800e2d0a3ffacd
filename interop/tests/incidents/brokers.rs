//! Brokers that lose their clients, their controller or a disk.

use std::fs;

use klamm_harness::Wire;
use klamm_harness::java::json;

use crate::site::{CLIENTS, CONTROLLER, ORDERS, Site};

pub(crate) fn client_connections_are_closed(site: &Site) {
    site.link(CLIENTS, 1).close();
    assert_eq!(site.clients.unwritable(), [0, 3]);
    let report = site.check("");
    assert_eq!(report["verdict"], "unverified", "{report}");
    site.follow(&report["unverified_advice"], "drain 1");
    site.assert_serving();
}

pub(crate) fn connection_limit_is_reached(site: &Site) {
    let set_limit = |limit: i32| {
        let configs = json!({ format!("listener.name.broker_{CLIENTS}.max.connections"): limit });
        site.admin("configure", json!({ "broker": 1, "configs": configs }));
    };
    let _only_client = Wire::connect(&site.clients.addresses[0]);
    set_limit(1);
    site.wait("the limit", || site.clients.unwritable() == [0, 3]);
    let cause = site.diagnose("broker_hung", 1, "max.connections");
    site.follow(&cause, "drain 1");
    site.assert_serving();
    set_limit(i32::MAX);
}

pub(crate) fn controller_is_unreachable(site: &Site) {
    site.link(1, CONTROLLER).close();
    site.wait("the fencing", || {
        site.check("")["brokers"][0]["state"] == "down"
    });
    site.diagnose("broker_down", 1, "kill it with SIGKILL");
    site.kill(1);
    site.assert_serving();
    site.link(1, CONTROLLER).open();
    site.restart(1);
    site.assert_healthy();
}

pub(crate) fn log_directory_fails(site: &Site) {
    let (dir, removed) = (&site.data_dirs(3)[1], site.dir().join("removed"));
    fs::rename(dir, &removed).unwrap();
    site.wait_for_topic(ORDERS, "offline replicas", |all| {
        all.iter().any(|it| it.isr.len() < 3)
    });
    let cause = site.diagnose("log_dir_failed", 3, "stop it, and repair the disk");
    site.follow(&cause, "drain 3");
    site.follow(&cause, "check --stop 3");
    site.stop(3);
    site.assert_serving();
    fs::rename(removed, dir).unwrap();
    site.restart(3);
    site.assert_healthy();
}

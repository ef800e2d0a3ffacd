//! Certificates and ACLs that lock out clients or brokers.

use std::fs;

use klamm_harness::java::json;

use crate::clients::PARTITIONS;
use crate::site::{LISTS, ORDERS, Site};

/// Only broker 3 loads the expired certificate.
pub(crate) fn certificate_has_expired(site: &Site) {
    let [_, (key, key_store), _, trust_store @ ..] = site.stores.properties();
    let mut properties = "security.protocol=SSL\n".to_owned();
    properties.extend(trust_store.map(|(key, value)| format!("{key}={value}\n")));
    let config = site.dir().join("tls.properties");
    fs::write(&config, properties).unwrap();
    let flags = format!(
        "--bootstrap-server {} --command-config {}",
        site.tls(1),
        config.display()
    );
    site.wait("a TLS client", || reaches_every_leader(site, &flags));

    site.stores.expire();
    let configs = json!({ format!("listener.name.tls.{key}"): key_store });
    site.admin("configure", json!({ "broker": 3, "configs": configs }));
    site.wait("a failing TLS client", || {
        !reaches_every_leader(site, &flags)
    });

    let mut steps = site.diagnose_with(&flags, &["broker_tls_failed 3"]);
    steps.assert_reported("expired");
    steps.take("Correct the certificate or TLS settings of broker 3");
    site.stores.reissue(20);
    steps.run("restart broker 3 gracefully", "check --stop 3");
    site.stop(3);
    site.restart(3);

    site.assert_healthy();
    site.elect(ORDERS, &LISTS);
    site.wait("a TLS client", || reaches_every_leader(site, &flags));
    let report = site.check(&format!("--strict --wait 3m --settle 0s {flags}"));
    assert_eq!(report["ok"], true, "{report}");
}

/// Whether a new Java client receives the offset of every partition of [`ORDERS`].
fn reaches_every_leader(site: &Site, flags: &str) -> bool {
    let args: Vec<_> = flags.split(' ').chain(["--topic", ORDERS]).collect();
    let (_, output) = site.offline_tool("GetOffsetShell", &args);
    PARTITIONS
        .iter()
        .all(|index| output.contains(&format!("{ORDERS}:{index}:")))
}

/// The first ACL of the cluster ends `allow.everyone.if.no.acl.found` for the brokers' user.
pub(crate) fn first_acl_stops_replication(site: &Site) {
    let allow = |operation: &str| {
        site.admin("acls", json!({ "permissions": { operation: "allow" } }));
    };
    allow("describe");

    site.clients.writing(|| {
        site.wait_for_topic(ORDERS, "ISRs of one", |all| {
            all.iter().all(|partition| partition.isr.len() == 1)
        });
        assert_eq!(site.clients.unwritable(), PARTITIONS);

        let mut steps = site.diagnose(&[
            "replication_stalled 1 from 2",
            "replication_stalled 1 from 3",
            "replication_stalled 2 from 1",
            "replication_stalled 2 from 3",
            "replication_stalled 3 from 1",
            "replication_stalled 3 from 2",
        ]);
        steps.take("Search one follower's log for ReplicaFetcher errors");
        steps.assert_reported("the brokers' ACL for CLUSTER_ACTION");
        assert!(site.log_contains("AuthorizationException").is_some());
    });
    allow("cluster_action");
    site.assert_healthy();
}

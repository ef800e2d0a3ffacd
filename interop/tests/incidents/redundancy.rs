//! Partitions that cannot do without one broker.

use klamm_harness::java::json;

use crate::clients::{PARTITIONS, plain};
use crate::site::{LISTS, OFFSETS, ORDERS, Site};

pub(crate) fn min_isr_needs_every_replica(site: &Site) {
    set_min_isr(site, ORDERS, 3);
    site.stop(3);
    site.wait_for_state(3, "down");
    assert_eq!(site.clients.unwritable(), PARTITIONS);

    let mut steps = site.diagnose(&["broker_down 3"]);
    steps.assert_reported("orders 6 of 6 acks=all writes fail");
    for value in [2, 3] {
        let change = format!("--topic orders --add-config min.insync.replicas={value}");
        steps.assert_reported(&change);
    }
    steps.take("Start broker 3");
    site.restart(3);
    site.assert_healthy();

    // The risk's step prevents the next outage.
    site.expect_risk(
        "min_isr_too_high",
        "lower min.insync.replicas to 2 for orders",
    );
    set_min_isr(site, ORDERS, 2);
    site.wait_for_end_of_risk("min_isr_too_high");
    assert_eq!(site.check("--stop 3")["verdict"], "safe");
}

pub(crate) fn only_offsets_replica_dies(site: &Site) {
    // Below the min ISR, Kafka would keep the removed replicas in the ELR, which blocks the election
    // of the last known leader. A topic that was created with one replica has no such ELR.
    set_min_isr(site, OFFSETS, 1);
    site.reorder(OFFSETS, &[&[3]]);
    site.assert_serving();
    site.expect_risk("unreplicated_internal_topic", "add replicas");

    site.kill(3);
    site.wait_for_state(3, "down");
    site.wait("the other coordinators", || {
        site.clients.stopped_groups() == ["c"]
    });

    let mut steps = site.diagnose(&["broker_down 3"]);
    steps.assert_reported("__consumer_offsets 1 of 3 groups cannot join or commit");
    steps.take("Start broker 3.");
    site.restart(3);
    site.assert_healthy();
    site.reorder(OFFSETS, &LISTS[..1]);
    set_min_isr(site, OFFSETS, 2);
}

/// The target has been stopped for a repair that will take long.
pub(crate) fn reassignment_target_is_dead(site: &Site) {
    let topic = "moved";
    site.create_topic(topic, &[&[1, 2]], &[]);
    site.stop(3);
    site.admin(
        "reassign",
        json!({ "topic": topic, "partition": 0, "replicas": [1, 3] }),
    );
    site.wait_for_topic(topic, "the new replica", |all| all[0].replicas.len() == 3);
    site.wait_for_state(3, "down");

    let mut steps = site.diagnose(&["broker_down 3", "reassignment"]);
    steps.skip("Start broker 3, unless it is stopped for an ongoing repair");
    steps.skip("If its old process still runs");
    steps.skip("If broker 3 is lost for good");
    steps.run("See what the reassignments wait for", "reassignments");
    steps.confirm(
        "If broker 3 cannot be brought back",
        "reassignments --cancel --stuck",
    );

    site.wait_for_topic(topic, "the original replicas", |all| {
        all[0].replicas == [1, 2]
    });
    site.clients.append(topic, &plain(b"x"));
    let report = site.check(&format!("--topic {topic}"));
    assert_eq!(report["ok"], true, "{report}");
    site.delete_topic(topic);
}

fn set_min_isr(site: &Site, topic: &str, value: u32) {
    let configs = json!({ "min.insync.replicas": value });
    site.admin("configure", json!({ "topic": topic, "configs": configs }));
}

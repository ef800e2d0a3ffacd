//! Apache Kafka's controller and klamm's take over each other's directory, under running brokers.

use klamm_harness::java::json;
use klamm_harness::{Cluster, Partition, Program};

use crate::tools::tool;
use crate::{CONTROLLER, Context, gauges};

const MANY: i32 = 1_000;

/// Switches to the other implementation and back, with 1,000 partitions and ACLs. Each sees its
/// predecessor's changes, and modifies them. Their metrics must agree.
pub(crate) fn in_both_directions(context: &mut Context) {
    let klamm = Program::Klamm(klamm_harness::binary().to_owned());
    let other = match context.program {
        Program::Apache => klamm,
        Program::Klamm(_) => Program::Apache,
    };
    let many = context.topic("many");
    let mut gone = context.topic("takeover");
    let topic = |name: &str, partitions| json!({ "topic": name, "partitions": partitions, "replication": 3 });
    let cluster = context.healthy_cluster();
    cluster.admin("create_topic", topic(&many, MANY));
    cluster.admin("create_topic", topic(&gone, 3));
    cluster.wait_for_topic(&many, "leaders and full ISRs", |partitions| {
        let is_healthy = |p: &Partition| p.leader >= 0 && p.isr.len() == 3;
        partitions.len() == MANY as usize && partitions.iter().all(is_healthy)
    });
    assert_spread(&cluster.partitions(&many));
    let mut kept = vec![(many, MANY as usize)];
    let mut users = vec![allow(cluster, "of-the-first")];
    let mut metrics = Vec::new();
    for (turn, program) in [other, context.program.clone()].into_iter().enumerate() {
        let next = context.topic("takeover");
        let cluster = &context.cluster;
        metrics.push(gauges::check_controller(cluster));
        cluster.stop(CONTROLLER);
        cluster.restart_as(CONTROLLER, program.clone());
        assert_eq!(cluster.active_controller(), CONTROLLER);
        cluster.wait_for_brokers(&[1, 2, 3]);
        for (name, count) in &kept {
            cluster.wait_for_topic(name, "its previous state", |partitions| {
                partitions.len() == *count && partitions.iter().all(|p| p.isr.len() == 3)
            });
        }
        // A broker may have missed the last one before the controller stopped.
        cluster.wait("the ACLs of all previous controllers", || {
            let listed = tool(cluster, "AclCommand", &["--list"]);
            let mut known = users.iter().map(|user| format!("User:{user},"));
            known.all(|user| listed.contains(&user))
        });
        users.push(allow(cluster, &format!("of-turn-{turn}")));
        cluster.admin("delete_topics", json!({ "topics": [gone] }));
        cluster.wait("the topic to be deleted", || {
            cluster.partitions_now(&gone).is_empty()
        });
        cluster.admin("create_topic", topic(&next, 3));
        gone = next.clone();
        let more = context.topic("takeover");
        context.cluster.admin("create_topic", topic(&more, 3));
        kept.push((more, 3));
        if program == Program::Apache {
            continue;
        }
        // The new controller must handle a broker failure.
        let cluster = &context.cluster;
        cluster.kill(3);
        for (name, count) in &kept {
            cluster.wait_for_topic(name, "two in-sync replicas", |partitions| {
                let without = |p: &Partition| p.isr.len() == 2 && p.leader >= 0 && p.leader != 3;
                partitions.len() == *count && partitions.iter().all(without)
            });
        }
        cluster.restart(3);
        let names: Vec<&str> = kept.iter().map(|(name, _)| name.as_str()).collect();
        context.in_sync(&names);
    }
    match context.program {
        Program::Klamm(_) => gauges::assert_compatible(&metrics[0], &metrics[1]),
        Program::Apache => gauges::assert_compatible(&metrics[1], &metrics[0]),
    }
    let names: Vec<&String> = kept.iter().map(|(name, _)| name).chain([&gone]).collect();
    context
        .cluster
        .admin("delete_topics", json!({ "topics": names }));
    for user in users {
        let principal = format!("User:{user}");
        let acl = [
            "--force",
            "--allow-principal",
            &principal,
            "--operation",
            "Read",
        ];
        let of = [
            "--remove",
            "--topic",
            "takeover-",
            "--resource-pattern-type",
            "prefixed",
        ];
        tool(&context.cluster, "AclCommand", &[&of[..], &acl].concat());
    }
}

/// Adds an ACL.
fn allow(cluster: &Cluster, user: &str) -> String {
    let principal = format!("User:{user}");
    let acl = ["--allow-principal", &principal, "--operation", "Read"];
    let of = [
        "--add",
        "--topic",
        "takeover-",
        "--resource-pattern-type",
        "prefixed",
    ];
    tool(cluster, "AclCommand", &[&of[..], &acl].concat());
    user.to_owned()
}

/// Every broker leads its share, and no two replicas of a partition are on one broker.
fn assert_spread(partitions: &[Partition]) {
    for id in [1, 2, 3] {
        let led = partitions.iter().filter(|p| p.replicas[0] == id).count();
        assert!(
            (333..=334).contains(&led),
            "broker {id} should be the preferred leader of a third of the partitions, not {led}"
        );
        assert!(partitions.iter().all(|p| p.replicas.contains(&id)));
    }
}

//! Controlled shutdown, addition and removal of brokers.

use klamm_harness::MetadataRecord;
use klamm_harness::java::json;

use crate::Context;
use crate::tools::tool;

/// A controlled shutdown moves leadership first, so no partition becomes leaderless.
pub(crate) fn controlled_shutdown(context: &mut Context) {
    const LEAVING: i32 = 2;
    let name = context.topic("shutdown");
    let cluster = context.healthy_cluster();
    cluster.create_topic(&name, &[&[2, 3, 1], &[2, 1, 3], &[1, 2, 3]], &[]);
    let id = cluster.topic_id(&name);
    let topic = json!({ "topic": name });
    cluster.admin("produce_start", topic.clone());
    let count = || {
        cluster
            .admin("produce_count", topic.clone())
            .as_u64()
            .unwrap()
    };
    cluster.wait("records", || count() > 100);
    let from = cluster.metadata_end();
    cluster.stop(LEAVING as u32);
    let mut records = Vec::new();
    cluster.wait("the broker to be fenced", || {
        records = cluster.metadata_since(from);
        records.iter().any(|record| record.fences(LEAVING))
    });
    let at = |found: &dyn Fn(&MetadataRecord) -> bool| records.iter().position(found);
    let shutting_down =
        at(&|record| record.changes_broker(LEAVING) && record.data["inControlledShutdown"] == 1);
    let fenced = at(&|record| record.fences(LEAVING));
    let (shutting_down, fenced) = (shutting_down.unwrap(), fenced.unwrap());
    assert!(shutting_down < fenced, "{records:?}");
    let leaders = |records: &[MetadataRecord]| -> Vec<i64> {
        records
            .iter()
            .filter_map(|record| record.new_leader(&id))
            .collect()
    };
    let moved = leaders(&records[shutting_down..fenced]);
    assert_eq!(moved.len(), 2, "{records:?}");
    let elsewhere = |leader: &i64| [1, 3].contains(leader);
    assert!(moved.iter().all(elsewhere), "{records:?}");
    assert_eq!(leaders(&records[fenced..]), [0; 0], "{records:?}");
    let before = count();
    cluster.wait("records while the broker is down", || {
        count() > before + 100
    });
    cluster.restart(LEAVING as u32);
    context.in_sync(&[&name]);
    context.assert_nothing_lost(&name);
}

/// A new broker receives replicas and leadership. Then it is drained, stopped and unregistered.
pub(crate) fn fourth_broker(context: &mut Context) {
    const NEW: i32 = 4;
    let names = [0; 2].map(|_| context.topic("fourth"));
    let [old, new] = &names;
    let cluster = context.healthy_cluster();
    cluster.create_topic(old, &[&[1, 2, 3]], &[]);
    cluster.admin("produce_start", json!({ "topic": old }));
    cluster.join(NEW as u32);
    cluster.wait_for_brokers(&[1, 2, 3, 4]);
    cluster.create_topic(new, &[&[4, 1, 2], &[1, 4, 3]], &[]);
    let elect = [
        "--election-type",
        "preferred",
        "--topic",
        old,
        "--partition",
        "0",
    ];
    for replicas in [[NEW, 2, 3], [1, 2, 3]] {
        let to = json!({ "topic": old, "partition": 0, "replicas": replicas });
        cluster.admin("reassign", to);
        cluster.wait_for_topic(old, "its new replicas", |partitions| {
            partitions[0].replicas == replicas && partitions[0].isr.len() == 3
        });
        // A removed replica loses leadership, and an added one may gain it.
        if cluster.partitions(old)[0].leader != replicas[0] {
            tool(cluster, "LeaderElectionCommand", &elect);
        }
        cluster.wait_for_topic(old, "its preferred leader", |p| p[0].is_preferred());
    }
    cluster.admin("delete_topics", json!({ "topics": [new] }));
    cluster.stop(NEW as u32);
    let servers = cluster.bootstrap();
    let unregister = ["unregister", "--bootstrap-server", &servers, "--id", "4"];
    let (status, output) = cluster.offline_tool("ClusterTool", &unregister);
    assert_eq!(status, 0, "{output}");
    context.healthy_cluster();
    context.assert_nothing_lost(old);
}

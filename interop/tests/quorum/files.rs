//! The controller's metadata log and snapshots, read while they are written.

use klamm_harness::java::json;

use crate::Context;
use crate::klamm::klamm;

/// The file name prefix of the snapshot written by formatting.
const OF_FORMAT: &str = "00000000000000000000-";

/// Apache Kafka's tool and `klamm explain` read all of it, and see the topics.
pub(crate) fn read_by_tools(context: &mut Context) {
    let name = context.topic("files");
    let cluster = context.healthy_cluster();
    cluster.create_topic(&name, &[&[1, 2, 3]], &[]);
    let segments = cluster.metadata_files("log");
    let output = cluster.dump_metadata(&segments);
    for what in ["REGISTER_BROKER_RECORD", "PARTITION_RECORD", &name] {
        assert!(output.contains(what), "no {what} in the dump");
    }
    assert_valid_dump(&output);
    let last = segments.last().unwrap().display().to_string();
    let explained = klamm(&["explain", "--file", &last]);
    assert!(explained.contains(&name), "{explained}");
}

/// The same tools read the snapshots, which are written after enough new records.
pub(crate) fn snapshots(context: &mut Context) {
    let name = context.topic("files");
    let cluster = context.healthy_cluster();
    cluster.admin("quotas_start", json!({}));
    // A snapshot that contains the topic then also contains a quota.
    cluster.wait("a quota", || {
        cluster.admin("quotas_count", json!({})).as_u64() > Some(0)
    });
    cluster.create_topic(&name, &[&[1, 2, 3]], &[]);
    let mut latest = None;
    cluster.wait("a snapshot with the topic", || {
        latest = cluster.metadata_files("checkpoint").pop();
        let Some(latest) = &latest else {
            return false;
        };
        let file = latest.file_name().unwrap().to_str().unwrap();
        !file.starts_with(OF_FORMAT)
            && cluster
                .dump_metadata(std::slice::from_ref(latest))
                .contains(&name)
    });
    cluster.admin("quotas_stop", json!({}));
    let latest = latest.unwrap();
    let output = cluster.dump_metadata(std::slice::from_ref(&latest));
    for what in [
        "SnapshotHeader",
        "FEATURE_LEVEL_RECORD",
        "REGISTER_BROKER_RECORD",
        "PARTITION_RECORD",
        "CLIENT_QUOTA_RECORD",
        "SnapshotFooter",
        &name,
    ] {
        assert!(output.contains(what), "no {what} in the dump");
    }
    assert_valid_dump(&output);
    let explained = klamm(&["explain", "--file", &latest.display().to_string()]);
    assert!(explained.contains(&name), "{explained}");
}

fn assert_valid_dump(dumped: &str) {
    for wrong in ["Found", "isvalid: false", "Failed", "Error"] {
        assert!(
            !dumped.contains(wrong),
            "the dump should not contain '{wrong}': {dumped}"
        );
    }
}

//! A leader that fails to apply its election.

use std::fs;

use klamm_harness::Cluster;

use crate::{check, start_producer, stop_producer};

/// The leader finds the directory of an earlier topic with the same name.
pub(crate) fn leftover_directory(cluster: &mut Cluster) {
    let dir = cluster.data_dir(1).join("reused-0");
    fs::create_dir(&dir).unwrap();
    let metadata = format!("version: 0\ntopic_id: {}", cluster.id());
    fs::write(dir.join("partition.metadata"), metadata).unwrap();
    cluster.create_topic("reused", &[&[1, 2, 3]], &[]);
    for args in [&[][..], &["--stop", "2"]] {
        let report = check(cluster, args);
        assert_eq!(report["causes"][0]["cause"], "not_serving", "{report}");
    }

    let report = check(cluster, &["--stop", "1"]);
    assert_eq!(report["verdict"], "safe", "{report}");
    cluster.stop(1);
    cluster.restart(1);
    start_producer(cluster, "reused", 10, 1_000);
    let report = check(cluster, &["--wait", "2m", "--settle", "0s"]);
    assert_eq!(report["verdict"], "safe", "{report}");
    stop_producer(cluster, "reused");
}

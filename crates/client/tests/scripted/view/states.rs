//! The manual's table of broker states. The controller's tests read its last column.

use super::evidence::End::{CatchingUp, Crawling, Level, Stuck};
use super::evidence::{ALL, End, FOLLOWER_THROTTLE, replicating, set_throttle};
use super::*;

const PAGE: &str = include_str!("../../../../../docs/nodes/failure-detection.md");

/// Each broker leads one partition. `ends` are broker 3's replicas of the other two.
fn following(ends: [End; 2]) -> Cluster {
    let [first, second] = ends.map(|end| [Level, Level, end]);
    replicating(&[(1, ALL, first), (2, ALL, second), (3, ALL, [Level; 3])])
}

/// Creates a cluster whose broker 3 is as a row of the table describes it.
fn cluster(case: &str) -> Cluster {
    let cluster = match case {
        "completes no write" => return following([Stuck; 2]),
        "copies more slowly than producers write" => return following([Crawling; 2]),
        "copies only some partitions" => return following([Stuck, CatchingUp]),
        "serves no follower" => return replicating(&[(3, ALL, [Stuck, Stuck, Level])]),
        "waits for a replication throttle" => following([Stuck; 2]),
        "is fenced while it loads its logs" => replicating(&[(1, &[1, 2], [Level; 3])]),
        _ => following([Level; 2]),
    };
    match case {
        "waits for a replication throttle" => set_throttle(&cluster, FOLLOWER_THROTTLE, "*", "1"),
        "serves no request in an idle cluster" => {
            cluster.broker(3).on(|_, _: MetadataRequest| Reply::Silence);
        }
        "applies no metadata" => {
            freeze_metadata(&cluster, 3, 3_600 * SECOND);
            elect_second_replica(&cluster);
        }
        "is fenced while it loads its logs" => drop(cluster.metadata().brokers.remove(2)),
        _ => panic!("no test case for this fault in the manual's table of broker states: {case}"),
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn health_check_reports_the_documented_broker_state_for_each_fault() {
    let (_, table) = PAGE.split_once("| A running broker |").unwrap();
    let rows = Vec::from_iter(table.lines().skip(2).take_while(|line| !line.is_empty()));
    assert_eq!(rows.len(), 8);
    for row in rows {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        let view = view(&cluster(cells[1])).await;
        let is_behind_working_leader = |id| {
            let leader = view
                .brokers
                .get(&BrokerId(id))
                .and_then(|broker| broker.stalled_behind);
            leader.is_some_and(|leader| view.is_usable(leader))
        };
        let state = |id| match view.status(BrokerId(id)) {
            _ if is_behind_working_leader(id) => "link_stalled",
            Some(status) => status.name(),
            None if view.starting.contains(&BrokerId(id)) => "starting",
            None => "down",
        };
        let expected = ["responding", "responding", cells[2]];
        assert_eq!(
            [1, 2, 3].map(state),
            expected,
            "broker state differs from the documentation: {row}"
        );
    }
}

//! The manual's table of broker states. The tests of `klamm-client` read the column for `check`.

use super::Fault::*;
use super::*;

const PAGE: &str = include_str!("../../../../../../docs/nodes/failure-detection.md");

/// Runs a cluster whose broker 3 is as a row of the table describes it.
fn model(case: &str) -> Model {
    let mut fixture = Fixture::new(3);
    fixture.topic(TOPIC, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
    let mut written = vec![0, 1, 2];
    let faults: &[Fault] = match case {
        "completes no write" => &[Stalled],
        "copies more slowly than producers write" => &[Slow],
        "copies only some partitions" => &[StalledOn(0)],
        "serves no follower" => &[NotServing],
        "waits for a replication throttle" => {
            fixture.config(2, TOPIC, "follower.replication.throttled.replicas", "*");
            fixture.config(4, "3", "follower.replication.throttled.rate", "1");
            &[StalledOn(0), StalledOn(1)]
        }
        "serves no request in an idle cluster" => {
            written.clear();
            &[Silent]
        }
        "applies no metadata" => &[MetadataStuck],
        "is fenced while it loads its logs" => &[Starting],
        _ => panic!("the manual lists a broker state that has no test: {case}"),
    };
    let mut model = Model::new(&fixture);
    model.written = written;
    model.run(2_000);
    model.inject(3, faults);
    model.run(2 * SESSION_MS);
    model
}

fn state(model: &Model, id: i32) -> &'static str {
    let active = model.node.runtime.active.as_ref().unwrap();
    let monitor = active.replicas.as_ref().unwrap();
    let probed = monitor.brokers.get(BrokerId(id)).unwrap();
    match model.health(id) {
        health if health.is_hung => "hung",
        health if health.is_slow => "slow",
        _ if probed.is_recovering(monitor.last_step) => "starting",
        _ => "-",
    }
}

#[test]
fn controller_classifies_brokers_as_hung_slow_or_starting_as_documented() {
    let (_, table) = PAGE.split_once("| A running broker |").unwrap();
    let rows = Vec::from_iter(table.lines().skip(2).take_while(|line| !line.is_empty()));
    assert_eq!(rows.len(), 8);
    let differences = rows.into_iter().filter_map(|row| {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        let model = model(cells[1]);
        let states = [1, 2, 3].map(|id| state(&model, id));
        (states != ["-", "-", cells[3]]).then_some((row, states))
    });
    assert_eq!(Vec::from_iter(differences), []);
}

//! Under a dynamic `log.retention.ms`, Kafka reports its default of 168 as the file's
//! `log.retention.hours`. Only the synonym has the file's value.

use crate::configs::Entity;
use crate::operator::Operator;
use crate::{Fixture, HOUR_MS};

const KAFKA_DEFAULT: &str = "168 h";

pub(crate) fn file_retention(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    let reported_hours = || {
        Entity::Broker(3)
            .read(cluster, 3, "log.retention.hours")
            .unwrap()
    };
    let hours = reported_hours();
    Entity::AllBrokers.set(cluster, "log.retention.ms", hours * HOUR_MS);
    cluster.wait("Kafka's wrong value", || reported_hours() == 168);

    let operator = Operator::new(cluster);
    let report = operator.run("klamm check", 0);
    assert!(!report.contains(KAFKA_DEFAULT), "{report}");

    // The roll must see the change in the file, although Kafka reports 168 before and after it.
    // The dynamic value overrides that change, which stops the roll.
    let output = operator.roll("3", 3_000, 1);
    for value in [format!("{hours} h"), "3000 h".to_owned()] {
        assert!(output.contains(&value), "{output}");
    }
    assert!(!output.contains(KAFKA_DEFAULT), "{output}");

    operator.run(
        "klamm roll 3 --expect log.retention.ms --plan roll.json --settle 1s --restart false",
        0,
    );
}

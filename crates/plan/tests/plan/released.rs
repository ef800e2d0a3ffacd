//! Files that release b1773334 wrote, which must never be regenerated. Broker 1 was drained first,
//! so the other files start from [`DRAINED`].

use klamm_plan::{Cluster, Plan, RecoveryJournal};

use crate::{apply, ids, restore};

const DRAINED: &[&[i32]] = &[&[2, 3, 1], &[2, 3, 1], &[2, 3, 1]];

/// The cluster on which the files were written, with another assignment.
fn cluster(assignment: &[&[i32]]) -> Cluster {
    let mut cluster = crate::cluster(3, assignment);
    cluster.id = "L2jWIafoQjKVGxP8GaqFXQ".into();
    cluster.topics.get_mut("t").unwrap().id = "oeytiNaLTGK7Y947EsWt5w".parse().ok();
    cluster
}

fn read(text: &str) -> Plan {
    let plan = Plan::from_json(text).unwrap();
    assert_eq!(plan.to_json(), text);
    plan
}

#[test]
fn drain_plan_file_from_an_earlier_release_restores_the_original_replica_order() {
    let mut plan = read(include_str!("b1773334/drain.json"));
    assert_eq!(
        restore(&mut plan, &cluster(DRAINED)),
        cluster(&[&[1, 2, 3], &[1, 3, 2], &[2, 1, 3]])
    );
}

#[test]
fn balance_and_transfer_plan_files_from_an_earlier_release_can_be_applied() {
    for (text, second) in [
        (include_str!("b1773334/balance.json"), [1, 2, 3]),
        (include_str!("b1773334/transfer.json"), [2, 3, 1]),
    ] {
        assert_eq!(
            apply(&mut read(text), &cluster(DRAINED)),
            cluster(&[&[3, 2, 1], &second, &[2, 3, 1]])
        );
    }
}

#[test]
fn recovery_journal_from_an_earlier_release_yields_the_original_replica_order() {
    let text = include_str!("b1773334/journal.json");
    let journal = RecoveryJournal::from_json(text).unwrap();
    assert_eq!(journal.to_json(), text);
    let order = journal.order_to_restore(&cluster(&[&[3, 2, 1]]), &("t".into(), 0));
    assert_eq!(order, Some(ids(DRAINED[0])));
}

//! The demotion of a refused broker, and its end.

use std::collections::BTreeSet;

use klamm_plan::policy::Overrides;
use klamm_plan::{BrokerId, Cluster, DrainReason, Plan, State, Step};

use crate::{apply, cluster, ids, partitions, restore};

const REFUSED: BrokerId = BrokerId(2);
const KEY: &str = "log.retention.ms";

/// Broker 2 has restarted, and broker 3 leads its three partitions.
fn restarted() -> Cluster {
    let mut cluster = cluster(3, &[&[2, 1, 3], &[2, 1, 3], &[2, 1, 3], &[1, 2, 3]]);
    for index in 0..3 {
        cluster.partition_mut("t", index).unwrap().leader = Some(BrokerId(3));
    }
    cluster
}

fn demote(cluster: &Cluster, compared: &Cluster, settings: &[&str]) -> Plan {
    let refused: BTreeSet<_> = (0..4).map(|index| ("t".into(), index)).collect();
    let plan = Plan::demotion(cluster, compared, REFUSED, &refused, settings);
    Plan::from_json(&plan.to_json()).unwrap()
}

#[test]
fn demotion_puts_the_leader_first_and_elects_nothing() {
    let before = restarted();
    let mut plan = demote(&before, &before, &[KEY]);
    let reorder = Step::Change {
        reorder: true,
        elect: false,
    };
    assert_eq!(plan.moves().len(), 3);
    for change in plan.moves() {
        assert_eq!(change.target, ids::<Vec<_>>(&[3, 1, 2]));
        assert_eq!(plan.step(change, &before), reorder);
    }

    let after = apply(&mut plan, &before);
    let restored = restore(&mut plan, &after);
    assert!(partitions(&restored).all(|partition| partition.is_led_by_preferred()));
    assert_eq!(restored.leader_counts()[&REFUSED], 3);
}

#[test]
fn demotion_skips_a_partition_that_has_changed_since_the_comparison() {
    let compared = restarted();
    let mut now = compared.clone();
    now.partition_mut("t", 0).unwrap().replicas = ids(&[2, 3, 1]);
    now.partition_mut("t", 1).unwrap().leader = Some(BrokerId(1));
    now.partition_mut("t", 2).unwrap().reassigning = true;

    assert_eq!(demote(&now, &compared, &[KEY]).moves(), []);
}

#[test]
fn return_ends_the_demotion_with_its_last_partition() {
    let before = restarted();
    let mut record = demote(&before, &before, &[]);
    let mut now = apply(&mut record, &before);
    assert!(record.is_demoted_for_gaps(REFUSED));

    for index in 0..3 {
        assert_eq!(record.refused_brokers(), [REFUSED].into());
        let mut plan = record.plan_return(REFUSED, &now);
        plan.retain_moves(|change| change.partition == index);
        now = plan.forecast(&now);
        record.settle_demotion(REFUSED, &now);
    }
    assert_eq!(record.state(), State::Restored);
    assert_eq!(now, before);
}

#[test]
fn only_an_override_of_the_recorded_evidence_accepts_a_demotion() {
    let before = restarted();
    let expecting = |key: &str| {
        let mut overrides = Overrides::default();
        overrides.keys = [key.parse().unwrap()].into_iter().collect();
        overrides
    };

    let for_setting = demote(&before, &before, &[KEY]);
    assert!(for_setting.is_demotion_accepted(REFUSED, &expecting("log.retention.*")));
    assert!(!for_setting.is_demotion_accepted(REFUSED, &expecting("message.max.bytes")));

    let for_gaps = demote(&before, &before, &[]);
    assert!(!for_gaps.is_demotion_accepted(REFUSED, &expecting(KEY)));
    assert!(!for_gaps.is_demotion_accepted(REFUSED, &Overrides::default()));
}

#[test]
fn drain_in_the_same_file_makes_a_demotion_need_its_restore() {
    let before = restarted();
    let mut demotion = demote(&before, &before, &[KEY]);
    let demoted = apply(&mut demotion, &before);
    let drain_of = |cluster, id| klamm_plan::drain(cluster, &ids(&[id]), &[].into(), None).unwrap();
    assert_eq!(demotion.drained_in_full(), [].into());

    let mut later = drain_of(&demoted, 2);
    later.supersede(&demotion, &demoted).unwrap();
    let mut earlier = drain_of(&before, 2);
    earlier.begin_apply(&before).unwrap();
    let added = demotion.added_to(Some(&earlier), DrainReason::Maintenance, &demoted);
    for plan in [later, added.unwrap()] {
        assert_eq!(plan.drained_in_full(), [REFUSED].into());
        assert_eq!(plan.refused_brokers(), [REFUSED].into());
    }

    // The drain of another broker leaves it only demoted.
    let mut other = drain_of(&demoted, 1);
    other.begin_apply(&demoted).unwrap();
    let both = other
        .added_to(Some(&demotion), DrainReason::FailedTrial, &demoted)
        .unwrap();
    assert_eq!(both.drained_in_full(), ids(&[1]));
    assert_eq!(both.refused_brokers(), ids(&[1, 2]));
}

#[test]
fn drain_of_the_successor_does_not_end_a_demotion() {
    let before = restarted();
    let mut record = demote(&before, &before, &[KEY]);
    let mut now = apply(&mut record, &before);

    // The drain of broker 3 keeps the refused broker last.
    for index in 0..3 {
        let partition = now.partition_mut("t", index).unwrap();
        partition.replicas = [1, 3, 2].map(BrokerId).into();
        partition.leader = Some(BrokerId(1));
    }
    record.settle_demotion(REFUSED, &now);
    assert_eq!(record.refused_brokers(), [REFUSED].into());

    let restored = restore(&mut record, &now);
    for index in 0..3 {
        let replicas = &restored.partition("t", index).unwrap().replicas;
        assert_eq!(replicas[..], [2, 1, 3].map(BrokerId));
    }
}

//! The demotion of a refused broker, and the end of its evidence.

use klamm_plan::policy::{Evidence, Overrides};
use klamm_plan::{
    BrokerId, Cluster, DrainReason, Partition, Plan, Refusal, Refusals, State, Step, Topic, drain,
    plan_balance,
};

use crate::balance::{fail_over, ring};
use crate::drain_inferred::restore_without_file;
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

/// Like [`restarted`], with an even topic of twelve partitions.
fn restarted_ring() -> Cluster {
    let mut cluster = cluster(3, &[]);
    cluster.topics.insert("t".into(), ring(3, 12));
    fail_over(&mut cluster, 2);
    cluster
}

fn harmful_setting() -> Refusal {
    let mut refusal = Refusal::default();
    refusal.settings.insert(KEY.to_owned());
    refusal
}

fn demote(cluster: &Cluster, broker: BrokerId, evidence: &Refusal) -> Plan {
    let mut plan = Plan::demotion(cluster, broker, |_, _| true);
    plan.refusals_mut().record(broker, evidence);
    Plan::from_json(&plan.to_json()).unwrap()
}

#[test]
fn demotion_puts_the_broker_last_and_elects_nothing() {
    let before = restarted();
    let mut plan = demote(&before, REFUSED, &harmful_setting());
    let reorder = Step::Change {
        reorder: true,
        elect: false,
    };
    for change in plan.moves() {
        assert_eq!(plan.step(change, &before), reorder);
    }

    let after = apply(&mut plan, &before);
    let lists: Vec<_> = partitions(&after).map(|found| &found.replicas).collect();
    let [led_by_3, led_by_1] = [[3, 1, 2], [1, 3, 2]].map(|list| ids::<Vec<_>>(&list));
    assert_eq!(lists, [&led_by_3, &led_by_3, &led_by_3, &led_by_1]);

    let restored = restore(&mut plan, &after);
    assert!(partitions(&restored).all(|partition| partition.is_led_by_preferred()));
    assert_eq!(restored.leader_counts()[&REFUSED], 3);
    assert!(plan.refusals().is_empty());
}

#[test]
fn demotion_skips_led_offline_reassigned_and_uncovered_partitions() {
    let mut now = restarted();
    now.partition_mut("t", 0).unwrap().leader = Some(REFUSED);
    now.partition_mut("t", 1).unwrap().leader = None;
    now.partition_mut("t", 2).unwrap().reassigning = true;

    assert_eq!(
        Plan::demotion(&now, REFUSED, |_, index| index < 3).moves(),
        []
    );
}

#[test]
fn only_an_override_of_the_recorded_evidence_accepts_a_refusal() {
    let expecting = |key: &str| {
        let mut overrides = Overrides::default();
        overrides.keys = [key.parse().unwrap()].into_iter().collect();
        overrides
    };

    let mut refusal = harmful_setting();
    assert!(refusal.is_accepted(REFUSED, &expecting("log.retention.*")));
    assert!(!refusal.is_accepted(REFUSED, &expecting("message.max.bytes")));
    refusal.add(&Refusal::trial());
    assert!(!refusal.is_accepted(REFUSED, &expecting(KEY)));

    let mut for_gaps = Refusal::default();
    for_gaps.has_gaps = true;
    assert!(!for_gaps.is_accepted(REFUSED, &expecting(KEY)));
    assert!(!for_gaps.is_accepted(REFUSED, &Overrides::default()));
}

#[test]
fn drain_of_the_successor_does_not_end_a_demotion() {
    let before = restarted();
    let mut record = demote(&before, REFUSED, &harmful_setting());
    let mut now = apply(&mut record, &before);

    // The drain of broker 3 keeps the refused broker last.
    for index in 0..3 {
        let partition = now.partition_mut("t", index).unwrap();
        partition.replicas = [1, 3, 2].map(BrokerId).into();
        partition.leader = Some(BrokerId(1));
    }
    record.close_stale(&now);
    assert_eq!(record.refused_brokers(), [REFUSED].into());

    let restored = restore(&mut record, &now);
    for index in 0..3 {
        let replicas = &restored.partition("t", index).unwrap().replicas;
        assert_eq!(replicas[..], [2, 1, 3].map(BrokerId));
    }
}

#[test]
fn restore_on_another_host_ends_every_kind_of_evidence() {
    for evidence in [harmful_setting(), Refusal::compaction(), Refusal::trial()] {
        let before = restarted_ring();
        let mut record = demote(&before, REFUSED, &evidence);
        let mut demoted = apply(&mut record, &before);

        // Kafka gives the broker leaders in a new topic and in new partitions, which show nothing.
        let mut grown = demoted.clone();
        let added = ring(3, 24).partitions.split_off(12);
        grown.topics.get_mut("t").unwrap().partitions.extend(added);
        assert!(record.close_stale(&grown).is_empty());
        demoted.topics.insert("new".into(), ring(3, 120));
        assert!(record.close_stale(&demoted).is_empty());
        assert_eq!(record.refused_brokers(), [REFUSED].into());

        let restored = restore_without_file(&demoted, &[2]);
        assert!(record.close_stale(&restored).contains(REFUSED));
        assert_eq!(record.state(), State::Restored);
        assert!(record.refusals().is_empty());
    }
}

#[test]
fn own_unfinished_restore_does_not_end_the_evidence() {
    let mut gaps = Refusal::default();
    gaps.has_gaps = true;
    let mut before = cluster(3, &[]);
    before.topics.insert("t".into(), ring(3, 30));
    fail_over(&mut before, 2);
    let mut record = demote(&before, REFUSED, &gaps);
    let demoted = apply(&mut record, &before);

    // One of its ten partitions still has a gap.
    record.begin_restore(&demoted).unwrap();
    let mut now = record.forecast(&demoted);
    *now.partition_mut("t", 1).unwrap() = demoted.partition("t", 1).unwrap().clone();
    record.record(&now);

    assert!(record.close_stale(&now).is_empty());
    assert_eq!(record.refused_brokers(), [REFUSED].into());
}

#[test]
fn evidence_stays_if_its_broker_was_never_seen_behind() {
    // The command was killed between its save and its first reorder.
    let before = restarted_ring();
    let mut record = demote(&before, REFUSED, &Refusal::compaction());

    assert!(record.close_stale(&before).is_empty());
    assert_eq!(record.refused_brokers(), [REFUSED].into());
}

#[test]
fn restore_with_the_file_does_not_end_a_compaction() {
    let before = restarted_ring();
    let mut record = demote(&before, REFUSED, &Refusal::compaction());
    let demoted = apply(&mut record, &before);

    restore(&mut record, &demoted);
    assert!(record.refusals().may_be_compacted(REFUSED));
}

#[test]
fn evidence_in_the_file_of_another_command_ends_with_the_restore() {
    let before = restarted_ring();
    let demoted = apply(&mut demote(&before, REFUSED, &harmful_setting()), &before);
    let mut journal = Refusals::default();
    journal.record(REFUSED, &Refusal::compaction());

    assert!(journal.close_stale(&demoted).is_empty());
    let closed = journal.close_stale(&restore_without_file(&demoted, &[2]));
    assert!(closed.may_be_compacted(REFUSED) && journal.is_empty());
}

#[test]
fn shared_file_closes_one_broker_at_a_time() {
    let mut now = cluster(4, &[]);
    now.topics.insert("t".into(), ring(4, 24));
    let mut record = None;
    for broker in [2, 4] {
        fail_over(&mut now, broker);
        let plan = demote(&now, BrokerId(broker), &harmful_setting());
        let merged = plan.added_to(record.as_ref(), DrainReason::Maintenance, &now);
        now = plan.forecast(&now);
        record.insert(merged.unwrap()).record(&now);
    }
    let mut record = record.unwrap();

    now = restore_without_file(&now, &[2]);
    record.close_stale(&now);
    assert_eq!(record.refused_brokers(), ids(&[4]));
    assert!(!record.holds_back(REFUSED));

    let restored = restore(&mut record, &now);
    assert_eq!(restored.leader_counts()[&BrokerId(4)], 6);
    for (old, new) in partitions(&now).zip(partitions(&restored)) {
        assert!([old.leader, Some(BrokerId(4))].contains(&new.leader));
    }
}

#[test]
fn second_demotion_leaves_the_restore_to_the_inference() {
    let before = restarted_ring();
    let mut first = demote(&before, REFUSED, &harmful_setting());
    let mut demoted = apply(&mut first, &before);
    assert!(!first.repeats_demotion(&demoted));

    // A drain has put another broker behind it, and its host refuses it too.
    demoted.partition_mut("t", 0).unwrap().replicas = ids(&[1, 2, 3]);
    let mut second = demote(&demoted, REFUSED, &harmful_setting());
    let after = apply(&mut second, &demoted);
    assert!(second.holds_back(REFUSED) && second.repeats_demotion(&after));

    let mut inferred = Plan::infer_drain(&after, &ids(&[2]), &[second]).unwrap();
    let restored = restore(&mut inferred, &after);
    let preferred = partitions(&restored).filter(|found| found.replicas[0] == REFUSED);
    assert_eq!(preferred.count(), 4);
}

/// Broker 2 is demoted in `t`, and still leads its share of `own`, whose retention is its own.
fn partly_demoted() -> (Cluster, Plan) {
    let mut before = restarted_ring();
    before.topics.insert("own".into(), ring(3, 12));

    let mut demotion = Plan::demotion(&before, REFUSED, |topic, _| topic == "t");
    demotion.refusals_mut().record(REFUSED, &harmful_setting());
    let mut demoted = apply(&mut demotion, &before);
    for index in 0..12 {
        let partition = ("t".into(), index);
        demoted
            .unfit
            .insert(partition, REFUSED, Evidence::HarmfulSetting);
    }
    (demoted, demotion)
}

fn count_preferred(cluster: &Cluster) -> [usize; 3] {
    [1, 2, 3].map(|id| {
        let preferred = partitions(cluster).filter(|found| found.replicas[0] == BrokerId(id));
        preferred.count()
    })
}

#[test]
fn restore_of_a_drain_after_a_partial_demotion_ends_both() {
    let (demoted, mut demotion) = partly_demoted();
    let topics = demoted.demoted_in_topics().remove(&REFUSED).unwrap();

    let mut own = drain(&demoted, &ids(&[2]), &[].into(), None).unwrap();
    own.refusals_mut().record(REFUSED, &harmful_setting());
    own.note_demoted_topics(topics);
    let mut repaired = apply(&mut own, &demoted);
    repaired.unfit = Default::default();

    let records = [own.clone()];
    let mut plan = Plan::drain_to_restore(&repaired, &ids(&[2]), Some(&own), &records).unwrap();
    assert!(plan.refusals().contains(REFUSED));

    let restored = restore(&mut plan, &repaired);
    assert_eq!(count_preferred(&restored), [8, 8, 8]);
    demotion.close_stale(&restored);
    assert_eq!(demotion.state(), State::Restored);
}

#[test]
fn balance_does_not_make_up_for_a_partial_demotion() {
    let (demoted, mut demotion) = partly_demoted();
    let mut balance = plan_balance(&demoted, None, &Default::default()).unwrap();
    assert_eq!(balance.kept_drains, ids(&[2]));

    let mut repaired = apply(&mut balance.plan, &demoted);
    repaired.unfit = Default::default();
    assert_eq!(count_preferred(&repaired)[1], 4);

    assert_eq!(
        count_preferred(&restore_without_file(&repaired, &[2])),
        [8, 8, 8]
    );
    assert_eq!(count_preferred(&restore(&mut demotion, &repaired))[1], 8);
}

/// Broker 2 leads little, as after a weighted balance, and is last in six topics of one partition.
fn with_small_topics() -> Cluster {
    let mut cluster = cluster(3, &[&[2, 1, 3], &[1, 2, 3], &[3, 2, 1]]);
    for number in 0..6 {
        let partition = Partition::new(0, ids(&[1, 3, 2]));
        let topic = Topic::new(None, vec![partition]);
        cluster
            .topics
            .insert(format!("small-{number}").into(), topic);
    }
    cluster
}

#[test]
fn recorded_demotion_is_restored_exactly_although_its_broker_leads_little() {
    let mut before = with_small_topics();
    fail_over(&mut before, 2);
    let mut own = demote(&before, REFUSED, &harmful_setting());
    let demoted = apply(&mut own, &before);

    let records = [own.clone()];
    let mut plan = Plan::drain_to_restore(&demoted, &ids(&[2]), Some(&own), &records).unwrap();
    assert_eq!(count_preferred(&restore(&mut plan, &demoted)), [7, 1, 1]);
}

#[test]
fn gaps_in_small_topics_do_not_show_a_demotion() {
    let mut cluster = with_small_topics();
    for number in 0..6 {
        let partition = (format!("small-{number}").into(), 0);
        cluster.unfit.insert(partition, REFUSED, Evidence::Gap);
    }
    assert!(cluster.demoted_in_topics().is_empty());
}

//! The risk of a rack whose loss would block writes.

use klamm_plan::advice::Mitigation;
use klamm_plan::{FindingKind, Verdict, View};

use super::unfinished::advises;
use super::*;

const UNAVOIDABLE: &str = "no placement";

/// `racks` has one letter for each broker. The min ISR of `t` is 2.
fn racked(racks: &str, assignment: &[&[i32]]) -> View {
    let mut cluster = cluster(racks.len() as i32, assignment);
    for (rack, letter) in cluster.brokers.values_mut().zip(racks.chars()) {
        *rack = Some(letter.to_string().into());
    }
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    View::new(cluster)
}

fn outages(view: &View) -> Vec<String> {
    let risks = view.risks().into_iter();
    let outages = risks.filter(|risk| risk.kind == FindingKind::RackOutage);
    outages.map(|risk| risk.detail).collect()
}

/// Two partitions have two replicas in rack `c`.
fn untidy() -> View {
    racked("abcc", &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[4, 1, 2]])
}

#[test]
fn rack_is_named_with_its_topics() {
    let mut view = untidy();
    let topic = view.cluster.topics["t"].clone();
    view.cluster
        .topics
        .insert("__consumer_offsets".into(), topic);

    assert_eq!(
        outages(&view),
        [
            "the loss of rack c would block writes with acks=all to 4 partitions of t, \
          __consumer_offsets"
        ]
    );
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
    assert!(advises(&view, Mitigation::SpreadRacks));
}

#[test]
fn partitions_that_no_placement_helps_share_one_risk() {
    let view = racked("aabb", &[&[1, 2, 3], &[3, 4, 1]]);
    assert_eq!(
        outages(&view),
        [
            "the loss of rack a or b would block writes with acks=all to 2 partitions of t; with \
          their replication factor and min ISR, no placement on these racks prevents that"
        ]
    );
    assert!(!advises(&view, Mitigation::SpreadRacks));
}

#[test]
fn stopped_broker_may_be_the_missing_rack() {
    let mut view = racked("aabc", &[&[1, 2, 3], &[1, 3, 4]]);
    let expected = outages(&view);
    assert!(!expected[0].contains(UNAVOIDABLE), "{expected:?}");

    view.cluster.brokers.remove(&BrokerId(4));
    view.brokers.remove(&BrokerId(4));
    assert_eq!(outages(&view), expected);
}

#[test]
fn unknown_or_already_reported_cause_is_no_rack_outage() {
    let changes: [fn(&mut View); 6] = [
        |view| view.cluster.topics.get_mut("t").unwrap().min_isr = 3,
        |view| view.assumes_default_min_isr = true,
        |view| view.min_isr_errors = [("t".into(), "denied".into())].into(),
        |view| view.cluster.brokers.extend([(BrokerId(4), None)]),
        |view| view.cluster.brokers = racked("cccc", &[]).cluster.brokers,
        |view| partitions_mut(&mut view.cluster).for_each(|it| it.reassigning = true),
    ];

    for (index, change) in changes.into_iter().enumerate() {
        let mut view = untidy();
        change(&mut view);
        assert_eq!(outages(&view), [""; 0], "change {index}");
        assert!(!advises(&view, Mitigation::SpreadRacks), "change {index}");
    }
}

/// Returns the racks whose brokers cannot stop together.
fn unstoppable_racks(view: &View, racks: &str) -> BTreeSet<char> {
    let cannot_stop = |rack: &char| {
        let brokers = (1..).map(BrokerId).zip(racks.chars());
        let members = brokers.filter(|(_, own)| own == rack).map(|(id, _)| id);
        !view.check_stop(&members.collect()).problems.is_empty()
    };
    racks.chars().filter(cannot_stop).collect()
}

#[test]
fn risk_agrees_with_the_stop_of_each_rack_under_every_placement() {
    let mut seen = BTreeSet::new();
    for seed in 0..300 {
        let mut rng = Rng::with_seed(seed);
        let mut racks = "ab".to_owned();
        racks.extend((0..rng.usize(2..=4)).map(|_| rng.char('a'..='d')));
        let factor = rng.usize(2..=4);
        let min_isr = rng.usize(1..factor);

        let view_of = |replicas: &Vec<i32>| {
            let mut view = racked(&racks, &[replicas]);
            view.cluster.topics.get_mut("t").unwrap().min_isr = min_isr;
            view
        };
        let members = |set: u32| (1..=6).filter(|id| set >> (id - 1) & 1 == 1).collect();
        let placements: Vec<_> = (0..1u32 << racks.len())
            .filter(|set| set.count_ones() as usize == factor)
            .map(|set| view_of(&members(set)))
            .collect();
        let is_safe = |view: &View| unstoppable_racks(view, &racks).is_empty();
        let is_avoidable = placements.iter().any(is_safe);

        let view = rng.choice(&placements).unwrap();
        let text = outages(view).join("\n");
        let is_named = |rack: &char| {
            let mentions = [format!("rack {rack} "), format!("or {rack} ")];
            mentions.iter().any(|mention| text.contains(mention))
        };
        let named: BTreeSet<_> = racks.chars().filter(is_named).collect();
        assert_eq!(named, unstoppable_racks(view, &racks), "seed {seed}");

        let outcome = (
            advises(view, Mitigation::SpreadRacks),
            text.contains(UNAVOIDABLE),
        );
        assert_eq!(
            outcome,
            (!is_safe(view) && is_avoidable, !is_avoidable),
            "seed {seed}"
        );
        seen.insert(outcome);
    }
    assert_eq!(seen.len(), 3);
}

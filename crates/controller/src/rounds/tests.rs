use klamm_protocol::BrokerId;
use klamm_protocol::data::metadata::PartitionChangeRecord;

use super::*;
use crate::How;
use crate::testing::Fixture;

fn leader(fixture: &Fixture, index: i32) -> BrokerId {
    fixture.partition("t", index).leader()
}

#[test]
fn leader_rebalance_limits_the_number_of_preferred_elections_per_run() {
    let mut fixture = Fixture::new(3);
    fixture.topic("t", &[&[1, 2], &[1, 2], &[1, 2], &[3, 2], &[2, 1]]);
    for index in 0..4 {
        fixture.change(
            "t",
            index,
            PartitionChangeRecord {
                leader: 2,
                ..Default::default()
            },
        );
    }
    fixture.fence(3, true);
    let first = rebalance(&fixture.view(), 2);
    assert!(first.response);
    assert!(
        first
            .leader_changes
            .iter()
            .all(|change| change.why == Reason::Rebalance)
    );
    fixture.apply_decision(&first);
    let second = rebalance(&fixture.view(), 2);
    assert!(!second.response);
    fixture.apply_decision(&second);
    let leaders: Vec<_> = (0..5).map(|index| leader(&fixture, index).0).collect();
    // One partition's preferred leader is fenced.
    assert_eq!(leaders, [1, 1, 1, 2, 2]);
    assert_eq!(rebalance(&fixture.view(), 2).records, []);
}

#[test]
fn periodic_unclean_election_applies_only_to_topics_that_enable_it() {
    let mut fixture = Fixture::new(2);
    fixture.topic("t", &[&[1, 2], &[1, 2], &[1, 2]]);
    for index in 0..2 {
        let change = PartitionChangeRecord {
            leader: -1,
            isr: Some(Default::default()),
            eligible_leader_replicas: Some([1][..].into()),
            ..Default::default()
        };
        fixture.change("t", index, change);
    }
    fixture.fence(1, true);
    assert_eq!(
        elect_uncleanly(&fixture.view(), MAX_ELECTIONS_PER_ROUND).records,
        []
    );
    fixture.config(2, "t", "unclean.leader.election.enable", "true");
    let decision = elect_uncleanly(&fixture.view(), 1);
    assert!(decision.response);
    assert_eq!(decision.leader_changes[0].how, How::Unclean);
    fixture.apply_decision(&decision);
    let rest = elect_uncleanly(&fixture.view(), 1);
    assert!(!rest.response);
    fixture.apply_decision(&rest);
    assert_eq!([leader(&fixture, 0), leader(&fixture, 1)], [BrokerId(2); 2]);
    // A partition that still has a leader is skipped, even if that leader is fenced.
    assert_eq!(leader(&fixture, 2), BrokerId(1));
}

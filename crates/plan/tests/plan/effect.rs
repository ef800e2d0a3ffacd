use klamm_plan::{BrokerId, Effect, Obstacle};

use crate::{cluster, ids, partitions_mut};

#[test]
fn effect_of_a_drain_depends_on_the_leader_and_the_isr() {
    let lacks_successor = Effect::LacksSuccessor(Obstacle::NotInSync(BrokerId(2)));
    for (replicas, leader, isr, expected) in [
        ([1, 2, 3], 1, &[1, 2][..], Effect::Promotes),
        ([1, 2, 3], 1, &[1], lacks_successor),
        ([2, 1, 3], 1, &[1], lacks_successor),
        ([1, 2, 3], 3, &[1, 2, 3], Effect::PrefersLeader),
        ([2, 1, 3], 2, &[1, 2, 3], Effect::ReordersFollowers),
        ([2, 1, 3], 3, &[1, 3], Effect::ReordersFollowers),
    ] {
        let mut cluster = cluster(3, &[&replicas]);
        for partition in partitions_mut(&mut cluster) {
            partition.leader = Some(BrokerId(leader));
            partition.isr = ids(isr);
        }

        let plan = klamm_plan::drain(&cluster, &ids(&[1]), &ids(&[]), None).unwrap();
        let effect = plan.effect(&plan.moves()[0], &cluster);
        assert_eq!(effect, Some(expected), "{replicas:?} led by {leader}");
    }
}

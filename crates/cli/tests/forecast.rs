//! Compares the forecasts of `klamm-plan` with the controller's election rules. Neither crate may
//! depend on the other.

use klamm_controller::{Candidates, ElectionKind};
use klamm_plan::{BrokerId, Cluster, Partition, forecast_preferred, forecast_unclean};
use klamm_protocol::ErrorCode;

/// Every combination of leader, ISR, ELR, last known ELR, live brokers and offline replicas, for up
/// to three replicas, with and without the ELR feature.
#[test]
fn predicted_election_result_matches_the_controller_for_every_partition_state() {
    let assignment = [2, 3, 1].map(BrokerId);
    for size in 1..=assignment.len() {
        let replicas = &assignment[..size];
        for state in 0..1_usize << (5 * size) {
            // The state has one bit for each replica in each set.
            let [isr, elr, last_known, live, offline] = [0, 1, 2, 3, 4].map(|set| {
                let members = (0..size).filter(|i| (state >> (set * size + i)) & 1 == 1);
                Vec::from_iter(members.map(|i| replicas[i]))
            });
            let mut cluster = Cluster::new("test");
            cluster.brokers.extend(live.iter().map(|&id| (id, None)));
            let is_live = |id| live.contains(&id) && !offline.contains(&id);
            let mut partition = Partition::new(0, replicas.to_vec());
            partition.isr.retain(|id| isr.contains(id) && is_live(*id));
            partition.reported_isr.clone_from(&isr);
            partition.offline.clone_from(&offline);

            let may_lack_elr = elr.is_empty() && last_known.is_empty();
            for elr_enabled in [true].into_iter().chain(may_lack_elr.then_some(false)) {
                partition.elr = elr_enabled.then(|| elr.clone());
                partition.last_known_elr = elr_enabled.then(|| last_known.clone());
                for &leader in replicas.iter().chain([&BrokerId::NONE]) {
                    partition.leader = leader.known();
                    let candidates = Candidates {
                        replicas,
                        isr: &isr,
                        elr: &elr,
                        last_known_elr: &last_known,
                        leader,
                        recovery: Default::default(),
                        elr_enabled,
                    };
                    let expected = |kind, is_needed: bool, error| {
                        if !is_needed {
                            return Err(ErrorCode::ELECTION_NOT_NEEDED);
                        }
                        let elected = candidates.elect(kind, is_live).leader.known();
                        elected.filter(|&id| id != leader).ok_or(error)
                    };
                    assert_eq!(
                        forecast_preferred(&cluster, &partition),
                        expected(
                            ElectionKind::Preferred,
                            leader != replicas[0],
                            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
                        ),
                        "wrong preferred election forecast: {partition:?}, live {live:?}"
                    );
                    assert_eq!(
                        forecast_unclean(&cluster, &partition),
                        expected(
                            ElectionKind::Unclean,
                            leader == BrokerId::NONE,
                            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE
                        ),
                        "wrong unclean election forecast: {partition:?}, live {live:?}"
                    );
                }
            }
        }
    }
}

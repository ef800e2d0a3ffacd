//! The next steps for stalled replication and dead coordinators, which [`View::cure`] chooses.

use std::collections::BTreeMap;

use klamm_plan::{BrokerId, Cause, Cure, PartitionId, View};

use super::brokers::{NO_UNCLEAN_ELECTION, drain, if_safe};
use crate::engines::remedy::{Remedy, topic_flag};
use crate::ui::command;
use crate::ui::escape::quoted;

/// The number of transfers that one report prints for a cause.
const MAX_TRANSFERS: usize = 10;

/// Returns the step for a leader that serves no follower, or admits none to its ISRs. `suspects`
/// are what may need a repair. The view `is_complete` if it has all topics and their min ISRs.
pub(super) fn replace_leader(
    view: &View,
    cause: &Cause,
    suspects: &str,
    is_complete: bool,
) -> String {
    let cure = view.cure(cause);
    let caution = match cure {
        Cure::Stop(_) | Cure::Restart(_) if !is_complete => {
            "this check left out topics or their min ISRs. If those topics must stay available, \
             follow a complete 'klamm check'. Otherwise, "
        }
        _ => "",
    };
    let step = match cure {
        Cure::Drain(id) => format!(
            "{}, which can lose its latest acks=1 writes, and then 'klamm check' again. Before you \
             restore that plan, repair {suspects}",
            drain(id)
        ),
        Cure::Stop(id) => format!(
            "stop broker {id} gracefully: a running member of the ISR or ELR then takes each of \
             its partitions. This loses the acks=1 writes that its followers lack. A drain cannot \
             do this, and check --stop refuses, because it does not count the ELR. Before you \
             start the broker again, repair {suspects}"
        ),
        Cure::Restart(id) => format!(
            "repair {suspects}. Or, {NO_UNCLEAN_ELECTION}, restart broker {id} gracefully. No \
             other replica can take over some of its partitions, which are unavailable until it \
             returns. The others can lose their latest acks=1 writes"
        ),
        _ if matches!(cause, Cause::IsrStuck(_)) => format!(
            "check {suspects}. If other leaders leave out the same follower, suspect that follower \
             or the controller instead"
        ),
        Cure::KeepRunning(problem) => {
            let waiver = match problem.partition {
                Some(_) => {
                    ". If that topic may become unavailable, repeat 'klamm check' with \
                     --exclude-topic for it"
                }
                None => "",
            };
            format!("repair {suspects}. Do not stop it, because {problem}{waiver}")
        }
        _ => format!("repair {suspects}. Do not stop it while no controller can replace it"),
    };
    format!("{caution}{step}")
}

/// Returns the first step for one stalled link, which proves nothing about either end.
pub(super) fn repair_link(leader: BrokerId, follower: Option<BrokerId>) -> String {
    let Some(follower) = follower else {
        return format!(
            "search the followers' logs for ReplicaFetcher errors with leaderId={leader}, and \
             repair that connection to the inter-broker listener of broker {leader}. 'klamm check' \
             names the follower once it has left the ISR"
        );
    };
    format!(
        "search the log of broker {follower} for ReplicaFetcher errors with leaderId={leader}. If \
         whole fetches fail, repair its connection to the inter-broker listener of broker \
         {leader}. Otherwise, check the disks of both brokers"
    )
}

/// Returns the step that moves a cause's partitions to other leaders, if that would cure it.
pub(super) fn transfer(view: &View, cause: &Cause) -> Option<Remedy> {
    let (advice, build): (_, fn(&str) -> String) = match cause {
        Cause::CoordinatorDead(_) => ("let another replica load these groups", command::klamm),
        Cause::ReplicationStalled { .. } => (
            "if only these partitions fail, as after a corrupt record, or if the repair takes \
             time, move them to another leader",
            command::planned,
        ),
        _ => return None,
    };
    let Cure::Transfer(moves) = view.cure(cause) else {
        return None;
    };
    Some(Remedy {
        advice: format!("{advice}, and then check again:"),
        commands: transfer_args(&moves).map(|it| build(&it)).collect(),
    })
}

fn transfer_args(moves: &BTreeMap<PartitionId, BrokerId>) -> impl Iterator<Item = String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for ((topic, index), to) in moves {
        groups
            .entry((topic, to))
            .or_default()
            .push(index.to_string());
    }
    (groups.into_iter().take(MAX_TRANSFERS)).map(|((topic, to), indexes)| {
        let file = format!("transfer-{topic}-{}-to-{to}.json", indexes[0]);
        let (topic, indexes, file) = (topic_flag(topic), indexes.join(","), quoted(&file));
        format!("transfer {topic} --partition {indexes} --to {to} --plan {file}")
    })
}

/// Returns the step that finds out why a coordinator is dead.
pub(super) fn repair_coordinator(id: BrokerId) -> String {
    format!(
        "search the log of broker {id} for \"Failed to load\" to find the cause. If no other \
         replica can load the groups, correct that cause; {}",
        if_safe(id, "restart it gracefully")
    )
}

#[cfg(test)]
mod tests {
    use klamm_plan::{BrokerStatus, Controllers, Quorum};

    use super::*;
    use crate::connect::testing::cluster;

    /// Returns the step for broker 1, which serves no follower. `isr` is that of another leader.
    fn step(isr: &[i32], controllers: Controllers) -> String {
        let partitions = [
            ("t", 0, 1, &[1, 2, 3][..], &[1][..]),
            ("u", 0, 2, &[2, 1, 3], isr),
        ];
        let mut view = View::new(cluster(&[1, 2, 3], &partitions));
        (view.cluster.topics.values_mut()).for_each(|topic| topic.min_isr = 2);
        view.controllers = controllers;
        let broker = view.brokers.get_mut(&BrokerId(1)).unwrap();
        (broker.status, broker.serves_no_follower) = (BrokerStatus::Hung, true);
        let cause = Cause::BrokerFaulty(BrokerId(1), BrokerStatus::Hung);
        replace_leader(&view, &cause, "its listener", true)
    }

    #[test]
    fn needed_leader_is_not_stopped() {
        let mut quorum = Quorum::default();
        (quorum.voters, quorum.caught_up) = ([BrokerId(1)].into(), [BrokerId(1)].into());
        let unavailable = Controllers::Unavailable("timeout".into());
        for (isr, controllers, reason) in [
            (&[2, 1][..], Controllers::Unknown, "u-0"),
            (&[2, 1, 3], Controllers::Quorum(quorum), "voter"),
            (&[2, 1, 3], unavailable, "no controller"),
        ] {
            let text = step(isr, controllers);
            assert!(text.contains("Do not stop it"), "{text}");
            assert!(text.contains(reason), "{text}");
            assert_eq!(text.contains("--exclude-topic"), reason == "u-0", "{text}");
        }
        assert!(step(&[2, 1, 3], Controllers::Unknown).contains("restart broker 1"));
    }
}

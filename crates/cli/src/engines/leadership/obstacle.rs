//! The advice for a partition that `elect` or a plan has skipped.

use klamm_plan::Obstacle;

/// Returns the next step, as a clause without a final period.
pub(crate) fn obstacle_advice(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::TopicDeleted => "no action is needed, unless the topic was deleted by mistake",
        Obstacle::UnknownPartition => "check the partition numbers in the plan",
        Obstacle::Reassigning => "repeat this command when the reassignment has finished",
        Obstacle::Reassigned => "review the new assignment with 'klamm leaders --partitions'",
        Obstacle::Reordered => {
            "repeat a drain, which starts from the present order. For any other plan, undo the \
             later change and repeat this command, or delete the plan file to keep that order"
        }
        Obstacle::NotInSync(_) => {
            "run 'klamm check' for the cause. If the broker is catching up, repeat this command \
             with --wait"
        }
        Obstacle::NoOtherReplica => {
            "add a replica on another broker, or accept an outage while these brokers are down and \
             leave the topic out with --exclude-topic"
        }
        Obstacle::Faulty(..) => {
            "run 'klamm check' for the cause and the next step, then repeat this command with --wait"
        }
        Obstacle::LinkStalled { .. } => {
            "run 'klamm check' for the cause and the next step, then repeat this command with \
             --wait. To accept that acks=all writes stall, add --force-broker with the new \
             leader's id, which also skips its trial, and accepts any gap, lag or failed read"
        }
        Obstacle::Lagging(_) => {
            "electing it would lose acks=1 records, so check the broker's disk and network, then \
             repeat this command with a longer --wait. To accept that loss, add --force-broker \
             with its id, which also skips its trial, and accepts any gap, stalled link or failed \
             read"
        }
        Obstacle::BadAddress(_) => {
            "check the broker's advertised.listeners and any proxy in front of it, then repeat this \
             command from a host that reaches the brokers as applications do. If only this host \
             cannot reach it, add --force-broker with its id, which also skips its trial, and \
             accepts any gap, lag, stalled link or failed read"
        }
        Obstacle::Gap(_) => {
            "electing it would delete those records on all replicas, so copy that replica again, or \
             give the records up; see docs/guides/refused-broker.md"
        }
        Obstacle::NotAdmitted(_) => {
            "remove the cause, which is named separately, then repeat this command; drain \
             and balance can also avoid the broker with --exclude-broker"
        }
        Obstacle::Offline => {
            "start the partition's last leader, or run 'klamm recover' if that broker is gone or \
             has lost power; then repeat this command"
        }
        _ => "run 'klamm check', then repeat this command",
    }
}

//! Says what `--rebalance` achieves, and what it leaves.

use klamm_plan::{
    BrokerUsage, Filling, ReassignmentGoal, ReassignmentJournal, Rebalance, Unverified, View,
};

use super::NO_FILE;
use crate::commands::reassignments::volume::Volume;
use crate::commands::reassignments::{MAX_NAMED, ReassignmentsArgs};
use crate::engines::remedy::goals::generate_args;
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::number::size;
use crate::ui::output::Output;
use crate::ui::table::{Align, Look, Table, abridged, named_brokers, plural};

/// Fails if `goal` fills every broker that has a replica to give, although they are not even.
/// Kafka's `--broker-list` takes such a list.
pub(super) fn require_donor(
    goal: &ReassignmentGoal,
    view: &View,
    journal: &ReassignmentJournal,
    args: &ReassignmentsArgs,
) -> Result<(), Problem> {
    let has_donor = view
        .cluster
        .partitions()
        .filter(|(name, _, partition)| goal.selects(name, partition.index))
        .flat_map(|(.., partition)| &partition.replicas)
        .any(|id| !goal.add_brokers.contains(id));
    if goal.add_brokers.is_empty() || has_donor {
        return Ok(());
    }

    let mut rebalance = goal.clone();
    rebalance.add_brokers.clear();
    rebalance.rebalance = true;
    let is_even = rebalance.place(view, journal).is_ok_and(|filling| {
        let mut unknown = filling.rebalance.iter().flat_map(unverified);
        filling.assignments.is_empty() && unknown.next().is_none()
    });
    if is_even {
        return Ok(());
    }

    let generate = command::klamm(&(generate_args(&rebalance) + &args.kept_flags()));
    Err(Problem::failure(NO_FILE)
        .because(
            "--add-broker takes replicas only from the brokers that it does not name, and those \
             have none",
        )
        .next("name only the new brokers, or even out all of them:")
        .commands(vec![format!("{generate} > rebalance.json")]))
}

pub(super) fn unverified(rebalance: &Rebalance) -> Vec<Unverified> {
    let gaps = [
        (
            "that the brokers are even",
            "no broker reported the size of some partitions, so only the racks are repaired",
            &rebalance.unmeasured_topics,
        ),
        (
            "that all topics are spread over the racks and brokers",
            "this user lacks DESCRIBE on topics that --exclude-topic does not name",
            &rebalance.hidden_topics,
        ),
    ];
    gaps.into_iter()
        .filter(|(.., topics)| !topics.is_empty())
        .map(|(subject, cause, topics)| {
            let reason = format!("{cause}: {}", abridged(topics, MAX_NAMED));
            Unverified::new(None, subject, reason)
        })
        .collect()
}

/// Names the side effects of a rebalance, and whatever stays uneven.
pub(super) fn warn(filling: &Filling, out: &Output) {
    let Some(rebalance) = &filling.rebalance else {
        return;
    };

    if let Some(warning) = overfill_warning(rebalance) {
        out.warn(&warning);
    }
    if !rebalance.unrepaired_topics.is_empty() {
        out.warn(&format!(
            "replicas still share a rack, because the other racks lack disk space: {}",
            abridged(&rebalance.unrepaired_topics, MAX_NAMED)
        ));
    }

    let has_moves = !filling.assignments.is_empty();
    if has_moves && !filling.short_of_space.is_empty() {
        out.note(
            "a broker frees the space of its old replicas only after the copies, so repeat this \
             command once the file is executed",
        );
    }
    if has_moves && !rebalance.drained_brokers.is_empty() {
        out.note(&format!(
            "these brokers appear to be drained, so they get no preferred leaders: {}. Restore any \
             drain before you rebalance, because a restore skips the reassigned partitions",
            abridged(&rebalance.drained_brokers, MAX_NAMED)
        ));
    }
    if !rebalance.uneven_topics.is_empty() {
        out.note(&format!(
            "these topics stay uneven, because the brokers that have fewer of their replicas are \
             too full, or drained: {}",
            abridged(&rebalance.uneven_topics, MAX_NAMED)
        ));
    }
    if !rebalance.uneven_brokers.is_empty() {
        out.note(&format!(
            "the stored bytes of {} stay more than 10% from the mean; unequal racks or disks, \
             large partitions and unselected topics can cause that",
            named_brokers(&rebalance.uneven_brokers)
        ));
    }
}

fn overfill_warning(rebalance: &Rebalance) -> Option<String> {
    let id = rebalance.overfilled_broker?;
    Some(format!(
        "repairing the racks takes broker {id} from {} to {}, which is fuller than the fullest \
         broker is now; if its rack has fewer brokers than the others, add one there first",
        stored(rebalance.before[&id]),
        stored(rebalance.after[&id])
    ))
}

/// Explains an empty file.
pub(super) fn why_empty(rebalance: &Rebalance) -> &'static str {
    let is_even = rebalance.unrepaired_topics.is_empty()
        && rebalance.uneven_topics.is_empty()
        && rebalance.uneven_brokers.is_empty();
    if !rebalance.unmeasured_topics.is_empty() {
        "no rack can be repaired, and the sizes are unknown"
    } else if !rebalance.hidden_topics.is_empty() {
        "no move improves the topics that this user may describe"
    } else if is_even {
        "the racks need no repair, and the brokers are even within the tolerance of 10%"
    } else {
        "no permitted move repairs a rack, or makes the brokers clearly more even"
    }
}

/// Renders each broker's usage before and after, and the total to copy.
pub(super) fn table(rebalance: &Rebalance, volume: &Volume, view: &View, look: Look) -> String {
    let columns = ["BROKER", "REPLICAS", "STORED", "RECEIVES", "FREE"];
    let mut table = Table::new(&columns.map(|name| (name, Align::Right)));
    let space = view.disk_space();
    for (id, &before) in &rebalance.before {
        let after = rebalance.after[id];
        let free = space.get(id).map(|space| space.free_bytes);
        table.row(vec![
            id.0.into(),
            format!("{} -> {}", before.replicas, after.replicas).into(),
            format!("{} -> {}", stored(before), stored(after)).into(),
            volume.received(|receiver| receiver == *id).into(),
            free.map_or("-".to_owned(), size).into(),
        ]);
    }

    let mut total = format!("{} to copy", volume.received(|_| true));
    if rebalance.repaired_partitions > 0 {
        let repaired = plural(rebalance.repaired_partitions, "partition");
        total += &format!("; the file repairs the racks of {repaired}");
    }
    format!("{}\n{total}", table.render(look))
}

fn stored(usage: BrokerUsage) -> String {
    usage.bytes.map_or("unknown".to_owned(), size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_topics_are_not_verified_and_not_called_even() {
        let even = Rebalance::default();
        assert!(unverified(&even).is_empty() && why_empty(&even).contains("are even"));

        let mut hidden = even.clone();
        hidden.hidden_topics.insert("t".into());
        let mut unmeasured = even.clone();
        unmeasured.unmeasured_topics.insert("t".into());
        for rebalance in [hidden, unmeasured] {
            assert!(unverified(&rebalance)[0].reason.ends_with(": t"));
            assert!(!why_empty(&rebalance).contains("are even"));
        }
    }

    #[test]
    fn overfill_warning_attributes_the_sizes_to_the_growing_broker() {
        let id = klamm_client::BrokerId(4);
        let mut rebalance = Rebalance::default();
        rebalance.before.entry(id).or_default().bytes = Some(1 << 20);
        rebalance.after.entry(id).or_default().bytes = Some(4 << 20);
        assert_eq!(overfill_warning(&rebalance), None);

        rebalance.overfilled_broker = Some(id);
        let warning = overfill_warning(&rebalance).unwrap();
        assert!(
            warning.contains("broker 4 from 1.0 MiB to 4.0 MiB"),
            "{warning}"
        );
    }
}

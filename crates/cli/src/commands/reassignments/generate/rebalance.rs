//! Says what `--rebalance` achieves, and what it leaves.

use std::collections::BTreeSet;

use klamm_plan::{
    BrokerUsage, Filling, ReassignmentGoal, ReassignmentJournal, Rebalance, Unverified, View,
};

use super::{NO_FILE, log_dirs};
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

/// Fails if `goal` has a limit, but the file may copy partitions of unknown size.
pub(super) fn require_sizes(goal: &ReassignmentGoal, filling: &Filling) -> Result<(), Problem> {
    let Some(rebalance) = filling
        .rebalance
        .as_ref()
        .filter(|_| goal.max_bytes.is_some())
    else {
        return Ok(());
    };

    let moved = filling
        .assignments
        .iter()
        .map(|assignment| &assignment.partition.0);
    let unmeasured: BTreeSet<_> = moved
        .filter(|name| rebalance.unmeasured_topics.contains(*name))
        .collect();
    if unmeasured.is_empty() {
        return Ok(());
    }

    Err(Problem::failure(NO_FILE)
        .because(format!(
            "--max-bytes needs the sizes of the partitions, but no broker reported those of {}",
            abridged(unmeasured, MAX_NAMED)
        ))
        .next("grant DESCRIBE on the cluster, or limit the rebalance with --topic instead"))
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

/// Names the side effects of a rebalance or a fill, and whatever stays uneven.
pub(super) fn warn(filling: &Filling, out: &Output) {
    let has_moves = !filling.assignments.is_empty();
    if !filling.bloated_brokers.is_empty() {
        out.warn(&format!(
            "the replicas on {} are over 50% larger than those of the same partitions elsewhere, \
             so only a rack repair moves them to another broker; check the log cleaner there, and \
             run 'klamm check' to find a retention that differs",
            named_brokers(&filling.bloated_brokers)
        ));
    }
    if has_moves && filling.has_unequal_disks {
        out.note(
            "the brokers' shares follow their disk space, so those with larger disks get more \
             replicas, and receive more writes",
        );
    }

    if !filling.copy_obstacles.is_empty() {
        out.warn(&format!(
            "the file only evens out the disks of each broker, so repeat this command once copies \
             between brokers are possible. They are blocked now: {}",
            abridged(&filling.copy_obstacles, MAX_NAMED)
        ));
    }
    if filling.may_gain_space {
        out.note(
            "a broker that is short of space may have more room once this file is executed, so \
             repeat this command then",
        );
    }

    if let Some(rebalance) = &filling.rebalance {
        warn_of_side_effects(rebalance, has_moves, out);
        for note in uneven_notes(rebalance) {
            out.note(&note);
        }
    }
}

fn warn_of_side_effects(rebalance: &Rebalance, has_moves: bool, out: &Output) {
    if let Some(warning) = overfill_warning(rebalance) {
        out.warn(&warning);
    }
    if !rebalance.unrepaired_topics.is_empty() {
        out.warn(&format!(
            "replicas still share a rack, because the other racks lack disk space: {}",
            abridged(&rebalance.unrepaired_topics, MAX_NAMED)
        ));
    }

    if !rebalance.unsettled_log_dirs.is_empty() {
        out.warn(&format!(
            "the disks of {} are not evened out, because a log directory is offline or a move is \
             running; 'klamm check' and 'klamm reassignments' show which",
            named_brokers(&rebalance.unsettled_log_dirs)
        ));
    }

    if !rebalance.unfinished_topics.is_empty() {
        let mut text = format!(
            "because of the unfinished reassignment, this rebalance plans no new move for {}",
            abridged(&rebalance.unfinished_topics, MAX_NAMED)
        );
        if !rebalance.retiring_brokers.is_empty() {
            let brokers = named_brokers(&rebalance.retiring_brokers);
            text += &format!(", and gives no replica to {brokers}, which it may be retiring");
        }
        out.note(&text);
    }
    if has_moves
        && rebalance
            .before
            .values()
            .any(|usage| usage.capacity.is_none())
    {
        out.note("the brokers have equal shares, because the size of some disks is unknown");
    }
    if has_moves && !rebalance.drained_brokers.is_empty() {
        out.note(&format!(
            "these brokers appear to be drained, so they get no preferred leaders: {}. Restore any \
             drain before you rebalance, because a restore skips the reassigned partitions",
            abridged(&rebalance.drained_brokers, MAX_NAMED)
        ));
    }
}

fn uneven_notes(rebalance: &Rebalance) -> Vec<String> {
    let mut notes = Vec::new();
    if !rebalance.uneven_disks.is_empty() {
        notes.push(format!(
            "the stored bytes stay more than 10% above or below the share of {}",
            named_brokers(&rebalance.uneven_disks)
        ));
    }
    if !rebalance.uneven_log_dirs.is_empty() {
        notes.push(format!(
            "the fullest disk stays more than 10% above the mean of the disks of {}",
            named_brokers(&rebalance.uneven_log_dirs)
        ));
    }
    if !rebalance.uneven_counts.is_empty() {
        notes.push(format!(
            "the number of replicas stays more than 10% above or below the share of {}",
            named_brokers(&rebalance.uneven_counts)
        ));
    }
    if !rebalance.uneven_topics.is_empty() {
        notes.push(format!(
            "the replicas of these topics stay unevenly spread: {}",
            abridged(&rebalance.uneven_topics, MAX_NAMED)
        ));
    }
    notes
}

fn overfill_warning(rebalance: &Rebalance) -> Option<String> {
    if rebalance.overfilled_brokers.is_empty() {
        return None;
    }

    let growths = rebalance.overfilled_brokers.iter().map(|id| {
        let before = stored(rebalance.before[id]);
        let after = stored(rebalance.after[id]);
        format!("broker {id} from {before} to {after}")
    });
    Some(format!(
        "repairing the racks makes disks fuller than the fullest one is now: {}. If a rack has less \
         disk space than the others, add a broker there first",
        abridged(growths, MAX_NAMED)
    ))
}

/// Explains an empty file.
pub(super) fn why_empty(filling: &Filling, rebalance: &Rebalance) -> String {
    if let Some(remainder) = rebalance.remainder
        && let Some(least) = remainder.least_limit
    {
        return format!(
            "no move fits into the limit. The smallest one needs --max-bytes {least} ({}), and the \
             whole rebalance copies {}",
            size(least),
            size(remainder.bytes)
        );
    }

    let is_even = rebalance.unrepaired_topics.is_empty()
        && filling.bloated_brokers.is_empty()
        && rebalance.excluded_brokers.is_empty()
        && uneven_notes(rebalance).is_empty();
    let cause = if !rebalance.unmeasured_topics.is_empty() {
        "no rack can be repaired, and the sizes are unknown"
    } else if !rebalance.hidden_topics.is_empty() {
        "no move improves the topics that this user may describe"
    } else if !rebalance.unfinished_topics.is_empty() {
        "the unfinished reassignment leaves no useful move"
    } else if is_even {
        "the racks need no repair, and the brokers are even in their bytes, replicas and topics"
    } else {
        "klamm found no permitted move that repairs a rack, or makes the brokers clearly more even"
    };
    cause.to_owned()
}

/// Renders each broker's usage before and after.
pub(super) fn table(
    filling: &Filling,
    rebalance: &Rebalance,
    volume: &Volume,
    view: &View,
    look: Look,
) -> String {
    let has_several_disks = !filling.fullest_disks.is_empty();
    let mut columns = vec![
        "BROKER", "REPLICAS", "STORED", "OF DISK", "RECEIVES", "FREE",
    ];
    columns.extend(has_several_disks.then_some("FULLEST DISK"));
    let columns: Vec<_> = columns
        .into_iter()
        .map(|name| (name, Align::Right))
        .collect();

    let mut table = Table::new(&columns);
    let space = view.disk_space();
    for (id, &before) in &rebalance.before {
        let after = rebalance.after[id];
        let percents = disk_percent(before).zip(disk_percent(after));
        let percents = percents.map(|(before, after)| format!("{before}% -> {after}%"));
        let free = space.get(id).map(|space| space.free_bytes);
        let mut row = vec![
            id.0.into(),
            format!("{} -> {}", before.replicas, after.replicas).into(),
            format!("{} -> {}", stored(before), stored(after)).into(),
            percents.unwrap_or_else(|| "-".to_owned()).into(),
            volume.received(|receiver| receiver == *id).into(),
            free.map_or("-".to_owned(), size).into(),
        ];
        if has_several_disks {
            let fullest = filling.fullest_disks.get(id);
            row.push(fullest.map_or("-".to_owned(), log_dirs::change).into());
        }
        table.row(row);
    }
    table.render(look)
}

/// Returns the lines that say what a file with moves achieves.
pub(super) fn achievements(filling: &Filling, rebalance: &Rebalance) -> String {
    let mut text = String::new();
    if rebalance.repaired_partitions > 0 {
        let repaired = plural(rebalance.repaired_partitions, "partition");
        text += &format!("the file repairs the racks of {repaired}\n");
    }
    if let Some(remainder) = rebalance.remainder {
        let bytes = size(remainder.bytes);
        text += &format!("about {bytes} remains; repeat this command after the execution\n");
        return text;
    }

    let has_even_bytes = rebalance.uneven_disks.is_empty()
        && rebalance.uneven_log_dirs.is_empty()
        && filling.bloated_brokers.is_empty();
    let measures = [
        ("stored bytes", has_even_bytes),
        ("replicas", rebalance.uneven_counts.is_empty()),
        ("topics", rebalance.uneven_topics.is_empty()),
    ];
    let even = measures.into_iter().filter(|&(_, is_even)| is_even);
    let even: Vec<_> = even.map(|(name, _)| name).collect();
    let covers_all = unverified(rebalance).is_empty()
        && rebalance.unfinished_topics.is_empty()
        && rebalance.excluded_brokers.is_empty();
    if !even.is_empty() && covers_all {
        text += &format!("even afterwards: {}\n", even.join(", "));
    }
    text
}

fn disk_percent(usage: BrokerUsage) -> Option<u128> {
    (u128::from(usage.bytes?) * 100).checked_div(usage.capacity?.into())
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
        let why_empty = |rebalance: &Rebalance| why_empty(&Filling::default(), rebalance);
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
    fn cluster_with_an_excluded_broker_is_not_called_even() {
        let mut rebalance = Rebalance::default();
        rebalance.excluded_brokers.insert(klamm_client::BrokerId(3));

        assert!(!why_empty(&Filling::default(), &rebalance).contains("are even"));
        assert_eq!(achievements(&Filling::default(), &rebalance), "");
    }

    #[test]
    fn bloated_or_uneven_brokers_are_not_called_even() {
        let id = klamm_client::BrokerId(3);
        let mut bloated = Filling::default();
        bloated.bloated_brokers.insert(id);
        let mut uneven = Rebalance::default();
        uneven.uneven_counts.insert(id);

        assert!(!why_empty(&bloated, &Rebalance::default()).contains("are even"));
        assert!(!why_empty(&Filling::default(), &uneven).contains("are even"));
        assert_eq!(achievements(&bloated, &uneven), "even afterwards: topics\n");
    }

    #[test]
    fn overfill_warning_attributes_the_sizes_to_the_growing_broker() {
        let id = klamm_client::BrokerId(4);
        let mut rebalance = Rebalance::default();
        rebalance.before.entry(id).or_default().bytes = Some(1 << 20);
        rebalance.after.entry(id).or_default().bytes = Some(4 << 20);
        assert_eq!(overfill_warning(&rebalance), None);

        rebalance.overfilled_brokers.insert(id);
        let warning = overfill_warning(&rebalance).unwrap();
        assert!(
            warning.contains("broker 4 from 1.0 MiB to 4.0 MiB"),
            "{warning}"
        );
    }
}

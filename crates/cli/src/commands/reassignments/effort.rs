//! The line of a preview that states the bytes, the leader changes and the duration.

use std::collections::BTreeMap;

use klamm_plan::{Assignment, DirMove, LogSize, ReassignmentEffort, View};

use super::volume::log_size;
use crate::ui::number::size;
use crate::ui::table::plural;

pub(super) fn describe(view: &View, assignments: &[Assignment], throttle: u64) -> String {
    let effort = ReassignmentEffort::new(view, assignments);
    let copied = match effort.size {
        LogSize::Unknown => "an unknown amount".to_owned(),
        reported => log_size(reported),
    };
    let mut text = format!(
        "{copied} to copy, {}",
        plural(effort.leader_changes, "leader change")
    );

    if effort.preferred_changes > 0 {
        let count = plural(effort.preferred_changes, "new preferred leader");
        text += &format!(", {count} for a later election");
    }
    if matches!(effort.size, LogSize::Known(1..)) {
        let time = rounded(effort.copy_time(throttle).as_secs());
        text += &format!("; about {time} at {}/s", size(throttle));
    }
    text
}

/// The brokers move their replicas side by side, each at the whole throttle.
pub(super) fn describe_dir_moves(moves: &[DirMove], throttle: u64) -> String {
    let mut by_broker = BTreeMap::new();
    for dir_move in moves {
        let bytes: &mut u64 = by_broker.entry(dir_move.broker).or_default();
        *bytes = bytes.saturating_add(dir_move.bytes);
    }

    let total = by_broker.values().copied().fold(0, u64::saturating_add);
    let busiest = by_broker.into_values().max().unwrap_or_default();
    format!(
        "{} to move between log directories; about {} at {}/s",
        size(total),
        rounded(busiest.div_ceil(throttle.max(1))),
        size(throttle)
    )
}

/// Rounds up, because the estimate omits the writes during the copy.
fn rounded(seconds: u64) -> String {
    let minutes = seconds.div_ceil(60);
    match seconds {
        ..120 => format!("{seconds}s"),
        _ if minutes < 60 => format!("{minutes}m"),
        _ => format!("{}h {}m", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_estimates_are_rounded_up_to_minutes() {
        let shown = [1, 119, 121, 3_599, 90_001].map(rounded);
        assert_eq!(shown, ["1s", "119s", "3m", "1h 0m", "25h 1m"]);
    }
}

//! The before-and-after bar chart of leaders per broker.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::BrokerId;
use serde::Serialize;

use crate::ui::table::{Align, Look, Table};

/// The width of the numeric columns, including the gap after them.
const NUMBERS_WIDTH: usize = 43;
const MIN_BAR: usize = 10;
const MAX_BAR: usize = 30;

/// A broker's leader count before and after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct BrokerRow {
    pub(crate) broker: i32,
    pub(crate) leaders_before: usize,
    pub(crate) leaders_after: usize,
}

impl BrokerRow {
    pub(crate) fn compare(
        before: &BTreeMap<BrokerId, usize>,
        after: &BTreeMap<BrokerId, usize>,
    ) -> Vec<Self> {
        let row = |id: &BrokerId| Self {
            broker: id.0,
            leaders_before: before.get(id).copied().unwrap_or(0),
            leaders_after: after.get(id).copied().unwrap_or(0),
        };
        BTreeSet::from_iter(before.keys().chain(after.keys()))
            .into_iter()
            .map(row)
            .collect()
    }
}

/// Renders each broker's leader count before and after a change, with a bar that shows an increase
/// as `+` and a decrease as `-`. The bars are omitted on a narrow terminal.
pub(crate) fn chart(rows: &[BrokerRow], look: Look) -> String {
    let Some(highest) = rows
        .iter()
        .map(|row| row.leaders_before.max(row.leaders_after))
        .max()
    else {
        return String::new();
    };
    let room = look.width.map_or(MAX_BAR, |width| {
        width.saturating_sub(NUMBERS_WIDTH).min(MAX_BAR)
    });
    let longest = if room < MIN_BAR { 0 } else { room.min(highest) };
    let length = |count: usize| (count * longest).div_ceil(highest.max(1));

    let mut table = Table::new(&[
        ("BROKER", Align::Right),
        ("LEADS BEFORE", Align::Right),
        ("LEADS AFTER", Align::Right),
        ("CHANGE", Align::Right),
        ("", Align::Left),
    ]);
    for row in rows {
        let (before, after) = (row.leaders_before, row.leaders_after);
        let sign = if after < before {
            "-"
        } else if after > before {
            "+"
        } else {
            ""
        };
        let bar = "█".repeat(length(before.min(after)))
            + &sign.repeat(length(before).abs_diff(length(after)));
        let change = format!("{sign}{}", before.abs_diff(after));
        table.row(vec![
            row.broker.into(),
            before.into(),
            after.into(),
            change.into(),
            bar.into(),
        ]);
    }
    table.render(look)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_bars_are_scaled_to_the_terminal_width() {
        let counts = |one, two| BTreeMap::from([(BrokerId(1), one), (BrokerId(2), two)]);
        let rows = BrokerRow::compare(&counts(1_000, 200), &counts(600, 600));
        let draw = |width| {
            chart(
                &rows,
                Look {
                    width: Some(width),
                    ..Look::default()
                },
            )
        };
        let expected = "\
BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
     1          1000          600    -400  ██████----
     2           200          600    +400  ██++++
";
        assert_eq!(draw(53), expected);
        assert!(!draw(52).contains('█'));
    }
}

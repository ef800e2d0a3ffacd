//! The outages of single partitions on the page.

use klamm_explain::html::{Html, table};
use klamm_plan::advice::is_internal_topic;

use super::summary::duration;
use crate::engines::history::{Outages, Period, Summary};

const TITLE: &str = "Partition outages";

/// The state of a partition in an outage, from the mildest to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    SingleReplica,
    BelowMinIsr,
    Leaderless,
}

impl Effect {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::SingleReplica => "one in-sync replica",
            Self::BelowMinIsr => "below min ISR",
            Self::Leaderless => "no leader",
        }
    }

    /// The CSS class of its colour.
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::SingleReplica => "single",
            Self::BelowMinIsr => "below",
            Self::Leaderless => "gap",
        }
    }
}

/// The outages within `--limit`, the mildest first.
pub(super) fn listed(summary: &Summary) -> impl Iterator<Item = (Effect, &Period)> {
    by_effect(summary)
        .flat_map(|(effect, outages)| outages.latest.iter().map(move |period| (effect, period)))
}

/// Renders a table with one row for each outage, unless there is none.
pub(super) fn render(summary: &Summary, html: &mut Html) {
    let mut rows: Vec<_> = listed(summary).collect();
    if rows.is_empty() {
        return;
    }
    rows.sort_by_key(|&(effect, period)| {
        let topic = period.topic.as_str();
        (
            is_internal_topic(topic),
            topic,
            period.partition,
            period.start_time,
            effect,
        )
    });

    html.leaf("h2", &[], TITLE);
    let total: usize = by_effect(summary).map(|(_, outages)| outages.periods).sum();
    if total > rows.len() {
        let note = format!(
            "Showing the latest {} of {total} (see --limit).",
            rows.len()
        );
        html.leaf("p", &[("class", "quiet")], &note);
    }

    let headings = ["PARTITION", "STATE", "FROM", "UNTIL", "DURATION"];
    table("list", TITLE, &headings, html, |html| {
        for (effect, period) in rows {
            let until = match period.ongoing {
                true => "ongoing".to_owned(),
                false => format!("{:.3}", period.end_time),
            };
            html.element("tr", &[], |html| {
                html.leaf("td", &[], &format!("{}-{}", period.topic, period.partition));
                html.leaf("td", &[], effect.label());
                html.leaf("td", &[], &format!("{:.3}", period.start_time));
                html.leaf("td", &[], &until);
                html.leaf("td", &[], &duration(period.duration_ms));
            });
        }
    });
}

fn by_effect(summary: &Summary) -> impl Iterator<Item = (Effect, &Outages)> {
    let all = [
        (Effect::SingleReplica, Some(&summary.single_replica)),
        (Effect::BelowMinIsr, summary.below_min_isr.as_ref()),
        (Effect::Leaderless, Some(&summary.leaderless)),
    ];
    all.into_iter()
        .filter_map(|(effect, outages)| Some((effect, outages?)))
}

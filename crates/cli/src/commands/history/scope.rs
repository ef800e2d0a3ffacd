//! Reports a time range or a selection that the log does not cover. Without that, a summary of
//! nothing would read as the absence of an incident.

use super::summary::time_range;
use crate::engines::history::{Coverage, Filter, History};
use crate::ui::errors::Problem;

/// Fails if the log covers no part of the requested time range.
pub(super) fn check(history: &History, filter: &Filter) -> Result<(), Problem> {
    if history.range.coverage != Coverage::None {
        return Ok(());
    }
    let records = match (history.log.start_time, history.log.end_time) {
        (Some(start), Some(end)) => format!("the log has records from {start:.0} to {end:.0}"),
        _ => "the log has no records".to_owned(),
    };
    let range = requested_range(filter);
    Err(
        Problem::failure("the metadata log does not cover the requested time range")
            .because(format!("the range is {range}, but {records}"))
            .next("check the range (a time without a zone is UTC), or read another node's log"),
    )
}

pub(super) fn warnings(history: &History, filter: &Filter) -> Vec<String> {
    let mut warnings = Vec::new();
    if history.range.coverage == Coverage::Partial
        && let Some(covered) = time_range(history)
    {
        warnings.push(format!(
            "the log covers only a part of the range {}: the report is about {covered}",
            requested_range(filter),
        ));
    }

    let selection = &history.selection;
    for unmatched in &selection.unmatched {
        let hint = match &unmatched.partition {
            Some((topic, index)) => Some(format!(
                "for that partition, use --topic {topic} --partition {index}"
            )),
            None => unmatched.arg.regex_hint(),
        };
        let hint = hint.map_or(String::new(), |hint| format!("; {hint}"));
        let arg = &unmatched.arg;
        warnings.push(format!("no topic in the log matches '{arg}'{hint}"));
    }
    if selection.partitions == 0 && selection.unmatched.is_empty() && filter.selects_partitions() {
        warnings.push("no partition in the log matches --partition".to_owned());
    }
    warnings
}

fn requested_range(filter: &Filter) -> String {
    let since = filter.since.map(|time| format!("since {time:.0}"));
    let until = filter.until.map(|time| format!("until {time:.0}"));
    Vec::from_iter(since.into_iter().chain(until)).join(" ")
}

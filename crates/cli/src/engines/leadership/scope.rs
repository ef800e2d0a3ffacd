//! Checks the topics and the racks that a command's flags select.

use std::collections::BTreeSet;
use std::fmt::Display;

use klamm_client::{Admin, leadership};
use klamm_plan::{BrokerId, PlanError, View};

use super::no_topic_matches;
use crate::connect::read_problem;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::output::Output;
use crate::ui::patterns::TopicArg;

/// Returns the brokers in `rack`, including those that are already `known`, and fails if it has
/// none.
pub(crate) async fn brokers_in_rack(
    admin: &Admin,
    rack: &str,
    known: impl IntoIterator<Item = BrokerId>,
) -> Result<BTreeSet<BrokerId>, Problem> {
    let members = leadership::brokers_in_rack(admin, rack).await;
    let mut members = members.map_err(read_problem)?;
    members.extend(known);
    if members.is_empty() {
        return Err(plan_problem(PlanError::UnknownRack(rack.to_owned())));
    }
    Ok(members)
}

/// Fails if a `--topic` argument matches no topic.
pub(crate) fn require_matches(view: &View, topics: &[TopicArg]) -> Result<(), Problem> {
    let unmatched = topics.iter().find(|arg| is_unmatched(view, arg));
    unmatched.map_or(Ok(()), |arg| Err(no_topic_matches(arg)))
}

/// Warns of each `--exclude-topic` argument that matches no topic.
pub(crate) fn warn_if_unmatched(view: &View, excluded: &[TopicArg], out: &Output) {
    for arg in excluded.iter().filter(|arg| is_unmatched(view, arg)) {
        warn_about_exclusion(arg, out);
    }
}

/// Warns that this `--exclude-topic` argument matches no topic.
pub(super) fn warn_about_exclusion(arg: impl Display, out: &Output) {
    out.warn(&format!("--exclude-topic {arg} matches no topic"));
}

fn is_unmatched(view: &View, arg: &TopicArg) -> bool {
    !view.topic_names().any(|name| arg.matches(name))
}

//! The next steps for a broker that was refused because it would delete or reject records.

use std::path::Path;

use klamm_client::leadership::{Admission, AdmissionStep};
use klamm_plan::Refusals;

use super::refusal_problem;
use crate::ui::command;
use crate::ui::errors::Problem;

/// The plan file in which a run has recorded its refusals.
#[derive(Clone, Copy)]
pub(crate) struct Recorded<'a> {
    pub(crate) path: &'a Path,
    pub(crate) refusals: &'a Refusals,
    /// Whether the refused election undoes the plan.
    pub(crate) is_restore: bool,
}

impl Recorded<'_> {
    /// Like [`refusal_problem`], with the steps that this file makes possible.
    pub(crate) fn problem(self, refusal: &Admission) -> Problem {
        match records_remedy(refusal, Some(self)) {
            Some((next, commands)) => refusal_problem(refusal).next(next).commands(commands),
            None => refusal_problem(refusal),
        }
    }
}

/// Returns the advice and the commands for a refusal that concerns the settings or the logs.
pub(crate) fn records_remedy(
    refusal: &Admission,
    file: Option<Recorded<'_>>,
) -> Option<(String, Vec<String>)> {
    let broker = refusal.broker;
    match (refusal.step?, file) {
        (AdmissionStep::Settings, _) => {
            let mut next = format!(
                "correct {} on broker {broker} or on the present leader, whichever has the wrong \
                 value, or give the topic its own",
                refusal.settings.join(" and ")
            );
            next += &match file {
                _ if !refusal.deletes_as_follower() => String::new(),
                Some(file) => format!(
                    ". Broker {broker} also deletes records as a follower, so continue only with \
                     the plan file {}, which makes klamm check its logs",
                    file.path.display()
                ),
                None => format!(
                    ". Broker {broker} also deletes records as a follower, so before you correct \
                     it, repeat this command with --plan FILE. Later runs with that file then \
                     check its logs"
                ),
            };
            Some((next, Vec::new()))
        }
        (AdmissionStep::Logs, Some(file)) => {
            let verb = if file.is_restore { "restore" } else { "apply" };
            let purpose = match file.refusals.may_be_compacted(broker) {
                true => "klamm cannot detect compaction, so after that copy, or to accept the loss",
                false => "or, to accept the loss of these records",
            };
            let commands = vec![
                command::klamm(&format!("check --stop {broker}")),
                format!("# {purpose}, elect all brokers of the plan without a check"),
                command::klamm(&format!("{verb} {}", command::operand(file.path))),
            ];
            let next = format!(
                "copy these replicas again: if the check below passes, stop broker {broker}, move \
                 their directories out of its log.dirs, and start it. Then repeat this command"
            );
            Some((next, commands))
        }
        _ => None,
    }
}

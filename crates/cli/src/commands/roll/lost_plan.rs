//! The messages for a new roll that may be the retry of a stopped one.

use klamm_client::BrokerId;
use klamm_client::leadership::Roll;

use super::UNCHANGED;
use super::advice::named;
use super::args::RollArgs;
use super::variables::explained;
use crate::ui::command;
use crate::ui::errors::Problem;

pub(super) fn warning(roll: &Roll<'_>) -> Option<String> {
    let drained = roll.already_drained();
    let verb = match drained.len() {
        0 => return None,
        1 => "appears",
        _ => "appear",
    };

    Some(format!(
        "{} {verb} drained; if an earlier roll stopped there, continue it with its plan file, \
         because a new plan accepts the present settings unless they are risky",
        named(&drained)
    ))
}

/// Explains why a strict roll has stopped at `broker` before its first restart.
pub(super) fn problem(args: &RollArgs, broker: BrokerId, cause: &str) -> Problem {
    let next = "continue the earlier roll with its plan file. If that file is lost, read why that \
                roll stopped, and correct the configuration first:";
    let commands = vec![
        "# list the topic defaults in which the brokers differ".to_owned(),
        command::klamm("check"),
        format!(
            "# continue, with another --expect KEY=VALUE for each corrected setting; broker {broker} \
             stays drained"
        ),
        args.command_for(&args.options()),
    ];

    Problem::failure(format!(
        "{UNCHANGED}: an earlier roll may have stopped at broker {broker}"
    ))
    .because(cause)
    .next(next)
    .commands(explained(commands))
}

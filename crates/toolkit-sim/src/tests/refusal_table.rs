//! Each command against each row of the manual's table of refusals, and its reaction.
//!
//! Each command is about to move the topic `refused` from broker 2 to broker 1, or to approve the
//! stop that would. Most also have a move to broker 3, against which there is no evidence.

mod commands;
mod evidence;
mod reaction;

use klamm_protocol::BrokerId;

use self::commands::{Command, Flags, Site};
use self::evidence::Evidence;
use self::reaction::Reaction;

const SUCCESSOR: BrokerId = BrokerId(1);
const LEADER: BrokerId = BrokerId(2);
const BYSTANDER: BrokerId = BrokerId(3);

#[test]
fn every_command_follows_every_row() {
    // A value such as `Drain/Gap` selects one cell, and prints its events.
    let selected = std::env::var("KLAMM_CELL").ok();

    let mut deviations = Vec::new();
    for evidence in Evidence::ALL {
        for command in Command::ALL {
            let cell = format!("{command:?}/{evidence:?}");
            if selected.as_ref().is_some_and(|name| !cell.contains(name)) {
                continue;
            }

            let mut check = |variant: &str, flags: Flags, expected: Reaction| {
                let outcome = Site::run(evidence, command, &flags);
                if selected.is_some() {
                    println!("{cell}, {variant}:\n{}", outcome.trace.join("\n"));
                }

                let reaction = Reaction::of(command, &outcome);
                if !expected.allows(&reaction) {
                    deviations.push(format!(
                        "{cell}, {variant}:\n  expected {expected:?}\n  \
                         found    {reaction:?}\n  {:?}",
                        outcome.exit
                    ));
                }
            };

            check(
                "refusing",
                evidence.refusing_flags(),
                Reaction::by_default(evidence, command),
            );
            if let Some(expected) = Reaction::with_override(evidence, command) {
                check("accepting", evidence.accepting_flags(), expected);
            }
            if command != Command::CheckStop {
                let flags = Flags {
                    is_dry_run: true,
                    ..evidence.refusing_flags()
                };
                check("dry run", flags, Reaction::of_dry_run(evidence));
            }
        }
    }
    assert!(deviations.is_empty(), "\n{}", deviations.join("\n"));
}

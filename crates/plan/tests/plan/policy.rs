//! The manual's table of refusals is the policy.

use klamm_plan::policy::{Command, Evidence};

const PAGE: &str = include_str!("../../../../docs/guides/safety.md");

const HEADER: &str =
    "| The new leader | A move | `roll` | `reassignments --execute` | `check --stop` |";

/// The evidence of each row, with a part of its description.
const ROWS: [(Evidence, &str); 8] = [
    (Evidence::HarmfulSetting, "would delete or reject records"),
    (Evidence::WideGap, "has a wide gap"),
    (Evidence::UnprovenGap, "seems to have a wide gap"),
    (Evidence::ExcusedGap, "only narrow gaps"),
    (Evidence::RecordedRefusal, "recorded refusal"),
    (Evidence::GapAfterRestart, "restarted by this roll"),
    (Evidence::Unreadable, "a request for settings or logs fails"),
    (Evidence::BrokenListener, "listener"),
];

/// Whether `cell` says that a command with these flags refuses the broker.
fn predicts_refusal(cell: &str, [pace, expect, strict]: [bool; 3]) -> bool {
    match cell {
        "always" => true,
        "never" | "n/a" | "see below" => false,
        "`--strict`" => strict,
        "`--pace` or `--strict`" => pace || strict,
        "`--pace` and `--strict`" => pace && strict,
        "`--expect` or `--strict`" => expect || strict,
        "`--expect` and `--strict`" => expect && strict,
        _ => panic!("unknown cell: {cell}"),
    }
}

#[test]
fn table_in_the_manual_predicts_every_decision() {
    let table = PAGE.lines().skip_while(|&line| line != HEADER);
    let rows: Vec<_> = table.skip(2).take_while(|line| !line.is_empty()).collect();
    assert_eq!(rows.len(), ROWS.len());

    for (row, (evidence, description)) in rows.into_iter().zip(ROWS) {
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        assert!(cells[0].contains(description), "{evidence:?}: {row}");

        for bits in 0..8 {
            let flags @ [pace, expect, strict] = [1, 2, 4].map(|bit| bits & bit != 0);
            let columns = [
                Command::Move { pace, strict },
                Command::Roll { expect, strict },
                Command::Reassignment { strict },
                Command::CheckStop { strict },
            ];
            for (index, command) in (1..).zip(columns) {
                let predicted = predicts_refusal(cells[index], flags);
                assert_eq!(command.refuses(evidence), predicted, "{command:?}: {row}");

                // A missing permission is a failed request, which only a check excuses.
                if evidence == Evidence::Unreadable {
                    let is_check = matches!(command, Command::CheckStop { .. });
                    assert_eq!(
                        command.refuses(Evidence::DeniedSettings),
                        predicted && !is_check
                    );
                }
            }
        }
    }
}

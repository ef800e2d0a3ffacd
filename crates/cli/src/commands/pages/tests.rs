use clap::ValueEnum;
use clap::builder::StyledStr;
use expect_test::expect_file;

use super::*;
use crate::args;

/// A fixed help width, so that snapshots do not depend on the terminal.
const WIDTH: usize = 80;

fn help(path: &[&str]) -> String {
    let mut command = args::command().term_width(WIDTH);
    command.build();
    let mut found = &mut command;
    for name in path {
        found = found
            .find_subcommand_mut(name)
            .expect("subcommand should exist");
    }
    let text: StyledStr = found.render_long_help();
    text.to_string()
}

#[test]
fn help_texts_match_the_golden_files() {
    expect_file!["../../../tests/snapshots/help.txt"].assert_eq(&help(&[]));
    expect_file!["../../../tests/snapshots/help-elect.txt"].assert_eq(&help(&["elect"]));
    expect_file!["../../../tests/snapshots/help-leaders.txt"].assert_eq(&help(&["leaders"]));
    expect_file!["../../../tests/snapshots/help-drain.txt"].assert_eq(&help(&["drain"]));
    expect_file!["../../../tests/snapshots/help-restore.txt"].assert_eq(&help(&["restore"]));
    expect_file!["../../../tests/snapshots/help-transfer.txt"].assert_eq(&help(&["transfer"]));
    expect_file!["../../../tests/snapshots/help-balance.txt"].assert_eq(&help(&["balance"]));
    expect_file!["../../../tests/snapshots/help-apply.txt"].assert_eq(&help(&["apply"]));
    expect_file!["../../../tests/snapshots/help-reassignments.txt"]
        .assert_eq(&help(&["reassignments"]));
    expect_file!["../../../tests/snapshots/help-check.txt"].assert_eq(&help(&["check"]));
    expect_file!["../../../tests/snapshots/help-roll.txt"].assert_eq(&help(&["roll"]));
    expect_file!["../../../tests/snapshots/help-recover.txt"].assert_eq(&help(&["recover"]));
    expect_file!["../../../tests/snapshots/help-guard.txt"].assert_eq(&help(&["guard"]));
    expect_file!["../../../tests/snapshots/help-explain.txt"].assert_eq(&help(&["explain"]));
    expect_file!["../../../tests/snapshots/help-format.txt"].assert_eq(&help(&["format"]));
    expect_file!["../../../tests/snapshots/help-info.txt"].assert_eq(&help(&["info"]));
    expect_file!["../../../tests/snapshots/help-random-uuid.txt"]
        .assert_eq(&help(&["random-uuid"]));
    expect_file!["../../../tests/snapshots/help-controller.txt"].assert_eq(&help(&["controller"]));
    expect_file!["../../../tests/snapshots/help-broker.txt"].assert_eq(&help(&["broker"]));
    expect_file!["../../../tests/snapshots/help-server.txt"].assert_eq(&help(&["server"]));
    expect_file!["../../../tests/snapshots/help-up.txt"].assert_eq(&help(&["up"]));
    expect_file!["../../../tests/snapshots/help-drill.txt"].assert_eq(&help(&["drill"]));
    expect_file!["../../../tests/snapshots/help-history.txt"].assert_eq(&help(&["history"]));
    expect_file!["../../../tests/snapshots/help-quorum.txt"].assert_eq(&help(&["quorum"]));
    expect_file!["../../../tests/snapshots/help-completions.txt"]
        .assert_eq(&help(&["completions"]));
    expect_file!["../../../tests/snapshots/help-man.txt"].assert_eq(&help(&["man"]));
}

#[test]
fn man_pages_cover_every_command_and_match_the_golden_files() {
    let pages = pages(args::command());
    let names: Vec<_> = pages.iter().map(|page| page.name.as_str()).collect();
    let commands = [
        "klamm",
        "klamm-elect",
        "klamm-leaders",
        "klamm-drain",
        "klamm-restore",
        "klamm-transfer",
        "klamm-balance",
        "klamm-apply",
        "klamm-reassignments",
        "klamm-check",
        "klamm-roll",
        "klamm-recover",
        "klamm-guard",
        "klamm-explain",
        "klamm-format",
        "klamm-info",
        "klamm-random-uuid",
        "klamm-controller",
        "klamm-broker",
        "klamm-server",
        "klamm-up",
        "klamm-drill",
        "klamm-history",
        "klamm-quorum",
        "klamm-completions",
        "klamm-man",
        "klamm-quorum-status",
        "klamm-quorum-add",
        "klamm-quorum-remove",
    ];
    assert_eq!(names, commands);
    let page = |name: &str| {
        &pages
            .iter()
            .find(|page| page.name == name)
            .expect(name)
            .text
    };
    expect_file!["../../../tests/snapshots/klamm.1"].assert_eq(page("klamm"));
    expect_file!["../../../tests/snapshots/klamm-elect.1"].assert_eq(page("klamm-elect"));
    expect_file!["../../../tests/snapshots/klamm-leaders.1"].assert_eq(page("klamm-leaders"));
    expect_file!["../../../tests/snapshots/klamm-explain.1"].assert_eq(page("klamm-explain"));
    expect_file!["../../../tests/snapshots/klamm-format.1"].assert_eq(page("klamm-format"));
    expect_file!["../../../tests/snapshots/klamm-info.1"].assert_eq(page("klamm-info"));
}

#[test]
fn subcommands_are_described_in_help_and_completions() {
    let description = "Print a man page";
    for line in ["klamm", "klamm -h", "klamm help", "klamm man -h"] {
        let help = crate::argv::parse(line.split(' ').map(Into::into).collect())
            .expect_err("the command should print help");
        assert!(help.to_string().contains(description), "{line}: {help}");
    }
    // Once for `klamm man`, and once for `klamm help man`.
    let script = super::completion_script(clap_complete::Shell::Fish, args::command());
    assert_eq!(script.matches(description).count(), 2);
}

#[test]
fn shell_completions_include_subcommand_flags() {
    for shell in clap_complete::Shell::value_variants() {
        let text = super::completion_script(*shell, args::command());
        for flag in [
            "path-to-json-file",
            "admin.config",
            "under-replicated",
            "add-scram",
        ] {
            assert!(
                text.contains(flag),
                "{shell} completions must include {flag}"
            );
        }
    }
}

#[test]
fn clap_command_definition_is_valid() {
    args::command().debug_assert();
}

use clap::Parser;
use expect_test::{Expect, expect};

use super::*;
use crate::args::{Cli, Command};
use crate::connect::testing::cluster;

fn args(line: &str) -> Result<ElectArgs, String> {
    let words = ["klamm", "elect"]
        .into_iter()
        .chain(line.split_whitespace());
    match Cli::try_parse_from(words) {
        Ok(Cli {
            command: Command::Elect(args),
        }) => Ok(args),
        Ok(_) => unreachable!("expected the elect subcommand"),
        Err(error) => {
            assert_eq!(error.exit_code(), 2, "{error}");
            Err(error.to_string())
        }
    }
}

/// Returns the usage error, or the parsed scope.
fn shown(line: &str) -> String {
    let args = match args(&format!("--election-type preferred {line}")) {
        Ok(args) => args,
        Err(error) => return error.lines().next().unwrap_or_default().to_owned(),
    };
    match Request::new(&args) {
        Ok(request) => format!("{:?}", request.scope),
        Err(problem) => problem.to_string(),
    }
}

#[track_caller]
fn check(lines: &[&str], expected: &Expect) {
    let shown: Vec<_> = lines
        .iter()
        .map(|line| format!("{line}\n  {}\n", shown(line)))
        .collect();
    expected.assert_eq(&shown.concat());
}

#[test]
fn election_type_defaults_to_preferred_and_is_case_insensitive() {
    for (text, election) in [
        ("preferred", ElectionType::Preferred),
        ("PREFERRED", ElectionType::Preferred),
        ("Unclean", ElectionType::Unclean),
    ] {
        let args = args(&format!("--election-type {text} --all-topic-partitions"));
        assert_eq!(args.map(|args| args.election_type), Ok(election));
    }
    let error = args("--election-type wrong --all-topic-partitions")
        .expect_err("an invalid --election-type should be rejected");
    expect![[r#"
        error: invalid value 'wrong' for '--election-type <TYPE>'
          [possible values: preferred, unclean]

        For more information, try '--help'.
    "#]]
    .assert_eq(&error);
    let default = args("--all-topic-partitions").map(|args| args.election_type);
    assert_eq!(default, Ok(ElectionType::Preferred));
}

#[test]
fn elect_validates_partition_selection_flags_like_kafka_leader_election_sh() {
    check(
        &[
            "",
            "--all-topic-partitions",
            "--topic a --partition 0",
            "--path-to-json-file f.json",
            "--path-to-json-file -",
            "--topic a",
            "--partition 0",
            "--partition 0 --all-topic-partitions",
            "--partition 0 --path-to-json-file f.json",
            "--topic a --partition 0 --all-topic-partitions",
            "--topic a --partition 0 --path-to-json-file f.json",
            "--all-topic-partitions --path-to-json-file f.json",
            "--topic a --all-topic-partitions --path-to-json-file f.json",
            "--topic a --partition 0 --partition 1",
            "--topic a --partition -1",
            "--topic a --partition x",
            "--all-topic-partitions extra",
        ],
        &expect![[r#"

              error: no partitions are selected
              next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file. This command returns all partitions to their preferred leaders
            --all-topic-partitions
              All
            --topic a --partition 0
              Listed([TopicPartition { topic: "a", partition: PartitionIndex(0) }])
            --path-to-json-file f.json
              File(Some("f.json"))
            --path-to-json-file -
              File(None)
            --topic a
              Selected(Selection { topics: [Name("a")], partitions: All })
            --partition 0
              error: --partition without --topic
              next step: specify the topic with --topic
            --partition 0 --all-topic-partitions
              error: --partition cannot be used with --all-topic-partitions
              next step: use --partition only with --topic
            --partition 0 --path-to-json-file f.json
              error: --partition cannot be used with --path-to-json-file
              next step: use --partition only with --topic
            --topic a --partition 0 --all-topic-partitions
              error: --topic and --all-topic-partitions cannot be used together
              next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file
            --topic a --partition 0 --path-to-json-file f.json
              error: --topic and --path-to-json-file cannot be used together
              next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file
            --all-topic-partitions --path-to-json-file f.json
              error: --all-topic-partitions and --path-to-json-file cannot be used together
              next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file
            --topic a --all-topic-partitions --path-to-json-file f.json
              error: --topic and --all-topic-partitions and --path-to-json-file cannot be used together
              next step: specify exactly one of --topic, --all-topic-partitions and --path-to-json-file
            --topic a --partition 0 --partition 1
              error: the argument '--partition <PARTITION>' cannot be used multiple times
            --topic a --partition -1
              error: unexpected argument '-1' found
            --topic a --partition x
              error: invalid value 'x' for '--partition <PARTITION>': expected a number, a list such as 0,2,5-7, or all
            --all-topic-partitions extra
              error: unexpected argument 'extra' found
        "#]],
    );
}

#[test]
fn topic_flag_accepts_multiple_names_and_globs() {
    check(
        &[
            "--topic a --topic b",
            "--topic a.*",
            "--topic a --topic b --partition 1",
            "--topic a --partition all",
            "--topic a --partition 2,0-1,1",
            "--topic a? --partition 3",
            "--topic a --topic a --partition 0",
            "--topic a --partition 3-1",
            "--topic a --partition 0-2147483647",
            "--topic a --partition 1,,2",
            "--topic a[0-9] --partition 1",
        ],
        &expect![[r#"
            --topic a --topic b
              Selected(Selection { topics: [Name("a"), Name("b")], partitions: All })
            --topic a.*
              Selected(Selection { topics: [Glob("a.*")], partitions: All })
            --topic a --topic b --partition 1
              Listed([TopicPartition { topic: "a", partition: PartitionIndex(1) }, TopicPartition { topic: "b", partition: PartitionIndex(1) }])
            --topic a --partition all
              Selected(Selection { topics: [Name("a")], partitions: All })
            --topic a --partition 2,0-1,1
              Listed([TopicPartition { topic: "a", partition: PartitionIndex(0) }, TopicPartition { topic: "a", partition: PartitionIndex(1) }, TopicPartition { topic: "a", partition: PartitionIndex(2) }])
            --topic a? --partition 3
              Selected(Selection { topics: [Glob("a?")], partitions: Numbers([3]) })
            --topic a --topic a --partition 0
              Listed([TopicPartition { topic: "a", partition: PartitionIndex(0) }])
            --topic a --partition 3-1
              error: invalid value '3-1' for '--partition <PARTITION>': the range 3-1 must be ascending
            --topic a --partition 0-2147483647
              error: invalid value '0-2147483647' for '--partition <PARTITION>': more than 100000 partitions
            --topic a --partition 1,,2
              error: invalid value '1,,2' for '--partition <PARTITION>': expected a number, a list such as 0,2,5-7, or all
            --topic a[0-9] --partition 1
              error: invalid value 'a[0-9]' for '--topic <TOPIC>': invalid character '[' in topic name; a pattern is a glob with * (any characters) and ? (one), not a regular expression
        "#]],
    );
}

#[test]
fn elect_rejects_conflicting_or_invalid_connection_and_batching_flags() {
    check(
        &[
            "--all-topic-partitions --bootstrap-server a:1 --bootstrap-controller b:1",
            "--all-topic-partitions --command-config a --admin.config b",
            "--all-topic-partitions --pause 1s",
            "--all-topic-partitions --batch-size 0",
            "--all-topic-partitions --batch-size 5 --pause 10",
            "--all-topic-partitions --timeout 0s",
            "--all-topic-partitions --timeout 30",
            "--all-topic-partitions --output yaml",
        ],
        &expect![[r#"
            --all-topic-partitions --bootstrap-server a:1 --bootstrap-controller b:1
              error: the argument '--bootstrap-server <HOST:PORT,...>' cannot be used with '--bootstrap-controller <HOST:PORT,...>'
            --all-topic-partitions --command-config a --admin.config b
              error: the argument '--command-config <FILE>' cannot be used with '--admin.config <FILE>'
            --all-topic-partitions --pause 1s
              error: the following required arguments were not provided:
            --all-topic-partitions --batch-size 0
              error: invalid value '0' for '--batch-size <COUNT>': must be a whole number of at least 1
            --all-topic-partitions --batch-size 5 --pause 10
              error: invalid value '10' for '--pause <DURATION>': the unit is missing: use 10ms or 10s
            --all-topic-partitions --timeout 0s
              error: invalid value '0s' for '--timeout <DURATION>': must be greater than 0
            --all-topic-partitions --timeout 30
              error: invalid value '30' for '--timeout <DURATION>': the unit is missing: use 30ms or 30s
            --all-topic-partitions --output yaml
              error: invalid value 'yaml' for '--output <FORMAT>'
        "#]],
    );
    let args = args("--election-type unclean --all-topic-partitions --batch-size 5 --pause 10s");
    let request = args
        .map(|args| Request::new(&args).expect("elect arguments should pass validation"))
        .expect("elect arguments should parse");
    assert_eq!(
        (request.batch_size, request.pause),
        (NonZeroUsize::new(5), Duration::from_secs(10))
    );
    assert_eq!(request.election, ElectionType::Unclean);
}

#[test]
fn elect_with_bootstrap_controller_rejects_flags_that_need_the_metadata_api() {
    let shown: String = [
        "--all-topic-partitions",
        "--topic a --partition 0",
        "--topic a --topic b --partition 0",
        "--path-to-json-file f.json",
        "--path-to-json-file f.json --batch-size 5",
        "--all-topic-partitions --dry-run",
        "--topic a --topic b",
        "--topic a* --partition 0",
        "--all-topic-partitions --batch-size 5",
        "--topic a --partition 0 --batch-size 5 --stop-if-degraded",
    ]
    .map(|line| {
        let args = args(&format!("--election-type preferred {line}"))
            .expect("elect arguments should parse");
        match Request::new(&args)
            .expect("elect arguments should pass validation")
            .check_for_controllers()
        {
            Ok(()) => format!("{line}\n  works\n"),
            Err(problem) => format!("{line}\n  {problem}\n"),
        }
    })
    .concat();
    expect![[r#"
        --all-topic-partitions
          works
        --topic a --partition 0
          works
        --topic a --topic b --partition 0
          works
        --path-to-json-file f.json
          works
        --path-to-json-file f.json --batch-size 5
          works
        --all-topic-partitions --dry-run
          error: --dry-run does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker
        --topic a --topic b
          error: a topic pattern, or --topic without partition numbers, does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker, or name topics and partitions
        --topic a* --partition 0
          error: a topic pattern, or --topic without partition numbers, does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker, or name topics and partitions
        --all-topic-partitions --batch-size 5
          error: --batch-size with --all-topic-partitions does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker, or leave --batch-size out
        --topic a --partition 0 --batch-size 5 --stop-if-degraded
          error: --stop-if-degraded does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker
    "#]].assert_eq(&shown);
}

#[test]
fn topic_names_and_globs_expand_to_the_matching_partitions_in_cluster_metadata() {
    let none: &[i32] = &[];
    let cluster = cluster(
        &[1],
        &[
            ("orders.eu", 0, 1, none, none),
            ("orders.eu", 1, 1, none, none),
            ("orders.us", 0, 1, none, none),
            ("ordersx", 0, 1, none, none),
        ],
    );
    let selected = |line: &str| {
        let args = args(&format!("--election-type preferred {line}"))
            .expect("elect arguments should parse");
        let Ok(Request {
            scope: Scope::Selected(selection),
            ..
        }) = Request::new(&args)
        else {
            panic!("{line} should parse as a topic selection");
        };
        let selected: Vec<_> = selection
            .select(&cluster)
            .iter()
            .map(ToString::to_string)
            .collect();
        let unmatched: Vec<_> = selection
            .unmatched(&cluster)
            .iter()
            .map(ToString::to_string)
            .collect();
        (selected.join(" "), unmatched.join(" "))
    };
    let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
    assert_eq!(
        selected("--topic orders.*"),
        pair("orders.eu-0 orders.eu-1 orders.us-0", "")
    );
    assert_eq!(
        selected("--topic orders.* --partition 1"),
        pair("orders.eu-1", "")
    );
    // A partition of an explicitly named topic is requested even if it does not exist.
    assert_eq!(
        selected("--topic ordersx --topic orders.* --partition 1"),
        pair("orders.eu-1 ordersx-1", "")
    );
    assert_eq!(
        selected("--topic ordersx --topic no --topic n*"),
        pair("ordersx-0", "no n*")
    );
}

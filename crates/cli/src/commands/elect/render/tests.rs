use expect_test::{Expect, expect};

use super::*;
use crate::commands::elect::args::ElectionType;
use crate::commands::elect::report::Leader;
use klamm_client::{ErrorCode, PartitionError, TopicPartition};

fn failed(code: i16, message: Option<&'static str>) -> Outcome {
    Outcome::Failed(PartitionError {
        code: ErrorCode(code),
        message: message.map(Into::into),
    })
}

fn row(topic: &str, partition: i32, outcome: Outcome, before: i32, after: i32) -> Row {
    let leader = |id: i32| {
        if id < 0 {
            Leader::None
        } else {
            Leader::Broker(id)
        }
    };
    Row {
        partition: TopicPartition::new(topic, partition),
        outcome,
        is_skipped: false,
        before: leader(before),
        after: leader(after),
        detail: None,
    }
}

fn report(rows: Vec<Row>) -> Report {
    let row = |broker, leaders_before, leaders_after| BrokerRow {
        broker,
        leaders_before,
        leaders_after,
    };
    Report {
        election: ElectionType::Preferred,
        dry_run: false,
        interrupted: false,
        is_all: false,
        visible_only: false,
        has_exclusions: false,
        rows,
        admissions: Vec::new(),
        caveats: String::new(),
        brokers: Some(vec![row(1, 10, 12), row(2, 4, 2), row(3, 0, 0)]),
    }
}

fn mixed() -> Report {
    let unavailable = failed(80, None);
    let denied = failed(31, Some("no ALTER for User:alice"));
    let mut rows = vec![
        row("orders.eu", 0, Outcome::Changed, 2, 1),
        row("orders.eu", 1, Outcome::NotNeeded, 1, 1),
        row("orders.eu", 2, unavailable.clone(), 2, 2),
        row("orders.us", 0, unavailable, -1, -1),
        row("payments", 7, denied, 2, 2),
        row("payments", 8, Outcome::Unknown, 2, 1),
        row("payments", 9, Outcome::Pending, 2, 2),
    ];
    rows[2].detail = Some("preferred broker 3 is down".to_owned());
    report(rows)
}

#[track_caller]
fn check(report: &Report, format: Format, look: Look, expected: &Expect) {
    expected.assert_eq(&results(report, format, look).replace('\x1b', "^"));
}

#[test]
fn election_table_shows_partition_results_leader_counts_and_error_advice() {
    check(
        &mixed(),
        Format::Table,
        Look::default(),
        &expect![[r#"
            PARTITION    RESULT      LEADER BEFORE  LEADER AFTER  ERROR
            orders.eu-0  elected                 2             1
            orders.eu-1  not needed              1             1
            orders.eu-2  failed                  2             2  PREFERRED_LEADER_NOT_AVAILABLE (80)
            orders.us-0  failed               none          none  PREFERRED_LEADER_NOT_AVAILABLE (80)
            payments-7   failed                  2             2  CLUSTER_AUTHORIZATION_FAILED (31)
            payments-8   failed                  2             1  OUTCOME_UNKNOWN
            payments-9   failed                  2             2  NOT_ASKED

            Partitions of the selected topics that each broker leads:
            BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
                 1            10           12      +2  ██████████++
                 2             4            2      -2  ██--
                 3             0            0       0

            CLUSTER_AUTHORIZATION_FAILED (31): 1 partition
              payments-7
              Server message: no ALTER for User:alice
              What to do: This user is not authorized to elect leaders. Run as a user with ALTER on the cluster,
              or have an administrator grant it.
            PREFERRED_LEADER_NOT_AVAILABLE (80): 2 partitions
              orders.eu-2: preferred broker 3 is down
              orders.us-0
              What to do: The preferred replica cannot lead: its broker is down, or it is not in sync. Start the
              broker if it is down, wait until the replica is in the ISR ('klamm leaders --partitions
              --under-replicated'), then run the election again.
            NOT_ASKED: 1 partition
              payments-9
              What to do: The command stopped before requesting these elections. Run it again; completed
              elections are not repeated.
            OUTCOME_UNKNOWN: 1 partition
              payments-8
              What to do: The request has no confirmed result, so the leaders may have changed or may still
              change. Check them with 'klamm leaders --partitions', then retry; completed elections are not
              repeated.

            preferred election: 1 elected, 1 not needed, 5 failed (of these 1 not requested, 1 unknown)
        "#]],
    );
}

#[test]
fn election_table_without_failures_has_no_error_column() {
    let report = report(vec![row("orders.eu", 0, Outcome::Changed, 2, 1)]);
    check(
        &report,
        Format::Table,
        Look::default(),
        &expect![[r#"
            PARTITION    RESULT   LEADER BEFORE  LEADER AFTER
            orders.eu-0  elected              2             1

            Partitions of the selected topics that each broker leads:
            BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
                 1            10           12      +2  ██████████++
                 2             4            2      -2  ██--
                 3             0            0       0

            preferred election: 1 elected, 0 not needed, 0 failed
        "#]],
    );
}

#[test]
fn election_report_without_partitions_prints_only_a_summary() {
    let report = Report {
        brokers: None,
        is_all: true,
        ..report(Vec::new())
    };
    check(
        &report,
        Format::Table,
        Look::default(),
        &expect![[r#"
            preferred election: no partition needs one
        "#]],
    );
}

#[test]
fn coloured_election_table_is_truncated_to_the_terminal_width() {
    let look = Look {
        colour: true,
        width: Some(60),
    };
    check(
        &mixed(),
        Format::Table,
        look,
        &expect![[r#"
            ^[1mPARTITION^[0m    ^[1mRESULT^[0m      ^[1mLEADER BEFORE^[0m  ^[1mLEADER AFTER^[0m  ^[1mERROR^[0m
            orders.eu-0  ^[32melected^[0m                 2             1
            orders.eu-1  ^[2mnot needed^[0m              1             1
            orders.eu-2  ^[31mfailed^[0m                  2             2  PREFER… (80)
            orders.us-0  ^[31mfailed^[0m               none          none  PREFER… (80)
            payments-7   ^[31mfailed^[0m                  2             2  CLUSTE… (31)
            payments-8   ^[31mfailed^[0m                  2             1  OUTCOM…KNOWN
            payments-9   ^[31mfailed^[0m                  2             2  NOT_ASKED

            Partitions of the selected topics that each broker leads:
            ^[1mBROKER^[0m  ^[1mLEADS BEFORE^[0m  ^[1mLEADS AFTER^[0m  ^[1mCHANGE^[0m
                 1            10           12      +2  ██████████++
                 2             4            2      -2  ██--
                 3             0            0       0

            ^[31mCLUSTER_AUTHORIZATION_FAILED (31): 1 partition^[0m
              payments-7
              Server message: no ALTER for User:alice
              What to do: This user is not authorized to elect leaders.
              Run as a user with ALTER on the cluster, or have an
              administrator grant it.
            ^[31mPREFERRED_LEADER_NOT_AVAILABLE (80): 2 partitions^[0m
              orders.eu-2: preferred broker 3 is down
              orders.us-0
              What to do: The preferred replica cannot lead: its broker
              is down, or it is not in sync. Start the broker if it is
              down, wait until the replica is in the ISR ('klamm leaders
              --partitions --under-replicated'), then run the election
              again.
            ^[31mNOT_ASKED: 1 partition^[0m
              payments-9
              What to do: The command stopped before requesting these
              elections. Run it again; completed elections are not
              repeated.
            ^[31mOUTCOME_UNKNOWN: 1 partition^[0m
              payments-8
              What to do: The request has no confirmed result, so the
              leaders may have changed or may still change. Check them
              with 'klamm leaders --partitions', then retry; completed
              elections are not repeated.

            ^[31mpreferred election: 1 elected, 1 not needed, 5 failed (of
              these 1 not requested, 1 unknown)^[0m
        "#]],
    );
}

#[test]
fn election_dry_run_reports_results_as_would_elect_or_would_fail() {
    let report = Report {
        dry_run: true,
        ..mixed()
    };
    let text = results(&report, Format::Table, Look::default());
    let lines: Vec<_> = text
        .lines()
        .filter(|line| line.to_lowercase().contains("would"))
        .collect();
    expect![[r#"
        PARTITION    RESULT       LEADER BEFORE  WOULD LEAD  ERROR
        orders.eu-0  would elect              2           1
        orders.eu-2  would fail               2           2  PREFERRED_LEADER_NOT_AVAILABLE (80)
        orders.us-0  would fail            none        none  PREFERRED_LEADER_NOT_AVAILABLE (80)
        payments-7   would fail               2           2  CLUSTER_AUTHORIZATION_FAILED (31)
        payments-8   would fail               2           1  OUTCOME_UNKNOWN
        payments-9   would fail               2           2  NOT_ASKED
        dry run of the preferred election, nothing was changed: 1 would be elected, 1 not needed, 5 would fail"#]].assert_eq(&lines.join("\n"));
}

#[test]
fn election_summary_says_when_the_command_was_interrupted() {
    let report = Report {
        interrupted: true,
        ..mixed()
    };
    expect![[r#"
        preferred election: 1 elected, 1 not needed, 5 failed (of these 1 not requested, 1 unknown); interrupted before the end
    "#]]
    .assert_eq(&summary(&report, Look::default()));
}

#[test]
fn plain_election_output_has_one_line_per_partition() {
    let mut report = mixed();
    report.rows[0].before = Leader::Unknown;
    check(
        &report,
        Format::Plain,
        Look::default(),
        &expect![[r#"
        topic=orders.eu partition=0 result=elected error_code=0 error_name=NONE leader_before=- leader_after=1
        topic=orders.eu partition=1 result=not_needed error_code=84 error_name=ELECTION_NOT_NEEDED leader_before=1 leader_after=1
        topic=orders.eu partition=2 result=failed error_code=80 error_name=PREFERRED_LEADER_NOT_AVAILABLE leader_before=2 leader_after=2
        topic=orders.us partition=0 result=failed error_code=80 error_name=PREFERRED_LEADER_NOT_AVAILABLE leader_before=none leader_after=none
        topic=payments partition=7 result=failed error_code=31 error_name=CLUSTER_AUTHORIZATION_FAILED leader_before=2 leader_after=2
        topic=payments partition=8 result=failed error_code=- error_name=OUTCOME_UNKNOWN leader_before=2 leader_after=1
        topic=payments partition=9 result=failed error_code=- error_name=NOT_ASKED leader_before=2 leader_after=2
    "#]],
    );
}

#[test]
fn json_election_output_is_one_object_on_one_line() {
    let mut report = mixed();
    report.rows.truncate(3);
    report.rows[1].after = Leader::Unknown;
    check(
        &report,
        Format::Json,
        Look::default(),
        &expect![[r#"
            {"election_type":"preferred","dry_run":false,"interrupted":false,"counts":{"elected":1,"not_needed":1,"failed":1},"partitions":[{"topic":"orders.eu","partition":0,"result":"elected","error_code":0,"error_name":"NONE","error_message":null,"detail":null,"advice":null,"leader_before":2,"leader_after":1},{"topic":"orders.eu","partition":1,"result":"not_needed","error_code":84,"error_name":"ELECTION_NOT_NEEDED","error_message":null,"detail":null,"advice":null,"leader_before":1,"leader_after":null},{"topic":"orders.eu","partition":2,"result":"failed","error_code":80,"error_name":"PREFERRED_LEADER_NOT_AVAILABLE","error_message":null,"detail":"preferred broker 3 is down","advice":"The preferred replica cannot lead: its broker is down, or it is not in sync. Start the broker if it is down, wait until the replica is in the ISR ('klamm leaders --partitions --under-replicated'), then run the election again.","leader_before":2,"leader_after":2}],"brokers":[{"broker":1,"leaders_before":10,"leaders_after":12},{"broker":2,"leaders_before":4,"leaders_after":2},{"broker":3,"leaders_before":0,"leaders_after":0}]}
        "#]],
    );
    let empty = Report {
        rows: Vec::new(),
        brokers: None,
        ..report
    };
    check(
        &empty,
        Format::Json,
        Look::default(),
        &expect![[r#"
        {"election_type":"preferred","dry_run":false,"interrupted":false,"counts":{"elected":0,"not_needed":0,"failed":0},"partitions":[],"brokers":null}
    "#]],
    );
}

#[test]
fn election_report_lists_at_most_ten_partitions_per_error() {
    let failure = failed(7, None);
    let report = report(
        (0..13)
            .map(|n| row("a", n, failure.clone(), 1, 1))
            .collect(),
    );
    let text = failures(&report, Look::default());
    assert!(
        text.contains("REQUEST_TIMED_OUT (7): 13 partitions"),
        "{text}"
    );
    assert!(text.contains("  a-9\n  and 3 more\n"), "{text}");
}

#[test]
fn long_election_table_is_summarized_by_topic_on_a_terminal() {
    let report = report(Vec::from_iter(
        (0..40).map(|n| row("a", n, Outcome::Changed, 2, 1)),
    ));
    let terminal = Look {
        width: Some(80),
        ..Look::default()
    };
    let text = results(&report, Format::Table, terminal);
    assert!(text.contains("\na      elected          40  "), "{text}");
    assert!(text.ends_with(&summary(&report, terminal)), "{text}");
    assert!(results(&report, Format::Table, Look::default()).contains("a-39"));
}

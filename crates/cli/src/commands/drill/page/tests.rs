use std::collections::BTreeMap;

use expect_test::expect_file;
use klamm_explain::html::BASE_STYLE;

use super::*;
use crate::engines::drill::audit::Audit;
use crate::engines::drill::fault::{Fault, Outage};
use crate::engines::drill::history::Change;
use crate::engines::drill::progress::Event;
use crate::engines::drill::report::leaderless;
use crate::engines::drill::spread::Spread;
use crate::ui::html::STYLE;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Twelve partitions on three brokers. Broker 2 is offline from 3 s to 6 s, and its partitions are
/// leaderless for 300 ms.
fn history() -> History {
    let mut history = History::default();
    let mut broker = |at, id, is_online| {
        let id = BrokerId(id);
        history.note(ms(at), &Change::Broker { id, is_online });
    };
    for id in 1..=3 {
        broker(400, id, true);
    }
    broker(3_200, 2, false);
    broker(6_000, 2, true);
    for partition in 0..12 {
        let id = BrokerId(partition as i32 % 3 + 1);
        let mut led = |at, leader| {
            let change = Change::Leader {
                partition,
                before: None,
                leader,
            };
            history.note(ms(at), &change);
        };
        led(500, Some(id));
        if id == BrokerId(2) {
            led(3_000, None);
            led(3_300, Some(BrokerId(1 + 2 * (partition as i32 / 3 % 2))));
            led(7_200, Some(id));
        }
    }
    history
}

/// One record per partition every 40 ms; broker 2's partitions stall while leaderless.
fn sent() -> Vec<Vec<Sent>> {
    let sent = |partition: u64| {
        let times = (0..200).map(|n| 600 + n * 40 + partition * 3);
        let sent = times.map(|at| {
            let is_stuck = partition % 3 == 1 && (3_000..3_310).contains(&at);
            let ended = if is_stuck { 3_312 } else { at + 2 + at % 3 };
            Sent {
                at: ms(at),
                ended: ms(ended),
                failure: None,
            }
        });
        sent.collect()
    };
    (0..12).map(sent).collect()
}

fn report() -> Report {
    let leads = |counts: [usize; 3]| -> BTreeMap<BrokerId, usize> {
        (1..).map(BrokerId).zip(counts).collect()
    };
    let event = |at, what: &str| Event {
        at: ms(at),
        what: what.to_owned(),
    };
    Report {
        partitions: 12,
        rate: 300,
        took: ms(9_000),
        audit: Audit {
            sent: 2_400,
            acked: 2_400,
            ..Audit::default()
        },
        unread: None,
        unavailability: Some(Spread {
            min: ms(300),
            median: ms(306),
            max: ms(312),
        }),
        leaderless: leaderless(&history(), ms(9_000)),
        affected: 4,
        failures: Vec::new(),
        unwritable: 0,
        leaders: vec![
            ("before", leads([4, 4, 4])),
            ("failover", leads([6, 0, 6])),
            ("restart", leads([6, 0, 6])),
            ("election", leads([4, 4, 4])),
        ],
        events: vec![
            event(400, "started 3 brokers"),
            event(600, "300 records/s to 12 partitions"),
            event(3_000, "broker 2 was killed; it led 4 partitions"),
            event(
                3_300,
                "4 partitions have a leader again after 300 ms: 1, 4, 7, 10",
            ),
            event(6_000, "broker 2 is back"),
            event(7_200, "elected preferred leaders"),
        ],
        form: ClusterKind::Embedded {
            ready: ms(400),
            controllers: 1,
            outage: Outage {
                fault: Fault::Kill,
                broker: BrokerId(2),
                controller: None,
            },
            led_again: ms(300),
            in_sync_again: ms(900),
        },
    }
}

fn render(report: &Report, history: &History, sent: &[Vec<Sent>]) -> String {
    page(PageData {
        report,
        history,
        sent,
    })
}

#[test]
fn drill_html_report_matches_the_golden_file() {
    let page = render(&report(), &history(), &sent());
    // Omit the style sheets and put each element on a line to keep the snapshot readable.
    let page = page.replace(BASE_STYLE, "").replace(STYLE, "");
    let lines = page.replace("><", ">\n<");
    expect_file!["../../../../tests/snapshots/drill.html"].assert_eq(&lines);
}

#[test]
fn drill_html_page_loads_no_external_resources() {
    let page = render(&report(), &history(), &sent());
    for foreign in [
        "<script", "http:", "https:", "url(", "@import", "<link", "<img",
    ] {
        assert!(!page.contains(foreign), "page must not contain {foreign}");
    }
    assert!(page.contains("prefers-color-scheme") || page.contains("light-dark("));
}

#[test]
fn drill_html_page_escapes_topic_names_events_and_failures() {
    let hostile = "<script>alert('&')</script>";
    let report = Report {
        events: vec![Event {
            at: ms(1),
            what: hostile.to_owned(),
        }],
        failures: vec![hostile.to_owned()],
        form: ClusterKind::External {
            topic: hostile.into(),
        },
        ..report()
    };
    let page = render(&report, &history(), &sent());
    assert!(!page.contains("<script"), "{page}");
    assert!(page.matches("&lt;script&gt;").count() >= 3, "{page}");
}

#[test]
fn drill_html_report_handles_empty_and_very_large_results() {
    let none = Report {
        took: Duration::ZERO,
        leaders: Vec::new(),
        events: Vec::new(),
        unavailability: None,
        audit: Audit::default(),
        unread: None,
        ..report()
    };
    let page = render(&none, &History::default(), &[]);
    assert!(page.contains("No record was acknowledged."), "{page}");
    assert!(!page.contains("NaN") && !page.contains("inf"), "{page}");

    let many = vec![sent().remove(1); 10_000];
    let page = render(&report(), &history(), &many);
    assert!(page.contains("48 of 10000 partitions, those with the highest latency."));
    assert!(
        page.len() < 1 << 20,
        "page must be under 1 MiB, but has {} bytes",
        page.len()
    );
}

#[test]
fn drill_html_page_highlights_data_loss() {
    let mut report = report();
    report.audit.lost = 1;
    let page = render(&report, &history(), &sent());
    assert!(page.contains(r#"<p class="bad">Records were lost"#));
}

#[test]
fn drill_html_page_highlights_writes_that_did_not_resume() {
    let mut report = report();
    report.unwritable = 1;
    let page = render(&report, &history(), &sent());
    assert!(page.contains(r#"<p class="bad">Writes did not resume"#));
}

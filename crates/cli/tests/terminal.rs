//! Tests of interactive output on a pseudo-terminal.

use klamm_net::testing::Reply;
use klamm_protocol::messages::metadata::MetadataRequest;

use crate::support::{
    CTRL_C, ENTER, FakeCluster, Terminal, file, klamm, on_screen, part, shell_status,
};

const SIZE: (u16, u16) = (140, 30);
const QUESTION: &str = "Run the unclean election? [y/N] ";

/// Two leaderless partitions, and three that are not on their preferred leader.
async fn cluster() -> FakeCluster {
    let lost = vec![part(-1, &[3, 2], &[3]), part(-1, &[3, 2], &[3])];
    let moved = vec![part(2, &[1, 2], &[1, 2]); 3];
    let cluster = FakeCluster::start(&[1, 2], &[("lost", lost), ("moved", moved)]).await;
    cluster.register_stopped(3);
    cluster
}

fn unclean(cluster: &FakeCluster) -> String {
    let flag = cluster.flag();
    format!("elect {flag} --election-type unclean --all-topic-partitions --output plain")
}

#[tokio::test]
async fn unclean_election_proceeds_after_confirmation() {
    for answer in ["y", "yes", "YES"] {
        let cluster = cluster().await;
        let mut terminal = Terminal::start(&unclean(&cluster), SIZE);
        terminal.expect("may lose records permanently").await;
        terminal.expect("lost-1").await;
        terminal
            .expect("Forecast: 2 of 2 partitions would get a leader")
            .await;
        terminal.expect(QUESTION).await;
        assert!(cluster.elections().is_empty());
        terminal.press(&format!("{answer}{ENTER}")).await;
        terminal.expect("2 elected, 0 not needed, 0 failed").await;
        let (status, text) = terminal.end().await;
        assert_eq!(shell_status(status), 0, "{text}");
        assert_eq!(cluster.elections(), [Some(2)]);
    }
}

#[tokio::test]
async fn any_reply_other_than_yes_cancels_the_election() {
    for answer in ["n", "", "no", "yess", "j"] {
        let cluster = cluster().await;
        let mut terminal = Terminal::start(&unclean(&cluster), SIZE);
        terminal.expect(QUESTION).await;
        terminal.press(&format!("{answer}{ENTER}")).await;
        terminal.expect("nothing was elected").await;
        let (status, text) = terminal.end().await;
        assert_eq!(shell_status(status), 1, "{text}");
        assert!(cluster.elections().is_empty());
    }
}

#[tokio::test]
async fn ctrl_c_at_the_prompt_cancels_the_election() {
    let cluster = cluster().await;
    let mut terminal = Terminal::start(&unclean(&cluster), SIZE);
    terminal.expect(QUESTION).await;
    terminal.press(CTRL_C).await;
    terminal.expect("nothing was elected").await;
    let (status, text) = terminal.end().await;
    assert_eq!(status.code(), Some(130), "{text}");
    assert!(cluster.elections().is_empty());
}

#[tokio::test]
async fn unclean_election_does_not_prompt_with_the_yes_flag_or_without_a_terminal() {
    let asked_nobody = |text: &str| !text.contains("[y/N]") && text.contains("may lose records");
    let one = cluster().await;
    let terminal = Terminal::start(&format!("{} --yes", unclean(&one)), SIZE);
    let (status, text) = terminal.end().await;
    assert_eq!(shell_status(status), 0, "{text}");
    assert!(asked_nobody(&text), "{text}");
    assert_eq!(one.elections(), [Some(2)]);

    let other = cluster().await;
    let finished = klamm(&unclean(&other)).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(asked_nobody(&finished.stderr), "{finished}");
    assert_eq!(other.elections(), [Some(2)]);
}

#[tokio::test]
async fn progress_bar_is_shown_during_a_batched_election_and_then_cleared() {
    let cluster = cluster().await;
    let pace = "--batch-size 1 --pause 200ms";
    let flags = "--election-type preferred --topic moved --partition all";
    for (columns, bar) in [
        (100, "1/3 partitions, wave 1 of 3, pausing 200ms"),
        (60, "1/3, wave"),
    ] {
        let cluster = if columns == 100 {
            cluster.clone()
        } else {
            self::cluster().await
        };
        let line = format!("elect {} {flags} {pace}", cluster.flag());
        let mut terminal = Terminal::start(&line, (columns, 30));
        terminal.expect("0/3").await;
        terminal.expect(bar).await;
        terminal.expect("2/3").await;
        terminal.expect("3 elected, 0 not needed, 0 failed").await;
        let (status, text) = terminal.end().await;
        assert_eq!(shell_status(status), 0, "{text}");
        // The progress bar has been cleared.
        let screen = on_screen(&text, columns.into());
        assert!(screen.contains("PARTITION"), "{screen}");
        assert!(!screen.contains("wave"), "{screen}");
        assert_eq!(cluster.elections(), [Some(1); 3]);
    }
}

#[tokio::test]
async fn ctrl_c_on_a_terminal_between_election_batches_reports_partial_results() {
    let cluster = cluster().await;
    let flags = "--election-type preferred --topic moved --partition all";
    let line = format!("elect {} {flags} --batch-size 1 --pause 1h", cluster.flag());
    let mut terminal = Terminal::start(&line, SIZE);
    terminal.expect("pausing 1h").await;
    terminal.press(CTRL_C).await;
    terminal.expect("1 elected, 0 not needed, 2 failed").await;
    terminal.expect("interrupted before the end").await;
    let (status, text) = terminal.end().await;
    assert_eq!(shell_status(status), 130, "{text}");
    // Both the progress bar and the echoed ^C have been cleared.
    let screen = on_screen(&text, SIZE.0.into());
    assert!(text.contains("^C"), "{text:?}");
    assert!(
        !screen.contains("^C") && !screen.contains("pausing"),
        "{screen}"
    );
    assert_eq!(cluster.elections(), [Some(1)]);
}

#[tokio::test]
async fn leaders_watch_mode_redraws_the_terminal_in_place_until_ctrl_c() {
    let cluster = cluster().await;
    let line = format!("leaders {} --watch 100ms --topic moved", cluster.flag());
    let mut terminal = Terminal::start(&line, SIZE);
    // The screen is cleared once; each frame begins at the top.
    terminal.expect("\u{1b}[2J\u{1b}[H").await;
    terminal.expect("s ago, every 100ms; Ctrl-C to quit").await;
    terminal.expect("3 off their preferred leader").await;
    let elect = "--election-type preferred --topic moved --partition all";
    let finished = klamm(&format!("elect {} {elect}", cluster.flag())).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    terminal.expect("\u{1b}[H").await;
    terminal.expect("0 off their preferred leader").await;
    terminal.press(CTRL_C).await;
    let (status, text) = terminal.end().await;
    assert_eq!(shell_status(status), 130, "{text}");
    assert_eq!(text.matches("\u{1b}[2J").count(), 1, "{text:?}");
    assert!(
        !text.contains("\u{1b}[?25l"),
        "leaders --watch must not hide the cursor"
    );
}

#[tokio::test]
async fn leaders_watch_mode_marks_its_report_as_stale_while_a_metadata_request_hangs() {
    let cluster = cluster().await;
    let line = format!("leaders {} --watch 100ms --timeout 1h", cluster.flag());
    let mut terminal = Terminal::start(&line, SIZE);
    terminal.expect("klamm leaders: updated").await;
    cluster.server.on(|_, _: MetadataRequest| Reply::Silence);
    terminal.expect("STALE: updated").await;
    terminal.expect("5 off their preferred leader").await;
}

#[tokio::test]
async fn leaders_watch_mode_keeps_showing_the_last_report_after_a_metadata_error() {
    let cluster = cluster().await;
    let config = file("terminal.properties", "retries=0\n");
    let config = config.display();
    let line = format!(
        "leaders {} --command-config {config} --watch 100ms",
        cluster.flag()
    );
    let mut terminal = Terminal::start(&line, SIZE);
    terminal.expect("5 off their preferred leader").await;
    cluster.break_off();
    terminal.expect("failed to fetch metadata").await;
    terminal.expect("5 off their preferred leader").await;
    cluster.recover();
    terminal.expect("klamm leaders: updated").await;
    terminal.press(CTRL_C).await;
    let (status, text) = terminal.end().await;
    assert_eq!(shell_status(status), 130, "{text}");
}

#[tokio::test]
async fn failover_drill_status_is_redrawn_in_place_and_cleared_before_the_report() {
    let line = "drill --partitions 6 --rate 200 --calm 3s";
    let mut terminal = Terminal::start(line, SIZE);
    terminal.expect("6 partitions, each with a leader").await;
    terminal.expect("records/s acknowledged").await;
    terminal.expect("was killed; it led 2 partitions").await;
    terminal.expect("is offline").await;
    terminal.expect("producing while broker").await;
    terminal.expect("was leaderless").await;
    let (status, text) = terminal.end().await;
    assert_eq!(shell_status(status), 0, "{text}");
    let (before, report) = text
        .rsplit_once("records         ")
        .expect("output should contain the drill report");
    // The live status is cleared before the report, and the cursor is never hidden.
    assert!(before.ends_with("\u{1b}[J"), "{before:?}");
    assert!(!report.contains("records/s"), "{report:?}");
    assert!(!text.contains("\u{1b}[?25l"), "{text:?}");
}

#[tokio::test]
async fn ctrl_c_stops_the_failover_drill_and_clears_its_status_lines() {
    let mut terminal = Terminal::start("drill --calm 600s --rate 100", SIZE);
    terminal.expect("records/s acknowledged").await;
    terminal.press(CTRL_C).await;
    let (status, text) = terminal.end().await;
    assert_eq!(shell_status(status), 130, "{text}");
    // The screen is cleared from the first status line down.
    assert!(text.ends_with("\r\u{1b}[4A\u{1b}[J"), "{text:?}");
    assert!(!text.contains("\u{1b}[?25l"), "{text:?}");
}

#[tokio::test]
async fn drill_prints_plain_lines_on_narrow_or_dumb_terminals() {
    for (size, term) in [((30, 30), "xterm-256color"), (SIZE, "dumb")] {
        let line = "drill --partitions 3 --rate 100 --calm 300ms";
        let terminal = Terminal::start_as(line, size, term);
        let (status, text) = terminal.end().await;
        assert_eq!(shell_status(status), 0, "{text}");
        assert!(text.contains("a leader again after "), "{text}");
        assert!(!text.contains('\u{1b}'), "{text:?}");
    }
}

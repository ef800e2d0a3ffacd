//! Rolls that change the brokers' settings.

use super::*;

impl Campaign {
    fn roll_line(&self, args: &str) -> String {
        let (dir, servers) = (self.dir.path().display(), self.servers());
        format!(
            "roll {args} --restart {dir}/hook --plan {dir}/roll.json --settle 0s --no-pace \
             --bootstrap-server {servers}"
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unexpected_change_stops_before_the_election() {
    let mut c = Campaign::start(0, Change::None, "log.retention.hours=720").await;
    let admin = c.create_topic().await;
    let led = async || usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    let misspelt = klamm(&c.roll_line("--expect message.max.byte=5000")).await;
    assert_eq!(misspelt.code, Some(2), "{misspelt}");
    assert!(misspelt.stderr.contains("did you mean message.max.bytes?"));

    c.properties = "message.max.bytes=5000\nssl.truststore.password=hunter2\nplugin.login=hunter2";
    let line = format!("klamm {}", c.roll_line("--expect message.max.bytes=5000"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!(
        (code, restarted, led().await),
        (Some(1), vec![1], 0),
        "{text}"
    );
    assert!(text.contains("--expect log.retention.ms"), "{text}");
    let plan = fs::read_to_string(c.dir.path().join("roll.json")).unwrap();
    assert!(plan.contains("(secret)") && !(plan + &text).contains("hunter2"));

    let (dir, servers) = (c.dir.path().display(), c.servers());
    let restore = format!("restore {dir}/roll.json --bootstrap-server {servers}");
    for (bypass, cause) in [
        (restore, "may delete records"),
        (c.roll_line(""), "does not declare"),
    ] {
        let refused = klamm(&bypass).await;
        assert!(
            refused.stderr.contains(cause) && led().await == 0,
            "{refused}"
        );
    }

    c.properties = "log.retention.minutes=43200";
    let revert = text
        .lines()
        .skip_while(|it| !it.contains("# after reverting"))
        .nth(1);
    let (code, text, restarted) = c.roll(&admin, revert.unwrap(), Change::None, 1).await;
    assert_eq!(
        (code, restarted, led().await),
        (Some(0), vec![1], 1),
        "{text}"
    );
    assert!(text.contains("nothing visible changed on node 1"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_retention_is_confirmed_once() {
    let mut c = Campaign::start(0, Change::None, "log.retention.hours=720").await;
    let admin = c.create_topic().await;
    c.properties = "";
    let mut terminal = Terminal::start(&c.roll_line("1 2"), (200, 60));
    for (id, question) in [(1, "Continue?"), (2, "Continue with this change")] {
        terminal.expect(question).await;
        let led = usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
        assert_eq!(led, usize::from(id == 1));
        terminal.press(&format!("y{ENTER}")).await;
        let request = eventually("a restart", async || Request::next(c.dir.path())).await;
        c.stop_node(id, Signal::TERM).await;
        c.start_node(id);
        request.exit(0);
    }
    terminal.expect("the same as on node 1").await;
    terminal.expect("2 of 2 nodes restarted").await;
    terminal
        .expect("left nodes 1,2 with a shorter retention")
        .await;

    let check = klamm(&format!("check --bootstrap-server {}", c.servers())).await;
    assert!(check.stdout.contains("(720 h) on node 3"), "{check}");
}

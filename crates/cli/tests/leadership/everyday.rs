//! The terminal session of each everyday job, as an operator sees it at 80 columns. Each job starts
//! from the example in `-h`, and continues with the commands that klamm prints. The only bootstrap
//! server is broker 1, which is also the one that stops.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;

use expect_test::expect_file;
use tempfile::TempDir;

use super::*;
use crate::support::{on_screen, shell_status};

const COLUMNS: u16 = 80;

#[tokio::test(flavor = "multi_thread")]
async fn jobs_succeed_with_the_printed_commands() {
    let sessions = tokio::join!(
        record("Look", 3, look),
        record("Elect", 3, elect),
        record("Maintain a broker", 3, maintain),
        record("Roll", 3, roll),
        record("Add a broker", 4, add_broker),
        record("Retire a broker", 4, retire_broker),
    );
    let sessions: [String; 6] = sessions.into();
    expect_file!["../snapshots/everyday.txt"].assert_eq(&sessions.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_waits_for_the_bootstrap_broker() {
    let mut session = Session::new(3).await;

    // The printed command has a second address. A typed one may have only the first.
    for (is_printed, wait) in [
        (true, "waiting for replicas"),
        (false, "waiting up to 10m for a connection"),
    ] {
        let drained = session.run("klamm drain 1 --yes").await;
        session.stop(1).await;

        let restore = match is_printed {
            true => printed(&drained, "restore"),
            false => "klamm restore 1 --wait 10m".to_owned(),
        };
        let mut terminal = session.start(&format!("{restore} --yes"));
        terminal.expect(wait).await;
        session.fixture.revive(1).await;

        let (status, output) = terminal.end().await;
        assert!(status.success(), "{output}");
        assert_eq!(
            output.contains("connection refused"),
            !is_printed,
            "{output}"
        );
        session.wait_for_leaders(&[2, 2, 2]).await;
    }
}

async fn look(session: &mut Session) {
    session.run("klamm check").await;
    session.run("klamm leaders").await;
}

async fn elect(session: &mut Session) {
    session.restart(1).await;
    session.run("klamm leaders").await;
    session.run("klamm elect --all").await;
    session.wait_for_leaders(&[2, 2, 2]).await;
}

async fn maintain(session: &mut Session) {
    session.fixture.create("scratch", &[&[1]]).await;
    let drained = session
        .confirm("klamm drain 1 --exclude-topic 'scr*'")
        .await;
    session.wait_for_leaders(&[1, 3, 3]).await;
    session.run("klamm leaders").await;

    session.run(&printed(&drained, "check")).await;
    session.restart(1).await;
    session.confirm(&printed(&drained, "restore")).await;
    session.wait_for_leaders(&[3, 2, 2]).await;
}

async fn roll(session: &mut Session) {
    session.set_restart(r#"shh "$KLAMM_NODE_HOST" sudo systemctl restart kafka"#);
    let mistyped = r#"klamm roll --plan 'a roll.json' --settle 0s --restart "$RESTART""#;
    let stopped = session.confirm(mistyped).await;
    session.confirm(&printed(&stopped, "restore")).await;
    session.wait_for_leaders(&[2, 2, 2]).await;

    session.set_restart(r#"ssh "$KLAMM_NODE_HOST" sudo systemctl restart kafka"#);
    let mut terminal = session.start(&printed(&stopped, "roll"));
    accept_prompt(&mut terminal).await;

    let cluster = &mut session.fixture.cluster;
    for id in ids(&[1, 2, 3]) {
        terminal.expect(&format!("restarting node {id}")).await;
        cluster.stop_broker(id).await.unwrap();
        terminal.expect(&format!("node {id} has stopped")).await;
        cluster.start_broker(id).await.unwrap();
    }

    session.end(terminal).await;
    session.wait_for_leaders(&[2, 2, 2]).await;
}

async fn add_broker(session: &mut Session) {
    let generated = session
        .run("klamm reassignments --generate --add-broker 4 > add-4.json")
        .await;
    session.confirm(&printed(&generated, "reassignments")).await;
    session.run("klamm leaders").await;
}

async fn retire_broker(session: &mut Session) {
    session.fixture.create("scratch", &[&[2]]).await;
    let generated = session
        .run(
            "klamm reassignments --generate --remove-broker 1 --exclude-topic 's*' \\\n    \
             > 'a b.json'",
        )
        .await;
    let executed = session.confirm(&printed(&generated, "reassignments")).await;
    session.run(&printed(&executed, "check --stop")).await;
    session.stop(1).await;

    // This report depends on the machine's disks.
    let (_, last_steps) = executed.split_once("# stop the broker").unwrap();
    let check = session.start(&printed(last_steps, "check"));
    let (status, output) = check.end().await;
    assert!(status.success(), "{output}");
    session.written += "...\r\n";
}

/// Runs a job on a cluster of its own, and returns the screen.
async fn record(title: &str, brokers: u16, job: impl AsyncFnOnce(&mut Session)) -> String {
    let mut session = Box::pin(Session::new(brokers)).await;
    Box::pin(job(&mut session)).await;
    format!("# {title}\n{}", session.screen())
}

struct Session {
    fixture: Fixture,
    home: TempDir,
    cluster_id: String,
    addresses: BTreeMap<BrokerId, String>,
    /// Everything that was written to the terminal.
    written: String,
    /// The value of the variable `RESTART`.
    restart_command: &'static str,
}

impl Session {
    async fn new(brokers: u16) -> Self {
        let builder = EmbeddedCluster::builder()
            .brokers(brokers)
            .skip_fsync()
            .property("min.insync.replicas", "2")
            .property("replica.fetch.backoff.ms", "50")
            .property("auto.leader.rebalance.enable", "false");
        let fixture = Fixture::on(builder.start().await.unwrap(), EVEN).await;

        // The length of this path affects the wrapping.
        let home = tempfile::tempdir_in("/tmp").unwrap();
        symlink(env!("CARGO_BIN_EXE_klamm"), home.path().join("klamm")).unwrap();
        // The test restarts the brokers itself.
        symlink("/bin/true", home.path().join("ssh")).unwrap();

        symlink("/bin/false", home.path().join("shh")).unwrap();

        let read = async || read_view(&fixture.admin, ViewOptions::METADATA).await;
        let Cluster { id, addresses, .. } = eventually("the metadata", read).await.cluster;
        Self {
            fixture,
            home,
            cluster_id: id,
            addresses,
            written: String::new(),
            restart_command: "",
        }
    }

    async fn run(&mut self, command: &str) -> String {
        let terminal = self.start(command);
        self.end(terminal).await
    }

    async fn confirm(&mut self, command: &str) -> String {
        let mut terminal = self.start(command);
        accept_prompt(&mut terminal).await;
        self.end(terminal).await
    }

    fn set_restart(&mut self, command: &'static str) {
        self.written += &format!("\r\n$ RESTART='{command}'\r\n");
        self.restart_command = command;
    }

    fn start(&mut self, command: &str) -> Terminal {
        self.written += &format!("\n$ {command}\n").replace('\n', "\r\n");

        let shell = Terminal::command("sh", "xterm")
            .args(["-c", &format!("PATH=$HOME:$PATH; exec {command}")])
            .current_dir(&self.home)
            .env("HOME", self.home.path())
            .env("RESTART", self.restart_command)
            .env("KLAMM_BOOTSTRAP_SERVER", &self.addresses[&BrokerId(1)]);
        Terminal::spawn(shell, (COLUMNS, 24))
    }

    /// Waits for a command to exit, and returns its output.
    async fn end(&mut self, terminal: Terminal) -> String {
        let (status, output) = terminal.end().await;
        self.written += &output;
        if !status.success() {
            self.written += &format!("[exit status {}]\r\n", shell_status(status));
        }
        output
    }

    async fn stop(&mut self, id: i32) {
        self.written += &format!("\r\n[broker {id} stops]\r\n");
        self.fixture
            .cluster
            .stop_broker(BrokerId(id))
            .await
            .unwrap();
    }

    async fn restart(&mut self, id: i32) {
        self.stop(id).await;
        self.written += &format!("[broker {id} starts]\r\n");
        self.fixture.revive(id).await;
    }

    async fn wait_for_leaders(&self, counts: &[usize]) {
        self.fixture
            .wait(|cluster| cluster.leader_counts().values().eq(counts))
            .await;
    }

    /// Returns the screen, without what depends on the machine.
    fn screen(&self) -> String {
        let mut text = on_screen(&self.written, usize::MAX)
            .replace(&self.cluster_id, "ExampleClusterId000000")
            .replace(self.home.path().to_str().unwrap(), "/srv/operations");
        for (id, address) in &self.addresses {
            text = text.replace(address, &format!("kafka-{id}.eu:9092"));
        }

        let text = without_disk_usage(&text);
        let lines: Vec<_> = text
            .lines()
            .filter(|line| !line.starts_with("warning: the new replicas can nearly fill"))
            .filter_map(without_timing)
            .collect();
        on_screen(&(lines.join("\r\n") + "\r\n"), COLUMNS.into())
    }
}

async fn accept_prompt(terminal: &mut Terminal) {
    terminal.expect("[y/N] ").await;
    terminal.press(&format!("y{ENTER}")).await;
}

/// Returns the first command in `output` that begins with these arguments, with all its lines.
fn printed(output: &str, args: &str) -> String {
    let start = output.find(&format!("    klamm {args} ")).expect(output);
    let lines = output[start..].trim_start().lines();
    let continued = lines
        .clone()
        .take_while(|line| line.ends_with('\\'))
        .count();
    lines.take(continued + 1).collect::<Vec<_>>().join("\n")
}

/// Removes the risks from a check, and hides the free space in the row of a new broker.
fn without_disk_usage(screen: &str) -> String {
    const CHECK: &str = "$ klamm check\n";
    if let Some((before, report)) = screen.split_once(CHECK) {
        return [before, CHECK, &without_risks(report.to_owned())].concat();
    }

    let Some((headings, rows)) = screen.split_once(" FREE\n") else {
        return screen.to_owned();
    };
    let (row, rest) = rows.split_once('\n').unwrap();
    let (cells, _) = row.rsplit_once("  ").unwrap();
    format!(
        "{}  FREE\n{}  SIZE\n{rest}",
        headings.trim_end(),
        cells.trim_end()
    )
}

/// Hides the times in a roll's progress, and drops the lines that only a slow step prints.
fn without_timing(line: &str) -> Option<String> {
    let Some(event) = line
        .get("HH:MM:SS".len()..)
        .and_then(|rest| rest.strip_prefix("Z "))
    else {
        return Some(line.to_owned());
    };

    let is_wait = event.starts_with("  waiting: ") || event.starts_with("    ");
    if is_wait || event.contains("leaders elected") {
        return None;
    }

    Some(match event.split_once(", about ") {
        Some((step, _)) => format!("HH:MM:SSZ {step})"),
        None => format!("HH:MM:SSZ {event}"),
    })
}

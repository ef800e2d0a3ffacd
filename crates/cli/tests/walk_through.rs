//! Runs the commands of the manual's walk-through in a shell, and compares their output with the
//! page, line by line. Also checks the README's examples of the ElectLeaders API.

use std::path::Path;
use std::process::Stdio;
use std::{env, fs};

use klamm_testkit::eventually;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::support::{finish, interrupt, klamm};

const PAGE: &str = include_str!("../../../docs/guides/walk-through.md");
const README: &str = include_str!("../../../README.md");

/// A user's working directory, and the `export` commands so far.
struct Shell {
    directory: TempDir,
    exports: String,
}

impl Shell {
    fn start(&self, command: &str) -> Child {
        let binaries = Path::new(env!("CARGO_BIN_EXE_klamm")).with_file_name("");
        let path = env::var("PATH").expect("PATH should be set");
        Command::new("sh")
            .args(["-c", &format!("{}\nexec 2>&1 {command}", self.exports)])
            .current_dir(&self.directory)
            .env_remove("KLAMM_COMMAND_CONFIG")
            .env("PATH", format!("{}:{path}", binaries.display()))
            .env("TMPDIR", self.directory.path())
            .env("XDG_STATE_HOME", self.directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("failed to start sh")
    }
}

/// The contents of the page's code blocks in `language`.
fn blocks<'a>(page: &'a str, language: &str) -> impl Iterator<Item = &'a str> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(move |it| it.strip_prefix(language))
}

/// Each command, with the output that the page shows for it.
fn steps(page: &str) -> Vec<(String, String)> {
    let text = String::from_iter(blocks(page, "console")).replace("\\\n", "");
    let steps = text.split("\n$ ").skip(1).map(|step| {
        let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
        (command.to_owned(), shown.to_owned())
    });
    steps.collect()
}

/// Whether `output` consists of the lines of `shown`, apart from their padding. A line of only `...`
/// stands for any number of lines.
fn is_as_shown(output: &str, shown: &str) -> bool {
    let lines = |text: &str| {
        let unpadded = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        Vec::from_iter(text.trim().lines().map(unpadded))
    };
    lines_match(&lines(output), &lines(shown))
}

fn lines_match(output: &[String], shown: &[String]) -> bool {
    match (output, shown) {
        (_, []) => output.is_empty(),
        (_, [first, rest @ ..]) if first == "..." => {
            (0..=output.len()).any(|omitted| lines_match(&output[omitted..], rest))
        }
        ([], _) => false,
        ([line, output @ ..], [first, rest @ ..]) => {
            line_matches(line, first) && lines_match(output, rest)
        }
    }
}

/// Whether `line` equals `shown`, which may have one of the placeholders `<time>` and `<duration>`.
fn line_matches(line: &str, shown: &str) -> bool {
    let value = |placeholder| {
        let (before, after) = shown.split_once(placeholder)?;
        line.strip_prefix(before)?.strip_suffix(after)
    };
    let is_number = |text: &str| text.parse::<f64>().is_ok();

    if let Some(time) = value("<time>").and_then(|it| it.strip_suffix('Z')) {
        return time.split(':').all(is_number);
    }
    if let Some((number, unit)) = value("<duration>").and_then(|it| it.split_once(' ')) {
        return is_number(number) && matches!(unit, "s" | "ms");
    }
    line == shown
}

#[test]
fn only_whole_lines_match() {
    let output = "10:41:15Z draining broker 1\nno response within 2.9 s; drained\ndone: 2 of 2\n";
    for (shown, expected) in [
        ("...\ndone:   2 of 2", true),
        ("<time> draining broker 1\n...", true),
        ("...\nno response within <duration>; drained\n...", true),
        ("...\ndone: 2", false),
        ("...\ndone: ...", false),
        ("done: 2 of 2", false),
        ("<time> draining broker 1", false),
        ("<time> draining broker 1\ndone: 2 of 2", false),
        ("<time> broker 1\n...", false),
        ("...\nno response within <duration>\n...", false),
    ] {
        assert_eq!(is_as_shown(output, shown), expected, "{shown}");
    }
}

#[tokio::test]
async fn commands_work_as_printed() {
    let mut shell = Shell {
        directory: tempfile::tempdir().unwrap(),
        exports: String::new(),
    };
    let script = blocks(PAGE, "sh").next().unwrap();
    fs::write(shell.directory.path().join("broker.sh"), script).unwrap();

    let cluster = shell.start(&format!("{} --port 0", steps(PAGE)[0].0));
    let ready: Value = eventually("the ready line", async || {
        let text = fs::read(shell.directory.path().join("ready.json")).ok()?;
        serde_json::from_slice::<Value>(&text).ok()
    })
    .await;
    let mut page = PAGE.to_owned();
    for (port, broker) in (9092..).zip(ready["brokers"].as_array().unwrap()) {
        let address = broker["address"].as_str().unwrap();
        page = page.replace(&format!("127.0.0.1:{port}"), address);
    }

    let mut failures = 0;
    for (command, shown) in &steps(&page)[1..] {
        if command.starts_with("export ") {
            shell.exports += &format!("{command}\n");
            continue;
        }
        let finished = finish(shell.start(command)).await;
        let code = i32::from(command.ends_with("# exits with 1"));
        assert_eq!(finished.code, Some(code), "{command}\n{finished}");
        assert!(
            is_as_shown(&finished.stdout, shown),
            "{command}\n{finished}"
        );
        failures += code;
    }
    assert_eq!(failures, 3, "two checks and the bad roll must fail");

    interrupt(&cluster);
    assert_eq!(finish(cluster).await.code, Some(0));
}

#[test]
fn readme_quotes_the_compiled_example() {
    let example = include_str!("../../client/examples/elect_preferred.rs");
    let quoted = blocks(README, "rust").next().unwrap();
    assert!(is_as_shown(example, &format!("...{quoted}...")));
}

#[tokio::test]
async fn readme_shows_the_bytes_of_elect_leaders() {
    let mut steps = steps(README).into_iter();
    let (command, shown) = steps.find(|it| it.0.starts_with("klamm explain")).unwrap();
    let finished = klamm(command.trim_start_matches("klamm")).await;
    assert!(is_as_shown(&finished.stdout, &shown), "{finished}");
}

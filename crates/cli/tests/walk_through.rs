//! Runs the commands of the manual's walk-through in a shell, and compares their output with the
//! page. Only the ports differ. Also checks the README's examples of the ElectLeaders API.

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

/// Whether `output` has the parts of `shown` in order. `...` separates them, and padding is ignored.
fn is_as_shown(output: &str, shown: &str) -> bool {
    let unpadded = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let (output, mut parts) = (unpadded(output), shown.split("...").map(unpadded));
    let rest = parts.try_fold(&*output, |rest, part| Some(rest.split_once(&part)?.1));
    rest.is_some()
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
    assert!(is_as_shown(example, blocks(README, "rust").next().unwrap()));
}

#[tokio::test]
async fn readme_shows_the_bytes_of_elect_leaders() {
    let mut steps = steps(README).into_iter();
    let (command, shown) = steps.find(|it| it.0.starts_with("klamm explain")).unwrap();
    let finished = klamm(command.trim_start_matches("klamm")).await;
    assert!(is_as_shown(&finished.stdout, &shown), "{finished}");
}

//! Runs `klamm check`, and the commands that it prints.

use std::process::{Command, Stdio};

use klamm_harness::java::Value;
use klamm_harness::{Process, binary};

use crate::site::Site;

impl Site {
    pub(crate) fn klamm(&self, args: &str) -> Command {
        let mut command = Process::command(binary());
        command
            .args(args.split_whitespace())
            .current_dir(self.dir());
        command.env("KLAMM_BOOTSTRAP_SERVER", self.clients.bootstrap());
        command.stdin(Stdio::null());
        command
    }

    pub(crate) fn check(&self, args: &str) -> Value {
        let output = self
            .klamm(&format!("check --output json {args}"))
            .output()
            .unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    /// Asserts that one check names only this cause and node, with `advice`. Returns the cause.
    #[track_caller]
    pub(crate) fn diagnose(&self, name: &str, node: u32, advice: &str) -> Value {
        let report = self.check("");
        let [cause] = &report["causes"].as_array().unwrap()[..] else {
            panic!("expected one cause: {report}");
        };
        println!("{}: {}", cause["summary"], cause["next_steps"]);
        assert!(cause["cause"] == name && cause["node"] == node, "{report}");
        assert!(cause["next_steps"].to_string().contains(advice), "{report}");
        cause.clone()
    }

    /// Runs the commands in `steps` that start with `verb`. They must exist, and succeed.
    #[track_caller]
    pub(crate) fn follow(&self, steps: &Value, verb: &str) {
        let text = steps.to_string();
        let commands = text
            .split(['\'', '"'])
            .filter_map(|it| it.strip_prefix("klamm "));
        let commands = Vec::from_iter(commands.filter(|it| it.starts_with(verb)));
        assert!(!commands.is_empty(), "no {verb} in {text}");
        for args in commands {
            let output = self.klamm(args).output().unwrap();
            assert!(output.status.success(), "klamm {args}: {output:?}");
        }
    }
}

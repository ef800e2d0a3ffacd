//! Runs `klamm check`, and the commands that it prints.

use std::ffi::OsStr;
use std::process::{Command, Output, Stdio};
use std::thread;

use klamm_harness::java::Value;
use klamm_harness::{Process, binary};

use crate::site::Site;
use crate::steps::Steps;

impl Site {
    pub(crate) fn klamm(&self, args: &str) -> Command {
        let mut command = self.command(binary());
        command.args(args.split_whitespace());
        command
    }

    /// Runs a printed command in a shell. It must name its cluster itself.
    pub(crate) fn paste(&self, line: &str) -> Output {
        let script = format!(r#"klamm() {{ exec "$0" "$@"; }}; {line}"#);
        let mut command = self.command("sh");
        command.args(["-c", &script]).arg(binary());
        command.env_remove("KLAMM_BOOTSTRAP_SERVER");
        command.output().unwrap()
    }

    pub(crate) fn check(&self, args: &str) -> Value {
        let output = self
            .klamm(&format!("check --output json {args}"))
            .output()
            .unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    /// Returns the steps that a check prints.
    pub(crate) fn steps(&self, args: &str) -> Steps<'_> {
        let output = self.klamm(&format!("check {args}")).output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        println!("{report}{}", String::from_utf8_lossy(&output.stderr));
        Steps::parse(self, &report)
    }

    /// Asserts that a check names exactly these `causes`, and returns the printed steps. A cause is
    /// written as `no_quorum`, `broker_down 3`, or `replication_stalled 3 from 1`.
    #[track_caller]
    pub(crate) fn diagnose(&self, causes: &[&str]) -> Steps<'_> {
        self.diagnose_with("", causes)
    }

    #[track_caller]
    pub(crate) fn diagnose_with(&self, args: &str, causes: &[&str]) -> Steps<'_> {
        // Only JSON has the names of the causes, and only the table has the order of all steps.
        let (report, steps) = thread::scope(|scope| {
            let steps = scope.spawn(|| self.steps(args));
            (self.check(args), steps.join().unwrap())
        });

        let found = report["causes"].as_array().unwrap();
        let mut found: Vec<_> = found.iter().map(describe_cause).collect();
        found.sort();
        assert_eq!(found, causes, "{report}");
        steps
    }

    /// Asserts that a check passes with a risk of this `kind`, and with `advice` for the risks.
    /// Returns the risk's detail.
    #[track_caller]
    pub(crate) fn expect_risk(&self, kind: &str, advice: &str) -> String {
        let report = self.check("--strict --wait 3m --settle 0s");
        println!("{}: {}", report["risks"], report["risk_advice"]);
        assert_eq!(report["ok"], true, "{report}");
        assert!(
            report["risk_advice"].to_string().contains(advice),
            "{report}"
        );

        let risks = report["risks"].as_array().unwrap();
        let Some(risk) = risks.iter().find(|risk| risk["kind"] == kind) else {
            panic!("expected the risk {kind}: {report}");
        };
        risk["detail"].to_string()
    }

    pub(crate) fn wait_for_end_of_risk(&self, kind: &str) {
        self.wait(&format!("the end of {kind}"), || {
            !self.check("")["risks"].to_string().contains(kind)
        });
    }

    /// Waits until a check shows a broker in this `state`.
    pub(crate) fn wait_for_state(&self, id: u32, state: &str) {
        self.wait(&format!("broker {id} to be {state}"), || {
            self.check("")["brokers"][id as usize - 1]["state"] == state
        });
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Process::command(program);
        command.current_dir(self.dir()).stdin(Stdio::null());
        command.env("KLAMM_BOOTSTRAP_SERVER", self.clients.bootstrap());
        command.env("XDG_STATE_HOME", self.dir());
        command
    }
}

fn describe_cause(cause: &Value) -> String {
    let mut text = cause["cause"].as_str().unwrap().to_owned();
    text.extend(cause["node"].as_u64().map(|id| format!(" {id}")));
    text.extend(cause["leader"].as_u64().map(|id| format!(" from {id}")));
    text
}

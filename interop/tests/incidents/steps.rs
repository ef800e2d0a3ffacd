//! The steps of a report. A test must take or skip the numbered ones in their printed order, and may
//! stop once the incident is over. It may leave out an alternative.

use std::collections::VecDeque;
use std::time::Duration;

use crate::site::Site;

const TEXT_INDENT: &str = "     ";
const COMMAND_INDENT: &str = "       ";

pub(crate) struct Steps<'a> {
    site: &'a Site,
    report: String,
    remaining: VecDeque<Step>,
}

#[derive(Debug)]
struct Step {
    is_alternative: bool,
    text: String,
    commands: Vec<String>,
}

impl<'a> Steps<'a> {
    pub(crate) fn parse(site: &'a Site, report: &str) -> Self {
        let list = report
            .lines()
            .skip_while(|&line| line != "next steps")
            .skip(1)
            .take_while(|line| !line.starts_with("  Then check again"));

        let mut remaining = VecDeque::<Step>::new();
        for line in list {
            if let Some(command) = line.strip_prefix(COMMAND_INDENT) {
                remaining.back_mut().unwrap().commands.push(command.into());
                continue;
            }

            let (label, text) = line.split_at(TEXT_INDENT.len());
            let is_numbered = label != TEXT_INDENT;
            if !is_numbered && !text.starts_with("If ") && !text.starts_with("Then ") {
                remaining.back_mut().unwrap().text.extend([" ", text]);
            } else {
                remaining.push_back(Step {
                    is_alternative: !is_numbered && text.starts_with("If "),
                    text: text.into(),
                    commands: Vec::new(),
                });
            }
        }

        Self {
            site,
            report: report.into(),
            remaining,
        }
    }

    /// Asserts that the report contains `text`, however its lines are wrapped.
    #[track_caller]
    pub(crate) fn assert_reported(&self, text: &str) {
        let words: Vec<_> = self.report.split_whitespace().collect();
        assert!(
            words.join(" ").contains(text),
            "no {text:?} in {}",
            self.report
        );
    }

    /// Takes a step that has no command. The caller carries it out.
    #[track_caller]
    pub(crate) fn take(&mut self, text: &str) {
        let step = self.advance(text);
        assert!(step.commands.is_empty(), "{step:?}");
    }

    /// Skips a step whose condition does not hold.
    #[track_caller]
    pub(crate) fn skip(&mut self, text: &str) {
        let step = self.advance(text);
        let has_condition = step.text.starts_with("If ")
            || step.text.starts_with("Then ")
            || step.text.contains(", unless ");
        assert!(has_condition, "{step:?}");
    }

    /// Runs a step's commands, which must succeed. The first one must start with `args`.
    #[track_caller]
    pub(crate) fn run(&mut self, text: &str, args: &str) {
        self.run_with(text, args, "");
    }

    /// Like [`Self::run`], for a command that prompts for confirmation.
    #[track_caller]
    pub(crate) fn confirm(&mut self, text: &str, args: &str) {
        self.run_with(text, args, " --yes");
    }

    /// Takes a step that waits, with a shorter timeout. The wait must not help.
    #[track_caller]
    pub(crate) fn wait_in_vain(&mut self, text: &str) {
        for command in self.commands(text, "check --wait 2m") {
            let output = self.site.paste(&command.replace("--wait 2m", "--wait 1s"));
            assert_eq!(output.status.code(), Some(1), "{command}: {output:?}");
        }
    }

    /// Like [`Self::run`], for the drain of `broker`, which must move its leaders within 15 s.
    #[track_caller]
    pub(crate) fn drain(&mut self, text: &str, broker: u32) {
        let site = self.site;
        let took = site.time_drain(broker, || self.run(text, &format!("drain {broker}")));
        println!("the leaders moved after {took:.1?}");
        assert!(took < Duration::from_secs(15), "{took:?}");
    }

    #[track_caller]
    fn run_with(&mut self, text: &str, args: &str, flags: &str) {
        for command in self.commands(text, args) {
            let output = self.site.paste(&format!("{command}{flags}"));
            println!("$ {command}\n{}", String::from_utf8_lossy(&output.stdout));
            assert!(output.status.success(), "{command}: {output:?}");
        }
    }

    #[track_caller]
    fn commands(&mut self, text: &str, args: &str) -> Vec<String> {
        let step = self.advance(text);
        let expected = format!("klamm {args} ");
        let first = step.commands.first();
        assert!(
            first.is_some_and(|line| line.starts_with(&expected)),
            "no {args} in {step:?}"
        );
        step.commands
    }

    /// Returns the next step, which must contain `text`.
    #[track_caller]
    fn advance(&mut self, text: &str) -> Step {
        let is_left_out = |step: &Step| step.is_alternative && !step.text.contains(text);
        while self.remaining.front().is_some_and(is_left_out) {
            self.remaining.pop_front();
        }

        match self.remaining.pop_front() {
            Some(step) if step.text.contains(text) => step,
            other => panic!("expected {text:?}, but found {other:?}\n{}", self.report),
        }
    }
}

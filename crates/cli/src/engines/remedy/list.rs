//! The list of steps that `check` and `recover` print. Only the sequence has numbers: an alternative
//! begins a new line under its step.

use std::collections::BTreeSet;

use klamm_plan::advice::{Action, Mitigation, Place, Section, Step};
use klamm_plan::{Cause, View};

use super::Remedy;
use super::wording::{Context, recovery, word};
use crate::ui::command;
use crate::ui::names::GUIDE;
use crate::ui::table::{Look, Style, closing, printable, wrapped};

/// The width of a step's number.
const INDENT: &str = "     ";

/// Steps with their wording.
#[derive(Default)]
pub(crate) struct StepList {
    entries: Vec<Entry>,
    /// The override that makes the steps unnecessary.
    alternative: Option<Remedy>,
}

struct Entry {
    step: Step,
    remedy: Remedy,
    /// The advice with its whole condition, for JSON.
    full_advice: String,
}

impl Entry {
    fn new(view: &View, step: Step) -> Self {
        Self {
            remedy: word(view, &step, Context::List),
            full_advice: word(view, &step, Context::Alone).advice,
            step,
        }
    }
}

impl StepList {
    pub(crate) fn new(view: &View, steps: Vec<Step>) -> Self {
        let entries = steps.into_iter().map(|step| Entry::new(view, step));
        Self {
            entries: entries.collect(),
            alternative: None,
        }
    }

    /// Ends the list with an alternative to all of its steps.
    pub(crate) fn or_else(mut self, alternative: Option<Remedy>) -> Self {
        self.alternative = alternative;
        self
    }

    /// Builds each `recover` command from `args`, which have this run's journal and flags.
    pub(crate) fn recovering_with(mut self, args: &str) -> Self {
        for Entry { step, remedy, .. } in &mut self.entries {
            if let Some(command) = recovery(&step.action, args) {
                remedy.commands.pop();
                remedy.commands.push(command);
            }
        }
        self
    }

    /// Adds the command that continues an unfinished reassignment, if its journal has one.
    pub(crate) fn continuing_with(mut self, command: Option<String>) -> Self {
        let is_continuation =
            |entry: &&mut Entry| entry.step.action == Action::ContinueReassignment;
        if let Some(entry) = self.entries.iter_mut().find(is_continuation) {
            entry.remedy.commands.extend(command);
        }
        self
    }

    /// Inserts the procedure that every command prints for a broker that would delete records.
    pub(crate) fn with_procedures(mut self, procedure: impl Fn(&Action) -> Option<Remedy>) -> Self {
        for Entry {
            step,
            remedy,
            full_advice,
        } in &mut self.entries
        {
            if let Some(procedure) = procedure(&step.action) {
                *remedy = procedure;
                remedy.advice[..1].make_ascii_uppercase();
                full_advice.clone_from(&remedy.advice);
            }
        }
        self
    }

    /// Returns the steps whose causes are selected, for JSON. Each step quotes its commands.
    pub(crate) fn select(&self, is_selected: impl Fn(&BTreeSet<Cause>) -> bool) -> Vec<Remedy> {
        let quoting = |entry: &Entry| {
            let mut remedy = Remedy {
                advice: entry.full_advice.clone(),
                commands: entry.remedy.commands.clone(),
            };

            // A command below a comment depends on it.
            let lines = remedy.commands.iter();
            for command in lines.take_while(|line| !line.starts_with('#')) {
                remedy.advice += &format!(" Run '{command}'.");
            }

            if !has_listed_commands(&entry.step.action) {
                remedy.commands.clear();
            }
            remedy
        };

        self.entries
            .iter()
            .filter(|entry| is_selected(&entry.step.causes))
            .map(quoting)
            .collect()
    }

    pub(crate) fn render(&self, look: Look) -> Option<String> {
        if self.entries.is_empty() {
            return None;
        }

        let mut text = closing("next steps", Style::Warn, look) + &self.render_steps(look);
        if let Some(alternative) = &self.alternative {
            text += &indented(alternative, look);
        }
        Some(text + &wrapped(&self.footer(), "  ", look.width))
    }

    /// Renders the steps without a heading or a footer.
    pub(crate) fn render_steps(&self, look: Look) -> String {
        let mut text = String::new();
        let mut number = 0;
        for Entry { step, remedy, .. } in &self.entries {
            let lines = indented(remedy, look);
            match step.place {
                Place::Sequence => {
                    number += 1;
                    text += &format!("{number:>3}. {}", lines.trim_start());
                }
                Place::Alternative | Place::Continuation => text += &lines,
                Place::Guide => {}
            }
        }
        text
    }

    fn footer(&self) -> String {
        let mut headings = Vec::new();
        for section in self.entries.iter().filter_map(|entry| entry.step.section) {
            let quoted = format!("\"{}\"", heading(section));
            if !headings.contains(&quoted) {
                headings.push(quoted);
            }
        }

        let repeat = "Then check again.";
        if headings.is_empty() {
            return repeat.to_owned();
        }
        format!("{repeat} See {} in {GUIDE}.", headings.join(" and "))
    }
}

/// Whether the JSON key `commands` has the commands of `action`. That list omits the conditions, and
/// a script may run all of it, so it must not have a drain, a restore, a recovery or a
/// cancellation.
fn has_listed_commands(action: &Action) -> bool {
    if *action == Action::Mitigate(Mitigation::RestoreDrain) {
        return false;
    }

    matches!(
        action,
        Action::AddReplicas
            | Action::BypassLinks(_)
            | Action::MoveCoordinators(_)
            | Action::Replace(_)
            | Action::ReplaceVoter
            | Action::Mitigate(_)
            | Action::WatchReassignments
    )
}

fn indented(remedy: &Remedy, look: Look) -> String {
    // A sentence that begins with a condition is an alternative too.
    let advice = printable(&remedy.advice).replace(". If ", ".\nIf ");
    let mut text: String = advice
        .lines()
        .map(|case| wrapped(case, INDENT, look.width))
        .collect();

    for line in &remedy.commands {
        // Continuation lines would push a loop over many topics off the screen.
        let width = look.width.filter(|_| line.starts_with("klamm "));
        text += &command::wrapped(line, &format!("{INDENT}  "), width);
    }
    text
}

fn heading(section: Section) -> &'static str {
    match section {
        Section::LostQuorum => "A lost quorum",
        Section::OfflinePartitions => "Offline partitions",
        Section::StoppedBroker => "A broker is down",
        Section::LeaderWithoutFollowers => "A leader without followers",
        Section::StalledFollower => "A stalled follower",
        Section::DeadCoordinator => "A dead coordinator",
        Section::HungBroker => "A hung broker",
        Section::SlowBroker => "A slow broker",
        Section::UnreachableLeader => "An unreachable leader",
        Section::FailedDisk => "A failed disk",
        Section::StuckReassignment => "A stuck reassignment",
    }
}

//! The numbered list of steps that `check` and `recover` print.

use std::collections::BTreeSet;

use klamm_plan::advice::{Action, Section, Step};
use klamm_plan::{BrokerId, Cause, View};

use super::Remedy;
use super::wording::word;
use crate::ui::table::{Look, Style, closing, printable, wrapped};

const GUIDE: &str = "docs/guides/incidents.md";

/// Steps with their wording.
#[derive(Default)]
pub(crate) struct StepList(Vec<(Step, Remedy)>);

impl StepList {
    pub(crate) fn new(view: &View, steps: Vec<Step>) -> Self {
        let mut list: Vec<(Step, Remedy)> = Vec::new();
        for step in steps {
            let previous = list.last().map(|(previous, _)| previous);
            let remedy = word(view, &step, previous);
            list.push((step, remedy));
        }
        Self(list)
    }

    /// Replaces the command of each recovery, so that it keeps this run's journal and flags.
    pub(crate) fn recovering_with(mut self, command: &str) -> Self {
        for (step, remedy) in &mut self.0 {
            if step.action == Action::Recover {
                remedy.commands = vec![command.to_owned()];
            }
        }
        self
    }

    /// Inserts the procedure that every command prints for a refused broker.
    pub(crate) fn repairing_successors_with(
        mut self,
        procedure: impl Fn(BrokerId) -> Option<Remedy>,
    ) -> Self {
        for (step, remedy) in &mut self.0 {
            if let Action::RepairSuccessor(id) = step.action
                && let Some(procedure) = procedure(id)
            {
                *remedy = procedure;
                remedy.advice[..1].make_ascii_uppercase();
            }
        }
        self
    }

    /// Returns the steps whose causes are selected, for JSON. Each step quotes its commands.
    pub(crate) fn select(&self, is_selected: impl Fn(&BTreeSet<Cause>) -> bool) -> Vec<Remedy> {
        let quoting = |(step, remedy): &(Step, Remedy)| {
            let mut remedy = remedy.clone();

            // A command below a comment depends on it.
            let lines = remedy.commands.iter();
            for command in lines.take_while(|line| !line.starts_with('#')) {
                remedy.advice += &format!(" Run '{command}'.");
            }

            if !has_listed_commands(&step.action) {
                remedy.commands.clear();
            }
            remedy
        };

        self.0
            .iter()
            .filter(|(step, _)| is_selected(&step.causes))
            .map(quoting)
            .collect()
    }

    pub(crate) fn render(&self, look: Look) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }

        let mut text = closing("next steps", Style::Warn, look);
        for (index, (_, remedy)) in self.0.iter().enumerate() {
            text += &numbered(index + 1, remedy, look);
        }
        Some(text + &wrapped(&self.footer(), "  ", look.width))
    }

    fn footer(&self) -> String {
        let mut headings = Vec::new();
        for section in self.0.iter().filter_map(|(step, _)| step.section) {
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
/// released scripts may run all of it, so it must not gain a drain, a recovery or a cancellation.
fn has_listed_commands(action: &Action) -> bool {
    matches!(
        action,
        Action::AddReplicas
            | Action::BypassLinks(_)
            | Action::MoveCoordinators(_)
            | Action::Replace(_)
            | Action::ReplaceVoter
    )
}

fn numbered(number: usize, remedy: &Remedy, look: Look) -> String {
    let label = format!("{number:>3}. ");
    let indent = " ".repeat(label.len());
    let mut text = wrapped(&printable(&remedy.advice), &indent, look.width);
    text.replace_range(..label.len(), &label);

    // A command is not wrapped, so that it can be pasted.
    for command in &remedy.commands {
        text += &format!("{indent}  {}\n", printable(command));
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

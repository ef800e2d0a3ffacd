use std::fmt;

use klamm_plan::PlanError;

use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupted;
use crate::ui::table::printable;

/// A user-facing error: what failed, the cause, and the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    exit: Exit,
    what: String,
    cause: Option<String>,
    next: Option<String>,
    pub(super) commands: Vec<String>,
}

impl Problem {
    /// Creates an error for invalid arguments or input files (exit status 2).
    pub(crate) fn misuse(what: impl Into<String>) -> Self {
        Self {
            exit: Exit::Misuse,
            what: what.into(),
            cause: None,
            next: None,
            commands: Vec::new(),
        }
    }

    /// Creates an error for a runtime, network or cluster failure (exit status 1).
    pub(crate) fn failure(what: impl Into<String>) -> Self {
        Self {
            exit: Exit::Failed,
            ..Self::misuse(what)
        }
    }

    /// Creates an error for a command that a signal stopped (exit status 128 + signal number).
    pub(crate) fn interrupted(by: Interrupted, what: impl Into<String>) -> Self {
        Self {
            exit: Exit::Interrupted(by.0),
            ..Self::misuse(what)
        }
    }

    pub(crate) fn because(mut self, cause: impl Into<String>) -> Self {
        self.cause = Some(cause.into());
        self
    }

    pub(crate) fn next(mut self, step: impl Into<String>) -> Self {
        self.next = Some(step.into());
        self
    }

    /// Adds the shell commands of the next step.
    pub(crate) fn commands(mut self, commands: Vec<String>) -> Self {
        self.commands = commands;
        self
    }

    /// Returns what failed and why, for a warning.
    pub(crate) fn summary(&self) -> String {
        match &self.cause {
            Some(cause) => format!("{}: {cause}", self.what),
            None => self.what.clone(),
        }
    }

    /// The exit status for this error.
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if matches!(self.exit, Exit::Interrupted(_)) {
            "interrupted"
        } else {
            "error"
        };
        write!(f, "{word}: {}", printable(&self.what))?;
        if let Some(cause) = &self.cause {
            let mut lines = cause.lines();
            write!(
                f,
                "\n  cause: {}",
                printable(lines.next().unwrap_or_default())
            )?;
            for line in lines {
                write!(f, "\n    {}", printable(line.trim_start()))?;
            }
        }
        if let Some(next) = &self.next {
            write!(f, "\n  next step: {}", printable(next))?;
        }
        Ok(())
    }
}

pub(crate) fn plan_problem(error: PlanError) -> Problem {
    Problem::failure(error.to_string())
}

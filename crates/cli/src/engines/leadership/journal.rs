//! Loads and saves the `--plan` file, which records the leadership changes of a command such as
//! `klamm drain`.

use std::path::{Path, PathBuf};

use klamm_client::leadership::{PlanFile, PlanFileError};
use klamm_plan::{Cluster, Plan, PlanError, Refusals, State};

use super::ExecutionArgs;
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::output::Output;

/// The file in which a leadership plan is saved. Wraps [`PlanFile`] to add the path and advice for
/// the user to each error.
pub(crate) struct Journal {
    path: PathBuf,
    file: PlanFile,
}

impl Journal {
    pub(crate) fn open(path: &Path) -> Result<Self, Problem> {
        let file = PlanFile::open(path).map_err(|error| open_problem(path, &error))?;
        Ok(Self::new(path.to_owned(), file))
    }

    pub(super) fn new(path: PathBuf, file: PlanFile) -> Self {
        Self { path, file }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn into_file(self) -> PlanFile {
        self.file
    }

    pub(super) fn file(&mut self) -> &mut PlanFile {
        &mut self.file
    }

    pub(crate) fn stored(&self) -> Option<&Plan> {
        self.file.plan()
    }

    /// Prepares a new leadership plan to replace the plan in the file, if there is one. Fails if
    /// `klamm restore` could then no longer undo the old plan's changes. Does not write the file.
    pub(crate) fn admit(&self, plan: &mut Plan, cluster: &Cluster) -> Result<(), Problem> {
        let refusal = |error| overwrite_problem(&self.path, &error);
        self.stored().map_or(Ok(()), |stored| {
            plan.supersede(stored, cluster).map_err(refusal)
        })
    }

    pub(crate) fn save(&mut self, plan: &Plan) -> Result<(), Problem> {
        self.file
            .save(plan)
            .map_err(|error| save_problem(&self.path, &error))
    }

    /// Updates only the refusals of the stored plan, if there is one.
    pub(super) fn save_refusals(&mut self, refusals: &Refusals) -> Result<(), Problem> {
        let Some(mut plan) = self
            .stored()
            .filter(|it| it.refusals() != refusals)
            .cloned()
        else {
            return Ok(());
        };
        plan.refusals_mut().clone_from(refusals);
        self.save(&plan)
    }

    /// Saves the leadership plan that a dry run computed. The file may hold a plan that has already
    /// been started. If `plan` continues that plan, prints a warning and leaves the file unchanged.
    pub(crate) fn save_draft(
        &mut self,
        plan: &Plan,
        args: &ExecutionArgs,
        out: &Output,
    ) -> Result<(), Problem> {
        let path = self.path.display();
        if plan.state() == State::Planned {
            self.save(plan)?;
            let apply = args.planned_command(format!("apply {}", command::operand(&self.path)));
            out.talk("saved the plan; execute it with:");
            out.commands(&[apply]);
        } else {
            out.warn(&format!(
                "{path} holds a plan that has been started, so this dry run is not saved"
            ));
        }
        Ok(())
    }
}

pub(crate) fn open_problem(path: &Path, error: &PlanFileError) -> Problem {
    let what = format!("failed to open plan {}", path.display());
    let problem = match error {
        PlanFileError::EndangersRecords(_) => Problem::failure(what)
            .next("continue or revert the roll, which checks the broker's logs first"),
        PlanFileError::OtherKind(_) => Problem::misuse(what)
            .next("nothing was changed; keep that file, and give this command its own"),
        PlanFileError::Locked => {
            Problem::failure(what).next("wait for the other command to finish")
        }
        _ => {
            Problem::misuse(what).next("nothing was changed; check the path, or use an intact copy")
        }
    };
    problem.because(error.to_string())
}

pub(crate) fn overwrite_problem(path: &Path, error: &PlanError) -> Problem {
    Problem::failure(format!("refusing to overwrite {}", path.display())).because(error.to_string())
}

pub(crate) fn save_problem(path: &Path, error: &PlanFileError) -> Problem {
    Problem::failure(format!("failed to save plan {}", path.display()))
        .because(error.to_string())
        .next("check that the directory exists, is writable and has free space")
}

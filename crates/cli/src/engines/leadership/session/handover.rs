//! The workflow of `drain --deadline`. Its broker will stop anyway, so the lack of a file never
//! stops it.

use std::fs;
use std::path::{Path, PathBuf};

use klamm_client::Admin;
use klamm_client::leadership::{
    Drain, DrainDeadline, Execution, Handover, LeadershipError, PlanFile,
};
use klamm_plan::View;
use tokio::time::timeout_at;

use super::{Session, UNCHANGED};
use crate::connect::add_fallback_server;
use crate::engines::leadership::{Scope, conclude, execution_problem};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::pending::changing;
use crate::ui::progress::{Progress, reading};
use crate::ui::table::{id_list, plural};
use crate::ui::{command, saved_drains, state, unverified};

const KAFKA_MOVES_THE_REST: &str =
    "if the broker stops now, Kafka's own shutdown moves its leaders. Otherwise, run 'klamm check'";

impl Session<'_> {
    /// Hands over the partitions of the drain that `select` returns. `path` is `--plan`.
    pub(crate) fn hand_over(
        mut self,
        deadline: DrainDeadline,
        path: Option<&Path>,
        select: impl AsyncFnOnce(&Admin, &View) -> Result<(Drain<'static>, Scope), Problem>,
    ) -> Result<Exit, Problem> {
        crate::connect::block_on(async {
            let mut interrupt = Interrupt::new();
            let preparation = async {
                let admin = self.connect().await?;
                let view = self.observe(&admin).await?;
                let (drain, scope) = select(&admin, &view).await?;
                Ok((admin, view, drain, scope))
            };
            let prepared = interrupt.run(UNCHANGED, within(deadline, preparation));
            let (admin, view, drain, scope) = prepared.await?;
            self.scope = Some(scope);

            let default = || saved_drains::files().path(&view.cluster, drain.brokers());
            let own_path = path.map(Path::to_owned).or_else(default);
            let mut file = self.open_or_warn(own_path, path.is_none(), &view);

            let mut options = self.options();
            if let Some(file) = &file {
                options.drain_files = options.drain_files.except(file.path());
            }
            let restore_operand = file.as_ref().map(|file| match path {
                Some(_) => command::operand(file.path()),
                None => id_list(drain.brokers()),
            });

            let handover = Handover::new(&admin, &drain, deadline, view, file.as_mut());
            let mut handover = handover.map_err(plan_problem)?;
            if self.args.dry_run || (!self.args.yes && self.out.can_ask()) {
                let preview = async {
                    let forecast = reading(&admin, self.out, handover.forecast(&options)).await;
                    if self.args.dry_run {
                        self.show_dry_run(&admin, &forecast.plan, &forecast).await
                    } else {
                        self.confirm(&forecast).await
                    }
                };
                interrupt.run(UNCHANGED, within(deadline, preview)).await?;
                if self.args.dry_run {
                    return Ok(Exit::Done);
                }
            }

            let mut progress = Progress::new(self.out);
            let run = handover.run(&options, move |event| progress.update(event));
            let result = changing(&admin, self.out, interrupt.race(run)).await;
            if result.is_err() {
                // The report shows any list that stays changed.
                let _ = Interrupt::new().race(handover.put_back()).await;
            }

            let file_error = handover.file_error().map(str::to_owned);
            let restore_operand = restore_operand.filter(|_| file_error.is_none());
            if let Some(cause) = file_error {
                self.warn_about_file(&cause);
            }

            let execution = handover.finish();
            self.conclude_handover(&execution, restore_operand, result)
        })
    }

    fn open_or_warn(
        &self,
        path: Option<PathBuf>,
        is_default: bool,
        view: &View,
    ) -> Option<PlanFile> {
        let Some(path) = path else {
            self.warn_about_file(state::NO_DIRECTORY);
            return None;
        };

        // Any failure shows when the file is opened or saved.
        if let Some(directory) = path.parent().filter(|_| is_default && !self.args.dry_run) {
            let _ = fs::create_dir_all(directory);
        }
        let mut file = PlanFile::open(&path)
            .inspect_err(|error| self.warn_about_file(&format!("{}: {error}", path.display())))
            .ok()?;

        unverified::warn(&file.close_stale(&view.cluster), self.out);
        Some(file)
    }

    fn warn_about_file(&self, cause: &str) {
        self.out.warn(&format!(
            "failed to save the plan: {cause}. This drain keeps the replica orders, so 'klamm \
             elect --all' returns the leaders without it"
        ));
    }

    fn conclude_handover(
        &mut self,
        execution: &Execution,
        restore_operand: Option<String>,
        result: Result<Result<(), LeadershipError>, Interrupted>,
    ) -> Result<Exit, Problem> {
        if let Some(scope) = &mut self.scope {
            scope.update(&execution.view);
        }
        self.warn_about(execution);

        let mut report = self.report(execution, false);
        report.interrupted = result.is_err();
        let written = self.show(&report);
        self.explain_refusals(execution);
        if let count @ 1.. = report.count_leaders_left() {
            self.out.note(&format!(
                "{} left for Kafka, whose shutdown moves each that has another replica in sync",
                plural(count, "leader")
            ));
        }
        if let Some(operand) = restore_operand {
            add_fallback_server(&execution.view, &execution.plan.drained());
            self.out.talk("after the restart, return the leaders:");
            let restore = command::planned(&format!("restore {operand} --wait 10m"));
            self.out.commands(&[restore]);
        }

        let what = if report.is_complete {
            "no change is left to make, but the drain did not end normally"
        } else {
            "the drain is incomplete"
        };
        let result = match result {
            Ok(Ok(())) if report.is_complete => Ok(Exit::Done),
            Ok(Ok(())) => Ok(Exit::Failed),
            Ok(Err(error)) => Err(execution_problem(what, KAFKA_MOVES_THE_REST, error)),
            Err(by) => Err(Problem::interrupted(by, what).next(KAFKA_MOVES_THE_REST)),
        };
        conclude(result, written, self.out)
    }
}

/// Runs the `preparation` of the drain, which fails once the `deadline` has passed.
async fn within<T>(
    deadline: DrainDeadline,
    preparation: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    timeout_at(deadline.end(), preparation).await.map_err(|_| {
        Problem::failure(UNCHANGED)
            .because("the deadline passed before the drain could begin")
            .next(KAFKA_MOVES_THE_REST)
    })?
}

//! Forecasts an election, in a dry run or before a prompt.

use klamm_client::leadership::{Admission, Pacing};
use klamm_plan::{Cluster, View};

use super::args::ElectionType;
use super::report::dry_run;
use super::run::PlannedElection;
use super::{UNCHANGED, better_replicas, deletions, observe, render};
use crate::connect::read_problem;
use crate::engines::leadership::{
    note_backoff, show_paced_time, warn_about_drains, warn_about_preview,
};
use crate::ui::errors::Problem;
use crate::ui::interrupt::Interrupt;
use crate::ui::unverified;

impl PlannedElection<'_> {
    pub(super) async fn show_dry_run(&self) -> Result<(), Problem> {
        let Self {
            admin,
            request,
            out,
            ..
        } = *self;
        let before = self.before.as_ref().expect("a dry run connects to brokers");
        if request.election == ElectionType::Unclean {
            better_replicas::warn(admin, before, &self.partitions, out).await;
        }

        let view = if request.checks_leaders() && !self.partitions.is_empty() {
            Some(self.election.read_view().await.map_err(read_problem)?)
        } else {
            None
        };
        let admissions = self.compare_leaders(before, view.as_ref()).await;
        let mut forecast = dry_run(
            request,
            &self.partitions,
            before,
            view.as_ref(),
            &admissions,
        );
        if forecast.visible_only {
            forecast.visible_only = observe::may_hide_topics(admin, before).await;
        }

        render::show(&forecast, self.args.execution.output, out)?;
        warn_about_drains(&self.drained, out);
        warn_about_preview(&admissions, out);
        self.args.pace.suggest(forecast.replaced_leaders(), out);

        if let Some(view) = &view {
            unverified::warn(&view.unverified, out);
            if request.pace && forecast.replaced_leaders() > 0 {
                note_backoff(Pacing::of(view), out);
                show_paced_time(admin, view, before, &forecast.apply_to(before), out).await;
            }
        }
        self.show_wave_count();
        Ok(())
    }

    /// Prompts before an election that may lose records.
    pub(super) async fn confirm(&self, interrupt: &mut Interrupt) -> Result<(), Problem> {
        match self.request.election {
            ElectionType::Unclean => self.confirm_unclean(interrupt).await,
            // A strict run refuses a broker that would delete records.
            ElectionType::Preferred if self.request.strict => Ok(()),
            ElectionType::Preferred => {
                let confirmed = deletions::confirm(
                    &self.election,
                    self.request,
                    &self.partitions,
                    self.before.as_ref(),
                    self.out,
                );
                interrupt.run(UNCHANGED, confirmed).await
            }
        }
    }

    async fn compare_leaders(&self, before: &Cluster, view: Option<&View>) -> Vec<Admission> {
        if self.request.election == ElectionType::Unclean {
            return Vec::new();
        }

        // An unchecked election knows no more than the metadata.
        let view = view.cloned().unwrap_or_else(|| View::new(before.clone()));
        self.election
            .compare_leaders(&view, &self.partitions, &self.request.wave_options())
            .await
    }

    fn show_wave_count(&self) {
        if !self.request.pace
            && let Some(size) = self.request.batch_size
            && let waves @ 2.. = self.partitions.len().div_ceil(size.get())
        {
            self.out.talk(&format!("It would take {waves} waves."));
        }
    }

    async fn confirm_unclean(&self, interrupt: &mut Interrupt) -> Result<(), Problem> {
        let prompt = async {
            self.show_unclean_forecast().await;
            self.out.confirm("Run the unclean election?").await
        };

        match interrupt.race(prompt).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Problem::failure(UNCHANGED).because("the election was not confirmed")),
            Err(by) => {
                // End the prompt's line before the error is printed.
                self.out.talk("");
                Err(Problem::interrupted(by, UNCHANGED))
            }
        }
    }

    async fn show_unclean_forecast(&self) {
        let out = self.out;
        if let Some(before) = &self.before {
            better_replicas::warn(self.admin, before, &self.partitions, out).await;
            let forecast = dry_run(self.request, &self.partitions, before, None, &[]);
            out.talk(&render::preview(forecast, out.talk_look()));
        } else {
            out.talk("No forecast is available: controllers do not serve topic metadata.");
        }

        if self.request.uses_null_list() {
            out.talk(
                "The election covers every partition that is leaderless when it runs, including \
                 those of topics that this user cannot describe.",
            );
        }
    }
}

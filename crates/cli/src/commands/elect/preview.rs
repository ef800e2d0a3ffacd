//! Forecasts an election, in a dry run or before a prompt.

use klamm_client::TopicPartition;
use klamm_client::leadership::{Admission, Outcome, Pacing};
use klamm_plan::{Cluster, Obstacle, View, forecast_preferred};

use super::args::ElectionType;
use super::report::{Report, dry_run};
use super::run::PlannedElection;
use super::{UNCHANGED, render};
use crate::connect::read_problem;
use crate::engines::leadership::{
    note_backoff, show_paced_time, warn_about_demotion, warn_about_drains, warn_about_preview,
};
use crate::ui::errors::Problem;
use crate::ui::interrupt::Interrupt;
use crate::ui::progress::reading;
use crate::ui::unverified;

impl PlannedElection<'_> {
    pub(super) async fn show_dry_run(&self) -> Result<(), Problem> {
        let before = self.before.as_ref().expect("a dry run connects to brokers");
        if self.request.election == ElectionType::Unclean {
            let forecast = self.forecast_unclean(before).await?;
            self.show_forecast(forecast, before).await?;
        } else if self.partitions.is_empty() {
            let forecast = dry_run(self.request, &[], before, |_| None);
            self.show_forecast(forecast, before).await?;
        } else {
            self.show_preferred(before).await?;
        }

        let earlier = self
            .election
            .earlier_refusals(&self.request.wave_options())
            .await;
        for refusal in earlier.map_err(read_problem)? {
            warn_about_demotion(&refusal, self.out);
        }
        self.show_wave_count();
        Ok(())
    }

    /// Prompts before an unclean election.
    pub(super) async fn confirm_unclean(&self, interrupt: &mut Interrupt) -> Result<(), Problem> {
        let prompt = async {
            self.show_unclean_forecast().await?;
            Ok(self.out.confirm("Run the unclean election?").await)
        };

        match interrupt.race(prompt).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => {
                Err(Problem::failure(UNCHANGED).because("the election was not confirmed"))
            }
            Ok(Err(problem)) => Err(problem),
            Err(by) => {
                // End the prompt's line before the error is printed.
                self.out.talk("");
                Err(Problem::interrupted(by, UNCHANGED))
            }
        }
    }

    async fn show_preferred(&self, before: &Cluster) -> Result<(), Problem> {
        let view = self.election.read_view().await.map_err(read_problem)?;
        let options = self.request.wave_options();
        let comparison = self
            .election
            .compare_leaders(&view, &self.partitions, &options);
        let admissions = reading(self.admin, self.out, comparison).await;

        let find_obstacle = |name: &TopicPartition| self.find_obstacle(&view, &admissions, name);
        let mut forecast = dry_run(self.request, &self.partitions, before, find_obstacle);
        forecast.admissions = admissions.iter().map(Into::into).collect();
        let is_paced = self.request.is_paced && forecast.replaced_leaders() > 0;
        let after = is_paced.then(|| forecast.apply_to(before));

        self.show_forecast(forecast, before).await?;
        warn_about_preview(&admissions, self.out);
        unverified::warn(&view.unverified, self.out);
        if let Some(after) = after {
            note_backoff(Pacing::of(&view), self.out);
            show_paced_time(self.admin, &view, before, &after, self.out).await;
        }
        Ok(())
    }

    /// Returns why a preferred election would skip the partition `name`.
    fn find_obstacle(
        &self,
        view: &View,
        admissions: &[Admission],
        name: &TopicPartition,
    ) -> Option<Obstacle> {
        let partition = view.cluster.partition(&name.topic, name.partition.0)?;
        let winner = forecast_preferred(&view.cluster, partition).ok()?;
        if !partition.isr.contains(&winner) {
            return None;
        }

        let is_forced = self.request.overrides.brokers.contains(&winner);
        if let Err(obstacle) = view.may_lead(&name.topic, partition, winner)
            && !(is_forced && obstacle.is_overridable())
        {
            return Some(obstacle);
        }

        let mut admissions = admissions.iter();
        admissions
            .find(|admission| admission.broker == winner)?
            .obstacle(view, name)
    }

    async fn forecast_unclean(&self, before: &Cluster) -> Result<Report, Problem> {
        let forced = &self.request.overrides.brokers;
        let comparison = self
            .election
            .compare_replicas(&self.partitions, forced)
            .await
            .map_err(read_problem)?;
        unverified::warn(&comparison.unverified, self.out);

        let find_obstacle = |name: &TopicPartition| match comparison.withheld.get(name)? {
            Outcome::Skipped(obstacle) => Some(*obstacle),
            _ => None,
        };
        Ok(dry_run(
            self.request,
            &self.partitions,
            before,
            find_obstacle,
        ))
    }

    async fn show_forecast(&self, mut forecast: Report, before: &Cluster) -> Result<(), Problem> {
        if forecast.visible_only {
            forecast.visible_only = self.election.may_hide_topics(before).await;
        }

        render::show(&forecast, self.args.execution.output, self.out)?;
        warn_about_drains(&self.drained, before, self.out);
        Ok(())
    }

    fn show_wave_count(&self) {
        if !self.request.is_paced
            && let Some(size) = self.request.batch_size
            && let waves @ 2.. = self.partitions.len().div_ceil(size.get())
        {
            self.out.talk(&format!("It would take {waves} waves."));
        }
    }

    async fn show_unclean_forecast(&self) -> Result<(), Problem> {
        let out = self.out;
        if let Some(before) = &self.before {
            let forecast = self.forecast_unclean(before).await?;
            out.talk(&render::preview(forecast, out.talk_look()));
        } else {
            out.talk("No forecast is available: controllers do not serve topic metadata.");
        }
        Ok(())
    }
}

//! Runs a planned election, and reports how it has ended.

use std::collections::BTreeSet;

use klamm_client::leadership::{Event, LeadershipError, ViewOptions, read_view};
use klamm_plan::{BrokerId, Cluster};

use super::advice::{CHECK_ZOOKEEPER, election_problem};
use super::args::ElectionType;
use super::report::{Report, report};
use super::request::Scope;
use super::run::PlannedElection;
use super::{UNCHANGED, observe, render, retention, unclean};
use crate::connect::{Target, add_fallback_server};
use crate::engines::leadership::{
    REPEAT, Trials, note_backoff, note_untested, proven_leaders, refusal_problem,
    warn_about_demotion, warn_about_drains, warn_about_gaps, warn_about_lag,
};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::progress::Progress;
use crate::ui::unverified;

impl PlannedElection<'_> {
    pub(super) async fn execute(
        mut self,
        target: &Target,
        interrupt: &mut Interrupt,
    ) -> Result<Exit, Problem> {
        let Self {
            args, admin, out, ..
        } = self;
        let trials = Trials::new(out);
        let result = trials.race(admin, interrupt, self.elect(&trials)).await;
        self.warn_about_run();

        let mut problems = Vec::new();
        match &result {
            Ok(Ok(_) | Err(LeadershipError::NotAdmitted(_))) => {}
            Ok(Err(error)) => match self.describe_partial_result(error) {
                Some(what) => problems.push(election_problem(error, what)),
                None => return Err(election_problem(error, "no leader was elected")),
            },
            Err(_) if self.election.has_results() => {}
            Err(by) => return Err(self.explain_early_signal(*by)),
        }

        if result.is_ok() && self.election.may_await_zookeeper() {
            let timeout = Problem::failure("an election request timed out");
            let problem = problems.pop().unwrap_or(timeout);
            problems.push(problem.next(CHECK_ZOOKEEPER));
        }

        let is_interrupted = result.is_err();
        let after = self.observe_after(target, is_interrupted, interrupt).await;
        if let Some(latest) = after.as_ref().or(self.before.as_ref()) {
            let whole = interrupt.race(self.prepare_for_repairs()).await;
            problems.extend(self.explain_refusals(whole.ok().flatten().as_ref().unwrap_or(latest)));
        }

        let mut visible_only = false;
        if let Some(before) = &self.before
            && self.request.scope == Scope::All
        {
            visible_only = match &result {
                Ok(Ok(Some(covers_all))) => !covers_all,
                Ok(_) => interrupt
                    .race(self.election.may_hide_topics(before))
                    .await
                    .unwrap_or(true),
                Err(_) => true,
            };
        }

        let sees_no_topic = self.before.as_ref().is_some_and(|it| it.topics.is_empty());
        if visible_only && sees_no_topic && matches!(result, Ok(Ok(_))) {
            problems.push(hidden_topics_problem(self.request.election));
        }

        let mut short_leaders = Vec::new();
        if let Some(after) = after.as_ref().filter(|_| !is_interrupted) {
            let found = interrupt
                .race(self.election.find_short_leaders(after))
                .await;
            short_leaders = found.unwrap_or_default();
        }

        // A refused broker has its own repair, and a returned one is no longer drained.
        let mut drained = &self.drained - &self.refused();
        let latest = after.as_ref().filter(|_| !drained.is_empty());
        if let Some(latest) = latest {
            drained = &drained & &latest.drained_below_share();
        }
        let has_succeeded = self.election.has_succeeded(self.request.skip_unavailable);
        let mut report = self.into_report(after.as_ref(), is_interrupted);
        report.visible_only = visible_only;

        let shown = render::show(&report, args.execution.output, out);
        if let Some(latest) = latest {
            warn_about_drains(&drained, latest, out);
        }
        retention::warn(&short_leaders, out);
        for problem in &problems {
            out.problem(problem);
        }
        shown?;

        Ok(match result {
            Err(Interrupted(signal)) => Exit::Interrupted(signal),
            Ok(_) if has_succeeded && problems.is_empty() => Exit::Done,
            Ok(_) => Exit::Failed,
        })
    }

    /// Returns whether the election has covered the whole cluster, if it has looked for hidden
    /// topics.
    async fn elect(&mut self, trials: &Trials<'_>) -> Result<Option<bool>, LeadershipError> {
        let mut options = self.request.wave_options();
        if self.request.stop_if_degraded {
            options.baseline = self.before.clone();
        }

        let out = self.out;
        let mut progress = Progress::new(out);
        let mut has_noted_backoff = false;
        let notify = move |event| {
            if let Event::Paced { pacing, .. } = event
                && !std::mem::replace(&mut has_noted_backoff, true)
            {
                // This erases the line of a wait.
                progress = Progress::new(out);
                note_backoff(pacing, out);
            }
            trials.show(event, &mut progress);
        };

        let Some(before) = &self.before else {
            if self.request.scope == Scope::All {
                self.election.run_all().await?;
            } else {
                self.election
                    .run_unchecked(&self.partitions, options, notify)
                    .await?;
            }
            return Ok(None);
        };

        self.election
            .run_with_hidden(self.request, &self.partitions, before, options, notify)
            .await
    }

    fn warn_about_run(&self) {
        unverified::warn(&self.election.unverified(), self.out);
        warn_about_lag(self.election.lagging_leaders(), self.out);
        note_untested(self.election.admissions(), self.out);
        if self.request.skip_unavailable {
            for admission in self.election.admissions() {
                warn_about_gaps(&admission.gaps, self.out);
                if admission.is_admitted() {
                    warn_about_demotion(admission, self.out);
                }
            }
        }
    }

    /// Says how far the election got before `error`. Returns `None` if it has nothing to report.
    fn describe_partial_result(&self, error: &LeadershipError) -> Option<&'static str> {
        let is_from_health_check = matches!(
            error,
            LeadershipError::Degraded(_)
                | LeadershipError::Unverified(_)
                | LeadershipError::NotServing { .. }
                | LeadershipError::Stalled { .. }
                | LeadershipError::NoWorkingLeader(_)
                | LeadershipError::BelowMinIsr { .. }
        );
        if is_from_health_check && !self.election.has_pending() {
            return Some("the final health check did not pass");
        }

        self.election
            .has_results()
            .then_some("the election ended early")
    }

    /// Explains a signal that arrived before any partition had a result.
    fn explain_early_signal(&self, by: Interrupted) -> Problem {
        // A read of the cluster precedes the first request.
        if self.before.is_some() && !self.partitions.is_empty() {
            return Problem::interrupted(by, UNCHANGED);
        }

        Problem::interrupted(
            by,
            "the election request got no response: leaders may have changed",
        )
    }

    async fn observe_after(
        &mut self,
        target: &Target,
        is_interrupted: bool,
        interrupt: &mut Interrupt,
    ) -> Option<Cluster> {
        let before = self.before.as_ref()?;
        let after = if is_interrupted {
            observe::after_signal(target, &self.request.scope.topics()).await
        } else {
            let observed = observe::after(&mut self.election, self.request, before, self.out);
            interrupt.race(observed).await.ok()?
        };

        Some(self.request.scope.narrow(after?))
    }

    /// Returns the whole cluster, if a broker was refused. Its repair may stop the bootstrap server.
    async fn prepare_for_repairs(&self) -> Option<Cluster> {
        let refused = self.refused();
        if refused.is_empty() {
            return None;
        }

        let view = read_view(self.admin, ViewOptions::METADATA).await.ok()?;
        add_fallback_server(&view, &refused);
        Some(view.cluster)
    }

    fn refused(&self) -> BTreeSet<BrokerId> {
        let admissions = self.election.admissions().iter();
        let refusals = admissions.filter(|admission| admission.has_objection());
        refusals.map(|refusal| refusal.broker).collect()
    }

    /// Returns an error for each broker that was not admitted as a leader, or has gaps or a
    /// demotion that fail the election.
    fn explain_refusals(&self, cluster: &Cluster) -> Vec<Problem> {
        self.election
            .objections(self.request.skip_unavailable)
            .into_iter()
            .map(|refusal| refusal_problem(refusal, cluster, Some(REPEAT)))
            .collect()
    }

    fn into_report(self, after: Option<&Cluster>, is_interrupted: bool) -> Report {
        let admissions = self.election.admissions().to_vec();
        let mut proven = self.election.other_leaders();
        let outcomes = self.election.finish();
        let before = self.before.as_ref();

        let mut report = report(self.request, outcomes, before, after, is_interrupted);
        report.admissions = admissions.iter().map(Into::into).collect();
        if self.request.election == ElectionType::Preferred {
            proven.extend(before.into_iter().flat_map(proven_leaders));
            report.add_caveats(&proven, &admissions);
        }
        report
    }
}

fn hidden_topics_problem(election: ElectionType) -> Problem {
    let problem = Problem::failure("no leader was elected")
        .because("this user sees no topic, and the cluster may hide some");

    match election {
        ElectionType::Unclean => unclean::advise_on_hidden_topics(problem),
        ElectionType::Preferred => problem.next(
            "grant DESCRIBE on the topics, or remove --batch-size, --exclude-topic and --strict to \
             elect all leaders without a comparison",
        ),
    }
}

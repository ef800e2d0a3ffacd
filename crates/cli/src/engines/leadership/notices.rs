//! Prints the warnings and the progress of a plan command.

use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};

use klamm_client::Admin;
use klamm_client::leadership::{Activity, Admission, Notice, StoreError, TrafficSample};
use klamm_plan::{Balance, Cluster, UnverifiedSet, View};

use super::load::Weights;
use super::maintenance::warn_about_kept_drains;
use super::problems::store_problem;
use super::scope::warn_about_exclusion;
use super::{ExecutionArgs, warn_about_gaps};
use crate::ui::escape::printable;
use crate::ui::output::Output;
use crate::ui::progress::reading;
use crate::ui::table::{named_brokers, plural};
use crate::ui::{command, saved_drains, state, traffic, unfinished, unverified};

/// Explains a new balance in the terms of its command's flags.
pub(super) type BalanceNotes<'a> = &'a dyn Fn(&Balance);

/// Draws the progress of an activity while it is polled, and erases it when it is dropped.
type Indicator<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

pub(super) struct Notices<'a> {
    admin: &'a Admin,
    args: &'a ExecutionArgs,
    /// Only a new balance has these.
    balance_notes: Option<BalanceNotes<'a>>,
    indicator: RefCell<Option<Indicator<'a>>>,
    /// The missing evidence that the user has already been warned about.
    warned: RefCell<UnverifiedSet>,
    /// The loads that a weighted balance has measured.
    pub(super) weights: RefCell<Option<Weights>>,
    out: &'a Output,
}

impl<'a> Notices<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        args: &'a ExecutionArgs,
        balance_notes: Option<BalanceNotes<'a>>,
        out: &'a Output,
    ) -> Self {
        Self {
            admin,
            args,
            balance_notes,
            indicator: RefCell::default(),
            warned: RefCell::default(),
            weights: RefCell::default(),
            out,
        }
    }

    /// Runs `work`, and draws the progress of the activities that it [shows](Self::show).
    pub(super) async fn with_progress<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let result = work.as_mut().poll(context);
            if let Some(indicator) = &mut *self.indicator.borrow_mut() {
                // An indicator never finishes.
                let _ = indicator.as_mut().poll(context);
            }
            result
        })
        .await
    }

    pub(super) fn show(&self, notice: Notice<'_>) {
        let out = self.out;
        match notice {
            Notice::Began(activity) => *self.indicator.borrow_mut() = Some(self.indicate(activity)),
            Notice::Ended => *self.indicator.borrow_mut() = None,
            Notice::Observed(view) => self.warn_about_view(view),
            Notice::ClosedStale(doubts) => unverified::warn(doubts, out),
            Notice::UnmatchedExclusion(pattern) => warn_about_exclusion(pattern, out),
            Notice::Inferred(brokers) => out.warn(&format!(
                "no file on this host records why {} went last, so this restore returns a share of \
                 each topic, instead of the original partitions; {}",
                named_brokers(brokers),
                saved_drains::repair_first(brokers)
            )),

            Notice::SavedDefault(path) => {
                out.talk(&format!("plan: {}", printable(&path.to_string_lossy())));
            }
            Notice::SavedDraft(path) => {
                let apply = format!("apply {}", command::operand(path));
                out.talk("saved the plan; execute it with:");
                out.commands(&[self.args.planned_command(apply)]);
            }
            Notice::DraftNotSaved(path) => out.warn(&format!(
                "{} holds a plan that has been started, so this dry run is not saved",
                path.display()
            )),
            Notice::DefaultFileFailed(error) => out.warn(&store_problem(error).summary()),
            Notice::SavedTemporarily(path) => out.warn(&format!(
                "this drain is urgent, so its plan is {}. Keep that file for the restore, and pass \
                 it to --plan if you repeat the drain",
                path.display()
            )),
            Notice::UrgentDrainNotSaved(error) => out.warn(&format!(
                "{}. This drain is urgent, so it continues without a plan file. Its restore will \
                 give the brokers their share, instead of their original partitions",
                store_problem(error).summary()
            )),
            Notice::InferredRestoreNotSaved(error) => out.warn(&format!(
                "{}. If this restore is interrupted, finish it with 'klamm balance'",
                store_problem(error).summary()
            )),
            Notice::HandoverNotSaved(error) => warn_about_handover_file(error, out),

            Notice::JoinsBalance(path) => out.warn(&format!(
                "{} holds an earlier balance. This one adds to it, so a restore of that file will \
                 undo both; to keep them apart, choose another file",
                path.display()
            )),
            Notice::UnfinishedReassignment(traces) => out.warn(&format!(
                "{}. {}; {}",
                unfinished::describe(traces),
                self.effect_on_reassignment(),
                unfinished::continue_elsewhere(&Default::default())
            )),
            Notice::UnknownReassignment => out.warn(
                "some partitions have surplus replicas, and the throttles that would show an \
                 unfinished reassignment could not be read, which needs DESCRIBE_CONFIGS on the \
                 cluster. If a broker is being retired, balance with --exclude-broker",
            ),
            Notice::Weighed { cluster, sample } => self.keep_weights(cluster, sample),
            Notice::Avoided(result) => warn_about_avoided(result, out),
            Notice::Balanced(balance) => {
                if let Some(explain) = self.balance_notes {
                    explain(balance);
                }
            }
            Notice::ContinuesBalance => {
                out.note("continuing the interrupted balance, whose result is still even");
            }
            Notice::KeptDrains { brokers, cluster } => {
                warn_about_kept_drains(brokers, cluster, out);
            }
            Notice::Refill { broker, partitions } => out.warn(&format!(
                "broker {broker} appears drained, but this balance makes it the leader of {}. If it \
                 must stay drained, balance with --exclude-broker {broker}",
                plural(partitions, "partition")
            )),
            _ => {}
        }
    }

    /// Warns about the missing evidence of a final `view` that the first one did not lack.
    pub(super) fn warn_about_new_doubts(&self, view: &View) {
        let warned = self.warned.borrow();
        let mut missing = view.unverified.clone();
        missing.retain(|item| !warned.contains(item));
        unverified::warn(&missing, self.out);
    }

    fn indicate(&self, activity: Activity) -> Indicator<'a> {
        match activity {
            Activity::Sampling { unit, duration } => {
                Box::pin(traffic::sampling(unit, duration, self.out, pending()))
            }
            _ => Box::pin(reading(self.admin, self.out, pending())),
        }
    }

    fn warn_about_view(&self, view: &View) {
        for finding in view.brokers.keys().filter_map(|&id| view.fault(id)) {
            self.out.warn(&format!(
                "{finding}; it receives no leadership in this state"
            ));
        }
        unverified::warn(&view.unverified, self.out);
        self.warned.replace(view.unverified.iter().collect());
    }

    /// Says what the balance does to the topics with surplus replicas.
    fn effect_on_reassignment(&self) -> &'static str {
        if self.balance_notes.is_some() {
            "This balance keeps the leaders of those topics. In other topics, it can give \
             leadership to a broker that is being retired, unless --exclude-broker names it"
        } else {
            "This saved balance can give leadership to a broker that is being retired"
        }
    }

    fn keep_weights(&self, cluster: &Cluster, sample: Option<&TrafficSample>) {
        for item in sample.iter().flat_map(|sample| &sample.unverified) {
            self.out.warn(&format!(
                "the balance omits an excluded topic's load, so it may make that broker busier; not \
                 measured: {item}"
            ));
        }

        let weights = match sample {
            Some(sample) => Weights::of_sample(cluster, &sample.load),
            None => Weights::of_sizes(cluster),
        };
        if weights.are_zero() {
            self.out.warn(
                "all partitions have weight 0; use --weight count to balance idle partitions",
            );
        }
        self.weights.replace(Some(weights));
    }
}

/// Warns that no file records a drain with a deadline.
pub(super) fn warn_about_handover_file(error: &StoreError, out: &Output) {
    let cause = match error {
        StoreError::NoDirectory => state::NO_DIRECTORY.to_owned(),
        StoreError::Open { path, source } => format!("{}: {source}", path.display()),
        error => error.to_string(),
    };
    out.warn(&format!(
        "failed to save the plan: {cause}. This drain keeps the replica orders, so 'klamm elect \
         --all' returns the leaders without it"
    ));
}

/// Warns that a balance avoids the unfit replicas of `result`.
fn warn_about_avoided(result: &Admission, out: &Output) {
    warn_about_gaps(&result.gaps, out);
    if !result.is_admitted() {
        out.warn(&format!(
            "{}. This balance avoids those replicas; see docs/guides/refused-broker.md",
            result.detail
        ));
    }
}

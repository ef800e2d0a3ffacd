//! The flags that set the speed of a move, and the advice that goes with them.

use std::collections::BTreeSet;

use clap::Args;
use klamm_client::leadership::{Pacing, estimate_paced_time};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Cluster, View};

use super::ExecutionArgs;
use crate::ui::output::Output;
use crate::ui::progress::approximate;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct PaceArgs {
    /// Move leaders gradually, so that applications stall less. This is the default, except with
    /// --batch-size.
    ///
    /// If the brokers' replica.fetch.backoff.ms is at most 100, each receives one or two leaderships
    /// at a time. Otherwise leaders move in a few large rounds, which --batch-size limits. In a move
    /// of over 100 leaders, the partitions that are not being written move faster. Those without a
    /// working leader do not wait. --dry-run shows the expected time, which --wait and --timeout do
    /// not limit.
    #[arg(long, conflicts_with = "pause", help_heading = "Execution")]
    pub(crate) pace: bool,

    /// Move leaders at once. New leaders are still compared and tested.
    #[arg(long, conflicts_with = "pace", help_heading = "Execution")]
    no_pace: bool,
}

impl PaceArgs {
    pub(crate) fn is_paced(self, execution: &ExecutionArgs) -> bool {
        self.pace || (!self.no_pace && execution.batch_size.is_none())
    }
}

/// Recommends a short fetch backoff before a paced move, unless the brokers have one.
pub(crate) fn note_backoff(pacing: Pacing, out: &Output) {
    if !pacing.has_large_rounds() {
        return;
    }
    let millis = pacing.backoff.as_millis();
    let mut note = format!(
        "each round of elections can stall writes for over {millis} ms; with \
         replica.fetch.backoff.ms=50 on all brokers, applications barely notice"
    );
    if pacing.is_assumed {
        note += ". The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the \
                 cluster and a connection to every broker";
    }
    out.note(&note);
}

/// Prints how long a paced run would take to change the leaders of `before` to those of `after`.
pub(crate) async fn show_paced_time(
    admin: &Admin,
    view: &View,
    before: &Cluster,
    after: &Cluster,
    out: &Output,
) {
    let time = estimate_paced_time(admin, view, before, after).await;
    if !time.is_zero() {
        out.talk(&format!(
            "The paced elections would take {}, apart from any trial of a new leader.",
            approximate(time)
        ));
    }
}

/// Warns about the `brokers` that a move elects although they lag.
pub(crate) fn warn_about_lag(brokers: &BTreeSet<BrokerId>, out: &Output) {
    for broker in brokers {
        out.warn(&format!(
            "broker {broker} takes over partitions on which it is more than a second behind, which \
             loses their latest acks=1 records"
        ));
    }
}

/// The next step after a new leader failed. A new run could not tell a listener that times out from a
/// firewall, and would elect the broker, so repeating at once is not safe.
pub(crate) fn not_serving_advice(broker: BrokerId) -> String {
    format!(
        "run 'klamm check' and follow its steps; repeat this command only when broker {broker} is \
         repaired and responding"
    )
}

/// The next step after a partition has stalled under its new leader.
pub(crate) fn stall_advice(leader: BrokerId) -> String {
    format!(
        "search the followers' logs for failed fetches from broker {leader}, and check the network \
         between them ('klamm check' lists all stalled links)"
    )
}

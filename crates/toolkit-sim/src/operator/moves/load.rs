//! `klamm balance --weight bytes`.

use std::time::Duration;

use klamm_client::Admin;
use klamm_client::leadership::plan::{BalanceOptions, LoadUnit, State, plan_balance};
use klamm_client::leadership::{require_readable_logs, sample_traffic};

use crate::checker::Checker;
use crate::operator::{Exit, Operator};

impl Operator {
    pub(super) async fn balance_by_load(&self, admin: &Admin, duration: Duration) -> Exit {
        let view = self.read_for_moves(admin).await?;
        let file = self.open_file(&view.cluster)?;
        require_readable_logs(&view, &view.cluster)?;

        self.trace("the sample begins");
        let sample = sample_traffic(admin, &view, &view.cluster, LoadUnit::Bytes, duration).await?;
        self.trace("the sample ends");
        self.world
            .check(|checker, cluster| checker.check_sample(cluster, &sample));

        let load = sample.require_complete()?;

        // Leaders may have changed during the sample, and a new topic has no rates.
        let sampled = view.cluster.topics;
        let view = self.read_for_moves(admin).await?;
        let mut selected = self.with_unfit(admin, &view, &file).await;
        selected.topics.retain(|name, _| sampled.contains_key(name));

        let mut options = BalanceOptions::default();
        options.keep_drains(&view.cluster, true);

        let interrupted = file.plan().filter(|plan| plan.state() == State::Applying);
        let plan = match interrupted {
            Some(plan) if plan.is_worth_finishing(&selected, &load, &options) => plan.clone(),
            _ => {
                let plan = plan_balance(&selected, Some(&load), &options)?.plan;
                self.world
                    .check(|checker, cluster| checker.check_gain(cluster, &plan));
                plan
            }
        };
        self.apply_new(admin, file, plan, view).await?;
        self.world.check(Checker::trace_load);
        Ok(())
    }
}

//! `klamm balance --weight bytes`.

use std::time::Duration;

use klamm_client::Admin;
use klamm_client::leadership::plan::{LoadUnit, plan_balance};
use klamm_client::leadership::{PlanFile, require_readable_logs, sample_traffic};

use crate::checker::Checker;
use crate::operator::{Exit, Operator};

impl Operator {
    pub(super) async fn balance_by_load(&self, admin: &Admin, duration: Duration) -> Exit {
        let file = PlanFile::open(&self.plan_file)?;
        let view = self.read_for_moves(admin).await?;
        require_readable_logs(&view, &view.cluster)?;

        self.trace("the sample begins");
        let sample = sample_traffic(admin, &view, &view.cluster, LoadUnit::Bytes, duration).await?;
        self.trace("the sample ends");
        self.world
            .check(|checker, cluster| checker.check_sample(cluster, &sample));

        let load = sample.require_complete()?;
        let balance = plan_balance(&view.cluster, Some(&load), &Default::default())?;
        self.apply_new(admin, file, balance.plan, view).await?;
        self.world.check(Checker::trace_load);
        Ok(())
    }
}

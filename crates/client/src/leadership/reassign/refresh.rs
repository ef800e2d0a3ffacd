//! Reads only the partitions that are underway or next, in a large cluster without a fault.
//!
//! Everything is read before a hand-over, in an unpaced run, and during a back-out.

use klamm_plan::TemporaryConfig;

use super::{ReassignError, Reassigner};
use crate::leadership::read::view::{Coverage, Focus, Reading, Scope, Sizes};
use crate::leadership::{LeadershipError, ViewOptions};

impl Reassigner<'_> {
    /// Refreshes the schedule's focus in the view. Returns false if everything must be read
    /// instead.
    pub(super) async fn read_focus(&mut self, replication: bool) -> Result<bool, ReassignError> {
        // A few partitions can neither confirm nor end a fault.
        let has_fault = self.stalled_view.is_some() || self.view.faulty_brokers().next().is_some();
        if has_fault || !self.refresher.allows_partial_read() {
            return Ok(false);
        }
        let Some(partitions) = self.schedule.focus(&self.view) else {
            return Ok(false);
        };

        // Whether a topic's config can be restored depends on all of its partitions.
        let journal = self.file.journal();
        let configured = journal.configs().filter_map(TemporaryConfig::topic);
        let mut scope = partitions.clone();
        scope.extend(configured.map(|name| (name.into(), 0)));
        let mut focus = Focus::from(Scope::Partitions(scope));
        focus.retested.extend(self.view.brokers.keys());

        let options = ViewOptions {
            replication,
            ..Default::default()
        };
        let read = self
            .refresher
            .read_partial(self.admin, options.into(), &self.view, &focus);
        let view = Box::pin(read).await?;

        // Only a listing of all topics shows whether a missing one has been deleted.
        let Some(mut view) = view.filter(|view| view.cluster.topic_errors.is_empty()) else {
            return Ok(false);
        };
        let Some(sizes) = Sizes::read(self.admin, &view, &partitions).await else {
            return Ok(false);
        };

        journal
            .require_cluster(&view.cluster)
            .map_err(LeadershipError::Plan)?;
        journal.keep_min_isrs(&self.view.cluster, &mut view.cluster);
        sizes.apply_to(&mut view, &mut self.view);
        let coverage = Coverage::Partial;
        Reading { view, coverage }.apply_to(&mut self.view);

        self.schedule
            .observe_focus(&self.view, self.scheduled_at.elapsed(), partitions);
        self.warn_of_suspended_retention();
        Ok(true)
    }
}

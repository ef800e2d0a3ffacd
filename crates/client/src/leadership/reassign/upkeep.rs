//! Keeps the configs that the copies need in effect, and restores the others.

use std::collections::BTreeSet;

use klamm_plan::{ConfigValues, ReassignmentJournal, TemporaryConfig};

use super::{ReassignError, ReassignEvent, Reassigner, configs};
use crate::leadership::read::view::evidence_timeout;
use crate::leadership::{LeadershipError, Poller};

impl Reassigner<'_> {
    /// Reads the cluster again, and restores the journal's configs that are no longer needed.
    pub async fn restore_configs(&mut self) -> Result<(), ReassignError> {
        let mut poller = Poller::new(evidence_timeout(self.admin));
        let mut result = self.try_restore().await;
        // The brokers' metadata can trail the controller's list.
        while (result.is_err() || self.has_leftover_min_isr()) && poller.tick().await {
            result = self.try_restore().await;
        }

        // A rate stays while its broker has any copy, which must not crawl on unattended.
        self.restore_throttle().await;
        result
    }

    /// Cleans up after [`Self::prepare`] has failed with `error`, unless that was a preview. This
    /// [demotes](Self::demote_refused) the refused brokers, and then restores the configs of an
    /// earlier run. Returns whether the journal had any such configs.
    pub async fn abandon(&mut self, error: &mut ReassignError) -> Result<bool, ReassignError> {
        self.demote_refused(error).await;

        // A file that has become invalid must not keep an earlier run's configs in place.
        let has_configs = !self.report().unrestored.is_empty();
        if has_configs {
            Box::pin(self.restore_configs()).await?;
        }
        Ok(has_configs)
    }

    /// Cleans up after the future of [`Self::run`] was dropped. This [restores the
    /// throttle](Self::restore_throttle), calls `on_restored`, and then [cancels the
    /// moves](Self::stop_dir_moves) between log directories.
    pub async fn wind_down(
        &mut self,
        on_restored: impl FnOnce(&Self),
    ) -> Result<(), ReassignError> {
        self.restore_throttle().await;
        on_restored(self);
        self.stop_dir_moves().await
    }

    /// Whether a min ISR is still lowered, although no reassignment of its topic is underway.
    pub fn has_leftover_min_isr(&self) -> bool {
        let journal = self.file.journal();
        let copied = journal.copied(&self.view);
        let running_topics: BTreeSet<_> = self
            .view
            .reassignments
            .keys()
            .chain(copied.keys())
            .map(|(name, _)| name.as_str())
            .collect();

        journal
            .configs()
            .filter(|config| config.is_min_isr())
            .filter_map(TemporaryConfig::topic)
            .any(|name| !running_topics.contains(name))
    }

    /// Stores the journal for the next requests, and applies the configs that the schedule needs.
    pub(super) async fn update_configs(
        &mut self,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<(), ReassignError> {
        let applied = std::mem::take(&mut self.applied);
        let needed = self.schedule.configs(&self.view);
        self.restore_unneeded(&needed).await?;

        let names: Vec<_> = needed.keys().cloned().collect();
        let mut current = configs::read(self.admin, &self.view, &names).await?;
        if let Some(regulator) = &self.regulator {
            regulator.state().throttle.conceal_rates(&mut current);
        }

        let mut journal = self.file.journal().clone();
        journal.throttle = Some(self.throttle());
        journal.command.clone_from(&self.options.command);
        self.schedule.update_journal(&self.view, &mut journal);
        let updates = journal.record(&self.view.cluster, &needed, &current);

        let in_use = self.schedule.configs_in_use(&self.view);
        let mut timeout = configs::api_timeout(self.admin);
        for config in updates.keys() {
            if !config.was_reset(&applied, &in_use, &current) {
                continue;
            }

            let is_first_reset = self.reset.insert(config.clone());
            if !is_first_reset {
                return Err(ReassignError::ConfigReset(config.clone()));
            }
            notify(ReassignEvent::ConfigReset(config.clone()));
            // The other tool may undo the change before every broker has reported it.
            timeout = evidence_timeout(self.admin);
        }

        let is_replaced = |config: &TemporaryConfig| {
            let has_changed = applied
                .get(config)
                .is_some_and(|own| *own != current[config]);
            config.broker().is_some() && has_changed && !updates.contains_key(config)
        };
        for config in current.keys().filter(|config| is_replaced(config)) {
            self.warn(format!(
                "another tool has changed {config}; klamm keeps that rate, even if it delays \
                 producers"
            ));
        }

        // The original values must be durable before they are overwritten.
        self.save(journal)?;
        let result = configs::write(self.admin, &self.view, &updates, timeout).await;

        // The cluster has accepted an unconfirmed change too, so its absence counts as a reset.
        if let Ok(()) | Err(ReassignError::Leadership(LeadershipError::Unconfirmed(_))) = result {
            // The removal of a rate that the run has not set is no reset.
            let recorded: BTreeSet<_> = self.file.journal().configs().collect();
            self.applied = needed;
            self.applied
                .retain(|config, _| config.broker().is_none() || recorded.contains(config));
            self.hand_over_rates(&updates);
        }
        result
    }

    /// Restores the configs that neither the `needed` ones nor a later copy include.
    async fn restore_unneeded(&mut self, needed: &ConfigValues) -> Result<(), ReassignError> {
        let mut due = self.restorable();
        due.retain(|config| {
            let is_needed = needed.contains_key(config) || self.schedule.will_need(config);
            // Restoring a list removes only the items of the finished copies.
            config.is_list() || !is_needed
        });
        self.restore(&due, self.file.journal().clone()).await
    }

    /// Restores those of the selected configs that no longer have an obstacle.
    pub(super) async fn restore_selected(
        &mut self,
        is_selected: impl Fn(&TemporaryConfig) -> bool,
    ) -> Result<(), ReassignError> {
        let mut due = self.restorable();
        due.retain(is_selected);
        self.restore(&due, self.file.journal().clone()).await
    }

    async fn try_restore(&mut self) -> Result<(), ReassignError> {
        self.applied = ConfigValues::new();
        self.read().await?;
        let mut journal = self.file.journal().clone();
        self.schedule.update_journal(&self.view, &mut journal);
        journal.forget_settled(&self.view);
        self.restore(&self.restorable(), journal).await
    }

    /// Returns the journal's configs that can be restored now, in whole or in part.
    fn restorable(&self) -> Vec<TemporaryConfig> {
        let journal = self.file.journal();
        let finishing = self.schedule.finishing(&self.view);

        journal
            .configs()
            .filter(|config| {
                journal.obstacle(&self.view, config).is_none()
                    || journal.lists_any(config, &finishing)
            })
            .cloned()
            .collect()
    }

    /// Restores the `due` configs, and only then stores `journal` without them.
    async fn restore(
        &mut self,
        due: &[TemporaryConfig],
        mut journal: ReassignmentJournal,
    ) -> Result<(), ReassignError> {
        // A change of the regulator could otherwise follow the removal of its rate.
        let is_rate = |config: &TemporaryConfig| matches!(config, TemporaryConfig::LeaderRate(_));
        let _suspended = match &self.regulator {
            Some(regulator) if due.iter().any(is_rate) => Some(regulator.suspend().await),
            _ => None,
        };

        let current = configs::read(self.admin, &self.view, due).await?;
        let finishing = self.schedule.finishing(&self.view);
        let updates = journal.restore(&self.view, due, &current, &finishing);

        let timeout = configs::api_timeout(self.admin);
        configs::write(self.admin, &self.view, &updates, timeout).await?;
        self.restored.extend(updates);
        self.save(journal)
    }

    pub(super) fn save(&mut self, journal: ReassignmentJournal) -> Result<(), ReassignError> {
        if journal != *self.file.journal() {
            self.file.save(journal).map_err(LeadershipError::Journal)?;
        }
        Ok(())
    }
}

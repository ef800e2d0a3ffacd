//! Elects the partitions that the user may not describe. ALTER on the cluster allows their
//! election, but klamm cannot compare their new leaders.

use std::time::Duration;

use klamm_plan::{BrokerId, BrokerStatus, Cluster, Unverified, View};

use super::{Election, REPORT_TIMEOUT};
use crate::leadership::moves::find;
use crate::leadership::{LeadershipError, Outcome, Poller, ViewOptions, boxed, observe, read_view};
use crate::{ConfigResource, DescribeConfigsOptions, ElectionType, TopicPartition, TopicSelection};

/// A hung broker must not hold up the election.
const AUTHORIZER_TIMEOUT: Duration = Duration::from_secs(2);
const AUTHORIZER: &str = "authorizer.class.name";

impl Election<'_> {
    /// Continues a [run](Self::run) over all partitions of `cluster` with those that the metadata
    /// may omit, and returns whether no partition of the cluster is left out.
    ///
    /// The request for them has no list of partitions. It would also elect a broker that the run
    /// has refused or skipped, or that has restarted meanwhile. It is therefore sent only after a
    /// [complete](Self::is_complete) run, and only if it would change no visible partition.
    ///
    /// This fails if a broker that may host a hidden topic has a
    /// [`ShortRetention`](crate::leadership::ShortRetention), or a failed read leaves that open.
    /// An unclean election never sends it, and fails if it finds a hidden topic.
    pub async fn elect_hidden(&mut self, cluster: &Cluster) -> Result<bool, LeadershipError> {
        if !self.may_hide_topics(cluster).await {
            return Ok(true);
        }
        if self.election_type == ElectionType::Unclean {
            return self.rule_out_hidden().await;
        }
        if !self.is_complete() {
            return Ok(false);
        }
        boxed(self.protect_hidden(cluster)).await?;
        if self.would_elect_visible().await? {
            return Ok(false);
        }

        let elected = self.count_elected(|_| true);
        self.run_all().await?;
        self.note_uncompared(self.count_elected(|_| true) - elected);
        Ok(true)
    }

    /// Whether `cluster` may lack topics. That is ruled out if a broker reports no authorizer.
    pub async fn may_hide_topics(&self, cluster: &Cluster) -> bool {
        let class = self.read_authorizer(cluster).await;
        class.is_none_or(|class| !class.is_empty())
    }

    /// Names the listed partitions that a run has elected without seeing them.
    pub(super) fn note_hidden_partitions(&mut self) {
        // An unclean election has named them before its request.
        if let Some(view) = &self.view
            && self.election_type == ElectionType::Preferred
        {
            let count = self.count_elected(|name| find(&view.cluster, name).is_none());
            self.note_uncompared(count);
        }
    }

    /// A hidden topic's own configs are unknown, so it may inherit each of its broker's defaults.
    async fn protect_hidden(&self, cluster: &Cluster) -> Result<(), LeadershipError> {
        let (found, mut failures) = self.read_short_retentions(cluster).await;
        if found.is_empty() && failures.is_empty() {
            return Ok(());
        }

        let view = self.read_log_dirs().await?;
        let may_host_hidden = |id: &BrokerId| {
            let broker = view.brokers.get(id);
            broker.is_some_and(|broker| broker.log_dirs.is_none() || !broker.hidden.is_empty())
        };
        if let Some(short) = found
            .into_iter()
            .find(|short| may_host_hidden(&short.broker))
        {
            return Err(LeadershipError::HiddenTopicsAtRisk(Box::new(short)));
        }

        // A run without elections has no view, so it has also tried the unreachable brokers.
        failures.retain(|&id, _| view.status(id).is_some_and(BrokerStatus::responds));

        // The unread broker may have the shorter retention, or the longer one.
        match failures.pop_first() {
            Some((id, error)) if view.brokers.keys().any(may_host_hidden) => {
                let subject = format!("the default retention of broker {id}");
                Err(LeadershipError::unreadable(subject, error))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the log directories show a hidden topic. Returns whether those of every broker were
    /// read.
    async fn rule_out_hidden(&self) -> Result<bool, LeadershipError> {
        let view = self.read_log_dirs().await?;
        let brokers = || view.brokers.values();

        if brokers().any(|broker| !broker.hidden.is_empty()) {
            return Err(LeadershipError::HiddenTopics);
        }
        Ok(brokers().all(|broker| broker.log_dirs.is_some()))
    }

    /// The log directories also list the partitions that the metadata omits.
    async fn read_log_dirs(&self) -> Result<View, LeadershipError> {
        let mut options = ViewOptions::unprivileged(false);
        options.log_dirs = true;
        boxed(read_view(self.admin, options)).await
    }

    /// Whether a visible partition needs this election, once the brokers know of the run's own.
    async fn would_elect_visible(&self) -> Result<bool, LeadershipError> {
        let mut poller = Poller::new(REPORT_TIMEOUT);
        loop {
            let cluster = observe(self.admin, &TopicSelection::All).await?;
            let mut partitions = cluster.partitions();
            if !partitions.any(|(.., partition)| !partition.is_led_by_preferred()) {
                return Ok(false);
            }
            if !poller.tick().await {
                return Ok(true);
            }
        }
    }

    fn count_elected(&self, counts: impl Fn(&TopicPartition) -> bool) -> usize {
        self.outcomes
            .iter()
            .filter(|(name, outcome)| **outcome == Outcome::Changed && counts(name))
            .count()
    }

    fn note_uncompared(&mut self, count: usize) {
        if count > 0 {
            let subject = format!("the new leaders of {count} of the elected partitions");
            let reason = "nothing was compared, because this user may not describe their topics";
            self.unverified.push(Unverified::new(None, subject, reason));
        }
    }

    async fn read_authorizer(&self, cluster: &Cluster) -> Option<String> {
        let works = |id: &_| {
            let status = self.view.as_ref().and_then(|view| view.status(*id));
            status.is_none_or(|status| status.responds())
        };
        let broker = cluster.brokers.keys().copied().find(works)?;
        let options = DescribeConfigsOptions {
            timeout: Some(AUTHORIZER_TIMEOUT),
            keys: Some(vec![AUTHORIZER.into()]),
            ..Default::default()
        };

        let resources = [ConfigResource::broker(broker)];
        let described = self.admin.describe_configs(&resources, &options).await;
        let configs = described.ok()?.into_values().next()?.ok()?;
        configs.get(AUTHORIZER)?.value.as_deref().map(str::to_owned)
    }
}

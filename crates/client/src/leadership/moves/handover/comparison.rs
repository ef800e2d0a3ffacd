//! Compares the successors of a handover, and publishes each result as soon as it is known.
//!
//! The settings and the log starts come first, because brokers serve them from memory. A follower
//! that starts no later than its leader then needs no lookup by timestamp. The lookups follow in
//! batches, and only for the partitions that still have no known successor.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::Evidence;
use klamm_plan::{PartitionId, Plan, Refusals, Successor, Successors, Unverified, View};
use tokio::sync::watch;

use crate::leadership::admission::followers::followers;
use crate::leadership::admission::logs::{find_complete, read_gaps, run_queries, unverified};
use crate::leadership::admission::{Incoming, Policy, screen_settings};
use crate::leadership::moves::drain::excuse_intact_follower;
use crate::leadership::moves::find;
use crate::leadership::read::retention::LogReport;
use crate::leadership::{Admission, ExecuteOptions, session, topic_partition};
use crate::{Admin, BrokerId, TopicPartition};

/// The number of partitions whose lookups end together.
const BATCH_SIZE: usize = 100;

/// What the comparison has found so far.
#[derive(Clone, Debug)]
pub(super) struct Findings {
    pub(super) successors: Successors,
    /// One result for each broker that has a finding.
    pub(super) results: Vec<Admission>,
    pub(super) refusals: Refusals,
    pub(super) has_settings: bool,
    pub(super) is_complete: bool,
}

pub(super) struct Comparison {
    admin: Admin,
    view: View,
    selected: BTreeSet<PartitionId>,
    followers: Incoming,
    policy: Policy,
    findings: watch::Sender<Findings>,
}

impl Findings {
    pub(super) fn new(successors: Successors, refusals: Refusals) -> Self {
        Self {
            successors,
            results: Vec::new(),
            refusals,
            has_settings: false,
            is_complete: false,
        }
    }

    /// Says what was not compared for the `elected` replicas.
    pub(super) fn describe_uncompared(
        &self,
        elected: impl Iterator<Item = (PartitionId, BrokerId)>,
    ) -> Vec<Unverified> {
        let mut uncompared = BTreeMap::<_, usize>::new();
        for replica in elected {
            let is_fit = self.successors.fit.contains(&replica);
            *uncompared.entry(replica.1).or_default() += usize::from(!is_fit);
        }

        let mut items = Vec::new();
        for (broker, count) in uncompared {
            let result = self.results.iter().find(|result| result.broker == broker);
            let missing = result.map(|result| &result.unverified[..]);
            items.extend_from_slice(missing.unwrap_or_default());

            if count > 0 && missing.is_none_or(<[_]>::is_empty) {
                let subject =
                    format!("that broker {broker} keeps the records of its new partitions");
                let reason = format!(
                    "{count} of them were not compared in time, and it took them over as it would \
                     have in Kafka's shutdown"
                );
                items.push(Unverified::new(Some(broker), subject, reason));
            }
        }
        items.dedup();
        items
    }

    fn add(&mut self, result: Admission) {
        self.successors.unfit.add(&result.unfit);
        result.merge_into(&mut self.results);
    }

    /// Records that the log of a replica has been compared. Its settings may still be unknown.
    fn pass(&mut self, broker: BrokerId, name: &TopicPartition) {
        let is_unread = |result: &Admission| result.broker == broker && result.may_pass_later();
        let partition = (name.topic.clone(), name.partition.0);
        let is_unfit = self
            .successors
            .unfit
            .contains(&partition.0, partition.1, broker);
        if !is_unfit && !self.results.iter().any(is_unread) {
            self.successors.fit.insert((partition, broker));
        }
    }
}

impl Comparison {
    /// Prepares the comparison for the partitions of `plan`, and returns a receiver of its results.
    pub(super) fn new(
        admin: &Admin,
        view: &View,
        plan: &Plan,
        options: &ExecuteOptions,
        mut findings: Findings,
    ) -> (Self, watch::Receiver<Findings>) {
        let selected: BTreeSet<_> = plan.moves().iter().map(|change| change.id()).collect();
        let mut followers = followers(view, |topic, partition| {
            selected.contains(&(topic.clone(), partition.index))
        });
        followers.retain(|id, _| !plan.drained().contains(id));

        let mut policy = options.policy();
        policy.rules.strict = false;

        findings.is_complete = false;
        let (findings, receiver) = watch::channel(findings);

        // Responses are ordered, so a slow read must not share the connections of the elections.
        let client = session::with_own_pool(&admin.client);
        let comparison = Self {
            admin: Admin { client },
            view: view.clone(),
            selected,
            followers,
            policy,
            findings,
        };
        (comparison, receiver)
    }

    pub(super) async fn run(self) {
        if !self.followers.is_empty() {
            Box::pin(self.compare_from_memory()).await;
        }

        let Self {
            admin,
            view,
            policy,
            ..
        } = &self;

        let mut doubtful = Incoming::new();
        for batch in self.find_unknown().chunks(BATCH_SIZE) {
            let replicas = self.find_uncompared(batch);
            for (broker, report) in Box::pin(run_queries(admin, view, &replicas, policy)).await {
                let open = self.publish(broker, &replicas[&broker], report);
                doubtful.entry(broker).or_default().extend(open);
            }
        }

        // Deciding these can take lookups for all replicas of their broker.
        for (broker, report) in Box::pin(read_gaps(admin, view, &doubtful, policy)).await {
            self.publish(broker, &doubtful[&broker], report);
        }
        self.findings
            .send_modify(|findings| findings.is_complete = true);
    }

    async fn compare_from_memory(&self) {
        let Self {
            admin,
            view,
            followers,
            policy,
            ..
        } = self;

        let mut refusals = self.findings.borrow().refusals.clone();
        let (results, complete) = tokio::join!(
            screen_settings(admin, view, followers, policy, &mut refusals),
            find_complete(admin, view, followers)
        );

        self.findings.send_modify(|findings| {
            for mut result in results {
                excuse_intact_follower(&mut result, &view.cluster, &refusals);
                findings.add(result);
            }
            for (broker, name) in &complete {
                findings.pass(*broker, name);
            }
            findings.refusals = refusals;
            findings.has_settings = true;
        });
    }

    /// Returns the partitions whose choice depends on a lookup.
    fn find_unknown(&self) -> Vec<PartitionId> {
        let cluster = &self.view.cluster;
        let findings = self.findings.borrow();
        let is_known = |(topic, index): &PartitionId| {
            let partition = cluster.partition(topic, *index);
            let choice = partition.map(|found| findings.successors.choose(cluster, topic, found));
            matches!(choice, Some(Successor::Fit(_)))
        };

        let unknown = self.selected.iter().filter(|id| !is_known(id));
        unknown.cloned().collect()
    }

    /// Returns the replicas of a sorted `batch` that have no result yet.
    fn find_uncompared(&self, batch: &[PartitionId]) -> Incoming {
        let mut replicas = self.followers.clone();
        for (&broker, names) in &mut replicas {
            let known = &self.findings.borrow().successors;
            names.retain(|name| {
                let id = (name.topic.clone(), name.partition.0);
                batch.binary_search(&id).is_ok()
                    && !known.unfit.contains(&id.0, id.1, broker)
                    && !known.fit.contains(&(id, broker))
            });
        }
        replicas
    }

    /// Publishes the `report` on the `compared` replicas of `broker`. Returns those with a doubtful gap.
    fn publish(
        &self,
        broker: BrokerId,
        compared: &[TopicPartition],
        mut report: LogReport,
    ) -> Vec<TopicPartition> {
        let confirms = |result: &Admission| {
            result.broker == broker && result.gaps.iter().any(|gap| gap.confirms_others)
        };
        if report.has_confirming_gap() || self.findings.borrow().results.iter().any(confirms) {
            report.confirm_gaps();
        }

        let gaps = report.doubtful_gaps.iter();
        let doubtful: Vec<_> = gaps.map(|gap| topic_partition(&gap.partition)).collect();

        let mut passed = compared.to_vec();
        passed.retain(|name| {
            let is_read = report.failure.is_none() && !report.unreadable.contains_key(name);
            is_read && !doubtful.contains(name)
        });

        // The broker cannot be elected for an offline or unfinished replica.
        report.unreadable.retain(|name, _| {
            find(&self.view.cluster, name).is_some_and(|found| found.isr.contains(&broker))
        });
        let missing = unverified(broker, &report).map(|(_, item)| item);

        let mut gaps = report.gaps;
        gaps.retain(|_| self.policy.rules.refuses(Evidence::Gap, broker));
        let mut result = Admission::of_gaps(broker, gaps);
        result.unverified.extend(missing);
        result.unjudged = report.unjudged;

        self.findings.send_modify(|findings| {
            findings.add(result);
            for name in &passed {
                findings.pass(broker, name);
            }
        });
        doubtful
    }
}

//! Finds what keeps applications from using a partition that has a leader again: an ISR below its
//! minimum, a transaction whose marker was lost, and committed offsets beyond the log end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Cluster, ConfigValues, PartitionId, TemporaryConfig, Unverified};
use klamm_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use klamm_protocol::{BrokerId, Offset, SmallString};

use super::groups::{OFFSETS_TOPIC, groups_beyond};
use super::isr::{online_replicas, wait_for_min_isrs};
use super::{GroupsBeyondEnd, Recovery, RecoveryOutcome, topic_partition};
use crate::leadership::read::view::evidence_timeout;
use crate::leadership::reassign::configs;
use crate::leadership::{LeadershipError, Poller, observe, read_min_isr};
use crate::raw::{Call, Effect, Route, by_topic};
use crate::{ClientError, TopicSelection};

const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The state in which a [`Recovery`] leaves its partitions.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Aftermath {
    /// The partitions that have a leader, or would get one.
    pub partitions: BTreeMap<PartitionId, PartitionAftermath>,
    /// The evidence that could not be collected.
    pub unverified: Vec<Unverified>,
    groups: GroupsBeyondEnd,
}

/// A partition in an [`Aftermath`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionAftermath {
    /// The end of the log that won the unclean election. It is unknown if the controller or an
    /// earlier run held the election, and so are the transactions and groups below.
    pub end_offset: Option<Offset>,
    /// The size of the ISR. In a forecast, the number of replicas that can join it.
    pub in_sync: usize,
    /// The number of online replicas.
    pub online: usize,
    /// The min ISR, if it could be read.
    pub min_isr: Option<usize>,
    /// The topic's own `min.insync.replicas`. It is `None` if the topic inherits its value, or if
    /// [`Self::min_isr`] could not be read.
    pub own_min_isr: Option<usize>,
    /// Whether a partition of the same topic is offline; in a forecast, this one is. Changing the
    /// topic's min ISR would erase that partition's eligible leader replicas.
    pub is_topic_offline: bool,
    /// The first offsets of the transactions that are open at [`Self::end_offset`]. If the marker
    /// of one was lost, it blocks `read_committed` consumers until it is aborted.
    pub open_transactions: BTreeSet<Offset>,
    /// The committed offsets beyond [`Self::end_offset`], by group id.
    pub groups: BTreeMap<SmallString, Offset>,
    /// Whether [`Self::groups`] may be incomplete, because a coordinator could not be read.
    pub has_unread_groups: bool,
}

impl PartitionAftermath {
    /// Whether writes with `acks=all` fail. The high watermark does not advance either, so
    /// consumers may see no records.
    pub fn is_below_min_isr(&self) -> bool {
        self.min_isr.is_some_and(|min_isr| self.in_sync < min_isr)
    }

    /// Whether nothing was found that applications would notice.
    pub fn is_usable(&self) -> bool {
        !self.is_below_min_isr() && self.open_transactions.is_empty() && self.groups.is_empty()
    }
}

impl Recovery<'_> {
    /// Predicts the aftermath of the planned elections. This only reads.
    pub async fn forecast_aftermath(&self) -> Aftermath {
        let mut leaders = BTreeMap::new();
        for (id, partition) in &self.partitions {
            if let Some((leader, _)) = partition.unclean_leader() {
                leaders.insert(id.clone(), leader);
            }
        }

        let mut aftermath = self.inspect(&leaders).await;
        aftermath.add_groups(self.groups_beyond_end().await);
        for partition in aftermath.partitions.values_mut() {
            partition.is_topic_offline = true;
        }
        aftermath
    }

    /// Reads the aftermath of a run. `forecast` has the groups from before the run. Only those that
    /// it lacks are read again, because a consumer that has resumed would seem to be beyond the log
    /// end.
    pub async fn aftermath(&self, forecast: &Aftermath) -> Aftermath {
        let mut leaders = BTreeMap::new();
        for (id, partition) in &self.partitions {
            if let RecoveryOutcome::Recovered(leader)
            | RecoveryOutcome::HasLeader(leader)
            | RecoveryOutcome::OtherLeader(leader) = partition.outcome
            {
                leaders.insert(id.clone(), leader);
            }
        }

        let mut aftermath = self.inspect(&leaders).await;
        self.wait_for_isrs(&mut aftermath).await;
        let groups = self.complete_groups(&aftermath, forecast).await;
        aftermath.add_groups(groups);
        aftermath
    }

    /// Returns the groups of `forecast`, with those that it could not read or could not judge.
    async fn complete_groups(
        &self,
        aftermath: &Aftermath,
        forecast: &Aftermath,
    ) -> GroupsBeyondEnd {
        let is_as_forecast = |id: &PartitionId| {
            let end = aftermath.end_offset(id);
            end.is_none() || end == forecast.end_offset(id)
        };
        let earlier = &forecast.groups;
        let missed_coordinator = earlier.unverified.iter().any(|item| item.broker.is_some());
        let has_recovered_offsets = aftermath.partitions.keys().any(|id| id.0 == OFFSETS_TOPIC);
        let has_other_end = !aftermath.partitions.keys().all(is_as_forecast);
        if !missed_coordinator && !has_recovered_offsets && !has_other_end {
            return earlier.clone();
        }

        let mut groups = self.read_groups_again(aftermath).await;
        // A consumer may have resumed since the election, so the earlier read of its group counts.
        for id in aftermath.partitions.keys().filter(|id| is_as_forecast(id)) {
            let offsets = groups.offsets.entry(id.clone()).or_default();
            offsets.retain(|group, _| !earlier.read.contains(group));
            offsets.extend(earlier.offsets.get(id).cloned().unwrap_or_default());
        }
        groups
    }

    /// Reads the min ISR of partitions with these `leaders`, and their open transactions.
    async fn inspect(&self, leaders: &BTreeMap<PartitionId, BrokerId>) -> Aftermath {
        let mut aftermath = Aftermath::default();
        if leaders.is_empty() {
            return aftermath;
        }

        let topics: BTreeSet<_> = leaders.keys().map(|(name, _)| name).collect();
        let mut cluster = self.view.cluster.clone();
        cluster.topics.retain(|name, _| topics.contains(name));
        cluster.addresses.retain(|&id, _| self.view.is_usable(id));

        let own_values = match self.read_min_isrs(&mut cluster, &topics).await {
            Ok(values) => Some(values),
            Err(error) => {
                let subject = "that the partitions reach their min ISR";
                aftermath
                    .unverified
                    .push(Unverified::new(None, subject, error));
                None
            }
        };

        let mut offline_topics = BTreeSet::new();
        for (name, _, partition) in cluster.partitions() {
            if partition.is_offline() && !leaders.contains_key(&(name.clone(), partition.index)) {
                offline_topics.insert(name);
            }
        }

        let mut elected: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
        for (id, &leader) in leaders {
            let (name, index) = id;
            let Some(partition) = cluster.partition(name, *index) else {
                continue;
            };

            let online = online_replicas(&cluster, partition);
            let mut state = PartitionAftermath {
                end_offset: self.partitions[id].unclean_leader().map(|(_, end)| end),
                in_sync: online,
                online,
                is_topic_offline: offline_topics.contains(name),
                ..Default::default()
            };
            if let Some(values) = &own_values {
                let own_value = values.get(&TemporaryConfig::MinIsr(name.to_string()));
                state.own_min_isr = own_value.and_then(|value| value.parse().ok());
                state.min_isr =
                    Some(cluster.min_isr(&cluster.topics[name], partition, Some(leader)));
            }

            if state.end_offset.is_some() {
                elected.entry(leader).or_default().push(id);
            }
            aftermath.partitions.insert(id.clone(), state);
        }

        self.add_transactions(elected, &mut aftermath).await;
        aftermath
    }

    /// Adds the min ISRs to `cluster`, and returns those that `topics` have set for themselves.
    async fn read_min_isrs(
        &self,
        cluster: &mut Cluster,
        topics: &BTreeSet<&SmallString>,
    ) -> Result<ConfigValues, LeadershipError> {
        read_min_isr(self.admin, cluster).await?;

        let min_isrs: Vec<_> = topics
            .iter()
            .map(|name| TemporaryConfig::MinIsr(name.to_string()))
            .collect();
        configs::describe(self.admin, &min_isrs).await
    }

    /// Adds the open transactions of the partitions that each broker wins in an unclean election.
    async fn add_transactions(
        &self,
        elected: BTreeMap<BrokerId, Vec<&PartitionId>>,
        aftermath: &mut Aftermath,
    ) {
        if elected
            .values()
            .flatten()
            .any(|id| id.0 == TRANSACTIONS_TOPIC)
        {
            let subject = "that no topic has a hanging transaction";
            let reason = format!(
                "{TRANSACTIONS_TOPIC} can lose records in the election; afterwards, run \
                 'kafka-transactions.sh find-hanging --broker-id ID' for every broker"
            );
            aftermath
                .unverified
                .push(Unverified::new(None, subject, reason));
        }

        for (broker, ids) in elected {
            if let Err(error) = self.read_transactions(broker, &ids, aftermath).await {
                let subject = format!("that the logs on broker {broker} have no open transaction");
                aftermath
                    .unverified
                    .push(Unverified::new(Some(broker), subject, error));
            }
        }
    }

    /// Any replica serves DescribeProducers, even if its partition has no leader.
    async fn read_transactions(
        &self,
        broker: BrokerId,
        ids: &[&PartitionId],
        aftermath: &mut Aftermath,
    ) -> Result<(), ClientError> {
        let ids: Vec<_> = ids.iter().copied().map(topic_partition).collect();
        let topics = by_topic(ids.iter().map(|id| (id, ())), |index, ()| index).into_iter();
        let topics = topics.map(|(name, indexes)| TopicRequest {
            name,
            partition_indexes: indexes.into_iter().collect(),
            ..Default::default()
        });
        let request = DescribeProducersRequest {
            topics: topics.collect(),
            ..Default::default()
        };

        let call = Call::new(Route::Node(broker), Effect::Read, self.admin.deadline(None));
        let reply = call
            .once(&self.admin.client, &mut Vec::new(), |_, _| request)
            .await?;

        let mut result = Ok(());
        for topic in reply.response.topics {
            for found in topic.partitions {
                let checked = ClientError::check::<DescribeProducersRequest>(
                    &reply.server,
                    found.error_code,
                    None,
                );
                result = result.and(checked);

                let id = (topic.name.clone(), found.partition_index);
                let Some(partition) = aftermath.partitions.get_mut(&id) else {
                    continue;
                };
                for producer in &found.active_producers {
                    let start = Offset(producer.current_txn_start_offset);
                    let has_transaction = start.0 >= 0;
                    // A transaction that began after the election cannot have lost its marker.
                    if has_transaction && partition.end_offset.is_some_and(|end| start < end) {
                        partition.open_transactions.insert(start);
                    }
                }
            }
        }
        result
    }

    /// Waits for the followers to join the ISRs, and records the ISRs' sizes.
    async fn wait_for_isrs(&self, aftermath: &mut Aftermath) {
        let min_isrs: BTreeMap<_, _> = aftermath
            .partitions
            .iter()
            .map(|(id, state)| (id.clone(), state.min_isr.unwrap_or(0)))
            .collect();
        if min_isrs.is_empty() {
            return;
        }

        let cluster = match wait_for_min_isrs(self.admin, &min_isrs).await {
            Ok(cluster) => cluster,
            Err(error) => {
                let item = Unverified::new(None, "the ISRs of the new leaders", error);
                return aftermath.unverified.push(item);
            }
        };
        for ((topic, index), state) in &mut aftermath.partitions {
            let partition = cluster.partition(topic, *index);
            state.in_sync = partition.map_or(0, |partition| partition.isr.len());
            state.online = partition.map_or(0, |partition| online_replicas(&cluster, partition));
        }
    }

    /// Waits for the coordinators to load the partitions of `__consumer_offsets` that are back.
    async fn read_groups_again(&self, aftermath: &Aftermath) -> GroupsBeyondEnd {
        let ends: BTreeMap<_, _> = aftermath
            .partitions
            .iter()
            .filter_map(|(id, partition)| Some((id.clone(), partition.end_offset?)))
            .collect();
        let offsets_partitions: Vec<_> = aftermath
            .partitions
            .iter()
            .filter(|(id, _)| id.0 == OFFSETS_TOPIC)
            .map(|(_, partition)| partition)
            .collect();
        let loading_time = if offsets_partitions.is_empty() {
            Duration::ZERO
        } else {
            evidence_timeout(self.admin) * 2
        };

        let mut view = self.view.clone();
        let mut poller = Poller::new(loading_time);
        let topic = TopicSelection::named([SmallString::from(OFFSETS_TOPIC)]);
        let mut groups = loop {
            if let Ok(cluster) = observe(self.admin, &topic).await {
                view.cluster.topics.extend(cluster.topics);
            }
            let groups = groups_beyond(self.admin, &view, &ends).await;
            let missed_coordinator = groups.unverified.iter().any(|item| item.broker.is_some());
            if !missed_coordinator || !poller.tick().await {
                break groups;
            }
        };

        if offsets_partitions
            .iter()
            .any(|partition| partition.is_below_min_isr())
        {
            let reason = format!("{OFFSETS_TOPIC} is below its min ISR");
            let item = Unverified::new(None, "the latest offsets of some consumer groups", reason);
            groups.unverified.push(item);
        }
        groups
    }
}

impl Aftermath {
    fn end_offset(&self, id: &PartitionId) -> Option<Offset> {
        self.partitions.get(id)?.end_offset
    }

    fn add_groups(&mut self, groups: GroupsBeyondEnd) {
        for (id, partition) in &mut self.partitions {
            if partition.end_offset.is_some() {
                partition.groups = groups.offsets.get(id).cloned().unwrap_or_default();
                partition.has_unread_groups = !groups.unverified.is_empty();
            }
        }

        let has_unclean_election = self
            .partitions
            .values()
            .any(|partition| partition.end_offset.is_some());
        if has_unclean_election {
            self.unverified.extend_from_slice(&groups.unverified);
            if groups.has_share_group {
                let subject = "the start offsets of the share groups";
                let reason = "compare them with the log ends, using kafka-share-groups.sh";
                self.unverified.push(Unverified::new(None, subject, reason));
            }
        }
        self.groups = groups;
    }
}

#[cfg(test)]
mod tests {
    use klamm_net::testing::Reply;
    use klamm_plan::View;
    use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
    use klamm_protocol::messages::offset_fetch::OffsetFetchRequest;

    use super::*;
    use crate::testing::single_broker;

    #[tokio::test(start_paused = true)]
    async fn share_group_offsets_are_reported_as_unverified_without_setting_has_unread_groups() {
        let (server, admin) = single_broker().await;
        server.on(|_, _: OffsetFetchRequest| Reply::Answer(Default::default()));
        let view = View::new(observe(&admin, &TopicSelection::All).await.unwrap());
        let id: PartitionId = ("t".into(), 0);
        let ends = [(id.clone(), Offset(5))].into();
        let share = ["the start offsets of the share groups"];
        for (group_type, expected) in [("consumer", &[][..]), ("share", &share)] {
            let mut listed = ListGroupsResponse::default();
            listed.groups.push(Default::default());
            listed.groups[0].group_type = group_type.into();
            server.on(move |_, _: ListGroupsRequest| Reply::Answer(listed.clone()));

            let mut aftermath = Aftermath::default();
            let partition = aftermath.partitions.entry(id.clone()).or_default();
            partition.end_offset = Some(Offset(5));
            aftermath.add_groups(groups_beyond(&admin, &view, &ends).await);
            let subjects = aftermath
                .unverified
                .iter()
                .map(|item| item.subject.to_string());
            assert_eq!(Vec::from_iter(subjects), expected);
            assert!(!aftermath.partitions[&id].has_unread_groups);
        }
    }
}

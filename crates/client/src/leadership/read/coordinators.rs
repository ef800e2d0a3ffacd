//! Probes the group coordinators. A leader of `__consumer_offsets` that fails to load a partition
//! keeps leading and replicating it, so only a request about one of its groups shows the fault.
//!
//! The probe sends DescribeGroups for one invented id of each partition. That only reads memory:
//! it creates no group and, unlike FindCoordinator, no topic. A partition is dead if its leader
//! returns NOT_COORDINATOR for a whole window, and none of these explains that:
//!
//! | Explanation | Evidence |
//! | --- | --- |
//! | The load is queued, which Kafka 3.9 reports alike | ListGroups reports another load |
//! | Leadership has moved | The leader epoch has changed |
//! | The topic has grown, and brokers hash with the old count | Another broker serves the id |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Cluster, Subject, Unverified, View};
use klamm_protocol::messages::describe_groups::DescribeGroupsRequest;
use klamm_protocol::messages::list_groups::ListGroupsRequest;
use klamm_protocol::{BrokerId, ErrorCode, SmallString};
use tokio::time::{Instant, sleep};

use super::metadata::observe;
use super::view::{Brokers, failure_reason, forwarder};
use crate::raw::{Call, Effect, Route};
use crate::{Admin, ClientError, TopicSelection};

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Operators grant an ACL for this prefix, so it must not change.
const GROUP_PREFIX: &str = "klamm-probe-";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The first version of ListGroups with a filter.
const FILTER_VERSION: i16 = 4;

/// Group ids, each with its partition of [`OFFSETS_TOPIC`].
type Groups = BTreeMap<SmallString, i32>;

/// The result of [`find_dead_coordinators`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Coordinators {
    /// The partitions whose leaders serve none of their groups.
    pub(crate) dead: BTreeSet<i32>,
    /// The coordinators that could not be tested. They never fail a command, even a strict one.
    pub(crate) notes: Vec<Unverified>,
    /// Whether the cluster denies or lacks the request, so that another probe would fail too.
    pub(crate) is_refused: bool,
}

/// Tests the selected `partitions` of [`OFFSETS_TOPIC`] whose leaders respond. This takes two round
/// trips in a healthy cluster. It waits up to one `window` for loads, because they can still fail,
/// and one more to establish a fault.
pub(crate) async fn find_dead_coordinators(
    admin: &Admin,
    view: &View,
    partitions: impl Fn(i32) -> bool,
    window: Duration,
) -> Coordinators {
    let mut result = Coordinators::default();
    let groups = groups_by_leader(view, partitions);
    if let Some(reason) = find_refusal(admin, view, &groups).await {
        result.notes.push(note(None, reason));
        result.is_refused = true;
        return result;
    }

    let mut leaders = Brokers::responding(admin, view);
    leaders.addresses.retain(|id, _| groups.contains_key(id));
    let watches = leaders.spawn(|id, broker| watch(broker, groups[&id].clone(), window));
    let watched_by_leader: BTreeMap<_, _> = watches.join_all().await.into_iter().collect();

    let mut rejected = Groups::new();
    for (id, watched) in watched_by_leader {
        match watched {
            Ok(Some(groups)) => rejected.extend(groups),
            Ok(None) => result.notes.push(note(Some(id), "it is still loading")),
            Err(error) => result.notes.push(note(Some(id), failure_reason(&error))),
        }
    }

    if !rejected.is_empty() {
        match confirm(admin, view, rejected).await {
            Ok(dead) => result.dead = dead,
            Err(error) => result.notes.push(note(None, error)),
        }
    }

    result
}

/// Whether a broker is loading any partition of [`OFFSETS_TOPIC`]. This needs no permission.
pub(crate) async fn is_loading(broker: Admin) -> Result<bool, ClientError> {
    let request = |version, _timeout_ms| ListGroupsRequest {
        // Hardly any group has this state, which keeps the response small.
        states_filter: if version >= FILTER_VERSION {
            vec!["Dead".into()]
        } else {
            Vec::new()
        },
        ..Default::default()
    };
    let call = Call::new(Route::Any, Effect::Read, broker.deadline(None));
    let listed = call.once(&broker.client, &mut Vec::new(), request).await?;

    let code = listed.response.error_code;
    if code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0 {
        return Ok(true);
    }
    ClientError::check::<ListGroupsRequest>(&listed.server, code, None).map(|()| false)
}

fn groups_by_leader(view: &View, is_selected: impl Fn(i32) -> bool) -> BTreeMap<BrokerId, Groups> {
    let Some(topic) = view.cluster.topics.get(OFFSETS_TOPIC) else {
        return BTreeMap::new();
    };

    let mut groups = BTreeMap::<_, Groups>::new();
    for (partition, id) in topic
        .partitions
        .iter()
        .zip(group_ids(topic.partitions.len()))
    {
        if let Some(leader) = partition.leader
            && is_selected(partition.index)
        {
            groups
                .entry(leader)
                .or_default()
                .insert(id, partition.index);
        }
    }
    groups
}

/// Returns an id for each of `count` partitions, in their order.
fn group_ids(count: usize) -> impl Iterator<Item = SmallString> {
    let mut ids = BTreeMap::new();
    let mut suffix = 0_u64;
    while ids.len() < count {
        // Small numbers would miss most partitions if `count` is a multiple of 31.
        suffix = suffix.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let id = format!("{GROUP_PREFIX}{suffix:x}");
        ids.entry(partition_for(&id, count)).or_insert(id);
    }
    ids.into_values().map(SmallString::from)
}

/// Maps an ASCII group id to its partition, with Java's string hash.
fn partition_for(id: &str, count: usize) -> usize {
    let step = |hash: i32, byte| hash.wrapping_mul(31).wrapping_add(i32::from(byte));
    id.bytes().fold(0, step).checked_abs().unwrap_or(0) as usize % count
}

/// Returns why the cluster refuses the probe, if it does. This tries a single id, because the
/// authorizer logs each one that it denies.
async fn find_refusal(
    admin: &Admin,
    view: &View,
    groups: &BTreeMap<BrokerId, Groups>,
) -> Option<String> {
    let mut brokers = Brokers::responding(admin, view);
    let (leader, groups) = groups
        .iter()
        .find(|(id, _)| brokers.addresses.contains_key(id))?;
    brokers.addresses.retain(|id, _| id == leader);

    let first_group = || groups.clone().into_iter().take(1).collect();
    let requests = brokers.spawn(|_, broker| unserved(broker, first_group()));
    let (_, response) = requests.join_all().await.pop()?;

    match response {
        Err(ClientError::NotAuthorized { .. }) => Some(format!(
            "this user lacks DESCRIBE on the groups with the prefix {GROUP_PREFIX}"
        )),
        Err(error @ ClientError::Unsupported { .. }) => Some(error.to_string()),
        _ => None,
    }
}

/// Returns the `groups` that a broker rejects for a whole `window` in which it loads nothing, or
/// `None` if it is still loading after the first one.
async fn watch(
    broker: Admin,
    mut groups: Groups,
    window: Duration,
) -> Result<Option<Groups>, ClientError> {
    let started = Instant::now();
    let mut idle_since = None;

    loop {
        let sampled = Instant::now();
        groups = unserved(broker.clone(), groups).await?;
        if groups.is_empty() {
            return Ok(Some(groups));
        }

        if is_loading(broker.clone()).await? {
            // The loads of these partitions may be queued behind the running one.
            idle_since = None;
            if started.elapsed() >= window {
                return Ok(None);
            }
        } else {
            let idle_since = *idle_since.get_or_insert_with(Instant::now);
            if sampled >= idle_since + window {
                return Ok(Some(groups));
            }
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the partitions of the `rejected` groups that no broker serves, and whose leader epoch is
/// still that of `view`.
async fn confirm(
    admin: &Admin,
    view: &View,
    mut rejected: Groups,
) -> Result<BTreeSet<i32>, ClientError> {
    // After the topic has grown, the brokers still hash the ids with the old partition count.
    let brokers = Brokers::responding(admin, view);
    let requests = brokers.spawn(|_, broker| unserved(broker, rejected.clone()));
    for (_, response) in requests.join_all().await {
        if let Ok(unserved) = response {
            rejected.retain(|id, _| unserved.contains_key(id));
        }
    }

    // A broker that has lost the leadership is right to reject the group.
    let topic = TopicSelection::Named(vec![OFFSETS_TOPIC.into()]);
    let latest = observe(&forwarder(admin), &topic).await?;
    let leadership = |cluster: &Cluster, index| {
        let partition = cluster.partition(OFFSETS_TOPIC, index)?;
        Some((partition.leader, partition.leader_epoch))
    };

    Ok(rejected
        .into_values()
        .filter(|&index| leadership(&latest, index) == leadership(&view.cluster, index))
        .collect())
}

/// Returns the `groups` that a broker rejects, or is still loading.
async fn unserved(broker: Admin, mut groups: Groups) -> Result<Groups, ClientError> {
    let request = |_version, _timeout_ms| DescribeGroupsRequest {
        groups: groups.keys().cloned().collect(),
        ..Default::default()
    };
    let call = Call::new(Route::Any, Effect::Read, broker.deadline(None));
    let reply = call.once(&broker.client, &mut Vec::new(), request).await?;

    let mut unserved = Groups::new();
    for group in reply.response.groups {
        match ErrorCode(group.error_code) {
            ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                unserved.extend(groups.remove_entry(&group.group_id));
            }
            ErrorCode::GROUP_ID_NOT_FOUND => {}
            code => ClientError::check::<DescribeGroupsRequest>(&reply.server, code.0, None)?,
        }
    }
    Ok(unserved)
}

fn note(broker: Option<BrokerId>, reason: impl ToString) -> Unverified {
    let subject = match broker {
        Some(id) => Subject::Coordinator(id),
        None => "that the group coordinators work".into(),
    };
    Unverified::new(broker, subject, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_gets_an_id() {
        for count in (0..=130).chain([961, 1_000]) {
            let partitions = group_ids(count).map(|id| partition_for(&id, count));
            assert!(partitions.eq(0..count), "{count}");
        }
    }
}

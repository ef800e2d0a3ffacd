//! Finds the consumer groups that have committed offsets beyond the end of a recovered log.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, PartitionId, Unverified, View};
use klamm_protocol::messages::list_groups::ListGroupsRequest;
use klamm_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseGroup,
};
use klamm_protocol::{BrokerId, ErrorCode, Offset, SmallString};

use crate::raw::{Call, Effect, Route, is_authorization};
use crate::{Admin, ClientError};

pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Limits the size of a response, which has all committed offsets of these groups.
const GROUPS_PER_REQUEST: usize = 200;

/// The OffsetFetch versions that take several groups and name topics.
const FIRST_VERSION: i16 = 8;
const LAST_VERSION: i16 = 9;

/// The committed offsets that lie beyond the log of a new leader. Such a consumer resets its offset
/// or, once the log has grown past it, skips records.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct GroupsBeyondEnd {
    /// For each partition, the committed offsets by group id.
    pub offsets: BTreeMap<PartitionId, BTreeMap<SmallString, Offset>>,
    /// The groups that could not be read.
    pub unverified: Vec<Unverified>,
    /// The groups that were read.
    pub(super) read: BTreeSet<SmallString>,
    /// The number of groups that the user may not describe.
    denied: usize,
    /// Whether a share group exists. OffsetFetch does not report its start offsets.
    pub(super) has_share_group: bool,
}

/// Compares the committed offsets of all groups with the log end offsets in `ends`.
pub(super) async fn groups_beyond(
    admin: &Admin,
    view: &View,
    ends: &BTreeMap<PartitionId, Offset>,
) -> GroupsBeyondEnd {
    let mut groups = GroupsBeyondEnd::default();
    if ends.is_empty() {
        return groups;
    }

    if let Some(reason) = reason_for_missing_coordinators(view) {
        let unverified = Unverified::new(None, "the offsets of some consumer groups", reason);
        groups.unverified.push(unverified);
    }

    for (&broker, state) in &view.brokers {
        let result = match state.status {
            BrokerStatus::Responding | BrokerStatus::Slow => {
                let read = read_coordinator(admin, broker, ends, &mut groups);
                read.await.map_err(|error| error.to_string())
            }
            _ => Err(state.reason.clone()),
        };
        if let Err(reason) = result {
            let subject = format!("the offsets of the consumer groups on broker {broker}");
            let unverified = Unverified::new(Some(broker), subject, reason);
            groups.unverified.push(unverified);
        }
    }

    if groups.denied > 0 {
        let subject = format!("the offsets of {} of the consumer groups", groups.denied);
        let reason = "this user lacks DESCRIBE on them";
        groups
            .unverified
            .push(Unverified::new(None, subject, reason));
    }
    groups
}

/// Explains why some groups may have no coordinator, so that no broker lists them.
fn reason_for_missing_coordinators(view: &View) -> Option<String> {
    let Some(topic) = view.cluster.topics.get(OFFSETS_TOPIC) else {
        let exists = view.topic_names().any(|name| name == OFFSETS_TOPIC);
        return exists
            .then(|| format!("{OFFSETS_TOPIC} is hidden from this user, and may be offline"));
    };

    let has_offline_partition = topic
        .partitions
        .iter()
        .any(|partition| partition.leader.is_none());
    has_offline_partition.then(|| format!("{OFFSETS_TOPIC} has offline partitions"))
}

/// Adds the groups that `broker` coordinates to `beyond`.
///
/// Never retries: a coordinator that is still loading must not delay a recovery.
async fn read_coordinator(
    admin: &Admin,
    broker: BrokerId,
    ends: &BTreeMap<PartitionId, Offset>,
    beyond: &mut GroupsBeyondEnd,
) -> Result<(), ClientError> {
    let mut call = Call::new(Route::Node(broker), Effect::Read, admin.deadline(None));
    let request = |_version, _timeout_ms| ListGroupsRequest::default();
    let listed = call.once(&admin.client, &mut Vec::new(), request).await?;
    ClientError::check::<ListGroupsRequest>(&listed.server, listed.response.error_code, None)?;

    let mut types = listed.response.groups.iter().map(|group| &group.group_type);
    beyond.has_share_group |= types.any(|group_type| group_type.eq_ignore_ascii_case("share"));

    call = call.needing(FIRST_VERSION, "the offsets of several groups");
    call.needed.max = LAST_VERSION;
    let mut result = Ok(());
    for groups in listed.response.groups.chunks(GROUPS_PER_REQUEST) {
        let groups = groups.iter().map(|group| OffsetFetchRequestGroup {
            group_id: group.group_id.clone(),
            topics: None,
            ..Default::default()
        });
        let request = |_version, _timeout_ms| OffsetFetchRequest {
            groups: groups.collect(),
            ..Default::default()
        };
        let reply = call.once(&admin.client, &mut Vec::new(), request).await?;

        for group in reply.response.groups {
            match ErrorCode(group.error_code) {
                ErrorCode::NONE => {
                    beyond.read.insert(group.group_id.clone());
                }
                // Share groups are listed too, but have no committed offsets.
                ErrorCode::GROUP_ID_NOT_FOUND => {}
                code if is_authorization(code) => beyond.denied += 1,
                ErrorCode(code) => {
                    let checked =
                        ClientError::check::<OffsetFetchRequest>(&reply.server, code, None);
                    result = result.and(checked);
                }
            }
            beyond.add_offsets(group, ends);
        }
    }
    result
}

impl GroupsBeyondEnd {
    /// Records the committed offsets of `group` that lie beyond the log end offsets in `ends`.
    fn add_offsets(
        &mut self,
        group: OffsetFetchResponseGroup,
        ends: &BTreeMap<PartitionId, Offset>,
    ) {
        for topic in group.topics {
            for partition in topic.partitions {
                let id = (topic.name.clone(), partition.partition_index);
                let committed = Offset(partition.committed_offset);
                if ends.get(&id).is_some_and(|&end| committed > end) {
                    let offsets = self.offsets.entry(id).or_default();
                    offsets.insert(group.group_id.clone(), committed);
                }
            }
        }
    }
}

//! Authorizes a Fetch. An incremental request does not list its topics, so they are taken from the
//! fetch session.

use std::collections::HashMap;

use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_replica::Reader;

use super::session::{Session, TopicKey};
use crate::rpc::Access;

/// The topics of a fetch session that the client may not read, with the error for each.
pub(super) type DeniedTopics = HashMap<TopicKey, ErrorCode>;

/// Authorizes the topics of a fetch session, and returns those that the client may not read. Also
/// marks the partitions of those topics, so that the response reports the error for each.
///
/// The result is valid only while the session stays locked, because another request can add topics.
pub(super) fn denied_topics(
    session: &mut Session,
    reader: Reader,
    access: &Access<'_>,
) -> Option<DeniedTopics> {
    let Access::Enforced(.., image) = access else {
        return None;
    };
    let is_follower = matches!(reader, Reader::Replica { .. });
    if is_follower && access.allows_on_cluster(Operation::ClusterAction) {
        return None;
    }
    let denial = |topic: &TopicKey| {
        let name = match topic {
            TopicKey::Name(name) => Some(&**name),
            TopicKey::Id(id) => image.topics().by_id(*id).map(|topic| topic.name()),
        };
        let error = match name {
            _ if is_follower => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            None => ErrorCode::UNKNOWN_TOPIC_ID,
            Some(name) if access.allows(Operation::Read, ResourceType::Topic, name) => return None,
            Some(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        };
        Some((topic.clone(), error))
    };
    let denied: DeniedTopics = session.topics().into_iter().filter_map(denial).collect();
    if !denied.is_empty() {
        session.mark_due(|topic| denied.contains_key(topic));
    }
    Some(denied)
}

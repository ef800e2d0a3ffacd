//! Restricts a client fault to some requests.

use klamm_controller::is_topic_name;
use klamm_protocol::{ApiKey, ErrorCode, PartitionIndex};

use super::errors::SESSION_ERRORS;
use super::{ClientFault, FaultTarget};

/// The APIs whose targets have a topic and a partition.
const PARTITION_APIS: &[ApiKey] = &[
    ApiKey::PRODUCE,
    ApiKey::FETCH,
    ApiKey::LIST_OFFSETS,
    ApiKey::METADATA,
    ApiKey::OFFSET_COMMIT,
    ApiKey::OFFSET_FETCH,
    ApiKey::TXN_OFFSET_COMMIT,
    ApiKey::ADD_PARTITIONS_TO_TXN,
    ApiKey::DELETE_RECORDS,
    ApiKey::OFFSET_FOR_LEADER_EPOCH,
];

/// The APIs whose targets have a topic, but no partition.
const TOPIC_APIS: &[ApiKey] = &[
    ApiKey::CREATE_TOPICS,
    ApiKey::CREATE_PARTITIONS,
    ApiKey::DELETE_TOPICS,
];

/// The APIs whose targets have a group.
const GROUP_APIS: &[ApiKey] = &[
    ApiKey::FIND_COORDINATOR,
    ApiKey::JOIN_GROUP,
    ApiKey::SYNC_GROUP,
    ApiKey::HEARTBEAT,
    ApiKey::LEAVE_GROUP,
    ApiKey::CONSUMER_GROUP_HEARTBEAT,
    ApiKey::OFFSET_COMMIT,
    ApiKey::OFFSET_FETCH,
    ApiKey::TXN_OFFSET_COMMIT,
    ApiKey::ADD_OFFSETS_TO_TXN,
];

/// The requests that a [`ClientFault`] hits. A request must match every field that is set, so the
/// default selects all requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultSelector {
    /// A topic, which need not exist yet.
    pub topic: Option<String>,
    /// A partition of `topic`.
    pub partition: Option<PartitionIndex>,
    /// A consumer group. Fetch requests do not carry one.
    pub group: Option<String>,
    /// The client's `client.id`. This is the only selector of a [`ClientFault::Cut`].
    pub client_id: Option<String>,
}

impl FaultSelector {
    pub(super) fn matches(&self, target: &FaultTarget) -> bool {
        self.matches_topic(target.topic.as_deref())
            && self.matches_partition(target.partition)
            && self.matches_group(target.group.as_deref())
    }

    pub(super) fn matches_topic(&self, topic: Option<&str>) -> bool {
        self.topic.is_none() || self.topic.as_deref() == topic
    }

    pub(super) fn matches_partition(&self, partition: Option<PartitionIndex>) -> bool {
        self.partition.is_none() || self.partition == partition
    }

    pub(super) fn matches_group(&self, group: Option<&str>) -> bool {
        self.group.is_none() || self.group.as_deref() == group
    }

    pub(super) fn matches_client(&self, client_id: &str) -> bool {
        self.client_id.as_ref().is_none_or(|it| it == client_id)
    }

    /// Fails with the reason if the fault could never hit a selected request.
    pub(super) fn validate(&self, fault: ClientFault) -> Result<(), String> {
        self.validate_values()?;
        match fault {
            ClientFault::DropResponses { api, .. } => self.validate_api(api),
            ClientFault::FailRequests { api, error, .. } => {
                self.validate_api(api).and(self.validate_error(api, error))
            }
            ClientFault::Cut if self.topic.is_some() || self.group.is_some() => Err(
                "a cut holds whole connections, which have no topic or group; select by client_id"
                    .to_owned(),
            ),
            ClientFault::Cut | ClientFault::DelayResponses(_) => Ok(()),
        }
    }

    fn validate_values(&self) -> Result<(), String> {
        Err(match (&self.topic, self.partition) {
            (Some(topic), _) if !is_topic_name(topic) => format!("invalid topic name {topic:?}"),
            (None, Some(_)) => "partition must be given with its topic".to_owned(),
            (_, Some(PartitionIndex(..0))) => "partition must not be negative".to_owned(),
            _ if self.group.as_deref() == Some("") => "group must not be empty".to_owned(),
            _ if self.client_id.as_deref() == Some("") => "client_id must not be empty".to_owned(),
            _ => return Ok(()),
        })
    }

    fn validate_api(&self, api: ApiKey) -> Result<(), String> {
        let topic_apis = [PARTITION_APIS, TOPIC_APIS].concat();
        for (field, is_set, apis) in [
            ("topic", self.topic.is_some(), &topic_apis[..]),
            ("partition", self.partition.is_some(), PARTITION_APIS),
            ("group", self.group.is_some(), GROUP_APIS),
        ] {
            if is_set && !apis.contains(&api) {
                let names = Vec::from_iter(apis.iter().filter_map(|it| it.name())).join(", ");
                return Err(format!(
                    "requests for {api} cannot be selected by {field}; select by client_id, or \
                     use one of {names}"
                ));
            }
        }
        Ok(())
    }

    fn validate_error(&self, api: ApiKey, error: ErrorCode) -> Result<(), String> {
        let (field, is_set, scope) = match api {
            ApiKey::FETCH if SESSION_ERRORS.contains(&error) => {
                ("topic", self.topic.is_some(), "a whole fetch session")
            }
            ApiKey::OFFSET_FETCH => ("topic", self.topic.is_some(), "a whole group"),
            ApiKey::METADATA if error != ErrorCode::LEADER_NOT_AVAILABLE => {
                ("partition", self.partition.is_some(), "a whole topic")
            }
            ApiKey::FIND_COORDINATOR
                if error == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED =>
            {
                ("group", self.group.is_some(), "a transactional id")
            }
            _ => return Ok(()),
        };
        match is_set {
            true => Err(format!("{api} returns {error} for {scope}; omit {field}")),
            false => Ok(()),
        }
    }
}

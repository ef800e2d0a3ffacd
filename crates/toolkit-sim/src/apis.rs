//! Decodes the toolkit's requests, and responds as an Apache Kafka broker does.

mod configs;
mod dirs;
mod groups;
mod logs;
mod metadata;
mod quorum;

use std::time::Duration;

use klamm_controller::{
    Decision, ElectLeaders, Now, alter_partition_reassignments, list_partition_reassignments,
};
use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use klamm_protocol::messages::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use klamm_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use klamm_protocol::messages::{
    describe_cluster::DescribeClusterRequest, describe_configs::DescribeConfigsRequest,
    describe_groups::DescribeGroupsRequest, describe_log_dirs::DescribeLogDirsRequest,
    describe_quorum::DescribeQuorumRequest,
    describe_topic_partitions::DescribeTopicPartitionsRequest, fetch::FetchRequest,
    incremental_alter_configs::IncrementalAlterConfigsRequest, list_groups::ListGroupsRequest,
    list_offsets::ListOffsetsRequest, metadata::MetadataRequest, produce::ProduceRequest,
};
use klamm_protocol::{ApiKey, BrokerId, Bytes, Request, VersionRange, frame};

use crate::checker::Checker;
use crate::cluster::{Cluster, Node};
use crate::fault::{Boundary, Fault, Read, ReadScope};
use crate::scenario::Change;
use crate::sequences::Witness;
use crate::steps::{StepKind, Steps};

const ROUTES: [Route; 16] = [
    Route::of::<ApiVersionsRequest>(),
    Route::of::<MetadataRequest>(),
    Route::of::<DescribeClusterRequest>(),
    Route::of::<DescribeTopicPartitionsRequest>(),
    Route::of::<DescribeConfigsRequest>(),
    Route::of::<IncrementalAlterConfigsRequest>(),
    Route::of::<DescribeLogDirsRequest>(),
    Route::of::<AlterReplicaLogDirsRequest>(),
    Route::of::<ListOffsetsRequest>(),
    Route::of::<FetchRequest>(),
    Route::of::<DescribeQuorumRequest>(),
    Route::of::<ListGroupsRequest>(),
    Route::of::<DescribeGroupsRequest>(),
    Route::of::<ElectLeadersRequest>(),
    Route::of::<AlterPartitionReassignmentsRequest>(),
    Route::of::<ListPartitionReassignmentsRequest>(),
];

/// The context of one request.
pub(crate) struct Context<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) checker: &'a mut Checker,
    pub(crate) steps: &'a mut Steps,
    pub(crate) witness: Option<&'a Witness>,
    pub(crate) node: BrokerId,
    pub(crate) sent_at: Duration,
}

impl Context<'_> {
    /// Returns the response, or `None` while the node is paused, busy or without a controller.
    /// A killed process gets none either.
    pub(crate) fn respond(self, request: &Bytes) -> Option<Bytes> {
        let api = frame::peek_request(request).expect("the client sends valid headers");
        let route = ROUTES.iter().find(|route| route.key == api.key);
        let route = route.expect("the toolkit sends only requests that the model serves");
        let must_wait = self.node().is_unresponsive()
            || route.is_forwarded && !self.cluster.reaches_controller(self.node)
            || route.is_forwarded && !self.steps.survives_save(self.cluster)
            || api.key == ApiKey::ALTER_REPLICA_LOG_DIRS && !self.steps.survives_save(self.cluster)
            || api.key == ApiKey::METADATA && self.is_listing(request)
            || api.key == ApiKey::LIST_OFFSETS && self.is_looking_up(request)
            || api.key == ApiKey::DESCRIBE_LOG_DIRS
                && self.cluster.blocks_on_disk(self.node, self.sent_at);
        if matches!(
            api.key,
            ApiKey::LIST_OFFSETS | ApiKey::DESCRIBE_CONFIGS | ApiKey::DESCRIBE_LOG_DIRS
        ) {
            self.steps.note_read(self.cluster);
        }
        (!must_wait).then(|| (route.serve)(self, request))
    }

    fn is_listing(&self, request: &Bytes) -> bool {
        self.cluster.now < self.sent_at + self.cluster.spec.listing_time
            && frame::decode_request::<MetadataRequest>(request)
                .is_ok_and(|(_, body)| body.value.topics.is_none())
    }

    fn is_looking_up(&self, request: &Bytes) -> bool {
        let lookup_time = self.cluster.spec.lookup_time;
        if lookup_time.is_zero() {
            return false;
        }
        let Ok((_, body)) = frame::decode_request::<ListOffsetsRequest>(request) else {
            return false;
        };

        let partitions = body.value.topics.iter().flat_map(|topic| &topic.partitions);
        let lookups = partitions
            .filter(|partition| partition.timestamp >= 0)
            .count();
        self.cluster.now < self.sent_at + lookup_time * lookups as u32
    }

    /// Whether the node fails `read` for the whole broker.
    fn fails_all(&self, read: Read) -> bool {
        self.node().has(Fault::Unreadable(read, ReadScope::Broker))
    }

    /// Whether the node fails `read` for a topic, or for one of its partitions.
    fn fails(&self, read: Read, topic: &str, partition: Option<i32>) -> bool {
        let has = |scope| self.node().has(Fault::Unreadable(read, scope));
        let first_topic = self.cluster.spec.topics.first();
        let is_first_topic = first_topic.is_some_and(|first| first.name == topic);
        let is_in_scope =
            has(ReadScope::Topic) || has(ReadScope::Partition) && partition == Some(0);
        self.fails_all(read) || is_first_topic && is_in_scope
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[self.node]
    }
}

trait Handler: Request {
    const IS_FORWARDED: bool = false;

    fn handle(self, context: Context<'_>) -> Self::Response;
}

struct Route {
    key: ApiKey,
    versions: VersionRange,
    is_forwarded: bool,
    serve: fn(Context<'_>, &Bytes) -> Bytes,
}

impl Route {
    const fn of<R: Handler>() -> Self {
        Self {
            key: R::KEY,
            versions: R::STABLE,
            is_forwarded: R::IS_FORWARDED,
            serve: serve::<R>,
        }
    }
}

fn serve<R: Handler>(context: Context<'_>, request: &Bytes) -> Bytes {
    let (header, body) =
        frame::decode_request::<R>(request).expect("the client's request is valid");
    let (id, version) = (header.correlation_id, header.request_api_version);
    let response = frame::encode_response::<R>(id, version, &body.value.handle(context));
    response
        .expect("the model's response is valid")
        .into_bytes()
}

impl Handler for ApiVersionsRequest {
    fn handle(self, context: Context<'_>) -> ApiVersionsResponse {
        let served = ROUTES.iter().map(|route| (route.key, route.versions));
        // The toolkit infers Kafka's release from the version of Produce.
        let offered = served.chain([(ProduceRequest::KEY, ProduceRequest::STABLE)]);
        let vote = (ApiKey::VOTE, ApiKey::VOTE.stable_versions());
        let offered = offered.chain(context.node().is_voter.then_some(vote));
        let api_keys = offered.map(|(key, versions)| ApiVersion {
            api_key: key.0,
            min_version: versions.min,
            max_version: match (key, context.cluster.spec.is_old) {
                (ApiKey::PRODUCE, true) => 9,
                (ApiKey::DESCRIBE_GROUPS, true) => 5,
                (ApiKey::ALTER_PARTITION_REASSIGNMENTS | ApiKey::DESCRIBE_CLUSTER, true) => 0,
                _ => versions.max,
            },
            ..Default::default()
        });
        let release = SupportedFeatureKey {
            name: "metadata.version".into(),
            max_version: if context.node().memory.has_change {
                33
            } else {
                30
            },
            ..Default::default()
        };
        let is_upgrade = context.cluster.spec.change == Change::Release;
        ApiVersionsResponse {
            supported_features: Vec::from_iter(is_upgrade.then_some(release)),
            api_keys: api_keys.collect(),
            finalized_features: vec![FinalizedFeatureKey {
                name: "metadata.version".into(),
                ..Default::default()
            }],
            finalized_features_epoch: context.node().memory.metadata.offset,
            ..Default::default()
        }
    }
}

impl Handler for ElectLeadersRequest {
    const IS_FORWARDED: bool = true;

    fn handle(self, context: Context<'_>) -> Self::Response {
        let Context {
            cluster,
            checker,
            steps,
            witness,
            sent_at,
            ..
        } = context;
        let election = ElectLeaders {
            request: &self,
            version: Self::STABLE.max,
            authorized: true,
            arrived: Now(sent_at),
        };
        let decision = election.decide(&cluster.controller.view(), Now(cluster.now));
        cluster.trace("klamm sends ElectLeaders");
        for change in &decision.leader_changes {
            if witness.is_none() {
                checker.check_election(cluster, change, sent_at);
            }
            cluster.cross(Boundary::Election, change.to);
        }
        if let Some(change) = decision.leader_changes.first() {
            steps.take(cluster, StepKind::Election, Some(change.to));
        }
        commit(cluster, decision, witness, sent_at)
    }
}

impl Handler for AlterPartitionReassignmentsRequest {
    const IS_FORWARDED: bool = true;

    fn handle(self, context: Context<'_>) -> Self::Response {
        let Context {
            cluster,
            checker,
            steps,
            witness,
            sent_at,
            ..
        } = context;
        cluster.trace("klamm sends AlterPartitionReassignments");
        let decision = alter_partition_reassignments(&cluster.controller.view(), &self);
        if witness.is_none() {
            checker.check_reorder(cluster, &self, &decision.response, sent_at);
        }
        let partitions = self.topics.iter().flat_map(|it| &it.partitions);
        let preferred = partitions.filter_map(|it| Some(BrokerId(*it.replicas.as_ref()?.first()?)));
        for id in preferred.clone() {
            cluster.cross(Boundary::Reorder, id);
        }
        steps.take(cluster, StepKind::Reorder, preferred.min());
        commit(cluster, decision, witness, sent_at)
    }
}

impl Handler for ListPartitionReassignmentsRequest {
    const IS_FORWARDED: bool = true;

    fn handle(self, context: Context<'_>) -> Self::Response {
        list_partition_reassignments(&context.cluster.controller.view(), &self)
    }
}

/// Commits a request that changes leaders or replica lists.
fn commit<R>(
    cluster: &mut Cluster,
    decision: Decision<R>,
    witness: Option<&Witness>,
    sent_at: Duration,
) -> R {
    let response = cluster.commit(decision);
    if let Some(witness) = witness {
        witness.note_request(cluster, sent_at);
    }
    response
}

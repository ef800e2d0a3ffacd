//! Responds to the toolkit's requests as a broker of Apache Kafka 4.4.0 does. A request that the
//! mock does not model fails the measurement, because its response would have the wrong size.

mod configs;
mod controller;
mod logs;
mod metadata;

use klamm_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use klamm_protocol::messages::{
    alter_partition_reassignments::AlterPartitionReassignmentsRequest,
    describe_cluster::DescribeClusterRequest, describe_configs::DescribeConfigsRequest,
    describe_log_dirs::DescribeLogDirsRequest, describe_producers::DescribeProducersRequest,
    describe_quorum::DescribeQuorumRequest,
    describe_topic_partitions::DescribeTopicPartitionsRequest, elect_leaders::ElectLeadersRequest,
    fetch::FetchRequest, incremental_alter_configs::IncrementalAlterConfigsRequest,
    list_offsets::ListOffsetsRequest,
    list_partition_reassignments::ListPartitionReassignmentsRequest, metadata::MetadataRequest,
};
use klamm_protocol::{ApiKey, Bytes, ErrorCode, Listener, Request, frame};

use super::cluster::SharedCluster;
use super::traffic::Traffic;
use crate::Result;

/// The features, with their lowest and their finalized levels.
const FEATURES: [(&str, i16, i16); 7] = [
    ("eligible.leader.replicas.version", 0, 1),
    ("group.version", 0, 1),
    ("kraft.version", 0, 1),
    ("metadata.version", 7, 33),
    ("share.version", 0, 2),
    ("streams.version", 0, 1),
    ("transaction.version", 0, 2),
];

pub(super) trait Handler: Request {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> Result<Self::Response>;
}

/// Returns the response to a request frame, with its length prefix.
pub(super) fn respond(cluster: &SharedCluster, broker: i32, request: &Bytes) -> Result<Bytes> {
    let serve = match frame::peek_request(request)?.key {
        ApiKey::ALTER_PARTITION_REASSIGNMENTS => serve::<AlterPartitionReassignmentsRequest>,
        ApiKey::API_VERSIONS => serve::<ApiVersionsRequest>,
        ApiKey::DESCRIBE_CLUSTER => serve::<DescribeClusterRequest>,
        ApiKey::DESCRIBE_CONFIGS => serve::<DescribeConfigsRequest>,
        ApiKey::DESCRIBE_LOG_DIRS => serve::<DescribeLogDirsRequest>,
        ApiKey::DESCRIBE_PRODUCERS => serve::<DescribeProducersRequest>,
        ApiKey::DESCRIBE_QUORUM => serve::<DescribeQuorumRequest>,
        ApiKey::DESCRIBE_TOPIC_PARTITIONS => serve::<DescribeTopicPartitionsRequest>,
        ApiKey::ELECT_LEADERS => serve::<ElectLeadersRequest>,
        ApiKey::FETCH => serve::<FetchRequest>,
        ApiKey::INCREMENTAL_ALTER_CONFIGS => serve::<IncrementalAlterConfigsRequest>,
        ApiKey::LIST_OFFSETS => serve::<ListOffsetsRequest>,
        ApiKey::LIST_PARTITION_REASSIGNMENTS => serve::<ListPartitionReassignmentsRequest>,
        ApiKey::METADATA => serve::<MetadataRequest>,
        other => return Err(format!("{other} is not modelled").into()),
    };
    serve(cluster, broker, request)
}

/// Counts one full Metadata response, and one full DescribeLogDirs response from every broker.
pub(super) fn read_state(cluster: &SharedCluster) -> Result<Traffic> {
    fn size<R: Handler>(request: R, cluster: &SharedCluster, broker: i32) -> Result<usize> {
        let response = request.handle(cluster, broker)?;
        Ok(frame::encode_response::<R>(0, R::STABLE.max, &response)?.len())
    }
    let (mut traffic, brokers) = (Traffic::default(), cluster.read().spec.brokers);
    let request = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    traffic.add(ApiKey::METADATA, size(request, cluster, 1)?);
    for broker in 1..=brokers {
        let request = DescribeLogDirsRequest {
            topics: None,
            ..Default::default()
        };
        traffic.add(ApiKey::DESCRIBE_LOG_DIRS, size(request, cluster, broker)?);
    }
    Ok(traffic)
}

fn serve<R: Handler>(cluster: &SharedCluster, broker: i32, request: &Bytes) -> Result<Bytes> {
    let (header, body) = frame::decode_request::<R>(request)?;
    let (id, version) = (header.correlation_id, header.request_api_version);
    let response = body.value.handle(cluster, broker)?;
    Ok(frame::encode_response::<R>(id, version, &response)?.into_bytes())
}

fn error_code<T>(result: &std::result::Result<T, ErrorCode>) -> i16 {
    result.as_ref().err().map_or(0, |code| code.0)
}

/// Lists all of a broker's APIs, so that the response is about as large as a real one.
impl Handler for ApiVersionsRequest {
    fn handle(self, cluster: &SharedCluster, _: i32) -> Result<ApiVersionsResponse> {
        let api_keys = ApiKey::all()
            .filter(|key| key.listeners().contains(&Listener::Broker))
            .filter(|key| !key.stable_versions().is_empty())
            .map(|key| ApiVersion {
                api_key: key.0,
                min_version: key.stable_versions().min,
                max_version: key.stable_versions().max,
                ..Default::default()
            });
        let supported = FEATURES.map(|(name, min_version, max_version)| SupportedFeatureKey {
            name: name.into(),
            min_version,
            max_version,
            ..Default::default()
        });
        let finalized = FEATURES.map(|(name, _, level)| FinalizedFeatureKey {
            name: name.into(),
            min_version_level: level,
            max_version_level: level,
            ..Default::default()
        });
        Ok(ApiVersionsResponse {
            api_keys: api_keys.collect(),
            supported_features: supported.into(),
            finalized_features: finalized.into(),
            finalized_features_epoch: cluster.read().metadata_fetch().end_offset - 1,
            ..Default::default()
        })
    }
}

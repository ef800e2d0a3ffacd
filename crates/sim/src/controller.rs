//! Configures the production controller runtime for a simulation run, and routes simulated requests
//! to their handlers.

use std::time::Duration;

use fastrand::Rng;
use klamm_controller::runtime::testing::{Fault, registration};
use klamm_controller::runtime::{Active, Config, ConnectionId, Pending, WriteError};
use klamm_controller::{
    AlterPartition, CreatePartitions, CreateTopics, Decision, DeleteTopics, ElectLeaders,
    IncrementalAlterConfigs, MutationQuota, View, alter_partition_reassignments,
    assign_replicas_to_dirs, list_partition_reassignments,
};
use klamm_metadata::{Image, MetadataVersion, Record};
use klamm_protocol::data::metadata::{ConfigRecord, FeatureLevelRecord};
use klamm_protocol::messages::broker_registration::BrokerRegistrationResponse;
use klamm_protocol::messages::unregister_broker::UnregisterBrokerResponse;
use klamm_protocol::{BrokerId, ErrorCode, Uuid};

use crate::checker::place;
use crate::plan::{BrokerPlan, Flaw};
use crate::requests::{Request, Response};

pub(crate) const CLUSTER_ID: &str = "simulated";

pub(crate) fn config(plan: &BrokerPlan, seed: u64, id: BrokerId, incarnation: u64) -> Config {
    let mut config = Config::new(CLUSTER_ID.into(), registration(id, incarnation));
    config.session_timeout = plan.session;
    config.probes = plan.grace.is_some();
    config.connection_loss_grace = plan.grace.filter(|grace| *grace != BrokerPlan::PROBES_ONLY);
    config.silence_timeout = Some(plan.session / 2);
    config.rebalance_interval = plan.rebalance_every;
    config.unclean_election_interval = Some(plan.unclean_every);
    config.token_expiry_interval = Some(Duration::from_secs(3));
    // Long enough for the recovery check to see the whole log committed on every node.
    config.max_idle_interval = Some(Duration::from_millis(1_700));
    if seed.is_multiple_of(3) {
        // Forces transactions, the bootstrap transaction included, across several batches.
        config.atomic_batch_bytes = 200;
    }
    config.fault = plan.flaw.and_then(runtime_fault);
    config
}

pub(crate) fn bootstrap_records(plan: &BrokerPlan) -> Vec<Record> {
    let level = |name: &str, feature_level| {
        Record::from(FeatureLevelRecord {
            name: name.into(),
            feature_level,
            ..Default::default()
        })
    };
    let config = |name: &str, value: String| {
        Record::from(ConfigRecord {
            resource_type: 4,
            name: name.into(),
            value: Some(value.as_str().into()),
            ..Default::default()
        })
    };
    let mut records = vec![level(MetadataVersion::FEATURE, plan.metadata_level)];
    if plan.elr {
        records.push(level("eligible.leader.replicas.version", 1));
    }
    records.push(config("min.insync.replicas", plan.min_isr.to_string()));
    let unclean = plan.unclean.to_string();
    records.push(config("unclean.leader.election.enable", unclean));
    records
}

/// Whether a request waits in the server's decision queue.
pub(crate) fn is_queued(request: &Request) -> bool {
    !matches!(
        request,
        Request::Register(_) | Request::Heartbeat(_) | Request::Unregister(_)
    )
}

/// Handles a request from a fully authorized client. `copy` is the earlier state from which a slow
/// decision is computed.
pub(crate) fn handle<T>(
    active: &mut Active<'_, T>,
    copy: Option<View<'_>>,
    request: &Request,
    connection: Option<ConnectionId>,
    rng: &mut Rng,
) -> Result<Pending<Response>, WriteError> {
    let (view, now) = (copy.unwrap_or(active.view()?), active.now());
    let allow = &|_: &str| true;
    match request {
        Request::Register(request) => {
            let pending = active.register_broker(request, 4, connection, None)?;
            let mut response = BrokerRegistrationResponse::default();
            match &pending.response {
                Ok(epoch) => response.broker_epoch = epoch.0,
                Err(error) => response.error_code = ErrorCode::from(error).0,
            }
            Ok(pending.map(|_| response.into()))
        }
        Request::Heartbeat(request) => {
            Ok(active.heartbeat(request, connection, None)?.map(Into::into))
        }
        Request::Unregister(request) => {
            let pending = active.unregister_broker(BrokerId(request.broker_id), None)?;
            let response = UnregisterBrokerResponse {
                error_code: pending.response.err().unwrap_or(ErrorCode::NONE).0,
                ..Default::default()
            };
            Ok(pending.map(|_| response.into()))
        }
        Request::AlterPartition(request) => {
            let version = 3;
            write(AlterPartition { request, version }.decide(&view), active)
        }
        Request::AssignDirs(request) => write(assign_replicas_to_dirs(&view, request), active),
        Request::CreateTopics(request) => {
            let handler = CreateTopics {
                request,
                may_create: allow,
                may_describe_configs: allow,
            };
            let mut ids = rng.fork();
            let id = || Uuid::from_bytes((ids.u128(..) | 1 << 100).to_be_bytes());
            write(
                handler.decide(&view, &mut MutationQuota::default(), id, |_, n| {
                    rng.usize(..n)
                }),
                active,
            )
        }
        Request::CreatePartitions(request) => {
            let handler = CreatePartitions {
                request,
                may_alter: allow,
            };
            write(
                handler.decide(&view, &mut MutationQuota::default(), |_, n| rng.usize(..n)),
                active,
            )
        }
        Request::DeleteTopics(request) => {
            let handler = DeleteTopics {
                request,
                may_describe: allow,
                may_delete: allow,
            };
            write(handler.decide(&view, &mut MutationQuota::default()), active)
        }
        Request::Elect(request) => {
            let handler = ElectLeaders {
                request,
                version: 2,
                authorized: true,
                arrived: now,
            };
            write(handler.decide(&view, now), active)
        }
        Request::Configs(request) => {
            let handler = IncrementalAlterConfigs {
                request,
                forwarded: true,
                may_alter: &|_, _| true,
                may_act: true,
            };
            write(handler.decide(&view), active)
        }
        Request::Reassign(request) => write(alter_partition_reassignments(&view, request), active),
        Request::List(request) => {
            Ok(active.read(list_partition_reassignments(&view, request).into()))
        }
    }
}

fn write<T>(
    decision: Decision<impl Into<Response>>,
    active: &mut Active<'_, T>,
) -> Result<Pending<Response>, WriteError> {
    Ok(active.write(decision, None)?.map(Into::into))
}

fn runtime_fault(flaw: Flaw) -> Option<Fault> {
    Some(match flaw {
        Flaw::AnswersEarly => Fault::RespondBeforeCommit,
        Flaw::KeepsDecisions => Fault::KeepUncommitted,
        Flaw::ForgetsFence => Fault::RewriteRecords(|_, records| keep_only_fencing(records, 1)),
        Flaw::LeavesLeaderless => {
            Fault::RewriteRecords(|_, records| keep_only_fencing(records, -1))
        }
        Flaw::ElectsOutOfSync => {
            Fault::RewriteRecords(|image, records| elect_out_of_sync(image, records))
        }
        _ => return None,
    })
}

/// Injects a bug that fences or unfences a broker without updating its partitions. The partition
/// changes are dropped from `records`. Pass 1 as `fenced` to affect fencing, or -1 to affect
/// unfencing.
fn keep_only_fencing(records: &mut Vec<Record>, fenced: i8) {
    let is_fencing = |record: &Record| match record {
        Record::BrokerRegistrationChange(change) => change.fenced == fenced,
        _ => false,
    };
    if records.iter().any(is_fencing) {
        records.retain(is_fencing);
    }
}

/// Injects a bug: elects an out-of-sync replica wherever a partition would go offline.
fn elect_out_of_sync(image: &Image, records: &mut [Record]) {
    for record in records {
        if let Record::PartitionChange(change) = record
            && change.leader == -1
            && let Some(partition) = image
                .topics()
                .partition(place(change.topic_id, change.partition_id))
            && let Some(replica) = partition
                .replicas()
                .iter()
                .find(|id| image.cluster().is_active(**id) && !partition.isr().contains(id))
        {
            change.leader = replica.0;
            change.isr = Some([replica.0][..].into());
            change.last_known_elr = None;
        }
    }
}

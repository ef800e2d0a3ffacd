//! The `Metric` type, which defines one metric, and the list of the controller's metrics.

use klamm_controller::runtime::BrokerHealth;
use klamm_raft::METADATA_TOPIC;

use super::text::{Descriptor, Kind, Samples};
use super::{BrokerMetrics, BrokerState, Scrape};

/// A metric's descriptor and the function that writes its samples from a snapshot `S`.
#[derive(Debug)]
pub(super) struct Metric<S> {
    pub(super) descriptor: Descriptor,
    pub(super) write: fn(&S, &mut Samples<'_>),
}

/// The controller's metrics, in output order.
pub(super) const METRICS: &[Metric<Scrape>] = &[
    gauge(
        "kafka_controller_kafkacontroller_activecontrollercount",
        "1 if this node is the active controller, otherwise 0.",
        |scrape, out| out.value(i32::from(scrape.controller.is_active)),
    ),
    gauge(
        "kafka_controller_kafkacontroller_activebrokercount",
        "Brokers that are registered and not fenced.",
        |scrape, out| {
            out.value(brokers(scrape, |broker| {
                broker.state != BrokerState::Fenced
            }))
        },
    ),
    gauge(
        "kafka_controller_kafkacontroller_fencedbrokercount",
        "Brokers that are registered and fenced.",
        |scrape, out| {
            out.value(brokers(scrape, |broker| {
                broker.state == BrokerState::Fenced
            }))
        },
    ),
    gauge(
        "kafka_controller_kafkacontroller_controlledshutdownbrokercount",
        "Brokers that have started or completed a controlled shutdown.",
        |scrape, out| out.value(brokers(scrape, |broker| broker.in_controlled_shutdown)),
    ),
    labelled(
        "kafka_controller_kafkacontroller_brokerregistrationstate",
        Kind::Gauge,
        "broker",
        "10 fenced, 20 in controlled shutdown, 30 active.",
        |scrape, out| {
            for broker in &scrape.controller.brokers {
                out.labelled(broker.id.0, broker.state as i32);
            }
        },
    ),
    labelled(
        "kafka_controller_kafkacontroller_timesincelastheartbeatreceivedms",
        Kind::Gauge,
        "broker",
        "Time since the broker's last heartbeat. Reported by the active controller only.",
        |scrape, out| {
            for broker in &scrape.controller.brokers {
                if let Some(elapsed) = broker.heartbeat_age_ms {
                    out.labelled(broker.id.0, elapsed);
                }
            }
        },
    ),
    gauge(
        "kafka_controller_kafkacontroller_globaltopiccount",
        "Number of topics.",
        |scrape, out| out.value(scrape.controller.topics),
    ),
    gauge(
        "kafka_controller_kafkacontroller_globalpartitioncount",
        "Number of partitions in all topics.",
        |scrape, out| out.value(scrape.controller.partitions),
    ),
    gauge(
        "kafka_controller_kafkacontroller_offlinepartitionscount",
        "Partitions without a leader.",
        |scrape, out| out.value(scrape.controller.leaderless),
    ),
    gauge(
        "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
        "Partitions that are offline or not led by their preferred replica.",
        |scrape, out| out.value(scrape.controller.off_preferred),
    ),
    gauge(
        "kafka_controller_kafkacontroller_metadataerrorcount",
        "Metadata records that failed to apply, and snapshot or retention errors, since startup.",
        |scrape, out| out.value(scrape.controller.metadata_errors),
    ),
    gauge(
        "kafka_controller_kafkacontroller_ignoredstaticvoters",
        "1 if controller.quorum.voters is ignored because the log defines the voters, otherwise 0.",
        |scrape, out| out.value(i32::from(scrape.controller.ignores_static_voters)),
    ),
    gauge(
        "kafka_controller_kafkacontroller_lastappliedrecordoffset",
        "The offset of the last applied record, committed or not.",
        |scrape, out| out.value(scrape.controller.applied_end - 1),
    ),
    gauge(
        "kafka_controller_kafkacontroller_lastcommittedrecordoffset",
        "The offset of the last committed record.",
        |scrape, out| out.value(scrape.controller.high_watermark.unwrap_or(0) - 1),
    ),
    gauge(
        "kafka_controller_kafkacontroller_lastappliedrecordtimestamp",
        "When the last applied record was appended, in milliseconds since 1970, or 0.",
        |scrape, out| out.value(scrape.controller.last_applied_ms),
    ),
    gauge(
        "kafka_controller_kafkacontroller_lastappliedrecordlagms",
        "Time since the last applied record was appended, or since startup before the first.",
        |scrape, out| out.value(scrape.controller.last_applied_lag_ms),
    ),
    gauge(
        "kafka_controller_kafkacontroller_timedoutbrokerheartbeatcount",
        "Broker heartbeats that waited in the queue for over half of broker.heartbeat.interval.ms.",
        |scrape, out| out.value(scrape.controller.late_heartbeats),
    ),
    gauge(
        "kafka_controller_kafkacontroller_newactivecontrollerscount",
        "Controller activations seen by this node.",
        |scrape, out| out.value(scrape.controller.new_active_controllers),
    ),
    gauge(
        "kafka_controller_kafkacontroller_eventqueueoperationsstartedcount",
        "Events the controller has started to process, including HTTP health checks and scrapes.",
        |scrape, out| out.value(scrape.controller.queue_time.count),
    ),
    labelled(
        "kafka_controller_controllereventmanager_eventqueuetimems",
        Kind::Summary,
        "quantile",
        "Time that events waited in the controller's queue, over the last 2.5 to 5 minutes.",
        |scrape, out| out.summary(&scrape.controller.queue_time),
    ),
    labelled(
        "kafka_controller_controllereventmanager_eventqueueprocessingtimems",
        Kind::Summary,
        "quantile",
        "Time spent processing an event, over the last 2.5 to 5 minutes.",
        |scrape, out| out.summary(&scrape.controller.processing_time),
    ),
    gauge(
        "kafka_controller_controllereventmanager_avgidleratio",
        "The fraction of the last 2.5 to 5 minutes in which the controller was idle.",
        |scrape, out| out.value(scrape.controller.idle_ratio),
    ),
    counter(
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "Unclean leader elections performed by this node. They may have lost records.",
        |scrape, out| out.value(scrape.controller.unclean_elections),
    ),
    counter(
        "kafka_controller_controllerstats_electionfromeligibleleaderreplicas_total",
        "Leaders that this node elected from the eligible leader replicas (ELR).",
        |scrape, out| out.value(scrape.controller.eligible_elections),
    ),
    gauge(
        "kafka_server_metadataloader_currentmetadataversion",
        "The level of metadata.version, or 0 if it is not set yet.",
        |scrape, out| out.value(scrape.controller.metadata_version),
    ),
    gauge(
        "kafka_server_metadataloader_currentcontrollerid",
        "The ID of the active controller, or -1 if unknown.",
        |scrape, out| out.value(scrape.controller.leader.map_or(-1, |id| id.0)),
    ),
    labelled(
        "kafka_server_metadataloader_finalizedlevel",
        Kind::Gauge,
        "featureName",
        "The finalized level of each feature.",
        |scrape, out| {
            for (name, level) in &scrape.controller.features {
                out.labelled(feature_name(name), level);
            }
        },
    ),
    gauge(
        "kafka_server_snapshotemitter_latestsnapshotgeneratedbytes",
        "The size of the latest snapshot written since startup, or 0 if there is none.",
        |scrape, out| out.value(scrape.controller.snapshot_bytes),
    ),
    gauge(
        "kafka_server_snapshotemitter_latestsnapshotgeneratedagems",
        "Time since the latest snapshot was written, or since startup if there is none.",
        |scrape, out| out.value(scrape.controller.snapshot_age_ms),
    ),
    labelled(
        "kafka_server_raftmetrics_current_state",
        Kind::Gauge,
        "current_state",
        "1 for this node's current Raft state: leader, follower, observer, candidate, \
         prospective, prospective-voted, unattached or unattached-voted.",
        |scrape, out| out.labelled(scrape.controller.quorum_state, 1),
    ),
    gauge(
        "kafka_server_raftmetrics_current_leader",
        "The ID of the quorum leader, or -1 if unknown.",
        |scrape, out| out.value(scrape.controller.leader.map_or(-1, |id| id.0)),
    ),
    gauge(
        "kafka_server_raftmetrics_current_epoch",
        "The epoch of the quorum.",
        |scrape, out| out.value(scrape.controller.epoch),
    ),
    gauge(
        "kafka_server_raftmetrics_high_watermark",
        "The high watermark of the metadata log, or -1 if unknown.",
        |scrape, out| out.value(scrape.controller.high_watermark.unwrap_or(-1)),
    ),
    gauge(
        "kafka_server_raftmetrics_log_end_offset",
        "The end offset of the metadata log.",
        |scrape, out| out.value(scrape.controller.log_end),
    ),
    gauge(
        "kafka_server_raftmetrics_log_end_epoch",
        "The epoch of the last record in the metadata log.",
        |scrape, out| out.value(scrape.controller.log_end_epoch),
    ),
    gauge(
        "kafka_server_raftmetrics_number_of_voters",
        "Voters of the quorum.",
        |scrape, out| out.value(scrape.controller.voters),
    ),
    gauge(
        "kafka_server_raftmetrics_number_of_observers",
        "Brokers and other observers fetching the metadata log. Known to the leader only.",
        |scrape, out| out.value(scrape.controller.observers),
    ),
    gauge(
        "kafka_server_raftmetrics_commit_latency_avg",
        "Mean commit latency in milliseconds, over the last 2.5 to 5 minutes.",
        |scrape, out| out.value(scrape.controller.commit_latency.mean_ms),
    ),
    gauge(
        "kafka_server_raftmetrics_commit_latency_max",
        "Maximum commit latency in milliseconds, over the last 2.5 to 5 minutes.",
        |scrape, out| out.value(scrape.controller.commit_latency.max_ms),
    ),
    gauge(
        "kafka_server_raftmetrics_election_latency_avg",
        "Mean milliseconds from this node's candidacy to a new leader; NaN without a recent one.",
        |scrape, out| out.value(scrape.controller.election_latency.mean_ms),
    ),
    gauge(
        "kafka_server_raftmetrics_election_latency_max",
        "Maximum election latency in milliseconds, over the last 2.5 to 5 minutes.",
        |scrape, out| out.value(scrape.controller.election_latency.max_ms),
    ),
    labelled(
        "kafka_log_log_size",
        Kind::Gauge,
        "topic,partition",
        "The size of the metadata log's segments in bytes, as of its last flush.",
        |scrape, out| out.with_labels(&[&METADATA_TOPIC, &0], scrape.controller.log_bytes),
    ),
    labelled(
        "kafka_log_logflushstats_logflushrateandtimems",
        Kind::Summary,
        "quantile",
        "Time spent flushing the metadata log, over the last 2.5 to 5 minutes.",
        |scrape, out| out.summary(&scrape.controller.flush_time),
    ),
    labelled(
        "kafka_network_requestmetrics_requests_total",
        Kind::Counter,
        "request,version",
        "Requests that the controller has completed, directly or in an Envelope.",
        |scrape, out| {
            for api in &scrape.requests {
                for (version, count) in &api.by_version {
                    out.with_labels(&[&api.name, version], count);
                }
            }
        },
    ),
    labelled(
        "kafka_network_requestmetrics_errors_total",
        Kind::Counter,
        "request,error",
        "Error codes in the controller's responses, including NONE and those of each partition.",
        |scrape, out| {
            for api in &scrape.requests {
                for (error, count) in &api.errors {
                    if let Some(error) = error.name() {
                        out.with_labels(&[&api.name, &error], count);
                    }
                }
            }
        },
    ),
    labelled(
        "kafka_network_requestmetrics_totaltimems",
        Kind::Summary,
        "request,quantile",
        "Time from a request's dispatch until its response is ready, including the commit.",
        |scrape, out| {
            for api in &scrape.requests {
                out.summary_with_labels(&[&api.name], &api.total_time);
            }
        },
    ),
    labelled(
        "klamm_quorum_voter_lag",
        Kind::Gauge,
        "voter",
        "Metadata records that the voter has not acknowledged. Reported by the leader only.",
        |scrape, out| {
            for voter in &scrape.controller.voter_progress {
                out.labelled(voter.id.0, voter.lag);
            }
        },
    ),
    labelled(
        "klamm_quorum_voter_caught_up",
        Kind::Gauge,
        "voter",
        "1 if the voter was caught up within the fetch timeout. Reported by the leader only.",
        |scrape, out| {
            for voter in &scrape.controller.voter_progress {
                out.labelled(voter.id.0, i32::from(voter.is_caught_up));
            }
        },
    ),
    labelled(
        "klamm_leader_changes_total",
        Kind::Counter,
        "why",
        "Leader changes made by this node, by the reason given in the log.",
        |scrape, out| {
            for (why, count) in &scrape.controller.leader_changes {
                out.labelled(why, count);
            }
        },
    ),
    labelled(
        "klamm_inaccessible_broker",
        Kind::Gauge,
        "broker",
        "1 if the controller fails to read the broker's replicas. Active controller only.",
        |scrape, out| health(scrape, out, |it| it.is_inaccessible),
    ),
    labelled(
        "klamm_slow_broker",
        Kind::Gauge,
        "broker",
        "1 if the broker lags behind other followers or does not respond. Active controller only.",
        |scrape, out| health(scrape, out, |it| it.is_slow),
    ),
    labelled(
        "klamm_hung_broker",
        Kind::Gauge,
        "broker",
        "1 if the broker is hung, whether or not it is fenced. Active controller only.",
        |scrape, out| health(scrape, out, |it| it.is_hung),
    ),
    counter(
        "klamm_hung_broker_fencings_total",
        "Hung brokers that this node fenced.",
        |scrape, out| out.value(scrape.controller.hung_fencings),
    ),
    gauge(
        "klamm_pending_unclean_elections",
        "Offline partitions whose unclean election waits for a comparison of logs.",
        |scrape, out| out.value(scrape.controller.pending_unclean_elections),
    ),
    gauge(
        "klamm_reassigning_partitions",
        "Partitions that are being reassigned.",
        |scrape, out| out.value(scrape.controller.reassigning),
    ),
    gauge(
        "klamm_queued_work",
        "Events waiting in the controller's two queues, which hold at most 1,000 each.",
        |scrape, out| out.value(scrape.queued),
    ),
    gauge(
        "klamm_waiting_answers",
        "Responses waiting for a commit.",
        |scrape, out| out.value(scrape.controller.pending_responses),
    ),
];

pub(super) const fn gauge<S>(
    name: &'static str,
    help: &'static str,
    write: fn(&S, &mut Samples<'_>),
) -> Metric<S> {
    labelled(name, Kind::Gauge, "", help, write)
}

pub(super) const fn counter<S>(
    name: &'static str,
    help: &'static str,
    write: fn(&S, &mut Samples<'_>),
) -> Metric<S> {
    labelled(name, Kind::Counter, "", help, write)
}

pub(super) const fn labelled<S>(
    name: &'static str,
    kind: Kind,
    label: &'static str,
    help: &'static str,
    write: fn(&S, &mut Samples<'_>),
) -> Metric<S> {
    let descriptor = Descriptor {
        name,
        kind,
        label,
        help,
    };
    Metric { descriptor, write }
}

/// Writes a finding of replica probes for each broker.
fn health(scrape: &Scrape, out: &mut Samples<'_>, finding: fn(BrokerHealth) -> bool) {
    for broker in &scrape.controller.brokers {
        if let Some(is_true) = broker.health.map(finding) {
            out.labelled(broker.id.0, i32::from(is_true));
        }
    }
}

fn brokers(scrape: &Scrape, predicate: fn(&BrokerMetrics) -> bool) -> usize {
    let brokers = scrape.controller.brokers.iter();
    brokers.filter(|broker| predicate(broker)).count()
}

/// Converts a feature name to Apache Kafka's label: `metadata.version` becomes `metadataVersion`.
fn feature_name(name: &str) -> String {
    let mut words = name.split('.');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.push_str(letters.as_str());
    }
    joined
}

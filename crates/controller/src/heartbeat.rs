//! The BrokerHeartbeat handler.
//!
//! These cases differ from Apache Kafka:
//!
//! - If a heartbeat reports a failed directory and requests a state change, the directory is
//!   handled first, and the state change with the next heartbeat. Kafka applies both independently.
//! - A controlled shutdown continues if the broker withdraws its request, or registers again. Kafka
//!   cancels it.
//! - A fenced broker that requests shutdown causes no record. Kafka fences it again, which also
//!   runs pending unclean elections.
//! - A broker whose last directory fails leaves its ISRs, and its registration keeps the directory.
//!   Kafka also writes a record that changes nothing.
//! - When a broker's registration changes, its last heartbeat still counts for brokers that are
//!   waiting to shut down. In Kafka they wait for its next one.

use std::collections::BTreeSet;

use klamm_metadata::{Broker, Place};
use klamm_protocol::data::metadata::BrokerRegistrationChangeRecord;
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::{BrokerId, ErrorCode, Offset, Uuid};

use crate::failover::unfence;
use crate::{Decision, Reason, Sessions, View, fence};

#[cfg(test)]
mod tests;

/// The result of a heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct HeartbeatReply {
    /// The response.
    pub response: BrokerHeartbeatResponse,
    /// Whether the broker is in controlled shutdown. If so, the caller must append the heartbeat's
    /// records and, once the broker leads nothing, pass the last one's offset to
    /// [`Sessions::handed_over`]. The broker may stop once all active brokers have reached it.
    pub handing_over: bool,
}

/// A broker's state after a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Fenced,
    Unfenced,
    ControlledShutdown,
    Stopped,
}

/// Handles a broker heartbeat (KIP-631). If the broker epoch is valid, the caller must call
/// [`Sessions::heard`] first.
pub fn heartbeat(
    view: &View<'_>,
    sessions: &Sessions,
    request: &BrokerHeartbeatRequest,
) -> Decision<HeartbeatReply> {
    heartbeat_retaining(view, sessions, request, &BTreeSet::new())
}

/// Like [`heartbeat`], but a controlled shutdown leaves the `retained` partitions unchanged.
pub(crate) fn heartbeat_retaining(
    view: &View<'_>,
    sessions: &Sessions,
    request: &BrokerHeartbeatRequest,
    retained: &BTreeSet<Place>,
) -> Decision<HeartbeatReply> {
    let broker = view.image().cluster().broker(BrokerId(request.broker_id));
    let Some(broker) = broker.filter(|broker| broker.epoch.0 == request.broker_epoch) else {
        return Decision::answer(reply(BrokerHeartbeatResponse {
            error_code: ErrorCode::STALE_BROKER_EPOCH.0,
            ..Default::default()
        }));
    };
    let mut decision = Decision::answer(reply(BrokerHeartbeatResponse {
        is_caught_up: sessions.is_caught_up(broker, Offset(request.current_metadata_offset)),
        ..Default::default()
    }));
    leave_failed_dirs(view, broker, request, &mut decision);
    // After a directory failure, defer any state change to the next heartbeat, because the image
    // does not reflect the failure yet.
    let next = match decision.records.is_empty() {
        true => next(view, sessions, broker, request),
        false => current(broker),
    };
    let said = &mut decision.response;
    said.response.is_fenced = matches!(next, Next::Fenced | Next::Stopped);
    said.response.should_shut_down = next == Next::Stopped;
    said.handing_over = next == Next::ControlledShutdown;
    match next {
        Next::Unfenced if broker.fenced => unfence(view, broker, &mut decision),
        Next::Fenced => decision.absorb(fence(view, broker, Reason::FenceRequested)),
        Next::Stopped => decision.absorb(fence(view, broker, Reason::Stopped)),
        Next::ControlledShutdown => {
            // A previous controller may have written only part of the shutdown's records. Move the
            // remaining leaderships, but only by clean elections.
            let again = view.with_departing(broker.id);
            let view = match broker.in_controlled_shutdown {
                true => &again,
                false => {
                    decision.records.push(in_controlled_shutdown(broker).into());
                    view
                }
            };
            decision.shut_down(view, broker.id, retained);
        }
        Next::Unfenced => {}
    }
    decision
        .records
        .extend(cordoned(view, broker, request).map(Into::into));
    decision
}

fn reply(response: BrokerHeartbeatResponse) -> HeartbeatReply {
    HeartbeatReply {
        response,
        handing_over: false,
    }
}

fn current(broker: &Broker) -> Next {
    match broker {
        _ if broker.fenced => Next::Fenced,
        _ if broker.in_controlled_shutdown => Next::ControlledShutdown,
        _ => Next::Unfenced,
    }
}

fn next(
    view: &View<'_>,
    sessions: &Sessions,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
) -> Next {
    let leads = || view.image().topics().led_by(broker.id).next().is_some();
    let is_caught_up = || sessions.is_caught_up(broker, Offset(request.current_metadata_offset));
    match current(broker) {
        Next::Fenced if request.want_shut_down => Next::Stopped,
        // The broker has replayed its own registration, so it knows its leaderships.
        Next::Fenced if !request.want_fence && is_caught_up() => Next::Unfenced,
        Next::Unfenced if request.want_fence && request.want_shut_down => Next::Stopped,
        Next::Unfenced if request.want_fence => Next::Fenced,
        Next::Unfenced if request.want_shut_down && leads() => Next::ControlledShutdown,
        Next::Unfenced if request.want_shut_down => Next::Stopped,
        Next::ControlledShutdown
            if !leads() && sessions.may_stop(broker, view.image().cluster()) =>
        {
            Next::Stopped
        }
        unchanged => unchanged,
    }
}

fn in_controlled_shutdown(broker: &Broker) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        in_controlled_shutdown: 1,
        ..of(broker)
    }
}

/// Handles the newly failed log directories that a heartbeat reports: removes their replicas from
/// the ISRs, and removes the directories from the broker's registration.
///
/// If every directory has failed, the registration is left unchanged, because an empty directory
/// list would mean "directories unknown". Such a broker shuts itself down.
fn leave_failed_dirs(
    view: &View<'_>,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
    decision: &mut Decision<HeartbeatReply>,
) {
    if !view.metadata_version().allows_directory_assignment() {
        return;
    }
    let is_failed = |id: &Uuid| request.offline_log_dirs.contains(id);
    let known = broker.log_dirs.iter().copied();
    let (failed, online): (Vec<Uuid>, Vec<Uuid>) = known.partition(is_failed);
    if failed.is_empty() {
        return;
    }
    decision.leave_directories(view, broker.id, |id| failed.contains(&id));
    if !online.is_empty() {
        let change = BrokerRegistrationChangeRecord {
            log_dirs: online,
            ..of(broker)
        };
        decision.records.push(change.into());
    }
}

/// The record that updates a broker's cordoned log directories (those closed to new replicas), if
/// they changed.
fn cordoned(
    view: &View<'_>,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
) -> Option<BrokerRegistrationChangeRecord> {
    let named = request.cordoned_log_dirs.as_ref()?;
    let is_known = broker.cordoned_log_dirs.as_ref().is_some_and(|known| {
        known.len() == named.len() && named.iter().all(|id| known.contains(id))
    });
    let is_new = view.metadata_version().allows_cordoned_log_dirs() && !is_known;
    is_new.then(|| BrokerRegistrationChangeRecord {
        cordoned_log_dirs: Some(named.clone()),
        ..of(broker)
    })
}

fn of(broker: &Broker) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch.0,
        ..Default::default()
    }
}

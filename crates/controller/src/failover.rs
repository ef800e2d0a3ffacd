//! Partition changes when a broker is fenced, unfenced or unregistered, or loses a directory.
//!
//! Apache Kafka's controller resigns in two cases that need no special handling here: a directory
//! fails that held a deleted partition with an empty ISR, or `min.insync.replicas` changes while a
//! partition has an ELR, and its topic and broker are then removed.

use std::collections::BTreeSet;

use klamm_metadata::{Broker, Partition, Place, Replicas};
use klamm_protocol::data::metadata::{BrokerRegistrationChangeRecord, UnregisterBrokerRecord};
use klamm_protocol::{BrokerId, ErrorCode};

use crate::{Decision, ElectionKind, Reason, View, WantedChange};

#[cfg(test)]
mod tests;

/// The broker state change that triggers elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// No broker changes state; the elections of leaderless partitions are only retried.
    Nothing,
    /// The broker becomes electable.
    Unfenced(BrokerId),
    /// The broker leaves the ISR and cannot be elected, but keeps its data.
    Removed(BrokerId),
    /// The broker shut down uncleanly and may have lost data. It leaves both the ISR and the ELR,
    /// and cannot be elected.
    UncleanShutdown(BrokerId),
}

/// Fences a broker, moving its leaderships and removing it from ISRs. Does nothing if it is already
/// fenced.
///
/// With [`Reason::ConnectionLost`] or [`Reason::BrokerHung`] the broker may still be alive, so only
/// clean elections run. The deferred unclean elections run once the broker's session expires.
pub fn fence(view: &View<'_>, broker: &Broker, why: Reason) -> Decision<()> {
    let mut decision = Decision::answer(());
    if !broker.fenced {
        decision.leave(view, broker.id, why);
        decision.records.push(fencing(broker, true));
    }
    decision
}

/// Unfences a broker and retries the elections of leaderless partitions.
pub(crate) fn unfence<R>(view: &View<'_>, broker: &Broker, decision: &mut Decision<R>) {
    decision.records.push(fencing(broker, false));
    if view.retries_elections() {
        let places = view.image().topics().leaderless();
        let view = view.with_unfencing(broker.id);
        decision.move_leaders(&view, Event::Unfenced(broker.id), Reason::Unfenced, places);
    }
}

/// Retries the elections of all leaderless partitions.
#[cfg(test)]
pub(crate) fn elect_leaderless(view: &View<'_>, why: Reason) -> Decision<()> {
    retry_elections(view, why, view.image().topics().leaderless())
}

/// Elects leaders for these leaderless partitions, subject to each topic's unclean election setting.
pub(crate) fn retry_elections<'a>(
    view: &View<'_>,
    why: Reason,
    places: impl Iterator<Item = (Place, &'a Partition)>,
) -> Decision<()> {
    let mut decision = Decision::answer(());
    decision.move_leaders(view, Event::Nothing, why, places);
    decision
}

/// Unregisters a broker and removes it from all ISRs. Its id may then register again as a new
/// broker. Unregistering does not remove the broker from ELRs. That happens only if it later
/// registers without proof of a clean shutdown.
pub fn unregister(view: &View<'_>, id: BrokerId) -> Result<Decision<()>, ErrorCode> {
    let broker = view.image().cluster().broker(id);
    let broker = broker.ok_or(ErrorCode::BROKER_ID_NOT_REGISTERED)?;
    let mut decision = Decision::answer(());
    decision.leave(view, id, Reason::Unregistered);
    let eligible = view.image().topics().with_in_elr(id);
    decision.move_leaders(view, Event::Removed(id), Reason::Unregistered, eligible);
    decision.records.push(
        UnregisterBrokerRecord {
            broker_id: id.0,
            broker_epoch: broker.epoch.0,
            ..Default::default()
        }
        .into(),
    );
    Ok(decision)
}

impl<R> Decision<R> {
    /// Removes the broker from every ISR and moves its leaderships.
    pub(crate) fn leave(&mut self, view: &View<'_>, id: BrokerId, why: Reason) {
        let places = view.image().topics().with_in_isr(id);
        self.move_leaders(view, Event::Removed(id), why, places);
    }

    /// Like `leave`, for a controlled shutdown. The `retained` partitions are left unchanged.
    pub(crate) fn shut_down(&mut self, view: &View<'_>, id: BrokerId, retained: &BTreeSet<Place>) {
        let places = view.image().topics().with_in_isr(id);
        let places = places.filter(|(place, _)| !retained.contains(place));
        self.move_leaders(view, Event::Removed(id), Reason::ControlledShutdown, places);
    }

    /// Removes the broker from every ISR and ELR, because it may have lost committed records.
    pub(crate) fn leave_uncleanly(&mut self, view: &View<'_>, id: BrokerId) {
        let topics = view.image().topics();
        let places = topics.with_in_isr(id).chain(topics.with_in_elr(id));
        self.move_leaders(
            view,
            Event::UncleanShutdown(id),
            Reason::UncleanShutdown,
            places,
        );
    }

    /// Removes the broker from the ISRs of the partitions in its failed directories.
    pub(crate) fn leave_directories(
        &mut self,
        view: &View<'_>,
        id: BrokerId,
        is_failed: impl Fn(klamm_protocol::Uuid) -> bool,
    ) {
        let places = view.image().topics().of_broker(id);
        let places = places.filter(|(_, p)| p.directory(id).is_some_and(&is_failed));
        self.move_leaders(view, Event::Removed(id), Reason::DirectoryFailed, places);
    }

    fn move_leaders<'a>(
        &mut self,
        view: &View<'_>,
        event: Event,
        why: Reason,
        places: impl Iterator<Item = (Place, &'a Partition)>,
    ) {
        for (place, partition) in places {
            let topic = view.image().topics().by_id(place.topic);
            let topic = topic.expect("indexed partitions belong to known topics");
            let election = match why {
                Reason::ConnectionLost | Reason::BrokerHung => ElectionKind::CleanOnly,
                _ => view.automatic(topic, partition),
            };
            let wanted = WantedChange::new(place, partition, view.rules(topic, election));
            let removed = match event {
                Event::Nothing | Event::Unfenced(_) => None,
                Event::Removed(broker) | Event::UncleanShutdown(broker) => Some(broker),
            };
            let others = partition.isr().filtered(|member| Some(member) != removed);
            // A stopping leader leaves with its last follower. In Kafka that follower would have
            // been the last ISR member, so it must stay eligible.
            let leader = partition.leader();
            let leader_leaves =
                partition.isr().len() > 1 && others[..] == [leader] && view.is_stopping(leader);
            let wanted = wanted.isr(match leader_leaves {
                false => others,
                true if view.image().features().elr_enabled() => Replicas::NONE,
                true => partition.isr().filtered(|member| member != leader),
            });
            let wanted = match event {
                Event::UncleanShutdown(broker) => wanted.unclean_shutdown(broker),
                _ => wanted,
            };
            let is_live = |candidate| match event {
                Event::Unfenced(broker) if broker == candidate => {
                    view.has_online_dir(partition, broker)
                }
                _ if Some(candidate) == removed || leader_leaves && candidate == leader => false,
                _ => view.is_live(partition, candidate),
            };
            let change = wanted.build(is_live, |broker| view.default_dir(broker));
            if let Some(change) = change {
                self.change(place, partition, change, why);
            }
        }
    }
}

fn fencing(broker: &Broker, fenced: bool) -> klamm_metadata::Record {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch.0,
        fenced: if fenced { 1 } else { -1 },
        ..Default::default()
    }
    .into()
}

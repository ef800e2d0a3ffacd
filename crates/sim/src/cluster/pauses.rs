//! Pauses a broker's process, as a long garbage collection does. Its connections stay open.

use std::time::Duration;

use klamm_protocol::BrokerId;

use super::Cluster;
use super::events::{Alarm, Event};
use super::mail::Mail;
use super::network::Delivery;
use crate::requests::Party;
use crate::{Milestone, RuntimeFault};

impl Cluster {
    pub(super) fn pause_one(&mut self) {
        self.again(self.plan.pause_every(), Event::Pause);
        let Some(id) = self.any_broker() else {
            return;
        };
        let until = self.now + self.up_to(self.broker_plan().session * 3 / 2);
        self.log(Some(id), &format!("pauses until {until:?}"));
        if until < self.nodes[&id].stalled_until {
            self.reach(Milestone::NestedPause);
        }
        // A flush may already be deferred until the end of a longer stall.
        let node = self.node(id);
        node.stalled_until = node.stalled_until.max(until);
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.run.paused_until = until;
        }
    }

    pub(super) fn is_paused(&self, id: BrokerId) -> bool {
        (self.brokers.get(&id)).is_some_and(|broker| self.now < broker.run.paused_until)
    }

    /// Returns the event, or postpones it if its recipient is paused.
    pub(super) fn unless_paused(&mut self, event: Event) -> Option<Event> {
        let Some(id) = recipient(&event).filter(|id| self.is_paused(*id)) else {
            return Some(event);
        };
        let mut until = self.brokers[&id].run.paused_until;
        if self.fault == Some(RuntimeFault::IgnoreMissingHeartbeats)
            && matches!(event, Event::Alarm(_))
        {
            self.forge_heartbeat(id);
            until = until.min(self.now + Duration::from_millis(200));
        }
        self.queue.push(until, event);
        None
    }

    /// Makes the active controller believe that a broker has sent a heartbeat.
    fn forge_heartbeat(&mut self, id: BrokerId) {
        let (request, now) = (self.heartbeat_request(id), self.clock());
        for controller in Vec::from_iter(self.controllers.keys().copied()) {
            if let Some(mut active) = self.node(controller).active(now) {
                let _ = active.heartbeat(&request, None, None);
                self.drive(controller);
            }
        }
    }
}

/// The node whose process handles an event, if that can be a broker.
fn recipient(event: &Event) -> Option<BrokerId> {
    match *event {
        Event::Tick { node: id, .. }
        | Event::Alarm(Alarm::Broker { node: id, .. })
        | Event::Deliver(Delivery::Request { to: id, .. } | Delivery::Response { to: id, .. })
        | Event::Mail(
            Mail::Response {
                to: Party::Broker { id, .. },
                ..
            }
            | Mail::Fetch { to: id, .. }
            | Mail::Fetched { to: id, .. }
            | Mail::Produce { to: id, .. }
            | Mail::Read { to: id, .. },
        ) => Some(id),
        _ => None,
    }
}

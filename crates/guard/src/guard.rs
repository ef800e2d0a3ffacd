//! The state machine for one broker process.

use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch};
use klamm_protocol::{BrokerId, Offset};

use crate::context::Context;
use crate::evidence::Detector;
use crate::exit::Exit;
use crate::incident::Incident;
use crate::quarantine::Quarantine;
use crate::safety::PeerHealth;
use crate::{
    Decision, Event, Fault, Observation, ProcessState, Refusal, Responsiveness, Resumption,
    Settings,
};

/// How long a pause lasts unless a step renews it. If two steps are further apart, the guard itself
/// was stalled, perhaps together with the broker, and it discards its evidence.
pub const LEASE: Duration = Duration::from_millis(750);

/// Guards one process of a broker. A restarted broker needs a new value.
#[derive(Debug)]
pub struct Guard {
    settings: Settings,
    last_step: Duration,
    arming: Arming,
    /// The controller quorum's leader epoch, and when the guard first saw it.
    controller: Option<(i32, Duration)>,
    last_change: Option<Offset>,
    detector: Detector,
    peers: PeerHealth,
    /// When the other voters were last known to form a caught-up majority.
    majority_at: Option<Duration>,
    exit: Option<Exit>,
    freeze: Option<Incident>,
    hung_disk: Option<HungDisk>,
    quarantine: Quarantine,
    is_resetting: bool,
}

/// Ties the process to a broker epoch. A broker takes its directory lock before it registers, and
/// serves requests only afterwards. So the epoch is read after the process has responded.
#[derive(Clone, Copy, Debug)]
enum Arming {
    Unarmed {
        /// When the process first responded.
        responded_at: Option<Duration>,
        /// Whether the process has lost a registration before.
        was_replaced: bool,
    },
    Armed(BrokerEpoch),
}

#[derive(Debug)]
struct HungDisk {
    incident: Incident,
    /// The index of the log directory.
    directory: usize,
    /// When the probe write began whose completion ends the incident.
    pending_since: Option<Duration>,
}

impl Guard {
    /// Creates the guard of a process that was alive at `now`.
    pub fn new(settings: Settings, now: Duration) -> Self {
        Self {
            last_step: now,
            arming: Arming::Unarmed {
                responded_at: None,
                was_replaced: false,
            },
            controller: None,
            last_change: None,
            detector: Detector::new(&settings, now),
            peers: PeerHealth::new(settings.timeout),
            majority_at: None,
            exit: None,
            freeze: None,
            hung_disk: None,
            quarantine: Quarantine::default(),
            is_resetting: false,
            settings,
        }
    }

    /// The process's broker epoch, once the guard is armed.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        match self.arming {
            Arming::Armed(epoch) => Some(epoch),
            Arming::Unarmed { .. } => None,
        }
    }

    /// Sets the offset of the latest record in the metadata log that is not a no-op. Control records
    /// count. While this is unknown, every record counts as a change.
    pub fn set_last_change(&mut self, offset: Option<Offset>) {
        self.last_change = offset;
    }

    /// Decides what to do. The driver must call this several times per [`LEASE`].
    pub fn step(&mut self, seen: &Observation) -> Decision {
        let mut decision = Decision::default();
        let has_exited = seen.process.state == ProcessState::Exited;
        if let Some(epoch) = seen.metadata.as_ref().map(|it| it.controller_epoch)
            && self.controller.is_none_or(|(known, _)| known != epoch)
        {
            self.controller = Some((epoch, seen.now));
        }
        // A new active controller does not know when the voters last fetched from the old one.
        self.majority_at = self
            .majority_at
            .max(seen.majority_without(self.settings.broker));
        self.peers.observe(seen);
        self.arm(seen, &mut decision);
        match self.epoch() {
            Some(epoch) if has_exited => self.handle_exit(seen, epoch, &mut decision),
            Some(epoch) => self.handle_faults(seen, epoch, &mut decision),
            None => decision.is_finished = has_exited,
        }
        if std::mem::replace(&mut self.is_resetting, decision.reset) && !decision.reset {
            decision.events.push(Event::StoppedResetting);
        }
        let is_reset = decision.reset && seen.process.reset_at.is_some();
        debug_assert!(
            decision.fence.is_none() || has_exited || is_reset,
            "a live broker must be reset before it is fenced"
        );
        self.last_step = seen.now;
        decision
    }

    /// Every reason why the guard could not fail the broker over if `fault` happened now.
    /// `is_healthy` selects the brokers that would respond to the guard.
    pub fn obstacles(
        &self,
        fault: Fault,
        seen: &Observation,
        is_healthy: impl Fn(BrokerId) -> bool,
    ) -> Vec<Refusal> {
        let Some(cx) = self.context(seen) else {
            return vec![Refusal::NotArmed];
        };
        let mut obstacles = cx.obstacles(fault, is_healthy);
        if let (Fault::HungDisk, Some(HungDisk { incident, .. })) = (fault, &self.hung_disk)
            && !incident.is_pausing()
        {
            obstacles.extend(incident.check_limits(&cx).err());
        }
        obstacles
    }

    /// The topics that reject `acks=all` writes without this broker, even after a failover.
    pub fn dependent_topics(&self, seen: &Observation) -> Vec<String> {
        let membership = self
            .context(seen)
            .and_then(|cx| cx.membership_since(Duration::ZERO));
        membership
            .map(|it| it.dependent_topics())
            .unwrap_or_default()
    }

    fn context<'a>(&'a self, seen: &'a Observation) -> Option<Context<'a>> {
        Some(Context {
            settings: &self.settings,
            seen,
            epoch: self.epoch()?,
            peers: &self.peers,
            majority_at: self.majority_at,
        })
    }

    fn arm(&mut self, seen: &Observation, decision: &mut Decision) {
        let has_exited = seen.process.state == ProcessState::Exited;
        let registration = |since| {
            let metadata = seen.metadata_since(since)?;
            Some(metadata.image.cluster().broker(self.settings.broker))
        };
        match &mut self.arming {
            Arming::Armed(epoch) => {
                let is_replaced = |it: Option<&Broker>| it.is_none_or(|it| it.epoch != *epoch);
                if !registration(Duration::ZERO).is_some_and(is_replaced) {
                    return;
                }
                self.arming = Arming::Unarmed {
                    responded_at: None,
                    was_replaced: true,
                };
                if let Some(mut hung) = self.hung_disk.take() {
                    let reason = Resumption::Refused(Refusal::NotArmed);
                    hung.incident.resume(reason, decision);
                }
                (self.freeze, self.quarantine) = (None, Quarantine::default());
                decision
                    .events
                    .extend((!has_exited).then_some(Event::Disarmed));
            }
            Arming::Unarmed { .. } if has_exited => {}
            Arming::Unarmed {
                responded_at,
                was_replaced,
            } => {
                *responded_at = responded_at.or(seen.process.responded_at);
                let Some(registration) = responded_at.and_then(registration) else {
                    decision.read_metadata = responded_at.is_some();
                    return;
                };
                // A broker on another host may have registered with the same id.
                let is_own = |broker: &Broker| {
                    let mut ids = seen.directories.iter().filter_map(|it| it.id).peekable();
                    match ids.peek().is_none() || broker.log_dirs.is_empty() {
                        true => !*was_replaced,
                        false => ids.any(|id| broker.log_dirs.contains(&id)),
                    }
                };
                if let Some(broker) = registration.filter(|it| it.is_active() && is_own(it)) {
                    self.arming = Arming::Armed(broker.epoch);
                    self.detector = Detector::new(&self.settings, seen.now);
                    decision.events.push(Event::Armed(broker.epoch));
                }
            }
        }
    }

    fn handle_exit(&mut self, seen: &Observation, epoch: BrokerEpoch, decision: &mut Decision) {
        let cx = Context {
            settings: &self.settings,
            seen,
            epoch,
            peers: &self.peers,
            majority_at: self.majority_at,
        };
        let elected_at = self.controller.map(|(_, at)| at).unwrap_or_default();
        let exit = self.exit.get_or_insert(Exit::new(self.last_step, seen.now));
        exit.step(&cx, elected_at, decision);
    }

    fn handle_faults(&mut self, seen: &Observation, epoch: BrokerEpoch, decision: &mut Decision) {
        let cx = Context {
            settings: &self.settings,
            seen,
            epoch,
            peers: &self.peers,
            majority_at: self.majority_at,
        };
        let was_stalled = seen.age(self.last_step) > LEASE;
        let was_pausing = self.hung_disk.as_ref();
        // A paused broker is silent, and its threads make no progress.
        if was_stalled || was_pausing.is_some_and(|it| it.incident.is_pausing()) {
            self.detector = Detector::new(&self.settings, seen.now);
        }
        self.detector.observe(seen, decision);

        // An overloaded broker may send a heartbeat long before it gets to the probe.
        let has_responded = |it: &mut Incident| {
            let is_pending = matches!(seen.process.probe, Responsiveness::PendingSince(_));
            !is_pending
                || seen.process.responded_at >= Some(self.last_step)
                || it.has_unfenced_itself(&cx)
                || !it.is_resetting() && self.detector.has_sent(seen)
        };
        if self.freeze.take_if(has_responded).is_some() {
            self.detector = Detector::new(&self.settings, seen.now);
            decision.events.push(Event::Ended(Fault::Freeze));
        }
        let freeze = self.detector.freeze(seen);
        if self.freeze.is_none() {
            self.freeze = freeze.clone().map(|it| Incident::new(it, seen.now));
        }
        if let Some(incident) = &mut self.freeze {
            incident.step(&cx, freeze, decision);
            decision.sample_sends &= !incident.is_resetting();
            decision.drain = incident.is_resetting();
            decision.fault = Some(Fault::Freeze);
        }

        let has_completed =
            |it: &mut HungDisk| seen.directories[it.directory].pending_since != it.pending_since;
        if let Some(mut hung) = self.hung_disk.take_if(has_completed) {
            hung.incident.resume(Resumption::Recovered, decision);
            decision.events.push(Event::Ended(Fault::HungDisk));
        }
        let membership = cx.membership_since(Duration::ZERO);
        let is_online = |index| membership.is_none_or(|it| it.is_online(&seen.directories[index]));
        // A broker-only node does not sync no-op records, so its stall shows that appends block.
        let last_change = self.last_change.filter(|_| self.settings.is_controller);
        let hung_disk = self.detector.hung_disk(seen, last_change, is_online);
        // A frozen broker needs no pause, because it cannot unfence itself.
        let hung_disk = hung_disk.filter(|_| self.freeze.is_none());
        if self.hung_disk.is_none() {
            self.hung_disk = hung_disk.clone().map(|(directory, evidence)| HungDisk {
                incident: Incident::new(evidence, seen.now),
                directory,
                pending_since: seen.directories[directory].pending_since,
            });
        }
        if let Some(HungDisk { incident, .. }) = &mut self.hung_disk {
            if was_stalled {
                incident.resume(Resumption::LeaseExpired, decision);
            }
            incident.step(&cx, hung_disk.map(|(_, evidence)| evidence), decision);
            decision.pause = incident.is_pausing();
            decision.drain |= incident.is_resetting();
            decision.fault.get_or_insert(Fault::HungDisk);
        }

        decision.reset |= decision.drain;
        self.quarantine.step(&cx, decision);
    }
}

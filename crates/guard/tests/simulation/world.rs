//! The cluster, the delayed messages within it, and the rules that every run must keep.

use std::time::Duration;

use fastrand::Rng;
use klamm_guard::{Action, Event, Guard, Metadata, PeerResponse, Refusal, Resumption, Settings};
use klamm_protocol::{BrokerId, Offset};

use crate::controller::{Controller, SESSION};
use crate::host::Host;
use crate::{TIMEOUT, ms, secs};

const TICK: Duration = Duration::from_millis(50);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    pub(crate) controller: Controller,
    pub(crate) hosts: Vec<Host>,
    /// Whether a hung disk stops the broker's copy of the metadata log.
    pub(crate) shares_metadata_disk: bool,
    /// Each message takes up to this long.
    pub(crate) max_delay_ms: u64,
    /// Each message with its time of arrival, and the broker whose guard it is to or from.
    messages: Vec<(Duration, usize, Message)>,
}

enum Message {
    /// The metadata, and the offset of its last change.
    Metadata(Metadata, Offset),
    Peer(BrokerId, PeerResponse),
    Voter(BrokerId, Duration),
    Fence(i64),
}

impl World {
    /// A healthy cluster with armed guards. Each broker prefers one partition, whose three replicas
    /// are in the first log directory.
    pub(crate) fn new(seed: u64, brokers: usize, configure: impl Fn(&mut Settings)) -> Self {
        let mut controller = Controller::new(brokers);
        let hosts = (0..brokers).map(|id| {
            controller.add_partition(&[id, (id + 1) % brokers, (id + 2) % brokers], 0);
            let mut settings = Settings {
                broker: BrokerId(id as i32),
                is_controller: false,
                min_isr: 2,
                heartbeat_interval: HEARTBEAT_INTERVAL,
                timeout: TIMEOUT,
                dry_run: false,
            };
            configure(&mut settings);
            let mut host = Host::new(settings, Duration::ZERO);
            host.epoch = Some(0);
            host
        });
        let mut world = Self {
            now: Duration::ZERO,
            rng: Rng::with_seed(seed),
            hosts: hosts.collect(),
            controller,
            shares_metadata_disk: true,
            max_delay_ms: 100,
            messages: Vec::new(),
        };
        world.run(secs(2));
        assert!(world.hosts.iter().all(|it| it.guard.epoch().is_some()));
        world
    }

    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.tick();
        }
    }

    /// Starts a new process for a broker that has exited. Its guard replaces the previous one.
    pub(crate) fn restart(&mut self, id: usize) {
        let host = &mut self.hosts[id];
        let events = std::mem::take(&mut host.events);
        *host = Host::new(host.settings.clone(), self.now);
        host.events = events;
    }

    /// Starts a new guard beside a running broker.
    pub(crate) fn restart_guard(&mut self, id: usize) {
        let host = &mut self.hosts[id];
        host.guard = Guard::new(host.settings.clone(), self.now);
        host.seen.process = Default::default();
        (host.decision, host.paused_until) = (Default::default(), self.now);
        host.heartbeats = 0;
    }

    pub(crate) fn is_fenced(&self, id: usize) -> bool {
        self.controller.brokers[id].is_fenced
    }

    pub(crate) fn actions(&self, id: usize) -> Vec<Action> {
        self.events(id, |event| match event {
            Event::Acted(action, _) => Some(*action),
            _ => None,
        })
    }

    pub(crate) fn refusals(&self, id: usize) -> Vec<Refusal> {
        self.events(id, |event| match event {
            Event::Refused(refusal, _) => Some(refusal.clone()),
            _ => None,
        })
    }

    pub(crate) fn resumptions(&self, id: usize) -> Vec<Resumption> {
        self.events(id, |event| match event {
            Event::Resumed(reason) => Some(reason.clone()),
            _ => None,
        })
    }

    fn events<T>(&self, id: usize, select: impl Fn(&Event) -> Option<T>) -> Vec<T> {
        self.hosts[id].events.iter().filter_map(select).collect()
    }

    fn has_controller(&self) -> bool {
        self.now >= self.controller.down_until
    }

    /// On combined nodes, a voter stalls together with its broker's copy of the metadata log.
    fn has_lost_majority(&self) -> bool {
        let live = self.hosts.iter().filter(|it| it.appended_at == self.now);
        self.hosts[0].settings.is_controller && live.count() <= self.hosts.len() / 2
    }

    fn tick(&mut self) {
        self.now += TICK;
        for id in 0..self.hosts.len() {
            self.run_broker(id);
        }
        if self.has_lost_majority() {
            self.controller.fail(self.now, 2 * TICK);
        }
        if self.has_controller() {
            self.controller.expire_sessions(self.now);
        }
        self.deliver();
        for id in 0..self.hosts.len() {
            let host = &mut self.hosts[id];
            if self.now >= host.guard_stalled_until && !host.decision.is_finished {
                let was_acting = host.decision.pause || host.decision.reset;
                host.step(self.now);
                self.check(id, was_acting);
                self.send(id);
            }
        }
    }

    fn run_broker(&mut self, id: usize) {
        let (now, has_controller) = (self.now, self.has_controller());
        let host = &mut self.hosts[id];
        match now < host.frozen_until || host.is_hung(now) {
            true => host.failed_at = host.failed_at.or(Some(now)),
            false if host.has_exited => {}
            false => {
                if host.has_lasting_fault(now) {
                    host.recovered_at = Some(now);
                }
                (host.failed_at, host.heartbeats) = (None, 0);
            }
        }
        if !host.is_running(now) {
            return;
        }
        host.sent_at = now;
        let is_hung = self.shares_metadata_disk && now < host.hung_until[0];
        if !is_hung && now >= host.metadata_stalled_until {
            host.appended_at = now;
        }
        let registration = &mut self.controller.brokers[id];
        if !has_controller || now < registration.heard_at + HEARTBEAT_INTERVAL {
            return;
        }
        if host.epoch.is_none() && now > registration.heard_at + SESSION {
            registration.epoch += 1;
            registration.is_shutting_down = false;
            host.epoch = Some(registration.epoch);
        }
        if host.epoch != Some(registration.epoch) {
            return;
        }
        registration.heard_at = now;
        if registration.is_shutting_down {
            return;
        }
        registration.is_fenced = false;
        for partition in &mut self.controller.partitions {
            let works = |id: usize| now >= self.hosts[id].hung_until[partition.directory];
            let is_missing = partition.replicas.contains(&id) && !partition.isr.contains(&id);
            if is_missing && works(id) && works(partition.leader()) {
                partition.isr.push(id);
            }
        }
    }

    /// Checks a new decision against the true state of the broker.
    fn check(&mut self, id: usize, was_acting: bool) {
        let (now, host) = (self.now, &mut self.hosts[id]);
        let decision = &host.decision;
        let is_acting = decision.pause || decision.reset;
        assert!(!(host.settings.dry_run && (is_acting || decision.fence.is_some())));
        assert!(!(decision.drain && host.failed_at.is_none() && host.responds(now)));
        assert!(
            !decision.pause || host.is_hung(now),
            "the guard must not pause a broker whose disk is healthy"
        );
        assert!(
            !(is_acting && host.has_exited),
            "the guard must not pause an exited broker or reset its connections"
        );
        if is_acting && !was_acting {
            assert!(
                host.has_lasting_fault(now) || host.has_unseen_recovery(now),
                "the guard must not pause or disconnect a broker before the fault timeout elapses"
            );
        }
        let Some(epoch) = decision.fence else { return };
        assert_eq!(
            Some(epoch.0),
            host.epoch,
            "the guard must fence only its own broker's epoch"
        );
        if !host.has_exited {
            assert!(
                !host.is_running(now) || host.has_unseen_recovery(now),
                "the guard must not fence a running broker"
            );
            assert!(decision.reset && host.seen.process.reset_at.is_some());
        }
        host.heartbeats += 1;
    }

    fn send(&mut self, id: usize) {
        let (now, decision) = (self.now, self.hosts[id].decision.clone());
        let mut messages = Vec::from_iter(decision.fence.map(|epoch| Message::Fence(epoch.0)));
        let is_due = now.as_millis().is_multiple_of(500);
        if self.has_controller() && (decision.read_metadata || is_due) {
            let metadata = Metadata {
                image: self.controller.image(now),
                as_of: now,
                offset: Some(Offset(Controller::offset(now))),
                controller_epoch: self.controller.epoch,
            };
            let last_change = Offset(Controller::offset(self.controller.changed_at));
            messages.push(Message::Metadata(metadata, last_change));
            let voters = self.hosts.iter().filter(|it| it.settings.is_controller);
            messages.extend(voters.map(|it| Message::Voter(it.settings.broker, it.appended_at)));
        }
        for peer in decision.peers {
            let host = &self.hosts[peer.0 as usize];
            if host.responds(now) && !host.decision.reset {
                let response = PeerResponse {
                    sent_at: now,
                    metadata_offset: Some(Offset(Controller::offset(host.appended_at))),
                };
                messages.push(Message::Peer(peer, response));
            }
        }
        for message in messages {
            let arrival = now + ms(self.rng.u64(..=self.max_delay_ms));
            self.messages.push((arrival, id, message));
        }
    }

    fn deliver(&mut self) {
        let now = self.now;
        let arrived: Vec<_> = self.messages.extract_if(.., |it| it.0 <= now).collect();
        for (_, id, message) in arrived {
            let has_controller = self.has_controller();
            let Host { seen, guard, .. } = &mut self.hosts[id];
            match message {
                Message::Metadata(metadata, last_change) => {
                    if seen
                        .metadata
                        .as_ref()
                        .is_none_or(|it| it.as_of < metadata.as_of)
                    {
                        seen.metadata = Some(metadata);
                        guard.set_last_change(Some(last_change));
                    }
                }
                Message::Peer(peer, response) => _ = seen.peers.insert(peer, response),
                Message::Voter(voter, at) => _ = seen.quorum.voters.insert(voter, Some(at)),
                Message::Fence(epoch) => {
                    if has_controller && self.controller.brokers[id].epoch == epoch {
                        self.controller.brokers[id].heard_at = now;
                        self.controller.fence(id);
                    }
                }
            }
        }
    }
}

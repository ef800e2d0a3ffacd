//! A test harness for several Raft nodes, with a network latency of one millisecond.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{ErrorCode, Offset};

use super::support::*;
use crate::*;

/// The sender of the requests that a test submits.
const CLIENT: i32 = -1;

#[derive(Default)]
pub(super) struct Network {
    pub(super) nodes: BTreeMap<i32, Raft>,
    /// The nodes that neither run nor close their connections.
    pub(super) frozen: BTreeSet<i32>,
    /// The pairs of sender and receiver whose connections are refused.
    pub(super) refused: BTreeSet<(i32, i32)>,
    /// The milliseconds that a node's flushes take, including pending ones; 0 by default.
    pub(super) flush_ms: BTreeMap<i32, u64>,
    pub(super) incidents: Vec<String>,
    pub(super) diagnostics: Vec<(i32, Diagnostic)>,
    /// The number of requests sent so far.
    pub(super) requests: u64,
    pub(super) now: Now,
    logs: BTreeMap<i32, BTreeMap<Offset, Append>>,
    /// The node, the id and the time of each append that is not durable yet.
    unflushed: Vec<(i32, AppendId, Now)>,
    /// The sender, the receiver and the id of each request without a response.
    pending: BTreeMap<AnswerId, (i32, i32, RequestId)>,
    client_response: Option<Response>,
}

impl Network {
    /// Starts the voters 1 to `count` on copies of `start`, and waits for an election.
    pub(super) fn new(count: i32, start: &Start, seed: u64) -> Self {
        let mut network = Self::default();
        for id in 1..=count {
            let seed = seed * 100 + id as u64;
            network.start(
                id,
                Settings {
                    seed,
                    ..settings(id)
                },
                start.clone(),
            );
        }
        network.run(3_000);
        network
    }

    pub(super) fn dynamic(count: i32) -> Self {
        Self::new(count, &formatted(1..=count), 0)
    }

    /// Starts a node with an empty log at the endpoint of `host`.
    pub(super) fn start(&mut self, host: i32, settings: Settings, start: Start) -> &mut Raft {
        self.logs.insert(host, BTreeMap::new());
        self.nodes
            .insert(host, Raft::new(settings, start, self.now));
        self.node(host)
    }

    pub(super) fn node(&mut self, id: i32) -> &mut Raft {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(super) fn kill(&mut self, id: i32) {
        self.nodes.remove(&id);
        self.pending.retain(|_, (from, to, request)| {
            if *to == id
                && let Some(sender) = self.nodes.get_mut(from)
            {
                sender.handle_response(*request, Err(SendError::Unreachable), self.now);
            }
            *from != id && *to != id
        });
    }

    /// The running leader, if it has committed its whole log.
    pub(super) fn leader(&self) -> Option<i32> {
        let mut running = self
            .nodes
            .iter()
            .filter(|(id, _)| !self.frozen.contains(id));
        let (id, _) = running.find(|(_, raft)| {
            raft.is_leader() && raft.high_watermark() == Some(raft.log().end())
        })?;
        Some(*id)
    }

    /// Runs until `condition` holds, and returns the elapsed milliseconds.
    #[track_caller]
    pub(super) fn until(&mut self, condition: impl Fn(&Self) -> bool) -> u64 {
        let elapsed = (1..20_000).find(|_| {
            self.step();
            condition(self)
        });
        elapsed.expect("simulated quorum did not reach the awaited state within 20 seconds")
    }

    pub(super) fn run(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.step());
    }

    /// Like [`Network::run`], but every leader appends a record each 500 ms, as a controller does.
    pub(super) fn run_with_appends(&mut self, millis: u64) {
        for _ in 0..millis / 500 {
            for raft in self.nodes.values_mut().filter(|raft| raft.is_leader()) {
                let records = batch(raft.log().end().0, raft.epoch().0);
                raft.append(raft.epoch(), records, self.now).unwrap();
            }
            self.run(500);
        }
    }

    pub(super) fn submit(&mut self, to: i32, request: Request) {
        self.client_response = None;
        self.send(CLIENT, to, RequestId(0), request);
    }

    /// Sends a voter change to the leader, and waits for the result.
    pub(super) fn change(&mut self, request: Request) -> ErrorCode {
        self.submit(self.leader().unwrap(), request);
        self.until(|network| network.client_response.is_some());
        match self.client_response.take() {
            Some(Response::AddRaftVoter(response)) => ErrorCode(response.error_code),
            Some(Response::RemoveRaftVoter(response)) => ErrorCode(response.error_code),
            response => panic!("expected a voter change response, got {response:?}"),
        }
    }

    fn step(&mut self) {
        self.now.elapsed += Duration::from_millis(1);
        self.now.timestamp_ms += 1;
        let now = self.now;
        let mut outputs = Vec::new();
        for (id, raft) in self
            .nodes
            .iter_mut()
            .filter(|(id, _)| !self.frozen.contains(id))
        {
            if raft.deadline().is_some_and(|at| now.is_past(at)) {
                raft.tick(now);
            }
            outputs.extend(std::iter::from_fn(|| Some((*id, raft.poll_output()?))));
            let diagnostics = std::iter::from_fn(|| Some((*id, raft.poll_diagnostic()?)));
            self.diagnostics.extend(diagnostics);
        }
        for (id, output) in outputs {
            let log = self.logs.get_mut(&id).unwrap();
            match output {
                Output::Append(append) => {
                    log.insert(append.base, append.clone());
                    self.unflushed.push((id, append.id, now));
                    self.flush();
                }
                Output::Truncate(end) => log.retain(|base, _| *base < end),
                Output::Send(send) => {
                    let to = send.to.endpoint.host["host-".len()..].parse().unwrap();
                    self.send(id, to, send.id, send.request);
                }
                Output::Answer(answer) => self.respond(answer),
                Output::Incident(incident) => self.incidents.push(incident.to_string()),
                _ => {}
            }
        }
        self.flush();
    }

    fn flush(&mut self) {
        self.unflushed.retain(|(id, append, since)| {
            let takes = Duration::from_millis(self.flush_ms.get(id).copied().unwrap_or(0));
            let is_durable = self.now.is_past(since.after(takes));
            if is_durable && let Some(raft) = self.nodes.get_mut(id) {
                raft.flushed(*append, self.now);
            }
            !is_durable
        });
    }

    fn send(&mut self, from: i32, to: i32, request_id: RequestId, request: Request) {
        self.requests += 1;
        let (id, now) = (AnswerId(self.requests), self.now);
        if !self.nodes.contains_key(&to) || self.refused.contains(&(from, to)) {
            self.node(from)
                .handle_response(request_id, Err(SendError::Unreachable), now);
        } else if !self.frozen.contains(&to) {
            self.pending.insert(id, (from, to, request_id));
            let inbound = Inbound {
                id,
                listener: LISTENER.into(),
                version: request.api_key().coded_versions().max,
                request,
            };
            self.node(to).handle_request(inbound, now);
        }
    }

    fn respond(&mut self, mut answer: Answer) {
        let Some((sender, receiver, id)) = self.pending.remove(&answer.id) else {
            return;
        };
        if let (Response::Fetch(response), Some(Read::Log { from, .. })) =
            (&mut answer.response, answer.read)
        {
            let records = self.logs[&receiver][&from].batches.clone();
            response.responses[0].partitions[0].records = Some(records);
        }
        let now = self.now;
        if sender == CLIENT {
            self.client_response = Some(answer.response);
        } else if !self.frozen.contains(&sender) {
            self.node(sender)
                .handle_response(id, Ok(answer.response), now);
        }
    }
}

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use klamm_protocol::BrokerId;
use klamm_raft::{Answer, Inbound, RequestId, Response, Send, SendError};

use super::events::Event;
use super::node::RaftRequest;
use super::{Cluster, LISTENER};
use crate::checker::Checker;
use crate::wire::{Frame, decode_request, decode_response, encode_request, encode_response};

/// Connectivity between nodes.
#[derive(Debug, Default)]
pub(super) struct Network {
    /// Each node's side of the network partition; empty if fully connected.
    parts: BTreeMap<BrokerId, u8>,
    /// The one-way network faults injected into Raft requests between voters, by sender and
    /// recipient.
    links: BTreeMap<(BrokerId, BrokerId), LinkFault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkFault {
    DropRequests,
    DropResponses,
    Refuse,
}

/// A Raft message in transit on the simulated network.
#[derive(Clone, Debug)]
pub(super) enum Delivery {
    Request {
        to: BrokerId,
        asked: RaftRequest,
    },
    Response {
        to: BrokerId,
        generation: u64,
        request: RequestId,
        result: Result<Frame, SendError>,
    },
}

impl Network {
    /// Splits the network in two, isolates one node, or heals the network.
    pub(super) fn part(&mut self, nodes: &[BrokerId], rng: &mut Rng) {
        self.parts.clear();
        match rng.u8(..4) {
            0 => {}
            1 => {
                self.parts.insert(nodes[rng.usize(..nodes.len())], 1);
            }
            _ => self.parts.extend(nodes.iter().map(|id| (*id, rng.u8(..2)))),
        }
    }

    /// Clears all one-way network faults between voters, then injects a random, possibly empty set
    /// of new ones.
    pub(super) fn break_links(&mut self, voters: &[BrokerId], rng: &mut Rng) {
        const FAULTS: [LinkFault; 3] = [
            LinkFault::DropRequests,
            LinkFault::DropResponses,
            LinkFault::Refuse,
        ];
        self.links.clear();
        for _ in 0..rng.usize(..3) * voters.len() / 2 {
            let [from, to] = [(); 2].map(|()| voters[rng.usize(..voters.len())]);
            self.links
                .insert((from, to), FAULTS[rng.usize(..FAULTS.len())]);
        }
    }

    pub(super) fn heal(&mut self) {
        self.links.clear();
        self.parts.clear();
    }

    pub(super) fn is_healed(&self) -> bool {
        self.links.is_empty() && self.parts.is_empty()
    }

    fn connects(&self, a: BrokerId, b: BrokerId) -> bool {
        self.parts.get(&a).unwrap_or(&0) == self.parts.get(&b).unwrap_or(&0)
    }
}

impl Cluster {
    /// Whether two nodes can reach each other.
    pub(super) fn connects(&self, a: BrokerId, b: BrokerId) -> bool {
        self.network.connects(a, b)
    }

    /// Resets a node's connections, failing its in-flight requests.
    pub(super) fn raft_connections_lost(&mut self, id: BrokerId) {
        let generation = self.nodes[&id].generation;
        for request in std::mem::take(&mut self.node(id).sent) {
            self.with_raft(id, generation, |raft, now| {
                raft.handle_response(request, Err(SendError::Unreachable), now);
            });
        }
    }

    /// Sends a Raft request.
    pub(super) fn send(&mut self, from: BrokerId, send: &Send) {
        let host = &send.to.endpoint.host;
        let to = host.strip_prefix("node-").and_then(|id| id.parse().ok());
        let to = BrokerId(to.expect("simulated host names have the form node-<id>"));
        let (generation, offers) = (self.nodes[&from].generation, self.nodes[&from].offers);
        match encode_request(&send.request, offers, self.nodes[&to].offers) {
            Ok(frame) => {
                let connection = self
                    .brokers
                    .get(&from)
                    .map_or(0, |broker| broker.connection);
                let asked = RaftRequest {
                    by: from,
                    generation,
                    request: send.id,
                    connection,
                    frame,
                };
                self.node(from).sent.insert(send.id);
                self.transmit(from, to, Event::Deliver(Delivery::Request { to, asked }));
            }
            Err(error) => {
                let delivery = Delivery::Response {
                    to: from,
                    generation,
                    request: send.id,
                    result: Err(error),
                };
                self.transmit(from, from, Event::Deliver(delivery));
            }
        }
    }

    /// Sends a Raft response.
    pub(super) fn reply(&mut self, from: BrokerId, answer: Answer) -> Result<(), String> {
        let Some(asked) = self.node(from).open.remove(&answer.id) else {
            return Err(format!("{from} answers {:?} twice", answer.id));
        };
        let mut response = answer.response;
        let request = decode_request(&asked.frame);
        Checker::answered(from, &request, &response, &self.nodes[&from].disk)?;
        if let Some(read) = answer.read {
            let records = self.nodes[&from].disk.read(read);
            let records = records.ok_or_else(|| format!("{from} cannot read {read:?}"))?;
            match &mut response {
                Response::Fetch(fetch) => {
                    fetch.responses[0].partitions[0].records = Some(records);
                }
                Response::FetchSnapshot(snapshot) => {
                    snapshot.topics[0].partitions[0].unaligned_records = records;
                }
                response => return Err(format!("{from} reads for {response:?}")),
            }
        }
        let frame = encode_response(&response, &asked.frame)
            .map_err(|error| format!("{from} failed to encode a response: {error}"))?;
        let delivery = Delivery::Response {
            to: asked.by,
            generation: asked.generation,
            request: asked.request,
            result: Ok(frame),
        };
        if self.network.links.get(&(asked.by, from)) != Some(&LinkFault::DropResponses) {
            self.transmit(from, asked.by, Event::Deliver(delivery));
        }
        Ok(())
    }

    /// Fails a Raft request as if its recipient, node `at`, had refused or closed the connection.
    pub(super) fn refuse(&mut self, at: BrokerId, request: &RaftRequest) {
        let delivery = Delivery::Response {
            to: request.by,
            generation: request.generation,
            request: request.request,
            result: Err(SendError::Unreachable),
        };
        self.transmit(at, request.by, Event::Deliver(delivery));
    }

    /// Transmits a message, which may be dropped, duplicated or delayed.
    pub(super) fn transmit(&mut self, from: BrokerId, to: BrokerId, message: Event) {
        self.report.messages += 1;
        let copies = match &self.plan {
            _ if self.healed || from == to => 1,
            plan if self.rng.u32(..1000) < plan.lost => 0,
            plan if self.rng.u32(..1000) < plan.doubled => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let is_slow = !self.healed && self.rng.u32(..1000) < self.plan.slow;
            let longest = match is_slow {
                true => Duration::from_secs(1),
                false => self.plan.latency,
            };
            let at = self.now + self.up_to(longest);
            self.queue.push(at, message.clone());
        }
    }

    /// Delivers a Raft message. A request is dropped if it crosses a network partition, and refused
    /// if its recipient is down.
    pub(super) fn deliver(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Request { to, asked } => {
                let fault = self.network.links.get(&(asked.by, to)).copied();
                if !self.network.connects(asked.by, to) || fault == Some(LinkFault::DropRequests) {
                    return;
                }
                if self.nodes[&to].raft.is_none() || fault == Some(LinkFault::Refuse) {
                    return self.refuse(to, &asked);
                }
                let request = decode_request(&asked.frame);
                let version = asked.frame.version;
                let generation = self.nodes[&to].generation;
                self.broker_fetched(to, asked.by, asked.connection);
                let id = self.node(to).ask(asked);
                let listener = LISTENER.to_owned();
                self.with_raft(to, generation, |raft, now| {
                    let inbound = Inbound {
                        id,
                        listener,
                        version,
                        request,
                    };
                    raft.handle_request(inbound, now);
                });
            }
            Delivery::Response {
                to,
                generation,
                request,
                result,
            } => {
                if self.nodes[&to].generation == generation {
                    self.node(to).sent.remove(&request);
                }
                // Connectivity was checked when the request was delivered.
                let result = result.map(|frame| decode_response(&frame));
                self.with_raft(to, generation, |raft, now| {
                    raft.handle_response(request, result, now);
                });
            }
        }
    }
}

//! Non-Raft messages between clients, brokers and controllers.

use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::records::{BatchHeader, RecordBatch};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};
use klamm_replica::{Acks, Fetch, FetchAnswer};

use super::Cluster;
use super::events::Event;
use crate::requests::{Party, Request, Response};

/// How long a broker or the admin client waits for a controller's response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_000);

/// A non-Raft message between clients, brokers and controllers.
#[derive(Clone, Debug)]
pub(super) enum Mail {
    /// A request for a controller.
    Request {
        to: BrokerId,
        from: Party,
        ticket: u64,
        ask: Request,
    },
    /// A controller response. `reply` is `None` if the request timed out or the controller is down.
    Response {
        to: Party,
        ticket: u64,
        reply: Option<Response>,
    },
    /// A broker's connection to a controller has closed.
    Closed {
        to: BrokerId,
        broker: BrokerId,
        connection: u64,
    },
    /// A follower's fetch request.
    Fetch {
        to: BrokerId,
        from: BrokerId,
        generation: u64,
        broker_epoch: i64,
        partitions: Vec<(Place, Fetch)>,
    },
    /// A fetch response with records or a diverging epoch.
    Fetched {
        to: BrokerId,
        generation: u64,
        from: BrokerId,
        partitions: Vec<Answered>,
    },
    /// A produce request.
    Produce {
        to: BrokerId,
        place: Place,
        batch: RecordBatch,
        acks: Acks,
    },
    /// A produce response, with the leader epoch.
    Produced {
        place: Place,
        header: BatchHeader,
        epoch: LeaderEpoch,
        result: Result<(), ErrorCode>,
    },
    /// A consumer's read request, with the leader epoch that the consumer knows.
    Read {
        to: BrokerId,
        place: Place,
        epoch: LeaderEpoch,
    },
}

/// One partition of a fetch response.
#[derive(Clone, Debug)]
pub(super) struct Answered {
    pub(super) place: Place,
    pub(super) asked: Fetch,
    pub(super) answer: FetchAnswer,
}

/// The node ID that represents clients in the network.
const CLIENT: BrokerId = BrokerId(1_000);

impl Party {
    fn node(self) -> BrokerId {
        match self {
            Self::Client => CLIENT,
            Self::Broker { id, .. } => id,
        }
    }
}

impl Cluster {
    /// Sends a request to a controller, schedules its timeout and returns its request id.
    pub(super) fn ask(&mut self, from: Party, to: BrokerId, ask: Request) -> u64 {
        self.tickets += 1;
        let ticket = self.tickets;
        self.post(
            from.node(),
            to,
            Mail::Request {
                to,
                from,
                ticket,
                ask,
            },
        );
        let at = self.now + REQUEST_TIMEOUT;
        let timeout = Mail::Response {
            to: from,
            ticket,
            reply: None,
        };
        self.queue.push(at, Event::Mail(timeout));
        ticket
    }

    /// Sends a message, or drops it if a network partition separates the two nodes.
    pub(super) fn post(&mut self, from: BrokerId, to: BrokerId, mail: Mail) {
        if self.connects(from, to) {
            self.transmit(from, to, Event::Mail(mail));
        }
    }

    /// Delivers a non-Raft message to its recipient.
    pub(super) fn arrive(&mut self, mail: Mail) {
        match mail {
            Mail::Request {
                to,
                from,
                ticket,
                ask,
            } => {
                if !self.connects(from.node(), to) {
                    return;
                }
                if self.nodes[&to].raft.is_none() {
                    let (to_party, reply) = (from, None);
                    let refused = Mail::Response {
                        to: to_party,
                        ticket,
                        reply,
                    };
                    return self.post(to, from.node(), refused);
                }
                self.receive_request(to, from, ticket, ask);
            }
            Mail::Response { to, ticket, reply } => match to {
                Party::Client => self.handle_admin_response(ticket, reply),
                Party::Broker { id, generation, .. } => {
                    if self.nodes[&id].generation == generation && self.nodes[&id].raft.is_some() {
                        self.handle_controller_response(id, ticket, reply);
                    }
                }
            },
            Mail::Closed {
                to,
                broker,
                connection,
            } => {
                self.connection_closed(to, broker, connection);
            }
            Mail::Fetch {
                to,
                from,
                generation,
                broker_epoch,
                partitions,
            } => {
                if self.is_up(to) && self.connects(from, to) {
                    self.fetch_asked(to, (from, generation, broker_epoch), partitions);
                }
            }
            Mail::Fetched {
                to,
                generation,
                from,
                partitions,
            } => {
                if self.is_up(to) && self.nodes[&to].generation == generation {
                    self.handle_fetch_response(to, from, partitions);
                }
            }
            Mail::Produce {
                to,
                place,
                batch,
                acks,
            } => {
                if self.is_up(to) && self.connects(CLIENT, to) && !self.is_data_disk_stalled(to) {
                    self.produced(to, place, batch, acks);
                }
            }
            Mail::Produced {
                place,
                header,
                epoch,
                result,
            } => self.handle_produce_response(place, &header, epoch, result),
            Mail::Read { to, place, epoch } => {
                if self.is_up(to) && self.connects(CLIENT, to) {
                    self.read_asked(to, place, epoch);
                }
            }
        }
    }

    /// Sends a message from a client to a broker.
    pub(super) fn post_as_client(&mut self, to: BrokerId, mail: Mail) {
        self.post(CLIENT, to, mail);
    }

    /// Sends a message from a broker to a client.
    pub(super) fn post_to_client(&mut self, from: BrokerId, mail: Mail) {
        self.post(from, CLIENT, mail);
    }

    /// Sends a response to the requester.
    pub(super) fn reply_to(&mut self, from: BrokerId, to: Party, ticket: u64, reply: Response) {
        let reply = Some(reply);
        self.post(from, to.node(), Mail::Response { to, ticket, reply });
    }

    /// Notifies reachable controllers that a broker's connections have closed.
    pub(super) fn close_connections(&mut self, broker: BrokerId) {
        let connection = match self.brokers.get_mut(&broker) {
            Some(state) => state.connection,
            None => return,
        };
        let controllers: Vec<BrokerId> = self.controllers.keys().copied().collect();
        for to in controllers {
            self.post(
                broker,
                to,
                Mail::Closed {
                    to,
                    broker,
                    connection,
                },
            );
        }
        if let Some(state) = self.brokers.get_mut(&broker) {
            state.connection += 1;
        }
    }

    pub(super) fn is_up(&self, id: BrokerId) -> bool {
        self.nodes[&id].raft.is_some()
    }
}

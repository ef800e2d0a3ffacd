//! Transactional producers, each with one request in flight.

use klamm_coordinator::Producer;
use klamm_protocol::ErrorCode;
use klamm_transaction::{Operation, Reply, Request, TopicPartition};

use super::checker::Transaction;
use super::partitions::Write;
use super::{
    Caller, FAULTS_END, Message, PARTITIONS, TOPIC, TRANSACTION_TIMEOUT_MS, Ticket, World,
};

#[derive(Clone, Copy, Debug)]
enum Phase {
    Init,
    AddPartitions,
    /// The producer is writing a record. The value is an index into the transaction's partition
    /// list.
    Write(usize),
    End {
        is_commit: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Client {
    transactional_id: &'static str,
    /// The request whose response the client awaits.
    ticket: Ticket,
    phase: Phase,
    producer: Producer,
    sequences: [i32; PARTITIONS],
    /// The index of the client's current transaction in `History`, the list of all transactions.
    transaction: usize,
}

impl World {
    /// Starts a producer. Earlier ones with the same transactional id run until they are fenced.
    pub(super) fn start_client(&mut self, transactional_id: &'static str) {
        let client = Client {
            transactional_id,
            ticket: Ticket {
                client: self.clients.len(),
                attempt: 0,
            },
            phase: Phase::Init,
            producer: Producer { id: -1, epoch: -1 },
            sequences: [0; PARTITIONS],
            transaction: 0,
        };
        self.clients.push(client);
        self.send_request(client);
    }

    pub(super) fn resume_client(&mut self, ticket: Ticket, result: Result<Reply, ErrorCode>) {
        if self.clients[ticket.client].ticket != ticket {
            return;
        }
        self.clients[ticket.client].ticket.attempt += 1;
        let mut client = self.clients[ticket.client];
        client.phase = match (result, client.phase) {
            (Ok(reply), _) => self.next_phase(&mut client, reply),
            (Err(_), Phase::Write(_)) if self.is_v2 && self.strikes(5) => {
                Phase::End { is_commit: false }
            }
            (Err(error), phase) if error.is_retriable() => phase,
            (Err(_), _) => return,
        };
        // A crash leaves the transaction to the coordinator's timeout.
        if self.now < FAULTS_END && !self.strikes(150) {
            self.clients[ticket.client] = client;
            self.send_request(client);
        }
    }

    fn next_phase(&mut self, client: &mut Client, reply: Reply) -> Phase {
        if let Reply::Producer(producer) = reply
            && producer != client.producer
        {
            client.producer = producer;
            client.sequences = [0; PARTITIONS];
        }
        match client.phase {
            Phase::Init => {
                let latest = self
                    .initialized
                    .entry(client.transactional_id)
                    .or_insert(client.producer);
                *latest = client.producer.max(*latest);
                self.begin(client)
            }
            Phase::AddPartitions => Phase::Write(0),
            Phase::Write(position) => {
                let partitions = &self.history.0[client.transaction].partitions;
                client.sequences[partitions[position]] += 1;
                match position + 1 < partitions.len() {
                    true => Phase::Write(position + 1),
                    false => self.end(client),
                }
            }
            Phase::End { is_commit } => {
                if is_commit {
                    self.statistics.commits += 1;
                    self.history.0[client.transaction].is_acknowledged = true;
                }
                self.begin(client)
            }
        }
    }

    fn begin(&mut self, client: &mut Client) -> Phase {
        let skipped = self.random.usize(..=PARTITIONS);
        client.transaction = self.history.0.len();
        self.history.0.push(Transaction {
            partitions: (0..PARTITIONS).filter(|it| *it != skipped).collect(),
            may_commit: false,
            is_acknowledged: false,
        });
        if self.is_v2 {
            Phase::Write(0)
        } else {
            Phase::AddPartitions
        }
    }

    fn end(&mut self, client: &Client) -> Phase {
        let is_commit = self.random.u32(..4) > 0;
        let is_fenced = self.initialized[client.transactional_id] > client.producer;
        self.statistics.fenced_commits += u64::from(is_commit && is_fenced);
        self.history.0[client.transaction].may_commit = is_commit && !is_fenced;
        Phase::End { is_commit }
    }

    fn send_request(&mut self, client: Client) {
        let Client {
            transactional_id,
            ticket,
            producer,
            transaction,
            ..
        } = client;
        let is_v2 = self.is_v2;
        let operation = match client.phase {
            Phase::Init => Operation::InitProducerId {
                timeout_ms: TRANSACTION_TIMEOUT_MS,
                current: None,
            },
            Phase::AddPartitions => {
                let indexes = self.history.0[transaction].partitions.iter();
                let partitions = indexes
                    .map(|it| TopicPartition::new(TOPIC, *it as i32))
                    .collect();
                Operation::AddPartitions {
                    producer,
                    partitions,
                    is_v2,
                }
            }
            Phase::Write(position) => {
                let partition = self.history.0[transaction].partitions[position];
                let sequence = client.sequences[partition];
                return self.send(Message::Produce(Write {
                    ticket,
                    transactional_id,
                    producer,
                    partition,
                    sequence,
                    transaction,
                }));
            }
            Phase::End { is_commit } => Operation::End {
                producer,
                is_commit,
                is_v2,
            },
        };
        self.send_to_coordinator(Caller::Client(ticket), transactional_id, operation);
    }

    pub(super) fn send_to_coordinator(&mut self, caller: Caller, id: &str, operation: Operation) {
        let request = Request::Transaction {
            id: id.into(),
            operation,
            new_producer_id: None,
        };
        self.send(Message::ToCoordinator(caller, request));
    }
}

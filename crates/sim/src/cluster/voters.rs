//! Simulates operator actions on the quorum: upgrading `kraft.version`, removing and adding voters,
//! and replacing a disk.

use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::{BrokerId, Uuid};
use klamm_raft::{KRaftVersion, Request, RequestId, Settings, VoterSet};

use super::Cluster;
use super::events::Event;
use super::network::Delivery;
use super::node::{Node, RaftRequest};
use super::setup::voter_ids;
use crate::disk::Disk;
use crate::wire::{Offers, encode_request};

impl Cluster {
    pub(super) fn change_voters(&mut self) {
        // After a disk loss, a removal could make the lost voter necessary for a majority.
        if self.healed || self.nodes.values().any(|node| node.lost_disk.is_some()) {
            return;
        }
        self.again(self.plan.change_voters_every(), Event::ChangeVoters);
        let target = BrokerId(self.rng.i32(1..=self.plan.voters as i32));
        if self.rng.u8(..4) == 0 && self.tolerates_disk_loss() {
            return self.replace_disk(target);
        }
        // Deposed leaders get the request too.
        for id in voter_ids(&self.plan) {
            let node = &self.nodes[&id];
            let Some(raft) = node.raft.as_ref().filter(|raft| raft.is_leader()) else {
                continue;
            };
            let settings = &self.nodes[&target].settings;
            if !raft.kraft_version().has_dynamic_voters() {
                self.with_raft(id, node.generation, |raft, now| {
                    // The upgrade fails until every voter has reported its directory.
                    let _ = raft.upgrade(raft.epoch(), KRaftVersion::DYNAMIC, now);
                });
            } else if raft.voters().contains(settings.replica()) {
                self.request_change(id, &removal(settings));
            } else {
                self.request_change(id, &addition(settings));
            }
        }
    }

    /// Whether `node` is a removed voter that cannot fetch because its epoch exceeds the leader's.
    ///
    /// This is expected only if a controller lacks pre-vote, as Apache Kafka 3.9 does. A voter that
    /// missed its own removal then keeps starting elections among other removed voters.
    pub(super) fn is_stranded(&self, node: &Node) -> bool {
        let lacks_pre_vote = |id| self.nodes[&id].offers.vote < Offers::LATEST.vote;
        let rafts = self.nodes.values().filter_map(|node| node.raft.as_ref());
        let leader = rafts
            .filter(|raft| raft.is_leader())
            .max_by_key(|raft| raft.epoch());
        let (Some(leader), Some(raft)) = (leader, &node.raft) else {
            return false;
        };
        voter_ids(&self.plan).any(lacks_pre_vote)
            && voter_ids(&self.plan).any(|id| id == node.settings.id)
            && !leader.voters().contains(node.settings.replica())
            && raft.epoch() > leader.epoch()
    }

    fn request_change(&mut self, to: BrokerId, request: &Request) {
        let frame = encode_request(request, Offers::LATEST, Offers::LATEST);
        // No node has generation 0, so the response is discarded.
        let asked = RaftRequest {
            by: to,
            generation: 0,
            request: RequestId(0),
            connection: 0,
            frame: frame.expect("the latest version encodes a voter change"),
        };
        self.deliver(Delivery::Request { to, asked });
    }

    /// Whether the quorum can survive the loss of one disk. This requires at least three
    /// controllers. In every controller's log, the latest voter set must list all controllers. That
    /// voter set must also be flushed and committed.
    fn tolerates_disk_loss(&self) -> bool {
        let knows_all = |disk: &Disk| {
            disk.logged_voters().is_some_and(|(offset, voters)| {
                voters.len() == self.plan.voters && *offset < disk.flushed().min(self.checker.end())
            })
        };
        self.plan.voters >= 3 && voter_ids(&self.plan).all(|id| knows_all(&self.nodes[&id].disk))
    }

    fn replace_disk(&mut self, id: BrokerId) {
        self.crash(id);
        self.log(Some(id), "loses its disk");
        self.checker.emptied(id);
        let node = self.node(id);
        node.settings.directory = Uuid::from_bytes([0xd1; 16]);
        let empty = Disk::new(VoterSet::default(), false);
        node.lost_disk = Some(std::mem::replace(&mut node.disk, empty));
    }
}

fn addition(node: &Settings) -> Request {
    let listeners = node.endpoints.iter().map(|(name, endpoint)| Listener {
        name: name.into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        ..Default::default()
    });
    Request::AddRaftVoter(AddRaftVoterRequest {
        cluster_id: None,
        voter_id: node.id.0,
        voter_directory_id: node.directory,
        listeners: listeners.collect(),
        ..Default::default()
    })
}

fn removal(node: &Settings) -> Request {
    Request::RemoveRaftVoter(RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: node.id.0,
        voter_directory_id: node.directory,
        ..Default::default()
    })
}

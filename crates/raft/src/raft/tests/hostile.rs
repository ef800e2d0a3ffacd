//! Random messages from peers that ignore the protocol. They must trip no debug assertion.

use klamm_protocol::messages::fetch::{FetchResponse, FetchableTopicResponse, PartitionData};
use klamm_protocol::messages::fetch_snapshot::{
    FetchSnapshotResponse, ResponsePartitionSnapshot, ResponseTopicSnapshot,
};
use klamm_protocol::{LeaderEpoch, Offset};

use super::support::*;
use crate::time::Random;
use crate::*;

/// Invents values near a node's own, where they get past most validation.
struct Peer(Random);

impl Peer {
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.0.below(values.len() as u64) as usize]
    }

    fn id(&mut self) -> i32 {
        self.pick(&[-1, 1, 2, 2, 2, 3, 9])
    }

    fn epoch(&mut self, raft: &Raft) -> i32 {
        let offset = self.pick(&[-2, -1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        raft.epoch().0.saturating_add(offset)
    }

    fn tip(&mut self, raft: &Raft) -> (i32, i64) {
        let (epoch, end) = (self.epoch(raft), raft.log().end().0);
        let epoch = self.pick(&[0, raft.log().last_epoch().0, epoch]);
        (epoch, self.pick(&[-5, 0, end - 1, end, end, end, end + 3]))
    }

    fn request(&mut self, raft: &Raft) -> Request {
        let (id, epoch, tip) = (self.id(), self.epoch(raft), self.tip(raft));
        match self.0.below(4) {
            0 => begin_epoch(epoch, id),
            1 => {
                let mut request = vote(epoch, tip, self.pick(&[false, true]));
                request.topics[0].partitions[0].replica_id = id;
                Request::Vote(request)
            }
            _ => Request::Fetch(fetch(id, epoch, tip)),
        }
    }

    fn response(&mut self, raft: &Raft, request: &Request) -> Response {
        let (epoch, tip) = (self.epoch(raft), self.tip(raft));
        let (known, other) = (raft.leader().map_or(-1, |id| id.0), self.id());
        let leader = self.pick(&[known, known, other]);
        if let Request::FetchSnapshot(request) = request {
            let id = &request.topics[0].partitions[0].snapshot_id;
            let mut partition = ResponsePartitionSnapshot {
                size: 1,
                unaligned_records: vec![0].into(),
                ..Default::default()
            };
            partition.snapshot_id.epoch = id.epoch;
            partition.snapshot_id.end_offset = id.end_offset;
            partition.current_leader.leader_id = leader;
            partition.current_leader.leader_epoch = epoch;
            return Response::FetchSnapshot(FetchSnapshotResponse {
                topics: vec![ResponseTopicSnapshot {
                    partitions: vec![partition],
                    ..Default::default()
                }],
                ..Default::default()
            });
        }
        if matches!(request, Request::Vote(_)) != (self.0.below(10) == 0) {
            return vote_response(LeaderEpoch(epoch), self.pick(&[true, true, false]));
        }
        let mut partition = PartitionData {
            high_watermark: self.tip(raft).1,
            ..Default::default()
        };
        partition.current_leader.leader_id = leader;
        partition.current_leader.leader_epoch = epoch;
        let (diverging, snapshot) = (&mut partition.diverging_epoch, &mut partition.snapshot_id);
        match self.0.below(4) {
            0 => (diverging.epoch, diverging.end_offset) = tip,
            1 => (snapshot.epoch, snapshot.end_offset) = tip,
            _ => partition.records = Some(batch(tip.1, tip.0)),
        }
        Response::Fetch(FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic_id: METADATA_TOPIC_ID,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        })
    }
}

#[test]
fn raft_invariants_hold_under_random_peer_messages() {
    let (mut led, mut stalled, mut installed) = (0, 0, 0);
    for seed in 0..1_000 {
        let mut peer = Peer(Random::new(seed));
        let mut world = World::new(1..=peer.pick(&[1, 3, 3, 3]));
        world.follow(peer.pick(&[1, 1, 1, i32::MAX - 2]));
        let (mut sent, mut unflushed) = (Vec::new(), None);
        let control = formatted(1..=3).control;
        for _ in 0..300 {
            let committed = world.raft.high_watermark();
            let outputs = match (peer.0.below(8), sent.last().cloned(), unflushed) {
                (0, ..) => world.wait(peer.pick(&[20, 1_000, 2_000])),
                (1 | 2, ..) => world.request(17, peer.request(&world.raft)),
                (3, _, Some(append)) => {
                    world.raft.flushed(append, world.now);
                    world.outputs()
                }
                (_, Some((id, request)), _) => {
                    sent.pop();
                    world.respond(id, peer.response(&world.raft, &request))
                }
                _ => Vec::new(),
            };
            sent.extend(sends(&outputs));
            for output in outputs {
                match output {
                    Output::Append(append) => unflushed = Some(append.id),
                    Output::InstallSnapshot(id) => {
                        world.raft.snapshot_installed(id, 1, &control, world.now);
                        installed += 1;
                    }
                    Output::Truncate(end) => assert!(end >= committed.unwrap_or(Offset(0))),
                    _ => {}
                }
            }
            assert!(
                world.raft.high_watermark() >= committed,
                "seed {seed}: the high watermark must not decrease"
            );
            led += u32::from(world.raft.is_leader());
            stalled += u32::from(world.raft.is_disk_stalled());
        }
    }
    assert!(
        led.min(stalled).min(installed) > 100,
        "fuzzer coverage is too low: {led} as leader, {stalled} disk stalls, {installed} snapshots"
    );
}

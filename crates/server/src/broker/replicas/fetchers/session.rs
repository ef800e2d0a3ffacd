//! The follower's side of an incremental fetch session (KIP-227). Performs no I/O.

use std::collections::{BTreeMap, HashMap};

use klamm_metadata::Place;
use klamm_protocol::messages::fetch::{FetchPartition, FetchTopic, ForgottenTopic};
use klamm_protocol::{SmallVec, Uuid};

/// The follower's state for an incremental fetch session.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The session id, or 0 without a session.
    id: i32,
    /// The next session epoch; 0 creates a session.
    epoch: i32,
    /// The fetch positions that the leader has cached.
    known: HashMap<Place, FetchPartition>,
}

/// The session-dependent fields of a Fetch request.
#[derive(Debug, PartialEq)]
pub(super) struct Draft {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) topics: Vec<FetchTopic>,
    pub(super) forgotten: Vec<ForgottenTopic>,
}

impl Draft {
    /// Builds the fields for a full Fetch that neither uses nor creates a session.
    pub(super) fn once(requested: impl IntoIterator<Item = (Place, FetchPartition)>) -> Self {
        let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
        for (place, requested) in requested {
            topics.entry(place.topic).or_default().push(requested);
        }
        Self {
            session_id: 0,
            session_epoch: -1,
            topics: to_wire(topics),
            forgotten: Vec::new(),
        }
    }
}

fn to_wire(topics: BTreeMap<Uuid, Vec<FetchPartition>>) -> Vec<FetchTopic> {
    let topics = topics.into_iter().map(|(topic_id, partitions)| FetchTopic {
        topic_id,
        partitions,
        ..FetchTopic::default()
    });
    topics.collect()
}

impl Session {
    /// Whether the next request must be a full fetch.
    pub(super) fn is_new(&self) -> bool {
        self.epoch == 0
    }

    /// Builds the session-dependent fields of the next Fetch request. `dirty` lists the partitions
    /// whose fetch position changed; a position of `None` removes the partition from the session.
    /// For a new session, `dirty` must list all partitions.
    pub(super) fn draft(
        &mut self,
        dirty: impl IntoIterator<Item = (Place, Option<FetchPartition>)>,
    ) -> Draft {
        if self.is_new() {
            self.known.clear();
        }
        let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
        let mut forgotten: BTreeMap<Uuid, SmallVec<i32, 14>> = BTreeMap::new();
        for (place, requested) in dirty {
            match requested {
                Some(requested) if self.known.get(&place) != Some(&requested) => {
                    let partitions = topics.entry(place.topic).or_default();
                    partitions.push(requested.clone());
                    self.known.insert(place, requested);
                }
                Some(_) => {}
                None => {
                    if self.known.remove(&place).is_some() {
                        let partitions = forgotten.entry(place.topic).or_default();
                        partitions.push(place.index.0);
                    }
                }
            }
        }
        let forgotten = forgotten
            .into_iter()
            .map(|(topic_id, partitions)| ForgottenTopic {
                topic_id,
                partitions,
                ..ForgottenTopic::default()
            });
        Draft {
            session_id: self.id,
            session_epoch: self.epoch,
            topics: to_wire(topics),
            forgotten: forgotten.collect(),
        }
    }

    /// Advances the session after a response. `id` is 0 if the leader's session cache is full.
    pub(super) fn advance(&mut self, id: i32) {
        self.id = id;
        self.epoch = match id {
            0 => 0,
            // The epoch wraps to 1, because 0 creates a session.
            _ => self.epoch.checked_add(1).unwrap_or(1),
        };
    }

    /// Discards the fetch session, so that the next request is a full fetch. Called when the leader
    /// may no longer have the session.
    pub(super) fn lost(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::PartitionIndex;

    use super::*;

    const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

    fn dirty(offsets: &[(i32, i64)], gone: &[i32]) -> Vec<(Place, Option<FetchPartition>)> {
        let place = |index: i32| Place {
            topic: TOPIC,
            index: PartitionIndex(index),
        };
        let one = |(index, offset): &(i32, i64)| {
            let requested = FetchPartition {
                partition: *index,
                fetch_offset: *offset,
                ..FetchPartition::default()
            };
            (place(*index), Some(requested))
        };
        let gone = gone.iter().map(|index| (place(*index), None));
        offsets.iter().map(one).chain(gone).collect()
    }

    fn requested(draft: &Draft) -> Vec<(i32, i64)> {
        let partitions = draft.topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .map(|requested| (requested.partition, requested.fetch_offset))
            .collect()
    }

    #[test]
    fn incremental_follower_fetch_contains_only_changed_partitions() {
        let mut session = Session::default();
        let draft = session.draft(dirty(&[(0, 5), (1, 6)], &[4]));
        assert_eq!((draft.session_id, draft.session_epoch), (0, 0));
        assert_eq!(requested(&draft), [(0, 5), (1, 6)]);
        // A partition that was never sent need not be forgotten.
        assert!(draft.forgotten.is_empty());
        session.advance(9);
        assert!(!session.is_new());
        let draft = session.draft(dirty(&[(0, 5), (2, 1)], &[1]));
        assert_eq!((draft.session_id, draft.session_epoch), (9, 1));
        assert_eq!(requested(&draft), [(2, 1)]);
        assert_eq!(draft.forgotten[0].partitions[..], [1]);
        session.advance(9);
        let draft = session.draft(dirty(&[(0, 7)], &[1]));
        assert_eq!((draft.session_epoch, requested(&draft)), (2, vec![(0, 7)]));
        assert!(draft.forgotten.is_empty());
    }

    #[test]
    fn sessionless_follower_fetch_uses_session_id_0_and_epoch_minus_1() {
        let requested = dirty(&[(0, 5), (1, 6)], &[]).into_iter();
        let draft = Draft::once(requested.map(|(place, requested)| (place, requested.unwrap())));
        assert_eq!((draft.session_id, draft.session_epoch), (0, -1));
        assert_eq!(
            (self::requested(&draft), draft.topics.len()),
            (vec![(0, 5), (1, 6)], 1)
        );
    }

    #[test]
    fn follower_sends_full_fetch_requests_while_it_has_no_session() {
        let mut session = Session::default();
        for _ in 0..2 {
            assert!(session.is_new());
            let draft = session.draft(dirty(&[(0, 5)], &[]));
            assert_eq!((draft.session_id, draft.session_epoch), (0, 0));
            assert_eq!(requested(&draft), [(0, 5)]);
            session.advance(0);
        }
        session.draft(dirty(&[(0, 5), (1, 1)], &[]));
        session.advance(4);
        session.lost();
        assert!(session.is_new());
        let draft = session.draft(dirty(&[(0, 5)], &[1]));
        assert_eq!((draft.session_id, draft.session_epoch), (0, 0));
        assert_eq!(requested(&draft), [(0, 5)]);
        assert!(draft.forgotten.is_empty());
    }
}

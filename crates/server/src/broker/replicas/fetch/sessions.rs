//! The fetch session cache, which lets requests and responses carry only changes (KIP-227).
//!
//! A session that holds an invalid topic name, or too many partitions, is evicted, and its client
//! continues with full fetches. Followers take priority only with CLUSTER_ACTION on the cluster,
//! and other clients cannot use or close their sessions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_controller::is_topic_name;
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::{BrokerId, ErrorCode};

use super::session::Session;

/// How long a fetch session must be idle before any new session may evict it from a full cache. A
/// new follower session may evict a consumer session sooner.
const MIN_IDLE: Duration = Duration::from_secs(120);

/// How many more partitions than the cluster has a cached session may hold. The margin is for
/// partitions that were just deleted, or that are not in this broker's metadata yet.
const PARTITION_MARGIN: usize = 1_000;

/// The fetch session that a Fetch request created or resumed.
#[derive(Clone, Debug)]
pub(super) struct ResolvedSession {
    /// The session id, or 0 for a sessionless fetch.
    pub(super) id: i32,
    pub(super) session: Arc<Mutex<Session>>,
    /// Whether the response omits unchanged partitions.
    pub(super) is_incremental: bool,
}

/// A broker's cache of incremental fetch sessions.
#[derive(Debug)]
pub(crate) struct Sessions {
    max: usize,
    by_id: HashMap<i32, Entry>,
}

#[derive(Debug)]
struct Entry {
    session: Arc<Mutex<Session>>,
    is_follower: bool,
    uses_ids: bool,
    last_used: Duration,
}

impl Sessions {
    /// Creates a cache for `max` sessions.
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            by_id: HashMap::new(),
        }
    }

    /// Creates, resumes or closes the request's session. `new_id` generates random session ids.
    ///
    /// `follower` must be set only for an authorized replica. Other clients can neither use nor
    /// close a follower's session, and can evict it only when it is idle.
    ///
    /// Any client can add nonexistent partitions to a session, so `cluster_partitions` bounds its
    /// size. Beyond that bound the client falls back to sessionless fetches.
    pub(super) fn begin(
        &mut self,
        request: &FetchRequest,
        uses_ids: bool,
        follower: Option<BrokerId>,
        cluster_partitions: usize,
        now: Duration,
        new_id: impl FnMut() -> i32,
    ) -> Result<ResolvedSession, ErrorCode> {
        const FINAL: i32 = -1;
        const INITIAL: i32 = 0;
        let id = request.session_id;
        let max_partitions = cluster_partitions + PARTITION_MARGIN;
        let is_accessible = |entry: &Entry| follower.is_some() || !entry.is_follower;
        let is_known = self.by_id.get(&id).is_some_and(is_accessible);
        match request.session_epoch {
            FINAL | INITIAL => {
                if is_known {
                    self.by_id.remove(&id);
                }
                let mut session = Session::new(follower);
                session.take(request, uses_ids);
                let is_cacheable = request.session_epoch == INITIAL
                    && !session.is_empty()
                    && !is_oversized(&session, request, uses_ids, max_partitions);
                let session = Arc::new(Mutex::new(session));
                let mut id = 0;
                if is_cacheable && self.make_room(follower.is_some(), now) {
                    id = self.free_id(new_id);
                    let entry = Entry {
                        session: Arc::clone(&session),
                        is_follower: follower.is_some(),
                        uses_ids,
                        last_used: now,
                    };
                    self.by_id.insert(id, entry);
                }
                Ok(ResolvedSession {
                    id,
                    session,
                    is_incremental: false,
                })
            }
            _ if !is_known => Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
            epoch => self.resume(request, epoch, uses_ids, max_partitions, now),
        }
    }

    fn resume(
        &mut self,
        request: &FetchRequest,
        epoch: i32,
        uses_ids: bool,
        max_partitions: usize,
        now: Duration,
    ) -> Result<ResolvedSession, ErrorCode> {
        let id = request.session_id;
        let entry = self.by_id.get_mut(&id);
        let entry = entry.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if entry.uses_ids != uses_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        entry.last_used = now;
        let session = Arc::clone(&entry.session);
        let mut held = super::lock(&session);
        if held.epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        // The epoch wraps to 1, because 0 creates a session.
        held.epoch = epoch.checked_add(1).unwrap_or(1);
        held.take(request, uses_ids);
        if is_oversized(&held, request, uses_ids, max_partitions) {
            self.by_id.remove(&id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        let is_empty = held.is_empty();
        drop(held);
        if is_empty {
            self.by_id.remove(&id);
        }
        Ok(ResolvedSession {
            id: if is_empty { 0 } else { id },
            session,
            is_incremental: true,
        })
    }

    /// Evicts an idle or lower-priority fetch session if the cache is full. Returns whether the
    /// cache has room for a new session.
    fn make_room(&mut self, is_follower: bool, now: Duration) -> bool {
        if self.by_id.len() < self.max {
            return true;
        }
        let idle = |entry: &Entry| now.saturating_sub(entry.last_used);
        let may_go = |entry: &Entry| idle(entry) >= MIN_IDLE || is_follower && !entry.is_follower;
        let candidates = self.by_id.iter().filter(|(_, entry)| may_go(entry));
        let oldest = candidates.max_by_key(|(_, entry)| (!entry.is_follower, idle(entry)));
        let oldest = oldest.map(|(id, _)| *id);
        oldest.is_some_and(|id| self.by_id.remove(&id).is_some())
    }

    fn free_id(&self, mut new_id: impl FnMut() -> i32) -> i32 {
        loop {
            let id = new_id() & i32::MAX;
            if id != 0 && !self.by_id.contains_key(&id) {
                return id;
            }
        }
    }
}

/// Whether `request` has made `session` too large to cache. Only valid topic names have a length
/// limit.
fn is_oversized(
    session: &Session,
    request: &FetchRequest,
    uses_ids: bool,
    max_partitions: usize,
) -> bool {
    let mut topics = request.topics.iter();
    session.len() > max_partitions || !uses_ids && topics.any(|topic| !is_topic_name(&topic.topic))
}

#[cfg(test)]
mod tests {
    use klamm_protocol::Uuid;
    use klamm_protocol::messages::fetch::{FetchPartition, FetchTopic, ForgottenTopic};

    use super::*;

    const TOPIC: Uuid = Uuid::from_bytes([7; 16]);
    const PARTITIONS: usize = 3;
    const NOW: Duration = Duration::from_secs(1000);

    fn request(id: i32, epoch: i32, offsets: &[(i32, i64)], forgotten: &[i32]) -> FetchRequest {
        let partitions = offsets.iter().map(|(partition, offset)| FetchPartition {
            partition: *partition,
            fetch_offset: *offset,
            ..FetchPartition::default()
        });
        FetchRequest {
            session_id: id,
            session_epoch: epoch,
            topics: vec![FetchTopic {
                topic_id: TOPIC,
                partitions: partitions.collect(),
                ..FetchTopic::default()
            }],
            forgotten_topics_data: vec![ForgottenTopic {
                topic_id: TOPIC,
                partitions: forgotten.iter().copied().collect(),
                ..ForgottenTopic::default()
            }],
            ..FetchRequest::default()
        }
    }

    fn begin(
        sessions: &mut Sessions,
        request: &FetchRequest,
    ) -> Result<ResolvedSession, ErrorCode> {
        let mut last = 4;
        sessions.begin(request, true, None, PARTITIONS, NOW, || {
            last += 1;
            last
        })
    }

    fn wanted(begun: &ResolvedSession) -> Vec<(i32, i64)> {
        let mut session = begun.session.lock().unwrap();
        let due = session.due().into_iter();
        let offset = |slot| {
            let asked = &session.at(slot).unwrap().asked;
            (asked.partition, asked.fetch_offset)
        };
        due.map(offset).collect()
    }

    #[test]
    fn incremental_fetch_updates_the_partitions_and_offsets_in_its_fetch_session() {
        let mut sessions = Sessions::new(10);
        let begun = begin(
            &mut sessions,
            &request(0, 0, &[(0, 1), (1, 2), (2, 3)], &[]),
        )
        .unwrap();
        assert_eq!((begun.id, begun.is_incremental), (5, false));
        let begun = begin(&mut sessions, &request(5, 1, &[(1, 9)], &[0])).unwrap();
        assert_eq!((begun.id, begun.is_incremental), (5, true));
        assert_eq!(wanted(&begun), [(1, 9), (2, 3)]);
        {
            let mut session = begun.session.lock().unwrap();
            let first = session.due()[0];
            session.put_last(first);
        }
        let begun = begin(&mut sessions, &request(5, 2, &[(1, 10)], &[])).unwrap();
        assert_eq!(wanted(&begun), [(2, 3), (1, 10)]);
        let refused = |sessions: &mut Sessions, id, epoch| {
            begin(sessions, &request(id, epoch, &[], &[])).unwrap_err()
        };
        let wrong = ErrorCode::INVALID_FETCH_SESSION_EPOCH;
        assert_eq!(refused(&mut sessions, 5, 2), wrong);
        let gone = ErrorCode::FETCH_SESSION_ID_NOT_FOUND;
        assert_eq!(refused(&mut sessions, 6, 1), gone);
        let names = sessions.begin(&request(5, 3, &[], &[]), false, None, PARTITIONS, NOW, || 1);
        assert_eq!(names.unwrap_err(), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        // A session without partitions is closed.
        let begun = begin(&mut sessions, &request(5, 3, &[], &[1, 2])).unwrap();
        assert_eq!(begun.id, 0);
        assert_eq!(refused(&mut sessions, 5, 4), gone);
    }

    #[test]
    fn fetch_with_session_epoch_minus_one_is_sessionless_and_closes_the_session() {
        let mut sessions = Sessions::new(10);
        let begun = begin(&mut sessions, &request(0, -1, &[(0, 1)], &[])).unwrap();
        assert_eq!((begun.id, wanted(&begun)), (0, vec![(0, 1)]));
        let begun = begin(&mut sessions, &request(0, 0, &[(0, 1)], &[])).unwrap();
        // Epoch -1 closes the existing session.
        let last = begin(&mut sessions, &request(begun.id, -1, &[(0, 1)], &[])).unwrap();
        assert_eq!(last.id, 0);
        assert!(begin(&mut sessions, &request(begun.id, 1, &[], &[])).is_err());
    }

    #[test]
    fn follower_fetch_session_evicts_a_consumer_session_when_the_cache_is_full() {
        let mut sessions = Sessions::new(1);
        let mut open = |follower: Option<i32>, now| {
            let new = request(0, 0, &[(0, 1)], &[]);
            let mut id = 0;
            let begun = sessions.begin(&new, true, follower.map(BrokerId), PARTITIONS, now, || {
                id = fastrand::i32(1..);
                id
            });
            begun.unwrap().id
        };
        assert_ne!(open(None, NOW), 0);
        assert_eq!(open(None, NOW), 0);
        assert_ne!(open(Some(2), NOW), 0);
        assert_eq!(open(Some(2), NOW), 0);
        assert_ne!(open(None, NOW + MIN_IDLE), 0);
    }

    #[test]
    fn fetch_session_with_too_many_partitions_is_evicted() {
        let mut sessions = Sessions::new(10);
        let offsets: Vec<_> = (0..).zip([0; PARTITIONS + PARTITION_MARGIN + 1]).collect();
        let (extra, full) = offsets.split_at(1);
        let id = begin(&mut sessions, &request(0, 0, full, &[])).unwrap().id;
        assert!(begin(&mut sessions, &request(id, 1, full, &[])).is_ok());
        let error = begin(&mut sessions, &request(id, 2, extra, &[])).unwrap_err();
        assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        let retried = begin(&mut sessions, &request(0, 0, &offsets, &[])).unwrap();
        assert_eq!((retried.id, wanted(&retried)), (0, offsets));
        assert!(sessions.by_id.is_empty());
    }

    #[test]
    fn fetch_with_an_overlong_topic_name_gets_no_session() {
        for (len, id) in [(249, 1), (250, 0)] {
            let mut request = request(0, 0, &[(0, 0)], &[]);
            request.topics[0].topic = "a".repeat(len).as_str().into();
            let begun = Sessions::new(1).begin(&request, false, None, PARTITIONS, NOW, || 1);
            assert_eq!(begun.unwrap().id, id);
        }
    }
}

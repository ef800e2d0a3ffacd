//! The leader's state for one fetch session. Up-to-date partitions are skipped until they change.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest};
use klamm_protocol::{BrokerId, SmallString, Uuid};

use super::super::watchers::Watch;

/// A topic name or id, depending on the request version.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum TopicKey {
    Name(SmallString),
    Id(Uuid),
}

/// A partition's identifier within a session. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Slot(u64);

/// A partition in the session.
#[derive(Clone, Debug)]
pub(super) struct SessionPartition {
    pub(super) topic: TopicKey,
    pub(super) asked: FetchPartition,
    /// The partition's offsets as last sent to the consumer or follower.
    pub(super) reported: Option<ReportedOffsets>,
    /// Whether the fetch session is subscribed to this partition's next change.
    pub(super) is_watched: bool,
    turn: u64,
}

/// The offsets that an incremental response reports only when they change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReportedOffsets {
    pub(super) high_watermark: i64,
    pub(super) log_start: i64,
}

/// A fetch session: the partitions and fetch positions of one consumer or follower.
#[derive(Debug)]
pub(super) struct Session {
    /// The next expected session epoch.
    pub(super) epoch: i32,
    wanted: HashMap<Slot, SessionPartition>,
    slots: HashMap<(TopicKey, i32), Slot>,
    /// The partitions that the next Fetch must check for records, in round-robin order.
    due: BTreeMap<u64, Slot>,
    next: u64,
    watch: Arc<Watch>,
}

impl Session {
    /// Creates an empty fetch session for a follower, or for a consumer if `follower` is `None`.
    pub(super) fn new(follower: Option<BrokerId>) -> Self {
        Self {
            epoch: 1,
            wanted: HashMap::new(),
            slots: HashMap::new(),
            due: BTreeMap::new(),
            next: 0,
            watch: Arc::new(Watch::new(follower)),
        }
    }

    /// Applies a Fetch request to the session by adding, updating and removing partitions. The next
    /// scan for records will include every added or updated partition.
    pub(super) fn take(&mut self, request: &FetchRequest, uses_ids: bool) {
        let key = |name: &SmallString, id: Uuid| match uses_ids {
            true => TopicKey::Id(id),
            // A clone of a long name would keep the whole request frame in memory.
            false => TopicKey::Name(SmallString::from(&**name)),
        };
        for topic in &request.forgotten_topics_data {
            let topic_key = key(&topic.topic, topic.topic_id);
            for index in &topic.partitions {
                self.forget(&(topic_key.clone(), *index));
            }
        }
        for topic in &request.topics {
            let topic_key = key(&topic.topic, topic.topic_id);
            for asked in &topic.partitions {
                self.want(&topic_key, asked);
            }
        }
    }

    fn forget(&mut self, partition: &(TopicKey, i32)) {
        if let Some(slot) = self.slots.remove(partition)
            && let Some(wanted) = self.wanted.remove(&slot)
        {
            self.due.remove(&wanted.turn);
        }
    }

    fn want(&mut self, topic: &TopicKey, asked: &FetchPartition) {
        // Unknown tagged fields have no size limit, so the session must not retain them.
        let asked = FetchPartition {
            unknown_tagged_fields: Default::default(),
            ..*asked
        };
        let key = (topic.clone(), asked.partition);
        if let Some(slot) = self.slots.get(&key)
            && let Some(wanted) = self.wanted.get_mut(slot)
        {
            // A follower discards responses to its fetches from an earlier leader epoch.
            if wanted.asked.current_leader_epoch != asked.current_leader_epoch {
                wanted.reported = None;
            }
            wanted.asked = asked;
            self.due.insert(wanted.turn, *slot);
            return;
        }
        let number = self.number();
        let slot = Slot(number);
        self.slots.insert(key, slot);
        self.due.insert(number, slot);
        let wanted = SessionPartition {
            topic: topic.clone(),
            asked,
            reported: None,
            is_watched: false,
            turn: number,
        };
        self.wanted.insert(slot, wanted);
    }

    /// Returns a new, increasing number that is unique within this session. The session uses these
    /// numbers to identify partitions and to order them for round-robin reads.
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// The number of partitions in the session.
    pub(super) fn len(&self) -> usize {
        self.wanted.len()
    }

    /// Whether the session has no partitions.
    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// The session's subscription to partition changes, which wakes a waiting Fetch.
    pub(super) fn watch(&self) -> &Arc<Watch> {
        &self.watch
    }

    /// Converts a partition's id within this fetch session, `slot`, to the key used in change
    /// notifications.
    pub(super) fn watch_name(slot: Slot) -> u64 {
        slot.0
    }

    /// Returns the partitions that the Fetch must check for records, in round-robin order. This
    /// includes every partition that changed since the last call.
    pub(super) fn due(&mut self) -> Vec<Slot> {
        for name in self.watch.take_changed() {
            let slot = Slot(name);
            // The partition may have left the session.
            if let Some(wanted) = self.wanted.get_mut(&slot) {
                wanted.is_watched = false;
                self.due.insert(wanted.turn, slot);
            }
        }
        self.due.values().copied().collect()
    }

    /// The topics that have partitions in the session.
    pub(super) fn topics(&self) -> HashSet<&TopicKey> {
        self.slots.keys().map(|(topic, _)| topic).collect()
    }

    /// Forces the next scan for records to check every partition of the selected topics. Normally a
    /// scan skips unchanged partitions.
    pub(super) fn mark_due(&mut self, is_selected: impl Fn(&TopicKey) -> bool) {
        let selected = self.wanted.iter().filter(|(_, it)| is_selected(&it.topic));
        self.due.extend(selected.map(|(slot, it)| (it.turn, *slot)));
    }

    /// Returns a partition if it is still in the session.
    pub(super) fn at(&mut self, slot: Slot) -> Option<&mut SessionPartition> {
        self.wanted.get_mut(&slot)
    }

    /// Marks a partition up to date, so that it is skipped until it changes.
    pub(super) fn mark_up_to_date(&mut self, slot: Slot) {
        if let Some(wanted) = self.wanted.get(&slot) {
            self.due.remove(&wanted.turn);
        }
    }

    /// Moves a partition that returned records to the end of the round-robin order, for fairness.
    pub(super) fn put_last(&mut self, slot: Slot) {
        let last = self.number();
        if let Some(wanted) = self.wanted.get_mut(&slot) {
            self.due.remove(&wanted.turn);
            wanted.turn = last;
            self.due.insert(last, slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::fetch::{FetchTopic, ForgottenTopic};

    use super::super::super::watchers::Watchers;
    use super::*;

    const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

    fn request(partitions: &[i32], forgotten: &[i32]) -> FetchRequest {
        let one = |partition: &i32| FetchPartition {
            partition: *partition,
            ..FetchPartition::default()
        };
        FetchRequest {
            topics: vec![FetchTopic {
                topic_id: TOPIC,
                partitions: partitions.iter().map(one).collect(),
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

    fn due(session: &mut Session) -> Vec<i32> {
        let slots = session.due().into_iter();
        slots
            .map(|slot| session.at(slot).unwrap().asked.partition)
            .collect()
    }

    /// Simulates a scan that finds nothing new and starts watching the partitions.
    fn mark_up_to_date(session: &mut Session, watchers: &mut [Watchers]) {
        let watch = Arc::clone(session.watch());
        for slot in session.due() {
            let wanted = session.at(slot).unwrap();
            if !wanted.is_watched {
                let watchers = &mut watchers[wanted.asked.partition as usize];
                watchers.add(&watch, Session::watch_name(slot));
                wanted.is_watched = true;
            }
            session.mark_up_to_date(slot);
        }
    }

    #[test]
    fn fetch_session_skips_unchanged_partitions() {
        let mut watchers: [Watchers; 4] = Default::default();
        let mut session = Session::new(None);
        session.take(&request(&[0, 1, 2, 3], &[]), true);
        assert_eq!(due(&mut session), [0, 1, 2, 3]);
        mark_up_to_date(&mut session, &mut watchers);
        session.take(&request(&[], &[]), true);
        assert!(due(&mut session).is_empty() && !session.is_empty());
        watchers[2].wake();
        watchers[1].wake();
        assert_eq!(due(&mut session), [1, 2]);
        // They remain due until marked up to date.
        assert_eq!(due(&mut session), [1, 2]);
        mark_up_to_date(&mut session, &mut watchers);
        watchers[2].wake();
        session.take(&request(&[3], &[2]), true);
        assert_eq!(due(&mut session), [3]);
        mark_up_to_date(&mut session, &mut watchers);
        // A re-added partition gets a new slot.
        session.take(&request(&[2], &[]), true);
        assert_eq!(due(&mut session), [2]);
    }

    #[test]
    fn fetch_session_detects_new_data_in_a_partition_after_reordering_its_partitions() {
        let mut watchers: [Watchers; 3] = Default::default();
        let mut session = Session::new(None);
        session.take(&request(&[0, 1, 2], &[]), true);
        let first = session.due()[0];
        session.put_last(first);
        assert_eq!(due(&mut session), [1, 2, 0]);
        mark_up_to_date(&mut session, &mut watchers);
        watchers[0].wake();
        assert_eq!(due(&mut session), [0]);
        session.take(&request(&[], &[0, 1, 2]), true);
        assert!(session.is_empty() && due(&mut session).is_empty());
    }

    #[test]
    fn fetch_session_does_not_retain_the_request_buffer() {
        let mut request = request(&[0], &[]);
        request.topics[0].topic = "a".repeat(200).as_str().into();
        let frame = bytes::Bytes::copy_from_slice(&klamm_protocol::encode(&request, 12).unwrap());
        let decoded = klamm_protocol::decode::<FetchRequest>(&frame, 12).unwrap();
        let mut session = Session::new(None);
        session.take(&decoded.value, false);
        assert!(!frame.is_unique());
        drop(decoded);
        assert!(frame.is_unique());
    }
}

use super::*;

fn topic_description(id: u8, leaders: &[(i32, i32)]) -> TopicDescription {
    let partitions = (0..).zip(leaders).map(|(index, (leader, epoch))| {
        let Leadership { leader, epoch } = Leadership::from_hint(*leader, *epoch);
        crate::PartitionDescription {
            index: PartitionIndex(index),
            leader,
            leader_epoch: epoch,
            replicas: Vec::new(),
            isr: Vec::new(),
            offline: Vec::new(),
            elr: None,
            last_known_elr: None,
            error: None,
        }
    });
    TopicDescription {
        name: "a".into(),
        id: Some(Uuid::from_bytes([id; 16])),
        internal: false,
        partitions: partitions.collect(),
    }
}

fn learn(leaders: &mut Leaders, topic: TopicDescription) {
    leaders.learn([(topic.name.clone(), Ok(topic))].into());
}

fn first(leaders: &Leaders) -> Leadership {
    leaders.of(&TopicPartition::new("a", 0))
}

#[test]
fn leader_cache_ignores_updates_with_a_stale_leader_epoch() {
    let mut leaders = Leaders::default();
    learn(&mut leaders, topic_description(1, &[(1, 5)]));
    learn(&mut leaders, topic_description(1, &[(2, 4), (2, 0)]));
    assert_eq!(first(&leaders), Leadership::from_hint(1, 5));
    assert_eq!(leaders.partitions(&"a".into()), Some(Ok(2)));
    let partition = TopicPartition::new("a", 0);
    assert!(!leaders.moved(&partition, Leadership::from_hint(3, 5)));
    assert!(!leaders.moved(&partition, Leadership::from_hint(-1, 6)));
    assert!(leaders.moved(&partition, Leadership::from_hint(3, 6)));
    assert_eq!(first(&leaders), Leadership::from_hint(3, 6));
}

#[test]
fn recreated_topic_resets_cached_leader_epochs() {
    let mut leaders = Leaders::default();
    learn(&mut leaders, topic_description(1, &[(1, 5), (1, 5)]));
    learn(&mut leaders, topic_description(2, &[(2, 0)]));
    assert_eq!(first(&leaders), Leadership::from_hint(2, 0));
    assert_eq!(leaders.partitions(&"a".into()), Some(Ok(1)));
    let [old, new] = [1, 2].map(|id| Uuid::from_bytes([id; 16]));
    assert_eq!(leaders.named(old), None);
    assert_eq!(leaders.named(new), Some(&"a".into()));
    leaders.forget(&"a".into());
    assert_eq!(leaders.named(new), None);
}

#[test]
fn leaderless_partition_triggers_a_metadata_refresh() {
    let mut leaders = Leaders::default();
    leaders.invalidate(&"a".into());
    learn(&mut leaders, topic_description(1, &[(-1, 5)]));
    assert!(leaders.is_stale());
    learn(&mut leaders, topic_description(1, &[(1, 6)]));
    assert!(!leaders.is_stale());
}

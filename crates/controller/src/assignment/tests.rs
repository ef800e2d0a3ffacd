use super::*;
use crate::testing::Fixture;

const ELR: &str = "eligible.leader.replicas.version";
const GROUPS: &str = "group.version";

fn place(fixture: &Fixture, topic: &str, replication_factor: i32) -> Result<Vec<Replicas>, String> {
    let placed = placed(&fixture.view(), topic, 6, replication_factor, |_| 0);
    placed.map_err(|refusal| {
        assert_eq!(refusal.code, ErrorCode::INVALID_REPLICATION_FACTOR);
        refusal.text
    })
}

#[test]
fn internal_topics_are_placed_on_brokers_with_coordinators() {
    let mut fixture = Fixture::new(0);
    // A Kafka 3 broker, a Kafka 4 broker and a klamm broker.
    fixture.register_with(1, &["metadata.version"]);
    fixture.register_with(2, &["metadata.version", ELR, GROUPS]);
    fixture.register_with(3, &["metadata.version", ELR]);
    for topic in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
    ] {
        let placed = place(&fixture, topic, 2).unwrap();
        let is_on = |id: i32| {
            placed
                .iter()
                .all(|replicas| replicas.contains(&BrokerId(id)))
        };
        assert!(placed.len() == 6 && is_on(1) && is_on(2));
    }
    assert!(place(&fixture, "orders", 3).is_ok());
    assert_eq!(
        place(&fixture, "__consumer_offsets", 3).unwrap_err(),
        "klamm's brokers (3) have no coordinators and get no replicas of __consumer_offsets; among \
         the others, replication factor 3 exceeds the number of usable brokers (2)"
    );
}

#[test]
fn placement_error_mentions_klamm_brokers_only_if_present() {
    let mut fixture = Fixture::new(0);
    fixture.register_with(1, &[ELR, GROUPS]);
    let refused = place(&fixture, "__consumer_offsets", 2).unwrap_err();
    assert_eq!(refused, place(&fixture, "orders", 2).unwrap_err());
}

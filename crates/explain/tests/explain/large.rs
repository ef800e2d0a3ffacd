use klamm_explain::text::{self, Look};
use klamm_explain::{Limits, Options, decode, html};
use klamm_protocol::{ApiKey, ApiVersion, Bytes};

const ELECT_LEADERS: ApiVersion = ApiVersion {
    key: ApiKey::ELECT_LEADERS,
    version: 2,
};

/// An ElectLeaders response in which every partition has this error message.
fn response(topics: usize, partitions: i32, message: &str) -> Bytes {
    use klamm_protocol::messages::elect_leaders::*;

    let partition = |partition_id| PartitionResult {
        partition_id,
        error_message: Some(message.into()),
        ..Default::default()
    };
    let topic = ReplicaElectionResult {
        topic: "orders".into(),
        partition_result: (0..partitions).map(partition).collect(),
        ..Default::default()
    };
    let response = ElectLeadersResponse {
        replica_election_results: vec![topic; topics],
        ..Default::default()
    };
    let body = klamm_protocol::encode(&response, ELECT_LEADERS.version).unwrap();

    // The header has a correlation id and no tagged fields.
    decode::with_size(&[&[0; 5], &body[..]].concat())
}

#[test]
fn response_with_200_000_partitions_is_decoded_completely() {
    let tree = decode::response(response(20_000, 10, ""), ELECT_LEADERS, &Options::default());

    assert_eq!(tree.problems, []);
    let mut partitions = 0;
    tree.root.leaves(&mut |leaf| {
        partitions += usize::from(leaf.name == "PartitionId");
    });
    assert_eq!(partitions, 200_000);
}

#[test]
fn node_limit_is_distinguished_from_malformed_input() {
    let frame = response(1, 10, "");
    let options = Options {
        limits: Limits {
            nodes: 30,
            ..Limits::default()
        },
        ..Options::default()
    };

    let too_large = decode::response(frame.clone(), ELECT_LEADERS, &options);
    assert!(too_large.exceeds_node_limit());

    let truncated = decode::response(frame.slice(..20), ELECT_LEADERS, &options);
    assert!(!truncated.is_sound() && !truncated.exceeds_node_limit());
}

#[test]
fn long_text_table_repeats_its_headings_and_omits_no_row() {
    let tree = decode::response(response(1, 2_500, ""), ELECT_LEADERS, &Options::default());

    let table = text::tree(&tree, Look::default());

    assert_eq!(table.matches("OFFSET").count(), 2);
    assert_eq!(table.matches("PartitionId").count(), 2_500);
}

#[test]
fn html_shows_a_long_string_up_to_its_limit() {
    let ask = html::Ask {
        api: Some(ELECT_LEADERS),
        ..html::Ask::default()
    };
    let page = |message: &str| html::decoded(response(1, 1, message), &ask).html;

    let longest = "x".repeat(4_096);
    assert!(page(&longest).contains(&longest));
    assert!(!page(&longest).contains('…'));
    assert!(page(&format!("{longest}y")).contains("… (4097 bytes)"));
}

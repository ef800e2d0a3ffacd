//! Captures that begin in the middle of a connection, so that no handshake identifies the client.

use klamm_explain::Direction;
use klamm_explain::capture::{Carries, Message};
use klamm_protocol::{ApiKey, ApiVersion};

use super::build::{Connection, SERVER_PORT, frame, latest, pcap};
use super::read;
use super::recorded::recorded;
use crate::support::seed;

/// Below the broker's port, so that a guess from the ports is wrong.
const FIRST_CLIENT_PORT: u16 = 2_000;

/// Replaces the client ID of a request with one of length 0 (empty) or -1 (null).
fn without_client_id(request: &[u8], length: i16) -> Vec<u8> {
    let old_length = usize::from(u16::from_be_bytes([request[12], request[13]]));
    let frame = [
        &request[4..12],
        &length.to_be_bytes(),
        &request[14 + old_length..],
    ]
    .concat();
    [&(frame.len() as u32).to_be_bytes(), frame.as_slice()].concat()
}

fn is_request(message: &Message) -> bool {
    message.direction() == Direction::Request
}

#[test]
fn cut_capture_of_real_clients_has_no_reversed_connection() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for name in ["java.pcap", "librdkafka.pcap"] {
        let mut messages = recorded(name).messages;
        messages.sort_by_key(|message| message.connection);

        for id_length in [None, Some(0), Some(-1)] {
            for cut in 0..100 {
                let mut segments = Vec::new();
                let mut clients = Vec::new();
                for whole in messages.chunk_by(|a, b| a.connection == b.connection) {
                    let port = FIRST_CLIENT_PORT + whole[0].connection as u16;
                    let captured = &whole[rng.usize(..whole.len())..];
                    if captured.iter().any(is_request) {
                        clients.push(port);
                    }

                    let mut connection = Connection::under_way(port, [1, 1]);
                    for message in captured {
                        let mut bytes = message.bytes.as_deref().unwrap().to_vec();
                        if let Some(length) = id_length.filter(|_| is_request(message)) {
                            bytes = without_client_id(&bytes, length);
                        }
                        let segment_size = if is_request(message) {
                            60_000
                        } else {
                            rng.usize(50..1_500)
                        };
                        connection.send(is_request(message), &bytes, segment_size);
                    }
                    segments.extend(connection.segments);
                }

                let found: Vec<_> = read(&pcap(&segments))
                    .summary
                    .connections
                    .iter()
                    .filter(|connection| connection.carries == Carries::Kafka)
                    .map(|connection| connection.client.port())
                    .collect();
                assert_eq!(
                    found, clients,
                    "{name}, {id_length:?}, cut {cut}, KLAMM_SEED={seed}"
                );
            }
        }
    }
}

#[test]
fn response_with_a_low_correlation_id_is_not_taken_for_a_produce_request() {
    let mut responses = Vec::new();
    for key in (0..100).map(ApiKey) {
        for version in (0..30).filter(|&version| key.stable_versions().contains(version)) {
            let api = ApiVersion { key, version };
            responses.push((api, frame(api, Direction::Response, 0)));
        }
    }
    for name in ["java.pcap", "librdkafka.pcap"] {
        let messages = recorded(name)
            .messages
            .into_iter()
            .filter(|message| !is_request(message));
        responses.extend(messages.filter_map(|message| message.api.zip(message.bytes)));
    }

    let mut reversed = Vec::new();
    for (api, response) in responses {
        for correlation_id in 0..16_i32 {
            let mut response = response.to_vec();
            response[4..8].copy_from_slice(&correlation_id.to_be_bytes());
            let mut connection = Connection::under_way(FIRST_CLIENT_PORT, [1, 1]);
            connection.send(false, &response, 1_448);
            connection.exchange(latest(ApiKey::METADATA), correlation_id + 1, 1_448);

            let summary = read(&pcap(&connection.segments)).summary;
            if summary.connections[0].server.port() != SERVER_PORT {
                reversed.push((api, correlation_id));
            }
        }
    }
    assert_eq!(reversed, []);
}

#[test]
fn client_with_malformed_requests_is_identified() {
    let mut request = frame(latest(ApiKey::FETCH), Direction::Request, 5).to_vec();
    request.push(0);
    request[3] += 1;
    let mut connection = Connection::under_way(FIRST_CLIENT_PORT, [1, 1]);
    connection.send(true, &request, 1_448);

    let summary = read(&pcap(&connection.segments)).summary;
    assert_eq!(summary.connections[0].server.port(), SERVER_PORT);
    assert_eq!(summary.connections[0].totals.malformed, 1);
}

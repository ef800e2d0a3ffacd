//! Request memory, over in-memory streams and on a paused clock.

mod sasl;

use std::time::Duration;

use klamm_protocol::Segments;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;
use crate::rpc::{Client, ConnectionId, Peer, RequestMemory, RequestResult, Response};

const LIMIT: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);
/// A request that never gets a response.
const LONG_POLL: ApiKey = ApiKey(-1);
/// A request whose response exceeds the stream's buffer.
const LARGE_RESPONSE: ApiKey = ApiKey(-2);
/// A request that throttles its client for a minute.
const THROTTLED: ApiKey = ApiKey(-3);

/// Responds with the length of the request, after a second.
#[derive(Clone)]
struct EchoLength;

impl Service for EchoLength {
    async fn serve(&self, _: Origin, frame: Bytes) -> RequestResult {
        sleep(SECOND).await;
        let api = ApiKey(i16::from_be_bytes([frame[0], frame[1]]));
        let repeats = match api {
            LONG_POLL => pending().await,
            LARGE_RESPONSE => 4096,
            _ => 1,
        };
        let response = Segments::write(|mut writer| {
            for _ in 0..repeats {
                writer.i32(frame.len() as i32);
            }
            writer
        });
        let response = Response::from(response.unwrap());
        Ok(Some(response.with_throttle(if api == THROTTLED {
            60_000
        } else {
            0
        })))
    }
}

fn connect(memory: &RequestMemory) -> DuplexStream {
    connect_secured(memory, ListenerSecurity::default())
}

fn connect_secured(memory: &RequestMemory, security: ListenerSecurity) -> DuplexStream {
    connect_with(memory, security, None)
}

fn connect_with(
    memory: &RequestMemory,
    security: ListenerSecurity,
    max_idle: Option<Duration>,
) -> DuplexStream {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let connection = Connection {
        origin: Origin {
            listener: "TEST".into(),
            client: Client::anonymous(address.ip()),
            peer: Peer::new(ConnectionId(0), ([127, 0, 0, 1], 1).into()),
        },
        address,
        service: EchoLength,
        settings: Arc::new(ConnectionSettings {
            max_idle,
            limits: crate::settings::ConnectionLimits {
                max: 1,
                max_per_ip: 1,
                max_per_ip_overrides: [].into(),
                max_rate: None,
            },
            max_request_memory: LIMIT,
            max_request_bytes: 2 * LIMIT,
            listen_backlog: 1,
        }),
        security: security.into(),
        memory: memory.account(),
        is_paused: None,
    };
    let (client, server) = duplex(4096);
    let (read, write) = split(server);
    tokio::spawn(async move { connection.serve(Box::new(read), Box::new(write)).await });
    client
}

fn request(api: ApiKey, len: usize) -> Vec<u8> {
    let mut bytes = [&(len as i32).to_be_bytes()[..], &api.0.to_be_bytes()].concat();
    bytes.resize(4 + len, 0);
    bytes
}

async fn round_trip(mut stream: DuplexStream, api: ApiKey, len: usize) {
    stream.write_all(&request(api, len)).await.unwrap();
    assert_eq!(stream.read_i32().await.unwrap(), len as i32);
}

/// Sends the first `sent` bytes of a Produce request.
async fn stall(memory: &RequestMemory, len: usize, sent: usize) -> DuplexStream {
    let mut stream = connect(memory);
    let request = request(ApiKey::PRODUCE, len);
    stream.write_all(&request[..sent]).await.unwrap();
    sleep(SECOND).await;
    stream
}

#[tokio::test(start_paused = true)]
async fn throttling_delays_the_next_request_but_not_the_response() {
    let (mut stream, start) = (
        connect(&RequestMemory::new(LIMIT)),
        tokio::time::Instant::now(),
    );
    for (api, seconds) in [
        (THROTTLED, 1),
        (ApiKey::METADATA, 62),
        (ApiKey::METADATA, 63),
    ] {
        stream.write_all(&request(api, 10)).await.unwrap();
        stream.read_i32().await.unwrap();
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn exhausted_request_memory_blocks_produce_but_not_small_or_inter_node_requests() {
    let memory = RequestMemory::new(LIMIT);
    let stalled = stall(&memory, LIMIT, LIMIT).await;
    let mut producer = connect(&memory);
    let produce = request(ApiKey::PRODUCE, LIMIT / 2);
    let mut sending = pin!(producer.write_all(&produce));
    assert!(timeout(SECOND, &mut sending).await.is_err());
    for (api, len) in [
        (ApiKey::BROKER_HEARTBEAT, 100),
        (ApiKey::VOTE, 100),
        (ApiKey::ELECT_LEADERS, SMALL_REQUEST_BYTES),
        (ApiKey::FETCH, LIMIT),
        (ApiKey::ALTER_PARTITION, LIMIT),
    ] {
        let served = timeout(2 * SECOND, round_trip(connect(&memory), api, len));
        assert!(
            served.await.is_ok(),
            "{api} must be served while request memory is exhausted"
        );
    }
    drop(stalled);
    timeout(SECOND, sending).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn requests_that_together_exceed_the_memory_limit_are_served_one_at_a_time() {
    let memory = RequestMemory::new(LIMIT);
    let start = tokio::time::Instant::now();
    let clients: JoinSet<()> = (6..=15)
        .map(|tenths| round_trip(connect(&memory), ApiKey::PRODUCE, LIMIT * tenths / 10))
        .collect();
    timeout(11 * SECOND, clients.join_all()).await.unwrap();
    assert!(start.elapsed() >= 10 * SECOND);
    assert_eq!(memory.reserved_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn connection_stalled_mid_request_is_closed_only_when_request_memory_is_exhausted() {
    let memory = RequestMemory::new(LIMIT);
    let mut stalled = stall(&memory, LIMIT / 2, LIMIT / 4).await;
    assert!(timeout(2 * HOLD_TIMEOUT, stalled.read_u8()).await.is_err());
    let produce = round_trip(connect(&memory), ApiKey::PRODUCE, LIMIT);
    timeout(3 * SECOND, produce).await.unwrap();
    assert_eq!(stalled.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn request_memory_held_by_a_stalled_connection_is_reclaimed_for_another_connection() {
    let produce = request(ApiKey::PRODUCE, LIMIT / 2);
    for sent in [
        request(LONG_POLL, LIMIT / 2),
        [&request(LONG_POLL, 100)[..], &produce].concat(),
        [&request(LARGE_RESPONSE, 100)[..], &produce].concat(),
        [&request(LARGE_RESPONSE, 100)[..], &produce[..LIMIT / 4]].concat(),
    ] {
        let memory = RequestMemory::new(LIMIT);
        let mut stalled = connect(&memory);
        stalled.write_all(&sent).await.unwrap();
        sleep(2 * HOLD_TIMEOUT).await;
        assert_eq!(memory.reserved_bytes(), LIMIT / 2);
        let served = round_trip(connect(&memory), ApiKey::PRODUCE, LIMIT);
        timeout(3 * SECOND, served).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn request_memory_exhaustion_disconnects_a_client_that_stops_reading_but_not_a_long_poll() {
    let memory = RequestMemory::new(LIMIT);
    let all = memory.account().reserve(ApiKey::PRODUCE, LIMIT).await;
    let (mut polling, mut unread) = (connect(&memory), connect(&memory));
    polling.write_all(&request(LONG_POLL, 100)).await.unwrap();
    let waiting = tokio::spawn(round_trip(connect(&memory), ApiKey::PRODUCE, LIMIT));
    let sent = [
        request(LARGE_RESPONSE, 100),
        request(ApiKey::PRODUCE, LIMIT),
    ]
    .concat();
    let written = timeout(2 * HOLD_TIMEOUT, unread.write_all(&sent)).await;
    assert!(written.unwrap().is_err());
    assert!(timeout(HOLD_TIMEOUT, polling.read_u8()).await.is_err());
    drop(all);
    waiting.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn request_header_alone_reserves_no_request_memory() {
    let memory = RequestMemory::new(LIMIT);
    let _stalled = stall(&memory, LIMIT, 100).await;
    assert_eq!(memory.reserved_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn half_closed_connection_with_a_queued_request_closes_after_the_idle_timeout() {
    let memory = RequestMemory::new(LIMIT);
    let mut stream = connect_with(&memory, ListenerSecurity::default(), Some(10 * SECOND));
    stream.write_all(&request(LONG_POLL, 100)).await.unwrap();
    assert!(timeout(60 * SECOND, stream.read_u8()).await.is_err());
    stream.write_all(&request(LONG_POLL, 100)).await.unwrap();
    stream.shutdown().await.unwrap();
    let read = timeout(11 * SECOND, stream.read(&mut [0])).await;
    assert_eq!(read.unwrap().unwrap(), 0);
}

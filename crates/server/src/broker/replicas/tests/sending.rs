//! Zero-copy Fetch responses and the fallback to copying.

use std::sync::Arc;

use bytes::Bytes;
use klamm_log::testing::MemDir;
use klamm_log::{Log, LogOptions, OpenFiles, Recover};
use klamm_net::write_segments;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse};
use klamm_protocol::{BrokerId, LeaderEpoch, Offset, frame};
use klamm_testkit::eventually;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};

use super::clients::{FETCH, batch, fetch_request, produce};
use super::cluster::{Cluster, place};
use crate::broker::replicas::fetch::{MIN_REGION_BYTES, SegmentRegion};

/// The approximate overhead of a single-record batch.
const HEADERS: usize = 100;
/// The longest value that is put into a batch.
const MAX_VALUE: usize = 900_000;

/// A leader whose partitions have roughly these sizes.
async fn leader(lens: &[usize]) -> Cluster {
    let cluster = Cluster::start(1, "log.segment.delete.delay.ms=0\n").await;
    fill_all(&cluster, lens).await;
    cluster
}

async fn fill_all(cluster: &Cluster, lens: &[usize]) {
    cluster.create(&vec![&[1][..]; lens.len()]);
    for (index, len) in (0..).zip(lens) {
        cluster.hosts(1, index).await;
        fill(cluster, index, *len).await;
    }
}

async fn fill(cluster: &Cluster, index: i32, len: usize) {
    let mut left = len;
    while left > 0 {
        let part = left.min(MAX_VALUE);
        // Bytes that tell partitions and batches apart.
        let value: String = (0..part.saturating_sub(HEADERS))
            .map(|at| char::from(b'!' + ((at / 7 + left + index as usize) % 90) as u8))
            .collect();
        let written = produce(cluster.replicas(1), index, 1, batch(&[&value])).await;
        assert_eq!(written.error_code, 0);
        left -= part;
    }
}

/// A request for all records of these partitions.
fn request(partitions: i32) -> FetchRequest {
    let mut request = fetch_request(0, 0);
    request.topics[0].partitions = (0..partitions)
        .map(|partition| FetchPartition {
            partition,
            partition_max_bytes: i32::MAX,
            ..FetchPartition::default()
        })
        .collect();
    request
}

/// Sends the request from a consumer with a small receive buffer.
async fn asked(cluster: &Cluster, request: &FetchRequest) -> TcpStream {
    let image = cluster.controller.image();
    let broker = image.cluster().broker(BrokerId(1)).unwrap();
    let listener = broker.listeners.get("PLAINTEXT").unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let address = format!("{}:{}", listener.host, listener.port);
    let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
    let frame = frame::encode_request(7, None, FETCH, request).unwrap();
    write_segments(&mut stream, &frame).await.unwrap();
    stream
}

/// Reads until the response is complete or the connection closes.
async fn frame_of(mut stream: TcpStream) -> Vec<u8> {
    let mut got = Vec::new();
    let mut part = [0; 10_000];
    loop {
        let read = stream.read(&mut part).await.unwrap_or(0);
        got.extend_from_slice(&part[..read]);
        if read == 0 || is_whole(&got) {
            return got;
        }
    }
}

fn is_whole(frame: &[u8]) -> bool {
    let len = frame.first_chunk().map(|len| i32::from_be_bytes(*len));
    len.is_some_and(|len| frame.len() == 4 + len as usize)
}

fn decoded(frame: Vec<u8>) -> FetchResponse {
    assert!(is_whole(&frame));
    let frame = Bytes::from(frame).slice(4..);
    let (header, response) = frame::decode_response::<FetchRequest>(&frame, FETCH).unwrap();
    assert_eq!((header.correlation_id, response.left), (7, 0));
    response.value
}

/// Asserts that the response matches the segment files exactly.
fn assert_is_all(response: &FetchResponse, files: &[Vec<u8>]) {
    let partitions = &response.responses[0].partitions;
    assert_eq!(partitions.len(), files.len());
    for partition in partitions {
        let index = partition.partition_index;
        assert_eq!(partition.error_code, 0);
        let records = partition.records.as_ref().unwrap();
        assert!(
            *records == files[index as usize],
            "fetched records of partition {index} differ from its segment file"
        );
    }
}

fn files(cluster: &Cluster, partitions: i32) -> Vec<Vec<u8>> {
    (0..partitions)
        .map(|index| cluster.log_bytes(1, index))
        .collect()
}

/// The bytes that the broker has sent by zero-copy.
fn sent(cluster: &Cluster, id: i32) -> u64 {
    cluster.replicas(id).0.regions.sent()
}

async fn begins(cluster: &Cluster) {
    let begun = async || (sent(cluster, 1) > 0).then_some(());
    eventually("the start of the response", begun).await;
}

const LENS: [usize; 12] = [
    200,
    3 << 20,
    0,
    MIN_REGION_BYTES - 500,
    MIN_REGION_BYTES + 500,
    5_000,
    2 << 20,
    MAX_VALUE + 1,
    100_000,
    100_000,
    4 << 20,
    300,
];

#[tokio::test]
async fn slow_fetch_client_gets_intact_records_despite_appends_and_topic_deletion() {
    let cluster = leader(&LENS).await;
    let partitions = LENS.len() as i32;
    let files = files(&cluster, partitions);
    let stream = asked(&cluster, &request(partitions)).await;
    begins(&cluster).await;
    // Later appends and deletion do not affect the response.
    fill(&cluster, 10, 1 << 20).await;
    cluster.remove_topic();
    let removed = async || cluster.log_dirs(1).is_empty().then_some(());
    eventually("the files' removal", removed).await;
    assert_is_all(&decoded(frame_of(stream).await), &files);
    let lens = files.iter().map(Vec::len);
    let long = lens.filter(|len| *len >= MIN_REGION_BYTES).sum::<usize>();
    assert_eq!(sent(&cluster, 1), long as u64);
    let released = async || (cluster.replicas(1).0.regions.permits_in_use() == 0).then_some(());
    eventually("the files to be closed", released).await;
}

#[tokio::test]
async fn incremental_fetch_response_uses_zero_copy() {
    let cluster = leader(&[0, 0]).await;
    let mut first = request(2);
    first.session_epoch = 0;
    let answer = decoded(frame_of(asked(&cluster, &first).await).await);
    fill(&cluster, 1, 2 * MIN_REGION_BYTES).await;
    let mut next = request(0);
    next.session_id = answer.session_id;
    for epoch in 1..3 {
        next.session_epoch = epoch;
        let answer = decoded(frame_of(asked(&cluster, &next).await).await);
        let partitions = &answer.responses[0].partitions;
        assert_eq!((partitions.len(), partitions[0].partition_index), (1, 1));
        let records = partitions[0].records.clone().unwrap();
        assert!(records == cluster.log_bytes(1, 1));
        assert_eq!(sent(&cluster, 1), records.len() as u64 * epoch as u64);
    }
}

#[tokio::test]
async fn fetch_falls_back_to_copying_when_the_limit_on_zero_copy_transfers_is_reached() {
    let lens = [100_000, 200_000, 300_000];
    let cluster = leader(&lens).await;
    let files = files(&cluster, 3);
    for places in [0, 2] {
        let before = sent(&cluster, 1);
        let _taken = cluster.replicas(1).0.regions.leave_permits(places);
        let stream = asked(&cluster, &request(3)).await;
        assert_is_all(&decoded(frame_of(stream).await), &files);
        let long = files[..places].iter().map(Vec::len).sum::<usize>();
        assert_eq!(sent(&cluster, 1) - before, long as u64);
    }
}

/// The first region has been sent, and the second is blocked on the reader.
#[tokio::test]
async fn stalled_zero_copy_fetch_keeps_a_bounded_number_of_segment_files_open() {
    let cluster = Cluster::start(1, "connections.max.idle.ms=6000\n").await;
    let most = cluster.replicas(1).0.regions.max_per_response();
    let mut lens = vec![2 * MIN_REGION_BYTES; most + 5];
    lens[1] = 16 << 20;
    fill_all(&cluster, &lens).await;
    let mut stream = asked(&cluster, &request(lens.len() as i32)).await;
    let taken = |places| (cluster.replicas(1).0.regions.permits_in_use() == places).then_some(());
    eventually("the sent files to be released", async || taken(most - 1)).await;
    eventually("the connection to close", async || taken(0)).await;
    let mut got = Vec::new();
    let _ = stream.read_to_end(&mut got).await;
    assert!(!is_whole(&got));
}

#[tokio::test]
async fn segment_truncation_during_a_zero_copy_fetch_closes_the_connection() {
    const LEN: usize = 16 << 20;
    /// Well beyond the capacity of the socket buffers.
    const CUT: usize = LEN - 100_000;
    let cluster = leader(&[LEN, 200_000]).await;
    let whole = frame_of(asked(&cluster, &request(2)).await).await;
    assert!(is_whole(&whole));
    let before = sent(&cluster, 1);
    let stream = asked(&cluster, &request(2)).await;
    let begun = async || (sent(&cluster, 1) > before).then_some(());
    eventually("the start of the response", begun).await;
    assert!(
        sent(&cluster, 1) - before < CUT as u64,
        "the broker must not have sent the whole response yet"
    );
    let segment = cluster.dir(1).join("orders-0/00000000000000000000.log");
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.set_len(CUT as u64).unwrap();
    let got = frame_of(stream).await;
    // The client receives a prefix of the response, without padding.
    assert!(whole.starts_with(&got));
    assert_eq!(got.len(), start_of_records(&whole, &cluster) + CUT);
    // The directory stays online.
    let partition = super::clients::fetch(cluster.replicas(1), 1, 0).await;
    assert_eq!(partition.error_code, 0);
}

/// Where the records of the first partition begin in a frame.
fn start_of_records(frame: &[u8], cluster: &Cluster) -> usize {
    let records = cluster.log_bytes(1, 0);
    let begin = &records[..100];
    frame.windows(100).position(|at| at == begin).unwrap()
}

/// Records from a later leader must not appear in a response that is already in flight.
#[tokio::test]
async fn zero_copy_fetch_closes_the_connection_if_the_log_is_truncated_and_rewritten() {
    let cluster = leader(&[16 << 20]).await;
    let whole = frame_of(asked(&cluster, &request(1)).await).await;
    let before = sent(&cluster, 1);
    let stream = asked(&cluster, &request(1)).await;
    let begun = async || (sent(&cluster, 1) > before).then_some(());
    eventually("the start of the response", begun).await;
    let shared = &cluster.replicas(1).0;
    let hosted = shared.hosted(place(0)).unwrap();
    let cut = shared.with(&hosted, &shared.context(), |state| {
        let end = state.log.end();
        state.log.truncate_to(Offset(end.0 - 1))?;
        let again = batch(&["y".repeat(MAX_VALUE).as_str()]);
        state.log.append_assigning(again, LeaderEpoch(0), None, 0)?;
        assert_eq!(state.log.end(), end);
        Ok(())
    });
    cut.unwrap();
    let got = frame_of(stream).await;
    assert!(whole.starts_with(&got) && got.len() < whole.len());
    let anew = decoded(frame_of(asked(&cluster, &request(1)).await).await);
    assert_is_all(&anew, &files(&cluster, 1));
}

#[tokio::test]
async fn leader_sends_records_to_followers_with_zero_copy() {
    let cluster = Cluster::start(2, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    cluster.hosts(2, 0).await;
    fill(&cluster, 0, 4 << 20).await;
    let wanted = cluster.log_bytes(1, 0);
    let same = async || (cluster.log_bytes(2, 0) == wanted).then_some(());
    eventually("the follower to catch up", same).await;
    assert!(
        sent(&cluster, 1) >= 1 << 20,
        "the leader sent only {} bytes by zero-copy",
        sent(&cluster, 1)
    );
    assert_eq!(sent(&cluster, 2), 0);
}

#[tokio::test]
async fn fetch_falls_back_to_copying_when_the_file_does_not_support_zero_copy() {
    let cluster = leader(&[0]).await;
    let shared = &cluster.replicas(1).0;
    let hosted = shared.hosted(place(0)).unwrap();
    let dir = Arc::new(MemDir::default());
    let opened = Log::open(
        dir,
        OpenFiles::new(1),
        LogOptions::TOPIC,
        Recover::All,
        Offset(0),
    );
    let (mut log, _) = opened.unwrap();
    let long = batch(&["x".repeat(MIN_REGION_BYTES).as_str()]);
    log.append(long, 0).unwrap();
    let slice = log.read(Offset(0), log.end(), usize::MAX).unwrap();
    assert!(slice.len() >= MIN_REGION_BYTES);
    let refused = SegmentRegion::new(slice, shared, &hosted).unwrap_err();
    assert_eq!(refused.len() as u64, log.len());
}

//! Tests for timeouts and connection limits, run with Tokio's clock paused.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::*;

const GET: &[u8] = b"GET /errors.html HTTP/1.1\r\nhost: 127.0.0.1:4711\r\n\r\n";

fn server() -> Arc<Server> {
    Arc::new(Server::new(4711, false))
}

/// Returns the client end of a new connection and the server task that handles it.
fn connect(server: &Arc<Server>) -> (DuplexStream, JoinHandle<()>) {
    let (client, stream) = duplex(1 << 10);
    let server = server.clone();
    let connection = tokio::spawn(async move {
        let (_open, closing) = watch::channel(false);
        http::connection(stream, server, LIMITS, closing).await;
    });
    (client, connection)
}

/// A POST header that declares `len` bytes, followed by the start of the body.
fn post(len: usize) -> String {
    format!(
        "POST /decode.html?part=result HTTP/1.1\r\nhost: 127.0.0.1:4711\r\n\
         content-length: {len}\r\n\r\nx"
    )
}

async fn handle(mut client: DuplexStream) -> String {
    let mut text = String::new();
    client.read_to_string(&mut text).await.unwrap();
    text
}

#[tokio::test(start_paused = true)]
async fn connection_with_incomplete_http_headers_times_out() {
    for said in [&b""[..], b"GET / HT", &GET[..GET.len() - 2]] {
        let (mut client, connection) = connect(&server());
        client.write_all(said).await.unwrap();
        let start = Instant::now();
        connection.await.unwrap();
        assert!(
            start.elapsed() < LIMITS.connection_time,
            "header timeout must close the connection after {said:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn http_connection_times_out_if_the_client_does_not_read_the_response() {
    let (mut client, connection) = connect(&server());
    client.write_all(GET).await.unwrap();
    connection.await.unwrap();
    assert!(handle(client).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test(start_paused = true)]
async fn stalled_upload_times_out_with_408() {
    let (mut client, connection) = connect(&server());
    client.write_all(post(100).as_bytes()).await.unwrap();
    let text = handle(client).await;
    assert!(text.starts_with("HTTP/1.1 408"), "{text}");
    assert!(text.contains("The upload timed out"), "{text}");
    connection.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn oversized_content_length_is_rejected_before_the_body_arrives() {
    let (mut client, connection) = connect(&server());
    client
        .write_all(post((64 << 20) + 1).as_bytes())
        .await
        .unwrap();
    let text = handle(client).await;
    assert!(text.starts_with("HTTP/1.1 413"), "{text}");
    connection.await.unwrap();
}

/// Only two uploads are read at a time. A request that times out in the queue is asked to retry.
#[tokio::test(start_paused = true)]
async fn upload_queued_behind_slow_uploads_times_out_with_503() {
    let server = server();
    let mut slow = Vec::new();
    for _ in 0..4 {
        let (mut client, _) = connect(&server);
        client.write_all(post(100).as_bytes()).await.unwrap();
        slow.push(client);
        sleep(Duration::from_secs(1)).await;
    }
    let (mut client, _) = connect(&server);
    client.write_all(post(1).as_bytes()).await.unwrap();
    let text = handle(client).await;
    assert!(text.starts_with("HTTP/1.1 503"), "{text}");
    for client in slow {
        let text = handle(client).await;
        assert!(text.starts_with("HTTP/1.1 408"), "{text}");
    }
}

//! Slow and numerous clients, on a paused clock.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;

use super::*;

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";

const LIMITS: HttpLimits = HttpLimits {
    connections: 3,
    head_time: Duration::from_secs(10),
    connection_time: Duration::from_secs(60),
    buffered_bytes: 16 << 10,
};

/// Responds with the request's path, in a body larger than the client's buffer.
#[derive(Default)]
struct Echo {
    may_respond: Option<Arc<Notify>>,
}

impl HttpServer for Echo {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        if let Some(may_respond) = &self.may_respond {
            may_respond.notified().await;
        }
        let mut body = request.uri().path().as_bytes().to_vec();
        body.resize(1 << 20, b'.');
        Response::new(Full::new(body.into()))
    }
}

struct Connected {
    client: DuplexStream,
    served: JoinHandle<()>,
    close: watch::Sender<bool>,
}

fn connect(server: Echo) -> Connected {
    let (client, stream) = duplex(1 << 10);
    let (close, closing) = watch::channel(false);
    let served = tokio::spawn(connection(stream, Arc::new(server), LIMITS, closing));
    Connected {
        client,
        served,
        close,
    }
}

/// Asserts that a connection's task finishes within `limit`.
async fn assert_finishes(served: JoinHandle<()>, limit: Duration) {
    let finished = tokio::time::timeout(limit + Duration::from_secs(1), served).await;
    finished
        .expect("timed out waiting for the connection to close")
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn incomplete_http_request_times_out() {
    for sent in [&b""[..], b"GET / HT", &GET[..GET.len() - 2]] {
        let mut connected = connect(Echo::default());
        connected.client.write_all(sent).await.unwrap();
        assert_finishes(connected.served, LIMITS.head_time).await;
    }
}

#[tokio::test(start_paused = true)]
async fn http_client_that_stops_reading_is_disconnected() {
    let mut connected = connect(Echo::default());
    connected.client.write_all(GET).await.unwrap();
    assert_finishes(connected.served, LIMITS.connection_time + DRAIN_TIMEOUT).await;
    let mut response = Vec::new();
    connected.client.read_to_end(&mut response).await.unwrap();
    assert!(response.starts_with(b"HTTP/1.1 200") && response.len() < 1 << 20);
}

#[tokio::test(start_paused = true)]
async fn http_server_shutdown_waits_for_an_in_flight_response_to_be_sent() {
    let may_respond = Arc::new(Notify::new());
    let mut connected = connect(Echo {
        may_respond: Some(Arc::clone(&may_respond)),
    });
    connected.client.write_all(GET).await.unwrap();
    // The clock advances only when all tasks are idle.
    sleep(Duration::from_secs(1)).await;
    connected.close.send(true).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!connected.served.is_finished());
    may_respond.notify_one();
    let mut response = Vec::new();
    connected.client.read_to_end(&mut response).await.unwrap();
    assert!(response.len() > 1 << 20);
    assert_finishes(connected.served, DRAIN_TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn http_server_shutdown_stops_waiting_for_a_stuck_handler_after_the_drain_timeout() {
    let mut connected = connect(Echo {
        may_respond: Some(Arc::default()),
    });
    connected.client.write_all(GET).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    connected.close.send(true).unwrap();
    assert_finishes(connected.served, DRAIN_TIMEOUT).await;
}

/// In-memory connections.
struct MemoryListener {
    streams: mpsc::UnboundedReceiver<DuplexStream>,
    accepted: Arc<AtomicUsize>,
}

impl Accept for MemoryListener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        let stream = self.streams.recv().await;
        let stream = stream.ok_or(io::ErrorKind::NotConnected)?;
        self.accepted.fetch_add(1, Ordering::Relaxed);
        Ok(stream)
    }
}

struct Accepting {
    connections: mpsc::UnboundedSender<DuplexStream>,
    accepted: Arc<AtomicUsize>,
    _open: watch::Sender<bool>,
}

impl Accepting {
    fn new(server: Echo) -> Self {
        let (connections, streams) = mpsc::unbounded_channel();
        let accepted = Arc::<AtomicUsize>::default();
        let listener = MemoryListener {
            streams,
            accepted: Arc::clone(&accepted),
        };
        let (open, closing) = watch::channel(false);
        tokio::spawn(accept(listener, Arc::new(server), LIMITS, closing));
        Self {
            connections,
            accepted,
            _open: open,
        }
    }

    fn connect(&self) -> DuplexStream {
        let (client, stream) = duplex(1 << 21);
        self.connections.send(stream).unwrap();
        client
    }

    fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }
}

async fn assert_response(client: &mut DuplexStream) {
    let mut start = [0; 12];
    client.read_exact(&mut start).await.unwrap();
    assert_eq!(&start, b"HTTP/1.1 200");
}

async fn assert_closed(client: &mut DuplexStream) {
    let mut rest = Vec::new();
    let read = tokio::time::timeout(LIMITS.head_time, client.read_to_end(&mut rest)).await;
    read.expect("timed out waiting for the connection to close")
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_http_connections_are_evicted_at_the_connection_limit() {
    let accepting = Accepting::new(Echo::default());
    let mut clients: Vec<_> = (0..LIMITS.connections)
        .map(|_| accepting.connect())
        .collect();
    // The first client sent nothing, the second half a request, and the third has its response.
    clients[1].write_all(&GET[..10]).await.unwrap();
    clients[2].write_all(GET).await.unwrap();
    assert_response(&mut clients[2]).await;
    let start = Instant::now();
    for client in &mut clients {
        let mut late = accepting.connect();
        late.write_all(GET).await.unwrap();
        assert_response(&mut late).await;
        assert_closed(client).await;
        // The new connection stays open.
        tokio::spawn(async move {
            let _late = late;
            std::future::pending::<()>().await;
        });
    }
    assert!(start.elapsed() < LIMITS.head_time);
}

#[tokio::test(start_paused = true)]
async fn http_connection_limit_is_enforced() {
    let may_respond = Arc::new(Notify::new());
    let accepting = Accepting::new(Echo {
        may_respond: Some(Arc::clone(&may_respond)),
    });
    let mut clients = Vec::new();
    for _ in 0..LIMITS.connections + 5 {
        let mut client = accepting.connect();
        client.write_all(GET).await.unwrap();
        clients.push(client);
    }
    // The clock advances only when all tasks are idle. The extra connection is accepted but not
    // served.
    sleep(Duration::from_secs(1)).await;
    assert_eq!(accepting.accepted(), LIMITS.connections + 1);
    // The oldest connection gets its response before it is evicted.
    may_respond.notify_one();
    assert_response(&mut clients[0]).await;
    assert_closed(&mut clients[0]).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(accepting.accepted(), LIMITS.connections + 2);
}

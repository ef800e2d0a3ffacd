use klamm_net::testing::{FakeNetwork, FakeServer, Reply};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatResponse;
use klamm_protocol::{BrokerId, LeaderEpoch};

use super::*;

const LONG: Duration = Duration::from_secs(30);

/// Controllers of a quorum, in memory.
struct Quorum {
    network: FakeNetwork,
    active: watch::Sender<Option<ActiveController>>,
}

impl Quorum {
    fn new() -> Self {
        Self {
            network: FakeNetwork::new(),
            active: watch::Sender::new(None),
        }
    }

    /// Adds a controller that serves heartbeats.
    fn add(&self, id: i32) -> FakeServer {
        let versions = BrokerHeartbeatRequest::STABLE;
        let server = FakeServer::offering(&[(BrokerHeartbeatRequest::KEY, versions)]);
        self.network.add(&address(id), &server);
        server
    }

    fn elect(&self, id: i32, epoch: i32) {
        self.active.send_replace(Some(ActiveController {
            id: BrokerId(id),
            epoch: LeaderEpoch(epoch),
            address: address(id),
        }));
    }

    fn channel(&self) -> ControllerChannel {
        let connector = Arc::new(self.network.clone());
        let options = ConnectionOptions::default();
        let timeout = Duration::from_secs(5);
        let (active, last_errors) = (self.active.subscribe(), LastErrors::default());
        Controllers::new(active, connector, options, timeout, last_errors).channel()
    }
}

fn address(id: i32) -> ServerAddress {
    ServerAddress::new(format!("controller-{id}"), 9093)
}

fn well() -> Reply<BrokerHeartbeatResponse> {
    Reply::Answer(BrokerHeartbeatResponse {
        is_caught_up: true,
        ..BrokerHeartbeatResponse::default()
    })
}

fn not_controller() -> Reply<BrokerHeartbeatResponse> {
    Reply::Answer(BrokerHeartbeatResponse {
        error_code: ErrorCode::NOT_CONTROLLER.0,
        ..BrokerHeartbeatResponse::default()
    })
}

async fn heartbeat(channel: &ControllerChannel) -> Result<bool, String> {
    let request = BrokerHeartbeatRequest::default();
    let response = channel.send(&request, Instant::now() + LONG).await;
    response
        .map(|response| response.is_caught_up)
        .map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn requests_to_the_controller_share_one_connection() {
    let quorum = Quorum::new();
    let server = quorum.add(1);
    server.on(|_, _: BrokerHeartbeatRequest| well());
    quorum.elect(1, 1);
    let channel = quorum.channel();
    for _ in 0..3 {
        assert_eq!(heartbeat(&channel.clone()).await, Ok(true));
    }
    assert_eq!(server.connections(), 1);
    assert_eq!(server.versions_of(BrokerHeartbeatRequest::KEY).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn broker_to_controller_request_waits_until_a_controller_is_elected() {
    let quorum = Quorum::new();
    let server = quorum.add(1);
    server.on(|_, _: BrokerHeartbeatRequest| well());
    let channel = quorum.channel();
    let elected = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        quorum.elect(1, 1);
    };
    let (answer, ()) = tokio::join!(heartbeat(&channel), elected);
    assert_eq!(answer, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn controller_request_times_out_without_an_active_controller() {
    let error = heartbeat(&Quorum::new().channel()).await.unwrap_err();
    assert!(
        error.contains("no active controller is known"),
        "the error must say that no active controller is known: {error}"
    );
}

#[tokio::test(start_paused = true)]
async fn not_controller_error_is_retried_on_the_new_active_controller() {
    let quorum = Quorum::new();
    let [old, new] = [1, 2].map(|id| quorum.add(id));
    old.on(|_, _: BrokerHeartbeatRequest| not_controller());
    new.on(|_, _: BrokerHeartbeatRequest| well());
    quorum.elect(1, 1);
    let channel = quorum.channel();
    let elected = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        quorum.elect(2, 2);
    };
    let (answer, ()) = tokio::join!(heartbeat(&channel), elected);
    assert_eq!(answer, Ok(true));
    // The retries backed off exponentially.
    let asked = old.versions_of(BrokerHeartbeatRequest::KEY).len();
    assert!(
        (3..30).contains(&asked),
        "expected 3 to 29 attempts with backoff, got {asked}"
    );
}

#[tokio::test(start_paused = true)]
async fn request_to_a_hung_controller_is_resent_to_the_new_active_controller() {
    let quorum = Quorum::new();
    let [old, new] = [1, 2].map(|id| quorum.add(id));
    old.on(|_, _: BrokerHeartbeatRequest| Reply::Silence);
    new.on(|_, _: BrokerHeartbeatRequest| well());
    quorum.elect(1, 1);
    let channel = quorum.channel();
    let begun = Instant::now();
    let elected = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        quorum.elect(2, 2);
    };
    let (answer, ()) = tokio::join!(heartbeat(&channel), elected);
    assert_eq!(answer, Ok(true));
    // The clock is paused, so this does not depend on machine speed.
    assert!(begun.elapsed() < Duration::from_secs(2));
}

/// A resent Envelope would be executed twice and fail the second time.
#[tokio::test(start_paused = true)]
async fn in_flight_request_is_not_resent_to_a_reelected_controller() {
    let quorum = Quorum::new();
    let server = quorum.add(1);
    server.on(|_, _: BrokerHeartbeatRequest| match well() {
        Reply::Answer(answer) => Reply::After(Duration::from_secs(2), answer),
        other => other,
    });
    quorum.elect(1, 1);
    let channel = quorum.channel();
    let elected = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        quorum.active.send_replace(None);
        tokio::time::sleep(Duration::from_millis(500)).await;
        quorum.elect(1, 2);
    };
    let (answer, ()) = tokio::join!(heartbeat(&channel), elected);
    assert_eq!(answer, Ok(true));
    assert_eq!(server.versions_of(BrokerHeartbeatRequest::KEY).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn controller_request_is_retried_after_a_disconnect_or_timeout() {
    let quorum = Quorum::new();
    let server = quorum.add(1);
    let mut replies = [Reply::Close, Reply::Silence, well()].into_iter();
    server.on(move |_, _: BrokerHeartbeatRequest| replies.next().unwrap_or_else(well));
    quorum.elect(1, 1);
    assert_eq!(heartbeat(&quorum.channel()).await, Ok(true));
    assert_eq!(server.connections(), 3);
}

#[tokio::test(start_paused = true)]
async fn controller_connection_error_includes_the_address() {
    let quorum = Quorum::new();
    quorum.elect(3, 1);
    let error = heartbeat(&quorum.channel()).await.unwrap_err();
    assert!(
        error.contains("controller-3:9093"),
        "the error must include the controller's address: {error}"
    );
}

#[tokio::test(start_paused = true)]
async fn controller_request_with_an_unsupported_version_is_not_retried() {
    let quorum = Quorum::new();
    let server = FakeServer::offering(&[]);
    quorum.network.add(&address(1), &server);
    quorum.elect(1, 1);
    let begun = Instant::now();
    let error = heartbeat(&quorum.channel()).await.unwrap_err();
    assert!(
        error.contains("supports BrokerHeartbeat (63) versions none"),
        "the error must list the supported API versions: {error}"
    );
    assert!(begun.elapsed() < LONG);
}

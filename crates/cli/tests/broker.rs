//! End-to-end tests of `klamm broker` when controller registration fails.

use std::path::Path;

use klamm_testkit::UnusedPort;
use tokio::net::TcpListener;

use crate::support::klamm;

/// Runs a broker against this controller address until it fails, and returns its stderr.
async fn alone(dir: &Path, controller: &str) -> String {
    let config = dir.join("server.properties");
    let text = format!(
        "node.id=1\n\
         process.roles=broker\n\
         listeners=PLAINTEXT://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers={controller}\n\
         initial.broker.registration.timeout.ms=1000\n\
         log.dirs={}\n",
        dir.join("data").display()
    );
    std::fs::write(&config, text).expect("failed to write the broker config file");
    let config = config.display();
    let line =
        format!("format --config {config} --cluster-id AAAAAAAAAAAAAAAAAAAAAQ --ignore-formatted");
    let finished = klamm(&line).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let finished = klamm(&format!("broker --config {config} --log-level error")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    finished.stderr
}

#[tokio::test]
async fn broker_registration_timeout_reports_the_controller_address_and_error() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let gone = UnusedPort::reserve();
    let gone_at = gone.address();
    // Accepts connections but never responds, like a hung controller.
    let silent = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("failed to bind a free port");
    let silent_at = silent
        .local_addr()
        .expect("failed to get the socket's local address");
    let said = |asked: String| {
        format!(
            "error: the broker has stopped\n  cause: node 1 could not register with a controller \
             within 1 s (initial.broker.registration.timeout.ms): no active controller is \
             known; check that the controllers are running and reachable\n    asked {asked}\n  next \
             step: start the controllers, or correct where the broker looks for them \
             (controller.quorum.bootstrap.servers or controller.quorum.voters), and start it again\n"
        )
    };
    let refused = "connection refused; check the address, and that a Kafka server listens there";
    let refused = said(format!("{gone_at}: {refused}"));
    assert_eq!(alone(dir.path(), &gone_at.to_string()).await, refused);
    let silence = said(format!("{silent_at}: no response yet"));
    assert_eq!(alone(dir.path(), &silent_at.to_string()).await, silence);
}

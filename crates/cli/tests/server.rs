//! End-to-end test of `klamm server`, which runs a combined broker and controller.

use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use crate::support::{Signal, finish, klamm, signal, start};

const PATIENCE: Duration = Duration::from_secs(60);

/// A formatted directory and a configuration.
struct Home {
    _dir: tempfile::TempDir,
    config: PathBuf,
}

/// A running node and its broker address.
struct Server {
    child: Child,
    address: String,
}

impl Home {
    async fn new() -> Self {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let write = |name: &str, port: u16| {
            let file = dir.path().join(name);
            let text = format!(
                "node.id=1\n\
                 process.roles=broker,controller\n\
                 listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}\n\
                 controller.listener.names=CONTROLLER\n\
                 controller.quorum.bootstrap.servers=127.0.0.1:1\n\
                 log.dirs={}\n",
                dir.path().join("data").display()
            );
            std::fs::write(&file, text).expect("failed to write the server config file");
            file
        };
        // Formatting needs a fixed voter port, but the listener binds an ephemeral one.
        let formatted = write("format.properties", 1);
        let config = write("server.properties", 0);
        let line = format!(
            "format --config {} --cluster-id AAAAAAAAAAAAAAAAAAAAAQ --standalone",
            formatted.display()
        );
        let finished = klamm(&line).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        Self { _dir: dir, config }
    }

    async fn start(&self) -> Server {
        let mut child = start(&format!("server --config {}", self.config.display()));
        let stderr = child.stderr.take().expect("stderr should be piped");
        let mut lines = BufReader::new(stderr).lines();
        let mut address = None;
        let mut feature_warnings = 0;
        let mut is_serving = false;
        // Separate tasks log these two lines, so they may come in either order.
        while !is_serving || feature_warnings == 0 {
            let line = timeout(PATIENCE, lines.next_line()).await;
            let line = line
                .expect("timed out waiting for the startup log lines")
                .expect("failed to read klamm's stderr");
            let line = line.expect("node should log that it is serving");
            if let Some((_, logged)) = line.split_once("bound broker listener node=1 address=") {
                address = Some(logged.to_owned());
            }
            feature_warnings += usize::from(line.contains("does not serve share groups"));
            is_serving |= line.contains("serving node=1");
        }
        assert_eq!(feature_warnings, 1);
        // Keep draining the log.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        let address = address.expect("node should log its listener address");
        Server { child, address }
    }
}

impl Server {
    /// Asserts that `klamm leaders` succeeds against the node.
    async fn is_asked(&self) {
        let finished = klamm(&format!("leaders --bootstrap-server {}", self.address)).await;
        assert_eq!(finished.code, Some(0), "{finished}");
    }
}

#[tokio::test]
async fn combined_node_restarts_after_sigterm_sigint_and_sigkill() {
    let home = Home::new().await;
    for name in [Signal::TERM, Signal::INT, Signal::KILL] {
        let server = home.start().await;
        server.is_asked().await;
        signal(&server.child, name);
        let finished = finish(server.child).await;
        let code = (name != Signal::KILL).then_some(0);
        assert_eq!(finished.code, code, "{name:?}\n{finished}");
    }
    home.start().await.is_asked().await;
}

use klamm_config::Properties;
use klamm_log::LockError;

use super::*;
use crate::format::{InitialQuorum, Plan, Request};
use crate::settings::NodeSettings;

/// Formats a broker whose controller is unreachable.
fn formatted(dir: &std::path::Path) -> BrokerSettings {
    let text = format!(
        "node.id=1\n\
         process.roles=broker\n\
         listeners=PLAINTEXT://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=127.0.0.1:1\n\
         log.dirs={}\n",
        dir.display()
    );
    let file = Properties::parse("broker", &text).unwrap();
    let request = Request {
        cluster_id: "AAAAAAAAAAAAAAAAAAAAAQ".to_owned(),
        release: None,
        features: Vec::new(),
        quorum: InitialQuorum::Unsaid,
        scram: Vec::new(),
        ignore_formatted: false,
    };
    let (node, _) = NodeSettings::read(&file).unwrap();
    Plan::new(&node, &request).unwrap().carry_out(1).unwrap();
    BrokerSettings::read_secured(&file).unwrap().0
}

/// Threads that wait for a slow disk may outlive a broker that is dropped.
#[tokio::test(flavor = "multi_thread")]
async fn dropped_broker_keeps_its_log_directories_locked_while_its_replica_manager_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let settings = formatted(dir.path());
    let node = BrokerNode::start(settings.clone()).await.unwrap();
    let writes = node.components.replicas.clone();
    drop(node);
    let refused = BrokerNode::start(settings.clone()).await.err();
    assert!(
        matches!(refused, Some(StartError::Lock(LockError::Held(_)))),
        "startup must fail while the log directory is locked: {refused:?}"
    );
    drop(writes);
    BrokerNode::start(settings).await.unwrap().kill().await;
}

//! The properties files of a cluster in ZooKeeper mode.

use std::path::Path;

use crate::kinds::Role;
use crate::spec::Address;

const KRAFT_PREFIXES: [&str; 3] = ["process.roles", "controller.listener", "controller.quorum"];

/// Converts the properties of a KRaft node. The controller becomes the ZooKeeper server.
pub(crate) fn properties(kraft: &str, node: &Address, all: &[Address], dir: &Path) -> String {
    let server = all.iter().find(|node| node.role == Role::Controller);
    let port = server.expect("a cluster has a controller").controller_port;
    if node.role == Role::Controller {
        let dir = dir.display();
        return format!(
            "dataDir={dir}/data\nclientPortAddress=127.0.0.1\nclientPort={port}\n\
             tickTime=1000\nadmin.enableServer=false\n"
        );
    }
    let is_kraft = |line: &str| KRAFT_PREFIXES.iter().any(|it| line.starts_with(it));
    let lines = kraft.split_inclusive('\n').filter(|line| !is_kraft(line));
    let common = String::from_iter(lines);
    // The brokers start at the same time as ZooKeeper.
    format!("{common}zookeeper.connect=127.0.0.1:{port}\nzookeeper.connection.timeout.ms=300000\n")
}

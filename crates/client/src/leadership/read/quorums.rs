//! Finds bootstrap controllers that lead separate quorums, as they do if each was formatted with
//! `--standalone`. A client uses one of them at random, and each looks healthy.

use std::collections::BTreeMap;

use tokio::task::JoinSet;

use super::view::{evidence_timeout, pinned};
use crate::{Admin, Bootstrap, QuorumDescription, ServerAddress};

/// Returns the quorum of each bootstrap controller that is a leader, if two of those quorums have no
/// common voter. A former leader that has not resigned yet shares voters with its successor.
///
/// An empty result proves nothing about a controller that does not respond.
pub async fn separate_quorums(admin: &Admin) -> BTreeMap<ServerAddress, QuorumDescription> {
    let servers = match &admin.client.config().bootstrap {
        Bootstrap::Controllers(servers) if servers.len() > 1 => servers,
        _ => return BTreeMap::new(),
    };

    // A follower responds with a retriable error.
    let client = admin.client.configured(|config| config.retries = 0);
    let admin = Admin { client };

    let mut requests = JoinSet::new();
    for server in servers.iter().cloned() {
        let controller = pinned(&admin, server.clone(), evidence_timeout(&admin));
        requests.spawn(async move { Some((server, controller.describe_quorum().await.ok()?)) });
    }
    let mut quorums: BTreeMap<_, _> = requests.join_all().await.into_iter().flatten().collect();

    let are_separate = quorums
        .values()
        .any(|one| quorums.values().any(|other| !share_voter(one, other)));
    if !are_separate {
        quorums.clear();
    }
    quorums
}

/// A node that was formatted again is another voter, although it has the same id.
fn share_voter(one: &QuorumDescription, other: &QuorumDescription) -> bool {
    one.voters.iter().any(|own| {
        let key = (own.id, own.directory_id);
        let mut voters = other.voters.iter();
        voters.any(|voter| (voter.id, voter.directory_id) == key)
    })
}

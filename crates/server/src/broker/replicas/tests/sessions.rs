//! Incremental fetch sessions of followers.

use klamm_metadata::AuthorizerConfig;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::fetch::FetchRequest;

use super::clients::{FETCH, batch, fetch, fetch_request, produce};
use super::cluster::{Cluster, LISTENER, place};
use crate::rpc::{Access, Authorizer, Client};

#[tokio::test]
async fn follower_fetch_that_advances_the_high_watermark_gets_the_new_value_in_its_response() {
    let mut cluster = Cluster::start(2, "").await;
    cluster.stop(2).await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    let leader = cluster.replicas(1);
    produce(leader, 0, 1, batch(&["a"])).await;

    let (mut session_id, mut high_watermarks) = (0, Vec::new());
    for (epoch, offset) in (0..).zip([Some(0), Some(1), None]) {
        let mut request = offset
            .map(|offset| fetch_request(0, offset))
            .unwrap_or_default();
        request.replica_state.replica_id = 2;
        (request.session_id, request.session_epoch) = (session_id, epoch);
        let response = leader.fetch(request, FETCH, LISTENER).await.read();
        session_id = response.session_id;
        high_watermarks.extend(
            response
                .responses
                .iter()
                .map(|topic| topic.partitions[0].high_watermark),
        );
        if epoch == 0 {
            // Any change to the partition ends the session's subscription.
            let hosted = leader.0.hosted(place(0)).unwrap();
            hosted
                .with(&leader.0.context(), |state| {
                    state.wake();
                    Ok(())
                })
                .unwrap();
        }
    }
    assert_eq!(high_watermarks, [0, 1]);
}

/// The leader can receive a Fetch after the follower has closed its connection and fetched again.
#[tokio::test(start_paused = true)]
async fn overtaken_follower_fetch_does_not_hold_back_the_high_watermark() {
    // With a wait, the overtaken request arrives during a Fetch of the session, and else after it.
    for max_wait_ms in [0, 500] {
        let cluster = Cluster::start(1, "").await;
        cluster.create(&[&[1, 2, 3]]);
        cluster.hosts(1, 0).await;
        let leader = cluster.replicas(1);
        produce(leader, 0, 1, batch(&["a"])).await;

        let send = async |follower, mut request: FetchRequest| {
            request.replica_state.replica_id = follower;
            leader.fetch(request, FETCH, LISTENER).await.read()
        };
        let full = FetchRequest {
            session_epoch: 0,
            ..fetch_request(0, 1)
        };
        let session_id = send(2, full).await.session_id;
        let unchanged = |session_epoch| FetchRequest {
            session_id,
            session_epoch,
            max_wait_ms,
            min_bytes: 1,
            ..FetchRequest::default()
        };

        let overtaken = fetch_request(0, 0);
        tokio::join!(biased; send(2, unchanged(1)), send(2, overtaken));
        send(3, fetch_request(0, 1)).await;
        send(2, unchanged(2)).await;

        let high_watermark = fetch(leader, 0, 0).await.high_watermark;
        assert_eq!(high_watermark, 1, "with a wait of {max_wait_ms} ms");
    }
}

#[tokio::test]
async fn unauthorized_client_cannot_evict_or_use_a_follower_fetch_session() {
    let cluster = Cluster::start(1, "max.incremental.fetch.session.cache.slots=1").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    let leader = cluster.replicas(1);
    let authorizer = Authorizer::new(AuthorizerConfig {
        super_users: ["User:broker".to_owned()].into(),
        ..AuthorizerConfig::default()
    });
    let fetch = async |user: &str, session_id, session_epoch| {
        let client = Client {
            principal: format!("User:{user}"),
            host: [127, 0, 0, 1].into(),
            by_token: false,
        };
        let access = Access::new(Some(&authorizer), &client, || leader.0.image());
        let mut request = fetch_request(0, 0);
        request.replica_state.replica_id = 2;
        (request.session_id, request.session_epoch) = (session_id, session_epoch);
        let response = leader
            .fetch_as(access, request, FETCH, LISTENER)
            .await
            .read();
        (ErrorCode(response.error_code), response.session_id)
    };

    fetch("other", 0, 0).await;
    let (_, id) = fetch("broker", 0, 0).await;
    assert_ne!(id, 0);
    assert_eq!(fetch("other", 0, 0).await.1, 0);
    assert_eq!(
        fetch("other", id, 1).await.0,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
    fetch("other", id, -1).await;
    assert_eq!(fetch("broker", id, 1).await, (ErrorCode::NONE, id));
}

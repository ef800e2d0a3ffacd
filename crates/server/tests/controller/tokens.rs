//! Delegation tokens, which brokers request on behalf of their clients, and SCRAM credentials.

use bytes::Bytes;
use klamm_metadata::Image;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use klamm_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use klamm_protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use klamm_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use klamm_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;
use klamm_testkit::Client;

use crate::fixture::requests::forward;
use crate::fixture::{CONTROLLER, Cluster};

async fn create(client: &Client, user: &str, lifetime_ms: i64) -> CreateDelegationTokenResponse {
    let request = CreateDelegationTokenRequest {
        max_lifetime_ms: lifetime_ms,
        ..Default::default()
    };
    forward(client, user, &request).await
}

fn renewal(hmac: &Bytes) -> RenewDelegationTokenRequest {
    RenewDelegationTokenRequest {
        hmac: hmac.clone(),
        renew_period_ms: -1,
        ..Default::default()
    }
}

fn has_tokens(image: &Image) -> bool {
    image.delegation_tokens().iter().next().is_some()
}

#[tokio::test]
async fn expired_delegation_tokens_are_removed() {
    let mut cluster = Cluster::controller();
    cluster.set("delegation.token.secret.key", "secret");
    cluster.set("delegation.token.expiry.check.interval.ms", "20");
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    let mut observer = cluster.observer().await;
    let kept = create(&client, "alice", -1).await;
    let expiring = create(&client, "alice", 1).await;
    assert_eq!(ErrorCode(expiring.error_code), ErrorCode::NONE);
    assert_eq!(expiring.max_timestamp_ms, expiring.issue_timestamp_ms + 1);
    observer
        .fetch_until_image("the expired token's removal", |image| {
            let has = |id: &str| {
                image
                    .delegation_tokens()
                    .iter()
                    .any(|(known, _)| known == id)
            };
            has(&kept.token_id) && !has(&expiring.token_id)
        })
        .await;
    let renewed = forward(&client, "alice", &renewal(&expiring.hmac)).await;
    let code = ErrorCode(renewed.error_code);
    assert_eq!(code, ErrorCode::DELEGATION_TOKEN_NOT_FOUND);
    let renewed = forward(&client, "alice", &renewal(&kept.hmac)).await;
    assert_eq!(ErrorCode(renewed.error_code), ErrorCode::NONE);
    let request = ExpireDelegationTokenRequest {
        hmac: kept.hmac.clone(),
        expiry_time_period_ms: -1,
        ..Default::default()
    };
    let expired = forward(&client, "alice", &request).await;
    assert_eq!(ErrorCode(expired.error_code), ErrorCode::NONE);
    observer
        .fetch_until_image("the last token's removal", |image| !has_tokens(image))
        .await;
}

#[tokio::test]
async fn delegation_tokens_require_a_secret_key_and_an_authenticated_client() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    let created = create(&client, "alice", -1).await;
    let code = ErrorCode(created.error_code);
    assert_eq!(code, ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED);
    // A direct request is unauthenticated.
    let response = client.call(&renewal(&Bytes::from_static(b"any"))).await;
    let code = ErrorCode(response.error_code);
    assert_eq!(code, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    let described = client
        .call(&DescribeDelegationTokenRequest::default())
        .await;
    assert_eq!(ErrorCode(described.error_code), code);
}

#[tokio::test]
async fn creating_a_delegation_token_for_another_owner_requires_authorization() {
    let mut cluster = Cluster::controller();
    cluster.enable_authorizer();
    cluster.set("super.users", "User:ANONYMOUS;User:admin");
    cluster.set("delegation.token.secret.key", "secret");
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("bob".into()),
        max_lifetime_ms: -1,
        ..Default::default()
    };
    let by_admin = forward(&client, "admin", &request).await;
    assert_eq!(ErrorCode(by_admin.error_code), ErrorCode::NONE);
    let by_alice = forward(&client, "alice", &request).await;
    let code = ErrorCode(by_alice.error_code);
    assert_eq!(code, ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED);
    let own = create(&client, "alice", -1).await;
    assert_eq!(ErrorCode(own.error_code), ErrorCode::NONE);
}

#[tokio::test]
async fn describe_user_scram_credentials_returns_an_upserted_credential() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    let alter = AlterUserScramCredentialsRequest {
        upsertions: vec![ScramCredentialUpsertion {
            name: "alice".into(),
            mechanism: 1,
            iterations: 5_000,
            salted_password: Bytes::from_static(b"salted"),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(client.call(&alter).await.results[0].error_code, 0);
    let describe = DescribeUserScramCredentialsRequest::default();
    let alice = &client.call(&describe).await.results[0];
    assert_eq!(alice.user, "alice");
    assert_eq!(alice.credential_infos[0].iterations, 5_000);
}

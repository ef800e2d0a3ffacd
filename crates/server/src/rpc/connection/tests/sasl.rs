//! SASL states, limits and session expiry.

use klamm_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use klamm_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use klamm_protocol::{ErrorCode, Request, frame};
use klamm_security::server::{Mechanism, PlainUsers, SaslServer, Verifier};
use tokio::time::Instant;

use super::*;

const SESSION: Duration = Duration::from_secs(60);
const MAX_BYTES: usize = 100;
const ALICE: &str = "\0alice\0a";

struct TestClient(DuplexStream);

impl TestClient {
    fn connect() -> Self {
        let sasl = Some(SaslServer {
            mechanisms: vec![Mechanism {
                name: "PLAIN",
                verifier: Verifier::Plain(PlainUsers::new([("alice", "a"), ("bob", "b")])),
                max_session: Some(SESSION),
            }],
            max_request_bytes: MAX_BYTES,
            failure_delay: SECOND,
        });
        Self(connect_secured(
            &RequestMemory::new(LIMIT),
            ListenerSecurity { tls: None, sasl },
        ))
    }

    async fn exchange(&mut self, message: &[u8]) -> Bytes {
        self.0.write_u32(message.len() as u32).await.unwrap();
        self.0.write_all(message).await.unwrap();
        let mut response = vec![0; self.0.read_u32().await.unwrap() as usize];
        self.0.read_exact(&mut response).await.unwrap();
        response.into()
    }

    async fn call<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        let request = frame::encode_request(0, None, version, &request).unwrap();
        let response = self.exchange(&request.into_bytes()[4..]).await;
        frame::decode_response::<R>(&response, version)
            .unwrap()
            .1
            .value
    }

    async fn handshake(&mut self, version: i16) {
        let mechanism = "PLAIN".into();
        assert_eq!(
            self.call(version, SaslHandshakeRequest { mechanism })
                .await
                .error_code,
            0
        );
    }

    async fn log_in(&mut self, message: &'static str) -> SaslAuthenticateResponse {
        self.handshake(1).await;
        self.call(
            2,
            SaslAuthenticateRequest {
                auth_bytes: message.into(),
                ..Default::default()
            },
        )
        .await
    }

    async fn is_served(&mut self, api: ApiKey, len: usize) -> bool {
        self.0.write_all(&request(api, len)).await.is_ok()
            && self
                .0
                .read_u32()
                .await
                .is_ok_and(|echo| echo as usize == len)
    }
}

#[tokio::test(start_paused = true)]
async fn only_api_versions_is_served_before_sasl_authentication_completes() {
    for api in ApiKey::all() {
        assert_eq!(
            TestClient::connect().is_served(api, 20).await,
            api == ApiKey::API_VERSIONS,
            "only ApiVersions may be served before authentication; wrong result for {api}"
        );
        for is_reauthentication in [false, true] {
            let mut client = TestClient::connect();
            if is_reauthentication {
                client.log_in(ALICE).await;
            }
            client.handshake(1).await;
            assert!(
                !client.is_served(api, 20).await,
                "{api} must not be served during SASL authentication"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn request_size_limit_and_authentication_timeout_apply_only_before_sasl_login() {
    assert!(
        !TestClient::connect()
            .is_served(ApiKey::API_VERSIONS, MAX_BYTES + 1)
            .await
    );
    let (mut stalled, mut client, start) =
        (TestClient::connect(), TestClient::connect(), Instant::now());
    client.log_in(ALICE).await;
    stalled.handshake(1).await;
    assert!(stalled.0.read_u8().await.is_err());
    assert_eq!(start.elapsed(), AUTHENTICATION_TIMEOUT);
    assert!(client.is_served(ApiKey::PRODUCE, LIMIT).await);
}

#[tokio::test(start_paused = true)]
async fn expired_sasl_session_allows_only_reauthentication() {
    let mut client = TestClient::connect();
    for _ in 0..2 {
        assert_eq!(client.log_in(ALICE).await.session_lifetime_ms, 60_000);
        assert!(client.is_served(ApiKey::METADATA, 20).await);
        sleep(SESSION).await;
    }
    assert!(!client.is_served(ApiKey::METADATA, 20).await);
}

#[tokio::test(start_paused = true)]
async fn failed_sasl_reauthentication_closes_the_connection_after_a_delay() {
    for message in ["\0alice\0b", "\0bob\0b"] {
        let (mut client, start) = (TestClient::connect(), Instant::now());
        client.log_in(ALICE).await;
        assert_eq!(
            client.log_in(message).await.error_code,
            ErrorCode::SASL_AUTHENTICATION_FAILED.0
        );
        assert_eq!(start.elapsed(), SECOND);
        assert!(client.0.read_u8().await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn sasl_handshake_v0_is_followed_by_raw_sasl_tokens() {
    let mut client = TestClient::connect();
    client.handshake(0).await;
    assert_eq!(client.exchange(ALICE.as_bytes()).await, "");
    assert!(client.is_served(ApiKey::METADATA, 20).await);
}

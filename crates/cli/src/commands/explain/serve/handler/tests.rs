use std::pin::Pin;
use std::task::{Context, Poll};

use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};

use super::*;

const REQUEST: &str = "00000019002b0002000000000000000002010200000000000000000000";

fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
    let body = Full::new(Bytes::copy_from_slice(body.as_bytes()));
    asked_with(method, path, headers, body)
}

fn asked_with<B>(method: &str, path: &str, headers: &[(&str, &str)], body: B) -> TestResponse
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(body).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let response = Server::new(4711, false).handle(request).await;
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        TestResponse {
            status: head.status.as_u16(),
            policy: head.headers[header::CONTENT_SECURITY_POLICY]
                .to_str()
                .unwrap()
                .to_owned(),
            body: String::from_utf8(body.to_vec()).unwrap(),
        }
    })
}

struct TestResponse {
    status: u16,
    policy: String,
    body: String,
}

const HOST: (&str, &str) = ("host", "127.0.0.1:4711");
const TEXT: (&str, &str) = ("content-type", FORM);

fn decoded_text(text: &str) -> TestResponse {
    let path = "/decode.html?part=result";
    request("POST", path, &[HOST, TEXT], &format!("text={text}"))
}

#[test]
fn pages_and_assets_have_a_content_security_policy() {
    for path in [
        "/",
        "/apis/ElectLeaders.html",
        "/decode.html",
        "/assets/klamm.js",
        "/assets/klamm.css",
    ] {
        let reply = request("GET", path, &[HOST], "");
        assert_eq!(reply.status, 200, "GET {path} must succeed");
        assert!(!reply.policy.contains("unsafe"));
    }
    let localhost = request("GET", "/", &[("host", "localhost:4711")], "");
    assert_eq!(localhost.status, 200);
}

#[test]
fn unexpected_host_header_is_rejected() {
    let evil = ("host", "not:4711");
    for headers in [
        &[][..],
        &[evil],
        &[("host", "127.0.0.1")],
        &[("host", "127.0.0.1:80")],
        &[HOST, evil],
    ] {
        assert_eq!(
            request("GET", "/", headers, "").status,
            421,
            "Host headers {headers:?} must be rejected"
        );
    }
    let absolute = request("GET", "http://not/", &[HOST], "");
    assert_eq!(absolute.status, 421);
}

#[test]
fn path_traversal_and_unknown_routes_are_rejected() {
    for path in [
        "/../Cargo.toml",
        "/%2e%2e/Cargo.toml",
        "//index.html",
        "/apis/",
        "/apis/../index.html",
        "/apis/LeaderAndIsr.html",
        "/assets/klamm.css/",
        "/index.html%00",
    ] {
        assert_eq!(
            request("GET", path, &[HOST], "").status,
            404,
            "GET {path} must return 404"
        );
    }
    assert_eq!(request("DELETE", "/", &[HOST], "").status, 405);
    assert_eq!(request("POST", "/", &[HOST], "").status, 404);
}

#[test]
fn cross_origin_post_is_rejected() {
    let body = format!("text={REQUEST}");
    for header in [
        ("origin", "http://not"),
        ("origin", "null"),
        ("origin", "https://127.0.0.1:4711"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
    ] {
        let reply = request("POST", "/decode.html", &[HOST, TEXT, header], &body);
        assert_eq!(reply.status, 403, "POST with {header:?} must be forbidden");
    }
    let own = ("origin", "http://127.0.0.1:4711");
    let reply = request("POST", "/decode.html", &[HOST, TEXT, own], &body);
    assert_eq!(reply.status, 200);
    // Without JavaScript, the response is a full page.
    assert!(reply.body.starts_with("<!DOCTYPE html>"));
    assert!(reply.body.contains("ElectLeadersRequest v2"));
}

#[test]
fn web_decoder_decodes_a_posted_kafka_request_or_shows_the_decoding_error() {
    let reply = decoded_text(REQUEST);
    assert!(
        reply
            .body
            .contains("ElectLeadersRequest v2, correlation id 0: 29 bytes")
    );
    let cut = decoded_text(&REQUEST[..30]);
    assert_eq!(cut.status, 200);
    assert!(cut.body.contains("class=\"stopped\""), "{}", cut.body);
    let capture = request(
        "POST",
        "/decode.html?part=result",
        &[HOST],
        "\u{a}\u{d}\u{d}\u{a}\0",
    );
    assert!(
        capture.body.contains("class=\"problem\""),
        "{}",
        capture.body
    );
    let empty = request("POST", "/decode.html?part=result", &[HOST], "");
    assert!(empty.body.contains("The input is empty"));
}

#[test]
fn web_decoder_escapes_html_in_user_input() {
    let hostile = "<img src=x onerror=alert(1)>\"'";
    let hex: String = hostile.bytes().map(|byte| format!("{byte:02x}")).collect();
    // ApiVersions v3 with markup in its client ID and software name.
    let len = hostile.len();
    let head = format!("0012000300000007{len:04x}{hex}00{:02x}{hex}", len + 1);
    let frame = format!("{:08x}{head}0100", head.len() / 2 + 2);
    for text in [frame.as_str(), hostile, &hex] {
        let reply = decoded_text(text);
        assert!(!reply.body.contains("<img"), "{}", reply.body);
        assert!(!reply.body.contains("onerror=alert(1)>"), "{}", reply.body);
    }
    assert!(
        decoded_text(&frame)
            .body
            .contains("&lt;img src=x onerror=alert(1)&gt;")
    );
    let path = "/decode.html?part=%3Cimg%3E&name=%3Cimg%3E&kind=response&api=%3Cimg%3E";
    let reply = request("POST", path, &[HOST, TEXT], "text=00");
    assert!(!reply.body.contains("<img"), "{}", reply.body);
}

#[test]
fn web_decoder_redacts_sasl_authenticate_bytes_by_default() {
    // SaslAuthenticate v0 with the bytes of `secret`.
    let frame = "0000001400240000000000070000000000067365637265740a";
    let frame = &frame[..frame.len() - 2];
    let hidden = decoded_text(frame);
    assert!(!hidden.body.contains("secret"), "{}", hidden.body);
    assert!(!hidden.body.contains(">73<"), "{}", hidden.body);
    let shown = decoded_text(&format!("{frame}&secrets=show"));
    assert!(shown.body.contains("&quot;secret&quot;"), "{}", shown.body);
}

/// An endless request body with a configurable size hint.
struct Endless {
    says: u64,
    may_be_read: bool,
}

impl Body for Endless {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        assert!(
            self.may_be_read,
            "a body with an oversized Content-Length must not be read"
        );
        let chunk = Bytes::from_static(&[b'0'; 1 << 16]);
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn size_hint(&self) -> SizeHint {
        let mut hint = SizeHint::new();
        hint.set_lower(self.says);
        hint
    }
}

#[test]
fn oversized_http_request_body_is_rejected_with_413() {
    let said = Endless {
        says: MOST_INPUT_BYTES as u64 + 1,
        may_be_read: false,
    };
    let unsaid = Endless {
        says: 0,
        may_be_read: true,
    };
    for body in [said, unsaid] {
        let reply = asked_with("POST", "/decode.html?part=result", &[HOST], body);
        assert_eq!(reply.status, 413);
        assert!(reply.body.contains("64 MiB"));
    }
}

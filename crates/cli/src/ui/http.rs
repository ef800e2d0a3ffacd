//! The limits, guards and responses that the local web servers share.

use std::time::Duration;

use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Body;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use klamm_protocol::Bytes;
use klamm_server::http::HttpLimits;

pub(crate) type Reply = Response<Full<Bytes>>;
pub(crate) type BodyCause = Box<dyn std::error::Error + Send + Sync>;

pub(crate) const HTML: &str = "text/html; charset=utf-8";

/// Connection limits and timeouts.
pub(crate) const LIMITS: HttpLimits = HttpLimits {
    connections: 64,
    head_time: Duration::from_secs(10),
    connection_time: Duration::from_secs(300),
    buffered_bytes: 64 << 10,
};

/// The Content Security Policy: same-origin resources only, and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; \
                      frame-ancestors 'none'";

/// Why a request body was not received.
#[derive(Debug)]
pub(crate) enum BodyError {
    TooLarge,
    TimedOut,
    Interrupted(BodyCause),
}

/// The request's `Host` header, if `is_ours` accepts it. Without this check, DNS rebinding would
/// let another site use the server.
pub(crate) fn own_host<B>(request: &Request<B>, is_ours: impl Fn(&str) -> bool) -> Option<&str> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let host = hosts.next()?.to_str().ok()?;
    let authority = request.uri().authority();
    let is_valid = is_ours(host)
        && hosts.next().is_none()
        && authority.is_none_or(|name| is_ours(name.as_str()));
    is_valid.then_some(host)
}

/// Whether the request is same-origin, according to `Origin` and `Sec-Fetch-Site`. `is_ours` is
/// given the origin's host and port.
pub(crate) fn is_same_origin<B>(request: &Request<B>, is_ours: impl Fn(&str) -> bool) -> bool {
    let headers = request.headers();
    let origin = headers.get(header::ORIGIN).is_none_or(|origin| {
        let origin = origin.to_str().unwrap_or_default();
        origin.strip_prefix("http://").is_some_and(is_ours)
    });
    let site = headers.get("sec-fetch-site");
    origin && site.is_none_or(|site| site == "same-origin" || site == "none")
}

/// Receives a request body of at most `max_bytes`.
pub(crate) async fn read_body(
    body: impl Body<Data = Bytes, Error: Into<BodyCause>>,
    max_bytes: usize,
    timeout: Duration,
) -> Result<Bytes, BodyError> {
    if body.size_hint().lower() > max_bytes as u64 {
        return Err(BodyError::TooLarge);
    }
    match tokio::time::timeout(timeout, Limited::new(body, max_bytes).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(BodyError::TooLarge),
        Ok(Err(error)) => Err(BodyError::Interrupted(error)),
        Err(_) => Err(BodyError::TimedOut),
    }
}

pub(crate) fn reply(status: StatusCode, media_type: &'static str, content: Bytes) -> Reply {
    let mut response = Response::new(Full::new(content));
    *response.status_mut() = status;
    with_header(response, header::CONTENT_TYPE, media_type)
}

pub(crate) fn with_header(mut response: Reply, name: HeaderName, value: &'static str) -> Reply {
    let value = HeaderValue::from_static(value);
    response.headers_mut().insert(name, value);
    response
}

/// Closes the connection after the response, instead of draining the request body.
pub(crate) fn close(response: Reply) -> Reply {
    with_header(response, header::CONNECTION, "close")
}

pub(crate) fn with_security_headers(response: Reply) -> Reply {
    let resource_policy = HeaderName::from_static("cross-origin-resource-policy");
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        // With `no-referrer`, the browser would post our own form with `Origin: null`.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
        (resource_policy, "same-origin"),
    ];
    let add = |response, (name, value)| with_header(response, name, value);
    headers.into_iter().fold(response, add)
}

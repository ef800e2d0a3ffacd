use std::collections::BTreeMap;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use klamm_explain::html::{MOST_INPUT_BYTES, Page, Site, decoded, problem};
use klamm_protocol::Bytes;
use tokio::sync::Semaphore;

use super::form::{DecodeRequest, FormFields};

/// The maximum number of concurrent uploads. Decoding one can briefly use a gigabyte.
const MAX_CONCURRENT_UPLOADS: usize = 2;
/// The timeout for receiving the body of an HTTP upload. A separate timeout of the same length
/// limits how long an upload waits for other uploads to finish.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

const SITE: Site = Site { served: true };
const HTML: &str = "text/html; charset=utf-8";
const FORM: &str = "application/x-www-form-urlencoded";

/// The Content Security Policy: same-origin resources only, and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; \
                      frame-ancestors 'none'";

/// The HTTP request handler and its static content.
pub(super) struct Server {
    /// The accepted values of the `Host` header.
    hosts: [String; 2],
    pages: BTreeMap<String, Page>,
    /// The static files to serve, as a map from URL path to (media type, content).
    assets: BTreeMap<&'static str, (&'static str, Bytes)>,
    decoding: Semaphore,
    show_secrets: bool,
}

impl Server {
    pub(super) fn new(port: u16, show_secrets: bool) -> Self {
        Self {
            hosts: [format!("127.0.0.1:{port}"), format!("localhost:{port}")],
            pages: SITE.pages().map(|page| (page.path(), page)).collect(),
            assets: SITE
                .assets()
                .into_iter()
                .map(|asset| (asset.path, (asset.media_type, asset.content.into())))
                .collect(),
            decoding: Semaphore::new(MAX_CONCURRENT_UPLOADS),
            show_secrets,
        }
    }

    /// Handles a request and adds the security headers.
    pub(super) async fn handle<B>(&self, request: Request<B>) -> Response<Full<Bytes>>
    where
        B: Body<Data = Bytes>,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut response = if !self.has_valid_host(&request) {
            let text = "The Host header must be 127.0.0.1 or localhost, with this server's port.\n";
            plain(StatusCode::MISDIRECTED_REQUEST, text)
        } else if request.method() == Method::POST {
            self.post(request).await
        } else if request.method() == Method::GET || request.method() == Method::HEAD {
            self.page(request.uri().path())
        } else {
            let text = "Method not allowed; use GET, HEAD or POST.\n";
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, text);
            let allowed = HeaderValue::from_static("GET, HEAD, POST");
            response.headers_mut().insert(header::ALLOW, allowed);
            response
        };
        for (name, value) in [
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::X_FRAME_OPTIONS, "DENY"),
            // With `no-referrer`, the browser would post our own form with `Origin: null`.
            (header::REFERRER_POLICY, "same-origin"),
            (header::CACHE_CONTROL, "no-store"),
            (
                HeaderName::from_static("cross-origin-resource-policy"),
                "same-origin",
            ),
        ] {
            let headers = response.headers_mut();
            headers.insert(name, HeaderValue::from_static(value));
        }
        response
    }

    /// Whether the request's host is this server. Without this check, DNS rebinding would let
    /// another site read the pages and decoded data.
    fn has_valid_host<B>(&self, request: &Request<B>) -> bool {
        let is_ours = |name: &str| self.hosts.iter().any(|host| host == name);
        let mut hosts = request.headers().get_all(header::HOST).iter();
        let host = hosts.next().and_then(|host| host.to_str().ok());
        host.is_some_and(is_ours)
            && hosts.next().is_none()
            && request
                .uri()
                .authority()
                .is_none_or(|name| is_ours(name.as_str()))
    }

    fn page(&self, path: &str) -> Response<Full<Bytes>> {
        let path = path.strip_prefix('/').unwrap_or(path);
        let path = if path.is_empty() { "index.html" } else { path };
        if let Some(page) = self.pages.get(path) {
            return html(StatusCode::OK, SITE.render(*page));
        }
        match self.assets.get(path) {
            Some((media_type, content)) => content_of(StatusCode::OK, media_type, content.clone()),
            None => plain(StatusCode::NOT_FOUND, "Page not found.\n"),
        }
    }

    async fn post<B>(&self, request: Request<B>) -> Response<Full<Bytes>>
    where
        B: Body<Data = Bytes>,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if request.uri().path() != "/decode.html" {
            return plain(StatusCode::NOT_FOUND, "Page not found.\n");
        }
        if !self.is_same_origin(&request) {
            let text = "Cross-origin requests are not allowed.\n";
            return plain(StatusCode::FORBIDDEN, text);
        }
        let (head, body) = request.into_parts();
        let query = FormFields::parse(head.uri.query().unwrap_or_default());
        let is_part = query.value("part") == Some("result");
        let reply = |status, result: String| {
            if is_part {
                html(status, result)
            } else {
                html(status, SITE.decode_page(&result))
            }
        };
        // Reject an oversized Content-Length without reading the body.
        if body.size_hint().lower() > MOST_INPUT_BYTES as u64 {
            return close(reply(StatusCode::PAYLOAD_TOO_LARGE, too_large()));
        }
        // Acquire the permit first, so that queued requests buffer nothing.
        let permit = tokio::time::timeout(UPLOAD_TIMEOUT, self.decoding.acquire()).await;
        let Ok(Ok(_permit)) = permit else {
            let result = problem(
                "The server is busy",
                "Other uploads are still being decoded",
                "Try again.",
            );
            return reply(StatusCode::SERVICE_UNAVAILABLE, result);
        };
        let bytes = match read(body).await {
            Ok(bytes) => bytes,
            Err((status, result)) => return close(reply(status, result)),
        };
        let is_form = head
            .headers
            .get(header::CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| value.starts_with(FORM));
        let show_secrets = self.show_secrets;
        let work = tokio::task::spawn_blocking(move || decode(bytes, query, is_form, show_secrets));
        match work.await {
            Ok(result) => reply(StatusCode::OK, result),
            Err(_) => {
                let result = problem(
                    "The decoder crashed",
                    "",
                    "Please report this bug and include the input.",
                );
                reply(StatusCode::INTERNAL_SERVER_ERROR, result)
            }
        }
    }

    /// Whether the request is same-origin, according to `Origin` and `Sec-Fetch-Site`.
    fn is_same_origin<B>(&self, request: &Request<B>) -> bool {
        let header = |name: HeaderName| request.headers().get(name);
        let origin = header(header::ORIGIN).is_none_or(|origin| {
            let mut ours = self.hosts.iter();
            ours.any(|host| origin.as_bytes() == format!("http://{host}").as_bytes())
        });
        let site = header(HeaderName::from_static("sec-fetch-site"));
        origin && site.is_none_or(|site| site == "same-origin" || site == "none")
    }
}

async fn read<B>(body: B) -> Result<Bytes, (StatusCode, String)>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let body = Limited::new(body, MOST_INPUT_BYTES);
    let Ok(read) = tokio::time::timeout(UPLOAD_TIMEOUT, body.collect()).await else {
        let result = problem("The upload timed out", "", "Try again.");
        return Err((StatusCode::REQUEST_TIMEOUT, result));
    };
    read.map(|body| body.to_bytes()).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            (StatusCode::PAYLOAD_TOO_LARGE, too_large())
        } else {
            let result = problem(
                "The upload was interrupted",
                &error.to_string(),
                "Try again.",
            );
            (StatusCode::BAD_REQUEST, result)
        }
    })
}

fn too_large() -> String {
    problem(
        "The input is too large",
        &format!("The limit is {} MiB", MOST_INPUT_BYTES >> 20),
        "Use klamm explain --file for larger input.",
    )
}

/// Decodes a posted form or file into an HTML fragment.
fn decode(bytes: Bytes, query: FormFields, is_form: bool, show_secrets: bool) -> String {
    let request = if is_form {
        DecodeRequest::from_form(&bytes, query)
    } else {
        DecodeRequest::from_file(bytes, query)
    };
    match request {
        Ok(request) => {
            let mut ask = request.ask;
            ask.options.show_secrets |= show_secrets;
            decoded(request.bytes, &ask).html
        }
        Err(result) => result,
    }
}

fn html(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    content_of(status, HTML, text.into())
}

fn plain(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    let text = Bytes::from_static(text.as_bytes());
    content_of(status, "text/plain; charset=utf-8", text)
}

fn content_of(
    status: StatusCode,
    media_type: &'static str,
    content: Bytes,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(content));
    *response.status_mut() = status;
    let media_type = HeaderValue::from_static(media_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, media_type);
    response
}

/// Closes the connection after the response, instead of draining the request body.
fn close(mut response: Response<Full<Bytes>>) -> Response<Full<Bytes>> {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}

#[cfg(test)]
mod tests;

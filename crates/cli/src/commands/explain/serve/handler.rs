use std::collections::BTreeMap;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Body;
use hyper::{Method, Request, Response, StatusCode, header};
use klamm_explain::html::{MOST_INPUT_BYTES, Page, Site, decoded, problem};
use klamm_protocol::Bytes;
use tokio::sync::Semaphore;

use super::form::{DecodeRequest, FormFields};
use crate::ui::http::{self, BodyError, HTML, close};

/// The maximum number of concurrent uploads. Decoding one can briefly use a gigabyte.
const MAX_CONCURRENT_UPLOADS: usize = 2;
/// The timeout for receiving the body of an HTTP upload. A separate timeout of the same length
/// limits how long an upload waits for other uploads to finish.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

const SITE: Site = Site { served: true };
const FORM: &str = "application/x-www-form-urlencoded";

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
        let response = if http::own_host(&request, |host| self.is_own_host(host)).is_none() {
            let text = "The Host header must be 127.0.0.1 or localhost, with this server's port.\n";
            plain(StatusCode::MISDIRECTED_REQUEST, text)
        } else if request.method() == Method::POST {
            self.post(request).await
        } else if request.method() == Method::GET || request.method() == Method::HEAD {
            self.page(request.uri().path())
        } else {
            let text = "Method not allowed; use GET, HEAD or POST.\n";
            let response = plain(StatusCode::METHOD_NOT_ALLOWED, text);
            http::with_header(response, header::ALLOW, "GET, HEAD, POST")
        };
        http::with_security_headers(response)
    }

    fn is_own_host(&self, name: &str) -> bool {
        self.hosts.iter().any(|host| host == name)
    }

    fn page(&self, path: &str) -> Response<Full<Bytes>> {
        let path = path.strip_prefix('/').unwrap_or(path);
        let path = if path.is_empty() { "index.html" } else { path };
        if let Some(page) = self.pages.get(path) {
            return html(StatusCode::OK, SITE.render(*page));
        }
        match self.assets.get(path) {
            Some((media_type, content)) => http::reply(StatusCode::OK, media_type, content.clone()),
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
        if !http::is_same_origin(&request, |host| self.is_own_host(host)) {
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
}

async fn read<B>(body: B) -> Result<Bytes, (StatusCode, String)>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let read = http::read_body(body, MOST_INPUT_BYTES, UPLOAD_TIMEOUT).await;
    read.map_err(|error| match error {
        BodyError::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, too_large()),
        BodyError::TimedOut => {
            let result = problem("The upload timed out", "", "Try again.");
            (StatusCode::REQUEST_TIMEOUT, result)
        }
        BodyError::Interrupted(cause) => {
            let cause = cause.to_string();
            let result = problem("The upload was interrupted", &cause, "Try again.");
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
    http::reply(status, HTML, text.into())
}

fn plain(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    let text = Bytes::from_static(text.as_bytes());
    http::reply(status, "text/plain; charset=utf-8", text)
}

#[cfg(test)]
mod tests;

//! Blocking HTTP requests to token and credential endpoints, one per connection.
//!
//! `ureq` implements the protocol. HTTPS shares the TLS settings and store formats of Kafka
//! connections.

mod proxy;
#[cfg(any(test, feature = "testing"))]
mod replay;
#[cfg(feature = "tls")]
mod tls;
mod url;

use std::time::Duration;

use ureq::http::header::{CONTENT_TYPE, HOST, LOCATION};
use ureq::http::{self, Method, Request};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Body, Proxy};

#[cfg(any(test, feature = "testing"))]
pub use replay::parse_response;
pub(crate) use url::{Url, encode_form, percent_encode};

use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;
use crate::{SecurityError, TlsClient, files};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 5;

/// An HTTP or HTTPS URL, with the settings for connecting to it.
pub(crate) struct Endpoint {
    url: Url,
    tls: Option<TlsClient>,
    proxy: Option<Proxy>,
    pub(crate) connect_timeout: Duration,
    read_timeout: Duration,
}

/// A complete HTTP response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body, without chunk framing.
    pub body: Vec<u8>,
}

impl Endpoint {
    /// Creates an endpoint that is reached through the proxy that `env` selects for it, if any.
    /// `tls_options` holds the `ssl.*` settings for `https`.
    pub(crate) fn new(url: &str, tls_options: &Options, env: &Environment) -> Result<Self, String> {
        let mut endpoint = Self::direct(url, tls_options, env)?;
        endpoint.proxy = proxy::select(&endpoint.url, env)?;
        Ok(endpoint)
    }

    /// Creates an endpoint that is never reached through a proxy.
    pub(crate) fn direct(
        url: &str,
        tls_options: &Options,
        env: &Environment,
    ) -> Result<Self, String> {
        let url =
            Url::parse(url).ok_or("the URL must have the form http[s]://host[:port][/path]")?;
        let tls = url.is_https.then(|| TlsClient::for_https(tls_options, env));
        Ok(Self {
            url,
            tls: tls.transpose().map_err(|Invalid { key, message }| {
                format!("failed to set up HTTPS: {key}: {message}")
            })?,
            proxy: None,
            connect_timeout: DEFAULT_TIMEOUT,
            read_timeout: DEFAULT_TIMEOUT,
        })
    }

    /// Accepts a trusted certificate that is for another host.
    pub(crate) fn skip_host_check(&mut self) {
        self.tls.iter_mut().for_each(TlsClient::skip_host_check);
    }

    pub(crate) fn url(&self) -> &Url {
        &self.url
    }

    /// Sets the connect and read timeouts from the two named options, whose values are in `unit`.
    pub(crate) fn set_timeouts(
        &mut self,
        options: &Options,
        [connect, read]: [&'static str; 2],
        unit: Duration,
    ) -> Result<(), Invalid> {
        self.connect_timeout = options
            .positive(connect)?
            .map_or(DEFAULT_TIMEOUT, |count| unit * count);
        self.read_timeout = options
            .positive(read)?
            .map_or(DEFAULT_TIMEOUT, |count| unit * count);
        Ok(())
    }

    /// Sends a request to the endpoint's URL with `suffix` appended, and `form` as the body. I/O
    /// errors and the statuses 429 and 5xx are returned as retriable errors.
    pub(crate) fn send(
        &self,
        method: &str,
        suffix: &str,
        headers: &[(&str, &str)],
        form: &str,
    ) -> Result<Response, SecurityError> {
        let authority = &self.url.authority;
        let proxy = self.proxy.as_ref().map(Proxy::host);
        tracing::debug!(endpoint = authority, proxy, "requesting credentials");
        let mut path = format!("{}{suffix}", self.url.path);
        for _ in 0..=MAX_REDIRECTS {
            let response = self.request(method, &path, headers, form);
            let response = response.map_err(|error| self.failure(error))?;
            match response.status().as_u16() {
                300..400 => path = self.redirect(&path, &response)?,
                status @ (429 | 500..) => return Err(self.unavailable(&format!("HTTP {status}"))),
                _ => return Response::read(response).map_err(|error| self.failure(error)),
            }
        }
        Err(SecurityError::Login(format!(
            "{authority} sent more than {MAX_REDIRECTS} redirects; check the endpoint's URL"
        )))
    }

    fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        form: &str,
    ) -> Result<http::Response<Body>, ureq::Error> {
        let (scheme, authority) = (self.url.scheme(), &self.url.authority);
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{scheme}://{authority}{path}"))
            // An AWS signature covers this exact value.
            .header(HOST, authority);
        for &(name, value) in headers {
            request = request.header(name, value);
        }
        if !form.is_empty() {
            request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if method == Method::GET {
            self.agent().run(request.body(())?)
        } else {
            self.agent().run(request.body(form)?)
        }
    }

    fn agent(&self) -> Agent {
        let read_timeout = Some(self.read_timeout);
        let config = base_config()
            .proxy(self.proxy.clone())
            .timeout_connect(Some(self.connect_timeout))
            .timeout_send_request(read_timeout)
            .timeout_send_body(read_timeout)
            .timeout_recv_response(read_timeout)
            .timeout_recv_body(read_timeout);
        let connector = ().chain(ConnectProxyConnector::default());
        let connector = connector.chain(TcpConnector::default());
        #[cfg(feature = "tls")]
        let connector = connector.chain(tls::TlsConnector(self.tls.clone()));
        Agent::with_parts(config.build(), connector, DefaultResolver::default())
    }

    /// Returns the path to which `response` redirects the request for `path`.
    ///
    /// The request carries credentials, so it is repeated only to the same scheme, host and port.
    /// Statuses other than 307 and 308 would turn it into a GET without a body.
    fn redirect(
        &self,
        path: &str,
        response: &http::Response<Body>,
    ) -> Result<String, SecurityError> {
        let status = response.status().as_u16();
        let location = response.headers().get(LOCATION);
        location
            .and_then(|location| self.url.resolve(path, location.to_str().ok()?))
            .filter(|_| matches!(status, 307 | 308))
            .ok_or_else(|| {
                SecurityError::Login(format!(
                    "{} returned the redirect HTTP {status}, and only 307 and 308 to the same \
                     scheme, host and port are followed; configure the final URL",
                    self.url.authority
                ))
            })
    }

    fn failure(&self, error: ureq::Error) -> SecurityError {
        let route = self.route();
        let cause = match error {
            ureq::Error::Http(error) => {
                return SecurityError::Login(format!("invalid request for {route}: {error}"));
            }
            ureq::Error::Other(error) if error.is::<SecurityError>() => {
                return SecurityError::Login(format!(
                    "{route}: {error} (for a token endpoint, set the ssl.* options in \
                     sasl.jaas.config)"
                ));
            }
            ureq::Error::ConnectProxyFailed(reason) if reason.contains("407") => {
                return self.unavailable(
                    "the proxy requires authentication (HTTP 407); check the user and password in \
                     HTTPS_PROXY=http://user:password@host:port",
                );
            }
            ureq::Error::ConnectProxyFailed(reason) => reason,
            ureq::Error::Timeout(_) => "timed out".to_owned(),
            ureq::Error::Io(error) => error.to_string(),
            error => error.to_string(),
        };
        if self.proxy.is_none() {
            return self.unavailable(&cause);
        }
        self.unavailable(&format!(
            "{cause}; check that the proxy is reachable and allows CONNECT to port {}, or bypass \
             it with NO_PROXY or -Dhttp.nonProxyHosts",
            self.url.port
        ))
    }

    fn unavailable(&self, cause: &str) -> SecurityError {
        let route = self.route();
        SecurityError::Unavailable(format!("failed to fetch credentials from {route}: {cause}"))
    }

    /// Names the endpoint and its proxy, without the proxy's credentials.
    fn route(&self) -> String {
        let authority = &self.url.authority;
        match &self.proxy {
            Some(proxy) => {
                let (host, port) = (proxy.host(), proxy.port());
                format!("{authority} through the proxy {host}:{port}")
            }
            None => authority.to_string(),
        }
    }
}

/// Turns off what `ureq` would otherwise decide by itself: proxies, redirects and error statuses.
fn base_config() -> ureq::config::ConfigBuilder<ureq::typestate::AgentScope> {
    Agent::config_builder()
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent("klamm")
}

impl Response {
    fn read(response: http::Response<Body>) -> Result<Self, ureq::Error> {
        Ok(Self {
            status: response.status().as_u16(),
            body: files::read_to_end(response.into_body().into_reader())?,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;

//! URLs and their encoding.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ureq::http::Uri;

/// An absolute HTTP or HTTPS URL without user information.
pub(crate) struct Url {
    pub(crate) is_https: bool,
    /// The host and the optional port, as written.
    pub(crate) authority: String,
    /// The host in lower case, without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(super) port: u16,
    /// The path and the query.
    pub(super) path: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok()?;
        let (is_https, default_port) = match uri.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        let authority = uri.authority()?.as_str();
        let host = uri.host().filter(|host| !host.is_empty())?;
        let port = match authority.strip_prefix(host)? {
            "" => default_port,
            rest => rest.strip_prefix(':')?.parse().ok()?,
        };
        Some(Self {
            is_https,
            authority: authority.to_owned(),
            host: host.trim_matches(['[', ']']).to_ascii_lowercase(),
            port,
            path: match uri.query() {
                Some(query) => format!("{}?{query}", uri.path()),
                None => uri.path().to_owned(),
            },
        })
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    /// Resolves a reference that is relative to the path `base`. Returns its path and query, or
    /// `None` if it has another scheme, host or port than this URL.
    pub(super) fn resolve(&self, base: &str, reference: &str) -> Option<String> {
        let first_segment = reference.split(['/', '?']).next()?;
        if first_segment.contains(':') {
            let url = Self::parse(reference)?;
            let is_same_origin =
                (url.is_https, &url.host, url.port) == (self.is_https, &self.host, self.port);
            return is_same_origin.then_some(url.path);
        }
        if reference.starts_with("//") {
            return self.resolve(base, &format!("{}:{reference}", self.scheme()));
        }
        if reference.starts_with('/') {
            return Some(reference.to_owned());
        }
        let (directory, _) = base.split('?').next()?.rsplit_once('/')?;
        Some(format!("{directory}/{reference}"))
    }
}

/// Encodes a query string or a form body.
pub(crate) fn encode_form(pairs: &[(&str, &str)]) -> String {
    let pairs = pairs
        .iter()
        .map(|(name, value)| format!("{name}={}", percent_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Escapes all but the unreserved characters of RFC 3986, as AWS signatures require.
pub(crate) fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

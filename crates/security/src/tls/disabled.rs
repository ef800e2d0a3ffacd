//! Replaces the TLS module in builds without the `tls` feature.

use crate::SecurityError;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;

/// A client's TLS settings. Without the `tls` feature, no value of this type exists.
#[derive(Clone, Debug)]
pub struct TlsClient(std::convert::Infallible);

impl TlsClient {
    pub(crate) fn new(_: &Options, _: &Environment) -> Result<Self, Invalid> {
        let message =
            "this build has no TLS support; rebuild with the cargo feature tls or tls-vendored";
        Err(Invalid::new("security.protocol", message))
    }

    #[doc(hidden)]
    pub fn first_read_error(&self, _: &std::io::Error) -> Option<SecurityError> {
        match self.0 {}
    }

    pub(crate) fn connect_blocking<S>(&self, _: &str, _: S) -> Result<S, SecurityError> {
        match self.0 {}
    }
}

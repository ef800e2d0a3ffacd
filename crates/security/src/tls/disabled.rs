//! Replaces the TLS module in builds without the `tls` feature.

use std::collections::BTreeMap;

use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;
use crate::server::PrincipalRules;
use crate::{CertificateReport, SecurityError};

const NO_TLS: &str =
    "this build has no TLS support; rebuild with the cargo feature tls or tls-vendored";

/// A client's TLS settings. Without the `tls` feature, no value of this type exists.
#[derive(Clone, Debug)]
pub struct TlsClient(!);

impl TlsClient {
    pub(crate) fn new(_: &Options, _: &Environment) -> Result<Self, Invalid> {
        Err(Invalid::new("security.protocol", NO_TLS))
    }

    pub(crate) fn for_https(options: &Options, env: &Environment) -> Result<Self, Invalid> {
        Self::new(options, env)
    }

    pub(crate) fn skip_host_check(&mut self) {
        match self.0 {}
    }

    pub(crate) fn reloading(_: &Options, _: &Environment) -> Result<Self, Invalid> {
        Err(Invalid::new("listener.security.protocol.map", NO_TLS))
    }

    /// The stores, if they are reloadable.
    pub fn stores(&self) -> Option<&ReloadableStores> {
        match self.0 {}
    }

    /// Fails, because this build has no TLS.
    pub fn inspect(
        _: Option<&Self>,
        _: &str,
        _: impl std::io::Read + std::io::Write,
    ) -> Result<CertificateReport, SecurityError> {
        Err(SecurityError::Tls(NO_TLS.to_owned()))
    }

    /// Returns settings whose handshakes access no file.
    pub fn snapshot(&self) -> Self {
        match self.0 {}
    }

    /// Converts an error from the first read after the handshake to a TLS error.
    pub fn first_read_error(&self, _: &std::io::Error) -> Option<SecurityError> {
        match self.0 {}
    }
}

/// A listener's TLS settings. Without the `tls` feature, no value of this type exists.
#[derive(Debug)]
pub enum TlsServer {}

impl TlsServer {
    pub(crate) fn new(
        _: &Options,
        _: &Environment,
        _: &str,
        _: Option<PrincipalRules>,
    ) -> Result<Self, Invalid> {
        Err(Invalid::new("listener.security.protocol.map", NO_TLS))
    }

    /// The listener's key store and trust store.
    pub fn stores(&self) -> &ReloadableStores {
        match *self {}
    }
}

/// A key store and trust store. Without the `tls` feature, no value of this type exists.
#[derive(Clone, Debug)]
pub struct ReloadableStores(!);

impl ReloadableStores {
    /// Sets the `ssl.*` values that take precedence over the node's file.
    pub fn set_overrides(&self, _: BTreeMap<String, String>) -> bool {
        match self.0 {}
    }

    /// Loads the stores now.
    pub fn load(&self) -> Result<(), String> {
        match self.0 {}
    }

    /// Checks that a store would load with these overrides.
    pub fn validate(&self, _: &str, _: &BTreeMap<String, String>) -> Result<(), String> {
        match self.0 {}
    }

    /// Reloads the stores if they have changed.
    pub fn refresh(&self) {
        match self.0 {}
    }
}

pub(crate) fn cipher_suite_warning(_: &str, _: &str) -> Option<String> {
    None
}

/// Certificates for a development cluster.
pub struct LoopbackCertificates {
    /// The CA's certificate, in PEM.
    pub trust_store: Vec<u8>,
    /// The private key and its certificate, in PEM.
    pub key_store: Vec<u8>,
}

impl LoopbackCertificates {
    /// Fails without the `tls` feature.
    pub fn generate(_: &str, _: Option<&str>, _: i32) -> std::io::Result<Self> {
        Err(std::io::Error::other(NO_TLS))
    }
}

//! The initiator side of Kerberos, through MIT's GSS-API library.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! The library is loaded on first use, so it is needed neither to build klamm nor to run it without
//! Kerberos. This crate exists to confine the `unsafe` code that such calls need.

mod ffi;
mod names;

use std::ffi::{CString, c_int};
use std::ptr::null_mut;

use ffi::{Api, Buffer, Handle, KeyValueSet, Oid, Slice};
use names::Candidate;

/// A GSS-API failure.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The named library is missing or too old.
    #[error("failed to load {0}: install MIT Kerberos (libgssapi-krb5-2 or krb5-libs)")]
    Library(&'static str),
    /// A GSS-API call failed. Holds the library's error message.
    #[error("{0}")]
    Failed(String),
}

/// The source of the client's Kerberos credentials.
#[derive(Debug)]
#[non_exhaustive]
pub enum CredentialSource {
    /// The named ticket cache, or the default one.
    TicketCache(Option<String>),
    /// A keytab file. Its tickets are cached in memory, and replaced before they expire.
    Keytab(String),
}

/// A client's GSS-API security context for authenticating to one Kerberos service.
pub struct Context {
    api: &'static Api,
    // Invariant: each handle is null, or a live object of its kind that only this value owns.
    principal: Handle,
    target: Handle,
    credential: Handle,
    context: Handle,
    is_established: bool,
}

// SAFETY: MIT Kerberos objects may be used from any thread, one at a time, and `Context`
// is not `Sync`.
unsafe impl Send for Context {}

impl Context {
    /// Obtains a ticket for `target`, which is `service@host`, and returns the first token to send.
    /// Blocks while it contacts the KDC.
    ///
    /// The ticket is for the host as named, or else for its canonical name.
    pub fn initiate(
        source: &CredentialSource,
        principal: Option<&str>,
        target: &str,
    ) -> Result<(Self, Vec<u8>), Error> {
        let mut this = Self {
            api: Api::get()?,
            principal: null_mut(),
            target: null_mut(),
            credential: null_mut(),
            context: null_mut(),
            is_established: false,
        };
        if let Some(principal) = principal {
            this.principal = this.import_name(principal, Oid::PRINCIPAL_NAME)?;
        }
        this.acquire_credential(source, principal.unwrap_or_default())?;
        let candidates = match target.split_once('@') {
            Some((_, host)) => names::candidates(host, |ip| dns_lookup::lookup_addr(&ip).ok()),
            None => vec![Candidate::Canonical],
        };
        let mut failures = Vec::new();
        for candidate in candidates {
            match this.start(target, &candidate) {
                Ok(token) => return Ok((this, token)),
                Err(error) => failures.push(error.to_string()),
            }
        }
        failures.dedup();
        Err(Error::Failed(failures.join("; ")))
    }

    /// Whether both sides are authenticated.
    pub fn is_established(&self) -> bool {
        self.is_established
    }

    /// Processes the service's token and returns the next one to send, which may be empty.
    pub fn step(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        const MUTUAL_AUTHENTICATION: u32 = 2;
        const INTEGRITY: u32 = 32;
        const CONTINUE_NEEDED: u32 = 1;
        let mut output = Buffer::new();
        // SAFETY: the handles are valid, and a null context starts a new one.
        let status = self.api.check(|minor| unsafe {
            (self.api.gss_init_sec_context)(
                minor,
                self.credential,
                &mut self.context,
                self.target,
                Oid::KERBEROS,
                MUTUAL_AUTHENTICATION | INTEGRITY,
                0,
                null_mut(),
                &Slice::new(token),
                null_mut(),
                &mut output,
                null_mut(),
                null_mut(),
            )
        })?;
        self.is_established = status & CONTINUE_NEEDED == 0;
        Ok(output.to_vec())
    }

    /// Adds integrity protection to a message.
    pub fn wrap_message(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut output = Buffer::new();
        // SAFETY: the context is live or null, and the library rejects null.
        self.api.check(|minor| unsafe {
            (self.api.gss_wrap)(
                minor,
                self.context,
                0,
                0,
                &Slice::new(message),
                null_mut(),
                &mut output,
            )
        })?;
        Ok(output.to_vec())
    }

    /// Verifies a protected message and returns its content.
    pub fn unwrap_message(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        // Some releases rotate the token in place, although it is declared as input.
        let mut message = message.to_vec();
        let mut output = Buffer::new();
        // SAFETY: the context is live or null, and the library rejects null.
        self.api.check(|minor| unsafe {
            (self.api.gss_unwrap)(
                minor,
                self.context,
                &Slice::writable(&mut message),
                &mut output,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(output.to_vec())
    }

    /// The client's principal, including the realm.
    pub fn initiator(&mut self) -> Result<Vec<u8>, Error> {
        let api = self.api;
        let (mut name, mut text) = (null_mut(), Buffer::new());
        // SAFETY: the credential is live. The name is used only if it was set, and then released.
        unsafe {
            api.check(|minor| {
                (api.gss_inquire_cred)(
                    minor,
                    self.credential,
                    &mut name,
                    null_mut(),
                    null_mut(),
                    null_mut(),
                )
            })?;
            let displayed =
                api.check(|minor| (api.gss_display_name)(minor, name, &mut text, null_mut()));
            (api.gss_release_name)(&mut 0, &mut name);
            displayed?;
        }
        Ok(text.to_vec())
    }

    /// Starts a new context with one of the names of `target`, and returns its first token.
    fn start(&mut self, target: &str, candidate: &Candidate) -> Result<Vec<u8>, Error> {
        self.release_target();
        self.target = match candidate {
            Candidate::Canonical => self.import_name(target, Oid::HOST_BASED_SERVICE)?,
            Candidate::Exact(host) => {
                let service = target.split('@').next().unwrap_or_default();
                let realm = self.api.host_realm(&c_string(host)?);
                self.import_name(
                    &names::principal(service, host, &realm),
                    Oid::PRINCIPAL_NAME,
                )?
            }
        };
        self.step(&[])
    }

    /// Releases the target's name and the context with it.
    fn release_target(&mut self) {
        // SAFETY: both functions accept null, and the handles are not used again.
        unsafe {
            (self.api.gss_delete_sec_context)(&mut 0, &mut self.context, null_mut());
            (self.api.gss_release_name)(&mut 0, &mut self.target);
        }
        (self.context, self.target) = (null_mut(), null_mut());
    }

    fn import_name(&self, text: &str, kind: &Oid) -> Result<Handle, Error> {
        let text = c_string(text)?;
        let mut name = null_mut();
        // SAFETY: all arguments are references, and the library copies the text.
        self.api.check(|minor| unsafe {
            (self.api.gss_import_name)(minor, &Slice::new(text.as_bytes()), kind, &mut name)
        })?;
        Ok(name)
    }

    fn acquire_credential(
        &mut self,
        source: &CredentialSource,
        principal: &str,
    ) -> Result<(), Error> {
        const INITIATE: c_int = 1;
        const INDEFINITE: u32 = u32::MAX;
        let settings = match source {
            CredentialSource::TicketCache(None) => vec![],
            CredentialSource::TicketCache(Some(name)) => vec![(c"ccache", c_string(name)?)],
            // A private cache leaves the user's own tickets untouched.
            CredentialSource::Keytab(path) => vec![
                (c"client_keytab", c_string(path)?),
                (
                    c"ccache",
                    c_string(&format!("MEMORY:klamm {principal} {path}"))?,
                ),
            ],
        };
        let elements: Vec<_> = settings
            .iter()
            .map(|(key, value)| [key.as_ptr(), value.as_ptr()])
            .collect();
        let store = KeyValueSet {
            count: elements.len() as u32,
            elements: elements.as_ptr(),
        };
        let mechanisms = Slice::new(std::slice::from_ref(Oid::KERBEROS));
        // SAFETY: `settings` and `elements` outlive the call, and a null principal means the default.
        self.api.check(|minor| unsafe {
            (self.api.gss_acquire_cred_from)(
                minor,
                self.principal,
                INDEFINITE,
                &mechanisms,
                INITIATE,
                (store.count > 0).then_some(&store),
                &mut self.credential,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        self.release_target();
        // SAFETY: each handle is released once, by the function for its kind. Both accept null.
        unsafe {
            (self.api.gss_release_cred)(&mut 0, &mut self.credential);
            (self.api.gss_release_name)(&mut 0, &mut self.principal);
        }
    }
}

fn c_string(text: &str) -> Result<CString, Error> {
    CString::new(text)
        .map_err(|_| Error::Failed("Kerberos names and paths must not contain NUL".into()))
}

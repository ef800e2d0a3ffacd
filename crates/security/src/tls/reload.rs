//! Reloads a TLS context when its key store or trust store changes.
//!
//! The files are checked before each handshake, which costs far less than the handshake and needs
//! no thread. Established connections keep the context that they were created with.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use openssl::asn1::Asn1Time;
use openssl::ssl::SslContext;
use openssl::x509::X509;

use super::stores::{self, Stores};
use crate::error::Invalid;
use crate::options::Options;

const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";

/// The delay before a failed certificate reload is retried if the files have not changed again. The
/// failure may be temporary, such as exhausted file descriptors or a certificate that is not valid
/// yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The key store and trust store of a listener, or of a node's connections to a listener. Clones
/// share them.
#[derive(Clone)]
pub struct ReloadableStores {
    /// Has its own lock, so that a change never waits for the files to be read.
    overrides: Arc<Mutex<Overrides>>,
    reloader: Arc<Mutex<Reloader>>,
}

type Overrides = Arc<BTreeMap<String, String>>;

impl ReloadableStores {
    /// Builds a TLS context by calling `build`, and rebuilds it whenever a store changes.
    pub(super) fn new(
        options: &Options,
        load_trusted: impl Fn(&Options) -> Result<Option<Vec<X509>>, Invalid> + Send + 'static,
        build: impl Fn(&Options, Stores) -> Result<SslContext, Invalid> + Send + 'static,
    ) -> Result<Self, Invalid> {
        // Taken first, so that a change during the load causes another load.
        let attempted = Inputs::new(options, Overrides::default());
        let stores = Stores {
            trusted: load_trusted(options)?,
            identity: stores::identity(options)?,
        };
        let reloader = Reloader {
            context: build(options, stores.clone())?,
            stores,
            load_trusted: Box::new(load_trusted),
            build: Box::new(build),
            options: options.clone(),
            attempted,
            retry_at: None,
        };
        Ok(Self {
            overrides: Arc::default(),
            reloader: Arc::new(Mutex::new(reloader)),
        })
    }

    /// Sets the `ssl.*` values that take precedence over the node's file, and returns whether they
    /// have changed. This does no I/O: the next handshake loads the stores first.
    pub fn set_overrides(&self, overrides: BTreeMap<String, String>) -> bool {
        let overrides = Arc::new(overrides);
        std::mem::replace(&mut *lock(&self.overrides), Arc::clone(&overrides)) != overrides
    }

    /// Loads the stores now. The error names the setting, and contains no secret.
    pub fn load(&self) -> Result<(), String> {
        let mut reloader = lock(&self.reloader);
        let inputs = self.inputs(&reloader);
        match reloader.load(inputs).first() {
            Some(Invalid { key, message }) => Err(format!("{key}: {message}")),
            None => Ok(()),
        }
    }

    /// Reloads the stores if they have changed. A store that fails to load is logged, and keeps its
    /// previous contents.
    pub fn refresh(&self) {
        self.current();
    }

    pub(super) fn current(&self) -> SslContext {
        let mut reloader = lock(&self.reloader);
        let inputs = self.inputs(&reloader);
        reloader.refresh(inputs);
        reloader.context.clone()
    }

    fn inputs(&self, reloader: &Reloader) -> Inputs {
        let overrides = Arc::clone(&lock(&self.overrides));
        Inputs::new(&reloader.options, overrides)
    }
}

impl fmt::Debug for ReloadableStores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReloadableStores")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

type LoadTrusted = dyn Fn(&Options) -> Result<Option<Vec<X509>>, Invalid> + Send;
type Build = dyn Fn(&Options, Stores) -> Result<SslContext, Invalid> + Send;

struct Reloader {
    context: SslContext,
    /// The stores from which `context` was built.
    stores: Stores,
    load_trusted: Box<LoadTrusted>,
    build: Box<Build>,
    /// The settings from the node's file.
    options: Options,
    /// The inputs of the last load, whether or not it succeeded.
    attempted: Inputs,
    retry_at: Option<Instant>,
}

impl Reloader {
    fn refresh(&mut self, inputs: Inputs) {
        if inputs == self.attempted && self.retry_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        let files = inputs.paths.join(", ");
        let failures = self.load(inputs);
        if failures.is_empty() {
            tracing::info!(files, "reloaded TLS certificates");
        }
        for Invalid { key, message } in failures {
            tracing::warn!(
                files,
                key,
                reason = message,
                "failed to reload TLS certificates; keeping the previous version of this store"
            );
        }
    }

    /// Loads each store on its own, so that a broken key store cannot delay the removal of a CA,
    /// nor a broken trust store a renewal. Returns the failures.
    fn load(&mut self, inputs: Inputs) -> Vec<Invalid> {
        let overrides = inputs.overrides.iter();
        let overrides = overrides.map(|(key, value)| (key.as_str(), value.as_str()));
        let options = self.options.with_prefix("").chain(overrides).collect();
        self.attempted = inputs;
        let trust_store = (self.load_trusted)(&options).and_then(|trusted| {
            let identity = self.stores.identity.clone();
            self.install(&options, Stores { identity, trusted })
        });
        let key_store = stores::identity(&options).and_then(|identity| {
            let trusted = self.stores.trusted.clone();
            self.install(&options, Stores { identity, trusted })
        });
        let failures = Vec::from_iter(trust_store.err().into_iter().chain(key_store.err()));
        self.retry_at = (!failures.is_empty()).then(|| Instant::now() + RETRY_INTERVAL);
        failures
    }

    fn install(&mut self, options: &Options, stores: Stores) -> Result<(), Invalid> {
        let context = (self.build)(options, stores.clone())?;
        if has_valid_certificate(&self.context) && !has_valid_certificate(&context) {
            return Err(Invalid::new(
                KEY_STORE,
                "the certificate is missing, expired or not valid yet",
            ));
        }
        (self.context, self.stores) = (context, stores);
        Ok(())
    }
}

/// The inputs of a TLS context that can change while a node runs.
#[derive(PartialEq)]
struct Inputs {
    overrides: Overrides,
    paths: Vec<String>,
    versions: Vec<Option<FileVersion>>,
}

impl Inputs {
    fn new(options: &Options, overrides: Overrides) -> Self {
        let paths: Vec<_> = [KEY_STORE, TRUST_STORE]
            .into_iter()
            .filter_map(|key| overrides.get(key).cloned().or_else(|| options.owned(key)))
            .collect();
        Self {
            versions: file_versions(&paths),
            overrides,
            paths,
        }
    }
}

fn has_valid_certificate(context: &SslContext) -> bool {
    let now = Asn1Time::days_from_now(0).ok();
    context
        .certificate()
        .zip(now)
        .is_some_and(|(leaf, now)| leaf.not_before() <= now && leaf.not_after() >= now)
}

/// The file metadata used to detect that a file was written, replaced or given other permissions.
/// Symbolic links are followed, because Kubernetes updates a mounted secret by repointing a link.
#[derive(PartialEq)]
struct FileVersion {
    inode: u64,
    len: u64,
    ctime: (i64, i64),
}

fn file_versions(paths: &[String]) -> Vec<Option<FileVersion>> {
    let version = |file: std::fs::Metadata| FileVersion {
        inode: file.ino(),
        len: file.len(),
        ctime: (file.ctime(), file.ctime_nsec()),
    };
    paths
        .iter()
        .map(|path| std::fs::metadata(path).ok().map(version))
        .collect()
}

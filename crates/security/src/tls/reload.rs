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
        let attempted = Inputs::new(options, Overrides::default(), &Default::default());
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
            loaded: Default::default(),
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
            Some(invalid) => Err(describe(invalid)),
            None => Ok(()),
        }
    }

    /// Checks that the store to which the setting `key` belongs would load with these overrides.
    /// Changes nothing. The error is like that of [`Self::load`].
    pub fn validate(&self, key: &str, overrides: &BTreeMap<String, String>) -> Result<(), String> {
        let store = match key.starts_with("ssl.truststore.") {
            true => Store::Trust,
            false => Store::Key,
        };
        let built = lock(&self.reloader).rebuild(store, overrides);
        built.map(drop).map_err(|invalid| describe(&invalid))
    }

    /// Reloads the stores if they have changed. A store that fails to load is logged, and keeps
    /// following the settings with which it last loaded.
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
        Inputs::new(&reloader.options, overrides, &reloader.loaded)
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

fn describe(Invalid { key, message }: &Invalid) -> String {
    format!("{key}: {message}")
}

#[derive(Clone, Copy)]
enum Store {
    Trust,
    Key,
}

impl Store {
    const ALL: [Self; 2] = [Self::Trust, Self::Key];

    fn location_key(self) -> &'static str {
        match self {
            Self::Trust => "ssl.truststore.location",
            Self::Key => "ssl.keystore.location",
        }
    }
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
    /// The overrides with which each [`Store`] last loaded.
    loaded: [Overrides; 2],
    /// The inputs of the last load, whether or not it succeeded.
    attempted: Inputs,
    retry_at: Option<Instant>,
}

impl Reloader {
    fn refresh(&mut self, inputs: Inputs) {
        if inputs == self.attempted && self.retry_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        let failures = self.load(inputs);
        let files = Vec::from_iter(self.attempted.files.keys().cloned()).join(", ");
        if failures.is_empty() {
            tracing::info!(files, "reloaded TLS certificates");
        }
        for Invalid { key, message } in failures {
            tracing::warn!(
                files,
                key,
                reason = message,
                "failed to reload TLS certificates; keeping the last version of this store that loads"
            );
        }
    }

    /// Loads each store on its own, so that a broken key store cannot delay the removal of a CA,
    /// nor a broken trust store a renewal. Returns the failures.
    fn load(&mut self, mut inputs: Inputs) -> Vec<Invalid> {
        let mut failures = Vec::new();
        for store in Store::ALL {
            let Err(failure) = self.install(store, &inputs.overrides) else {
                continue;
            };
            failures.push(failure);
            // Broken overrides must not delay a change of the file that is still in use.
            let in_use = Arc::clone(&self.loaded[store as usize]);
            if in_use != inputs.overrides {
                failures.extend(self.install(store, &in_use).err());
            }
        }
        let watched = watched_paths(&self.options, &inputs.overrides, &self.loaded);
        inputs.files.retain(|path, _| watched.contains(path));
        self.attempted = inputs;
        self.retry_at = (!failures.is_empty()).then(|| Instant::now() + RETRY_INTERVAL);
        failures
    }

    fn install(&mut self, store: Store, overrides: &Overrides) -> Result<(), Invalid> {
        (self.context, self.stores) = self.rebuild(store, overrides)?;
        self.loaded[store as usize] = Arc::clone(overrides);
        Ok(())
    }

    /// Loads one store, and builds a context from it and the current contents of the other.
    fn rebuild(
        &self,
        store: Store,
        overrides: &BTreeMap<String, String>,
    ) -> Result<(SslContext, Stores), Invalid> {
        let overrides = overrides.iter();
        let overrides = overrides.map(|(key, value)| (key.as_str(), value.as_str()));
        let options = self.options.with_prefix("").chain(overrides).collect();
        let mut stores = self.stores.clone();
        match store {
            Store::Trust => stores.trusted = (self.load_trusted)(&options)?,
            Store::Key => stores.identity = stores::identity(&options)?,
        }
        let context = (self.build)(&options, stores.clone())?;
        if has_valid_certificate(&self.context) && !has_valid_certificate(&context) {
            return Err(Invalid::new(
                Store::Key.location_key(),
                "the certificate is missing, expired or not valid yet",
            ));
        }
        Ok((context, stores))
    }
}

/// The inputs of a TLS context that can change while a node runs.
#[derive(PartialEq)]
struct Inputs {
    overrides: Overrides,
    files: BTreeMap<String, Option<FileVersion>>,
}

impl Inputs {
    fn new(options: &Options, overrides: Overrides, loaded: &[Overrides; 2]) -> Self {
        let paths = watched_paths(options, &overrides, loaded).into_iter();
        let files = paths.map(|path| (path.clone(), FileVersion::of(&path)));
        Self {
            files: files.collect(),
            overrides,
        }
    }
}

/// The files that `requested` names, and those from which the stores last loaded.
fn watched_paths(options: &Options, requested: &Overrides, loaded: &[Overrides; 2]) -> Vec<String> {
    let paths = |store: Store| {
        let key = store.location_key();
        [requested, &loaded[store as usize]]
            .map(|overrides| overrides.get(key).cloned().or_else(|| options.owned(key)))
    };
    Store::ALL.into_iter().flat_map(paths).flatten().collect()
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

impl FileVersion {
    fn of(path: &str) -> Option<Self> {
        let file = std::fs::metadata(path).ok()?;
        Some(Self {
            inode: file.ino(),
            len: file.len(),
            ctime: (file.ctime(), file.ctime_nsec()),
        })
    }
}

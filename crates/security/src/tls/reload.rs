//! Reloads a TLS context when its key store or trust store file changes.
//!
//! The files are checked before each handshake, which costs far less than the handshake and needs
//! no thread. Established connections keep the context that they were created with.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use openssl::asn1::Asn1Time;
use openssl::ssl::SslContext;

use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;

const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";

/// The delay before a failed certificate reload is retried if the files have not changed again. The
/// failure may be temporary, such as exhausted file descriptors or a certificate that is not valid
/// yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The source of the OpenSSL context for new connections. Clones share it.
#[derive(Clone)]
pub(super) enum ContextSource {
    Fixed(SslContext),
    Reloading(Arc<Mutex<Reloader>>),
}

impl ContextSource {
    /// Creates a source that builds its TLS context by calling `build`, and rebuilds it whenever
    /// the configured key store or trust store file changes.
    pub(super) fn reloading(
        options: &Options,
        env: &Environment,
        build: impl Fn(&Options, &Environment) -> Result<SslContext, Invalid> + Send + 'static,
    ) -> Result<Self, Invalid> {
        let paths: Vec<_> = [KEY_STORE, TRUST_STORE]
            .into_iter()
            .filter_map(|key| options.owned(key))
            .collect();
        // Taken first, so that a change during the load causes another load.
        let versions = file_versions(&paths);
        let context = build(options, env)?;
        let (options, env) = (options.clone(), env.clone());
        Ok(Self::Reloading(Arc::new(Mutex::new(Reloader {
            context,
            build: Box::new(move || build(&options, &env)),
            paths,
            versions,
            retry_at: None,
        }))))
    }

    pub(super) fn current(&self) -> SslContext {
        match self {
            Self::Fixed(context) => context.clone(),
            Self::Reloading(reloader) => {
                let mut reloader = reloader.lock().unwrap_or_else(PoisonError::into_inner);
                reloader.refresh();
                reloader.context.clone()
            }
        }
    }
}

impl fmt::Debug for ContextSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContextSource")
    }
}

pub(super) struct Reloader {
    context: SslContext,
    build: Box<dyn Fn() -> Result<SslContext, Invalid> + Send>,
    paths: Vec<String>,
    /// The inode, size and ctime of each file in `paths` at the last load attempt, used to detect
    /// changes.
    versions: Vec<Option<FileVersion>>,
    retry_at: Option<Instant>,
}

impl Reloader {
    fn refresh(&mut self) {
        let versions = file_versions(&self.paths);
        if versions == self.versions && self.retry_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        self.versions = versions;
        let files = self.paths.join(", ");
        match self.load() {
            Ok(context) => {
                (self.context, self.retry_at) = (context, None);
                tracing::info!(files, "reloaded TLS certificates");
            }
            Err(Invalid {
                key,
                message: reason,
            }) => {
                self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                tracing::warn!(
                    files,
                    key,
                    reason,
                    "failed to reload TLS certificates; keeping the previous ones"
                );
            }
        }
    }

    fn load(&self) -> Result<SslContext, Invalid> {
        let context = (self.build)()?;
        if has_valid_certificate(&self.context) && !has_valid_certificate(&context) {
            return Err(Invalid::new(
                KEY_STORE,
                "the certificate is missing, expired or not valid yet",
            ));
        }
        Ok(context)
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

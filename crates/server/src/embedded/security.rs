//! The certificates, user and client file of a secured embedded cluster.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use klamm_config::Properties;
use klamm_security::server::LoopbackCertificates;
use tempfile::{NamedTempFile, TempDir};

use super::EmbeddedError;
use super::builder::escaped;
use crate::os::random_uuid;

const SECURITY_DIR: &str = "security";
const TRUST_STORE: &str = "ca.pem";
const KEY_STORE: &str = "node.pem";
/// The client file with which the controllers read replica positions from brokers.
const CONTROLLER_CLIENT: &str = "controller-client.properties";
/// The client file for librdkafka and the clients that are built on it.
const LIBRDKAFKA_CLIENT: &str = "librdkafka.properties";
const PASSWORD: &str = "password";
/// The name of the file that records which non-loopback host the certificate covers. The file is
/// empty if the certificate covers only loopback.
const HOST: &str = "host";
const VALIDITY_DAYS: i32 = 3650;

/// The generated credentials of a secured cluster. The nodes authenticate as the user `admin`, as
/// do clients that use the generated client properties file.
pub(super) struct Credentials {
    /// The absolute path of the security directory.
    dir: PathBuf,
    password: String,
}

impl Credentials {
    /// Loads the credentials of the cluster in `data_dir`. Missing credentials are generated if
    /// `create` is true; otherwise the result is `None`. Fails if the certificate is not valid for
    /// the advertised `host`.
    pub(super) fn open(
        data_dir: &Path,
        host: &str,
        create: bool,
    ) -> Result<Option<Self>, EmbeddedError> {
        let dir = data_dir.join(SECURITY_DIR);
        let other_host = Some(host).filter(|host| !["localhost", "127.0.0.1"].contains(host));
        let password_file = dir.join(PASSWORD);
        if !password_file.exists() && !dir.join(KEY_STORE).exists() {
            if !create {
                return Ok(None);
            }
            generate(data_dir, other_host).map_err(error_at(&dir))?;
        }
        if other_host.is_some()
            && !fs::read_to_string(dir.join(HOST)).is_ok_and(|named| named == host)
        {
            let message = format!(
                "the certificate is not valid for {host}; advertise the previous host, or delete \
                 this directory and secure the cluster again"
            );
            return Err(error_at(&dir)(io::Error::other(message)));
        }
        let password = fs::read_to_string(&password_file).map_err(error_at(&password_file))?;
        let credentials = Self {
            dir: std::path::absolute(&dir).map_err(error_at(&dir))?,
            password: password.trim().to_owned(),
        };
        credentials.write_client_properties(&credentials.dir.join(CONTROLLER_CLIENT), "")?;
        Ok(Some(credentials))
    }

    /// The security properties of a broker or a controller.
    pub(super) fn node_properties(&self, is_broker: bool) -> String {
        let jaas = self.jaas(&["password", "user_admin"]);
        let mut text = format!(
            "listener.security.protocol.map=CONTROLLER:SASL_SSL,SASL_SSL:SASL_SSL\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             ssl.keystore.location={}\n\
             ssl.truststore.location={}\n\
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n\
             sasl.mechanism.controller.protocol=PLAIN\n\
             listener.name.controller.plain.sasl.jaas.config={jaas}\n",
            self.location(KEY_STORE),
            self.location(TRUST_STORE),
        );
        if is_broker {
            text += &format!(
                "inter.broker.listener.name=SASL_SSL\n\
                 sasl.mechanism.inter.broker.protocol=PLAIN\n\
                 listener.name.sasl_ssl.plain.sasl.jaas.config={jaas}\n"
            );
        } else {
            let file = self.location(CONTROLLER_CLIENT);
            text += &format!("klamm.broker.client.config={file}\n");
        }
        text
    }

    pub(super) fn client_file(&self) -> PathBuf {
        self.dir.join("client.properties")
    }

    pub(super) fn write_client_files(&self, bootstrap_servers: &str) -> Result<(), EmbeddedError> {
        let bootstrap = format!("bootstrap.servers={bootstrap_servers}\n");
        self.write_client_properties(&self.client_file(), &bootstrap)?;
        // librdkafka's tools read values literally, without escapes.
        let text = format!(
            "# Rewritten whenever the cluster starts.\n\
             {bootstrap}\
             security.protocol=SASL_SSL\n\
             ssl.ca.location={}\n\
             sasl.mechanism=PLAIN\n\
             sasl.username=admin\n\
             sasl.password={}\n",
            self.dir.join(TRUST_STORE).display(),
            self.password,
        );
        let path = self.dir.join(LIBRDKAFKA_CLIENT);
        write_private(&path, text.as_bytes()).map_err(error_at(&path))
    }

    fn write_client_properties(&self, path: &Path, bootstrap: &str) -> Result<(), EmbeddedError> {
        let text = format!(
            "# Rewritten whenever the cluster starts.\n\
             {bootstrap}\
             security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n\
             sasl.mechanism=PLAIN\n\
             sasl.jaas.config={}\n",
            self.location(TRUST_STORE),
            self.jaas(&["password"]),
        );
        write_private(path, text.as_bytes()).map_err(error_at(path))
    }

    /// Builds the SASL/PLAIN JAAS configuration for the user `admin`. Each JAAS option named in
    /// `options` is set to that user's password.
    fn jaas(&self, options: &[&str]) -> String {
        let password = escaped(&self.password.replace('\\', r"\\").replace('"', r#"\""#));
        let options: Vec<_> = options
            .iter()
            .map(|name| format!("{name}=\"{password}\""))
            .collect();
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        format!(
            "{module} required username=\"admin\" {};",
            options.join(" ")
        )
    }

    fn location(&self, file: &str) -> String {
        escaped(&self.dir.join(file).to_string_lossy())
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

/// Adds the user `admin` to `super.users`. The nodes authenticate to each other as `admin`, so that
/// user must always be authorized.
pub(super) fn add_super_user(properties: &mut Properties) {
    let others = properties
        .get("super.users")
        .map_or("", |entry| &entry.value);
    properties.set(
        "super.users",
        format!("User:admin;{others}").trim_end_matches(';'),
    );
}

/// Generates the certificates and the password, and atomically creates the security directory that
/// holds them.
fn generate(data_dir: &Path, other_host: Option<&str>) -> io::Result<()> {
    let certificates = LoopbackCertificates::generate("klamm", other_host, VALIDITY_DAYS)?;
    fs::create_dir_all(data_dir)?;
    let staging = TempDir::new_in(data_dir)?;
    for (name, content) in [
        (TRUST_STORE, certificates.trust_store),
        (KEY_STORE, certificates.key_store),
        (HOST, other_host.unwrap_or_default().into()),
        (PASSWORD, random_uuid()?.to_string().into()),
    ] {
        write_private(&staging.path().join(name), &content)?;
    }
    fs::rename(&staging, data_dir.join(SECURITY_DIR))
}

/// Atomically writes a file that only its owner can access. The mode, 0600, comes from the
/// temporary file that is renamed to `path`.
fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn error_at(path: &Path) -> impl Fn(io::Error) -> EmbeddedError {
    |source| EmbeddedError::Dir {
        path: path.to_owned(),
        source,
    }
}

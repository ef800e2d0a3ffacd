//! Builds clients from Kafka's client properties, including TLS and SASL.

use std::path::Path;
use std::sync::Arc;

use klamm_config::{CANONICAL_LOOKUP, ConfigError, Properties, Warning, read_client};
use klamm_net::{Connector, SecureConnector, ServerAddress, TcpConnector};
use klamm_security::ClientSecurity;

use crate::canonical_names;
use crate::properties::librdkafka;
use crate::properties::{self, LoadError};
use crate::{
    Admin, Bootstrap, ClientConfig, ClientError, ConsumeError, Consumer, ConsumerOptions,
    ProduceError, Producer, ProducerOptions,
};

/// Everything needed to connect to a cluster. Its clients share key stores and cached tokens.
///
/// ```no_run
/// # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
/// let admin = klamm_client::ClientBuilder::from_file("client.properties")?.admin().await?;
/// # Ok(())
/// # }
/// ```
///
/// TLS requires the cargo feature `tls` or `tls-vendored`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientBuilder {
    /// Bootstrap servers, timeouts and retries.
    pub config: ClientConfig,
    /// The TLS and SASL settings.
    pub security: ClientSecurity,
    /// Warnings about the properties, such as ignored keys, for the application to log.
    pub warnings: Vec<Warning>,
}

/// Client properties could not be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The file could not be read or parsed.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// A property, or a file that it names, is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The bootstrap list has an invalid address. The message gives the file and line.
    #[error("{0}")]
    InvalidBootstrap(String),
    /// No bootstrap list was given.
    #[error("bootstrap.servers or bootstrap.controllers must be set")]
    NoBootstrap,
}

impl ClientBuilder {
    /// Loads a client properties file and the key stores that it names. This function blocks.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, BuildError> {
        Self::from_properties(&properties::load_client(path)?, None)
    }

    /// Like [`ClientBuilder::from_file`], but takes properties that are already parsed. If
    /// `bootstrap` is set, it overrides the bootstrap servers in `properties`. Blocks on the
    /// system's resolver if `client.dns.lookup` asks for canonical names.
    pub fn from_properties(
        properties: &Properties,
        bootstrap: Option<Bootstrap>,
    ) -> Result<Self, BuildError> {
        let general = properties.filtered(|entry| !ClientSecurity::reads_key(&entry.key));
        let values = read_client(&general)?;
        let addresses = |key: &str| {
            ServerAddress::parse_list(&values.list(key).join(",")).map_err(|error| {
                let (file, line) = (properties.file(), values.line(key).unwrap_or(0));
                let error = properties.redact(key, &error.to_string());
                BuildError::InvalidBootstrap(format!("{file}:{line}: {key}: {error}"))
            })
        };
        let mut bootstrap = match bootstrap {
            Some(bootstrap) => bootstrap,
            None if !values.list("bootstrap.servers").is_empty() => {
                librdkafka::require_same_servers(properties)
                    .map_err(BuildError::InvalidBootstrap)?;
                Bootstrap::Brokers(addresses("bootstrap.servers")?)
            }
            None if !values.list("bootstrap.controllers").is_empty() => {
                Bootstrap::Controllers(addresses("bootstrap.controllers")?)
            }
            None => return Err(BuildError::NoBootstrap),
        };
        if values.word("client.dns.lookup") == Some(CANONICAL_LOOKUP) {
            canonical_names::resolve(&mut bootstrap);
        }

        let config = ClientConfig::from_values(bootstrap, &values);
        let (security, security_warnings) = ClientSecurity::from_properties(properties)?;
        let mut warnings = [values.warnings(), &security_warnings].concat();
        librdkafka::warn_of_servers(properties, &security, &mut warnings);
        Ok(Self {
            config,
            security,
            warnings,
        })
    }

    /// Connects an admin client. See [`Admin::connect`].
    pub async fn admin(&self) -> Result<Admin, ClientError> {
        Admin::connect_with(self.config.clone(), self.connector()).await
    }

    /// Connects a producer.
    pub async fn producer(&self, options: ProducerOptions) -> Result<Producer, ProduceError> {
        Producer::connect_with(self.config.clone(), options, self.connector()).await
    }

    /// Connects a consumer.
    pub async fn consumer(&self, options: ConsumerOptions) -> Result<Consumer, ConsumeError> {
        Consumer::connect_with(self.config.clone(), options, self.connector()).await
    }

    /// The connector that these clients use, for callers that open their own connections.
    pub fn connector(&self) -> Arc<dyn Connector> {
        let tcp = TcpConnector {
            timeout: self.config.connect_timeout,
        };
        Arc::new(SecureConnector::new(tcp, self.security.clone()))
    }
}

impl From<ClientConfig> for ClientBuilder {
    /// A builder for plaintext connections.
    fn from(config: ClientConfig) -> Self {
        Self {
            config,
            security: ClientSecurity::default(),
            warnings: Vec::new(),
        }
    }
}

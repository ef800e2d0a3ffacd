//! Turns the connection flags, the environment and the client properties file into a client.

mod args;
mod fallback;
pub(crate) mod metadata_log;
#[cfg(test)]
pub(crate) mod testing;

use std::path::Path;
use std::time::Duration;

use klamm_client::leadership::{LeadershipError, PlatformError, Poller};
use klamm_client::{Admin, Bootstrap, BuildError, ClientBuilder, ClientError, ServerAddress};
use klamm_config::Properties;
use klamm_net::{Cause, FrameError, OtherProtocol};
use klamm_protocol::ApiKey;
use klamm_security::SecurityError;

pub(crate) use args::ConnectionArgs;
pub(crate) use fallback::add_fallback_server;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::properties;

const BOOTSTRAP_VARIABLE: &str = "KLAMM_BOOTSTRAP_SERVER";
pub(crate) const CONFIG_VARIABLE: &str = "KLAMM_COMMAND_CONFIG";

/// The library names the properties to set, but cannot know how this program is configured.
pub(crate) const SECURITY_ADVICE: &str =
    "pass a client properties file with this listener's security settings to --command-config";

/// The next step for brokers that run, but that this client cannot connect to.
pub(crate) const UNREACHABLE_ADVICE: &str = "run klamm where every broker's advertised address \
    works; a single forwarded port is not enough";

/// The default call timeout, as in `kafka-leader-election.sh`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The default request timeout, as in `kafka-leader-election.sh`. It leaves time to retry a lost
/// request.
const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The bootstrap addresses and client settings of the cluster that a command operates on.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    client: ClientBuilder,
    /// Whether the properties file sets a retry backoff.
    has_retry_backoff: bool,
}

impl Target {
    /// Builds the client settings from the flags, the environment and the properties file, and
    /// prints any configuration warnings.
    pub(crate) fn new(args: &ConnectionArgs, out: &Output) -> Result<Self, Problem> {
        Self::load(args, out, true)
    }

    /// Like [`Target::new`], but never takes the cluster's address from the environment. `KLAMM_*`
    /// variables are read only if `--bootstrap-server` already specifies the cluster.
    pub(crate) fn without_default_cluster(
        args: &ConnectionArgs,
        out: &Output,
    ) -> Result<Self, Problem> {
        Self::load(args, out, args.bootstrap_server.is_some())
    }

    fn load(args: &ConnectionArgs, out: &Output, use_environment: bool) -> Result<Self, Problem> {
        if args.verbose {
            trace_connections();
        }
        if args.admin_config.is_some() {
            out.warn("--admin.config is deprecated: use --command-config");
        }
        let variable =
            |name| std::env::var_os(name).filter(|value| use_environment && !value.is_empty());
        let (config, origin) = match config_flag(args) {
            Some(path) => (Some(path.to_owned()), "--command-config"),
            None => (variable(CONFIG_VARIABLE).map(Into::into), CONFIG_VARIABLE),
        };
        let properties = match &config {
            Some(path) => properties::read_client(path, origin)?,
            None => Properties::empty(),
        };
        let default_servers = variable(BOOTSTRAP_VARIABLE).map(|list| list.display().to_string());
        let target = Self::merge(
            args,
            &properties,
            default_servers.as_deref(),
            use_environment,
        )?;
        for warning in &target.client.warnings {
            out.warn(&warning.to_string());
        }
        let servers = target.servers();
        if target.variable_overrides_file(args, &properties) {
            out.warn(&format!(
                "connecting to {servers}, because {BOOTSTRAP_VARIABLE} overrides the servers in \
                 the file that {CONFIG_VARIABLE} names; to use those, unset {BOOTSTRAP_VARIABLE}"
            ));
        }
        command::set_connection(command::Connection {
            servers,
            added_servers: Vec::new(),
            is_controllers: target.is_controllers(),
            config,
            is_librdkafka: target.uses_librdkafka_keys(&properties),
        });
        Ok(target)
    }

    fn uses_librdkafka_keys(&self, properties: &Properties) -> bool {
        properties.effective().any(|entry| {
            klamm_client::ClientSecurity::is_librdkafka_key(&entry.key)
                && !self.client.warnings.iter().any(|it| it.key == entry.key)
        })
    }

    /// Whether the properties file names other servers than those in use, and no flag is the reason.
    fn variable_overrides_file(&self, args: &ConnectionArgs, properties: &Properties) -> bool {
        let has_flag = args.bootstrap_server.is_some() || args.bootstrap_controller.is_some();
        let used = self.client.config.bootstrap.servers();
        let lists = ["bootstrap.servers", "bootstrap.controllers"].map(|key| properties.get(key));
        let mut lists = lists
            .into_iter()
            .flatten()
            .flat_map(|it| ServerAddress::parse_list(&it.value));
        !has_flag && lists.any(|list| !used.iter().all(|server| list.contains(server)))
    }

    /// The bootstrap addresses, separated by commas.
    pub(crate) fn servers(&self) -> String {
        let servers = self.client.config.bootstrap.servers().iter();
        Vec::from_iter(servers.map(ToString::to_string)).join(",")
    }

    /// Combines the connection flags with the client properties file. Flags take precedence.
    fn merge(
        args: &ConnectionArgs,
        properties: &Properties,
        default_servers: Option<&str>,
        use_environment: bool,
    ) -> Result<Self, Problem> {
        let bootstrap = bootstrap_override(args, properties, default_servers)?;
        let mut client =
            ClientBuilder::from_properties(properties, bootstrap).map_err(|error| match error {
                BuildError::NoBootstrap => no_bootstrap_problem(use_environment),
                BuildError::InvalidBootstrap(message) => Problem::misuse(message),
                error => Problem::misuse("invalid client configuration").because(error.to_string()),
            })?;
        let config = &mut client.config;
        if properties.get("request.timeout.ms").is_none() {
            config.request_timeout = DEFAULT_REQUEST_TIMEOUT;
        }
        if let Some(timeout) = args.timeout {
            config.default_api_timeout = timeout;
            config.reorder_timeout = timeout;
        } else if properties.get("default.api.timeout.ms").is_none() {
            config.default_api_timeout = DEFAULT_TIMEOUT.max(config.request_timeout);
        }
        let keys = ["retry.backoff.ms", "retry.backoff.max.ms"];
        Ok(Self {
            client,
            has_retry_backoff: keys.iter().any(|key| properties.get(key).is_some()),
        })
    }

    /// Whether the bootstrap servers are controllers, which do not serve topic metadata.
    pub(crate) fn is_controllers(&self) -> bool {
        matches!(self.client.config.bootstrap, Bootstrap::Controllers(_))
    }

    /// The timeout of one call, including its retries.
    pub(crate) fn timeout(&self) -> Duration {
        self.client.config.default_api_timeout
    }

    /// The builder for further clients with the same security settings.
    pub(crate) fn client(&self) -> &ClientBuilder {
        &self.client
    }

    /// Returns a client builder with the initial retry backoff `first` and the maximum backoff
    /// `max`. Both arguments are ignored if the client properties file sets a retry backoff.
    pub(crate) fn client_with_backoff(&self, first: Duration, max: Duration) -> ClientBuilder {
        let mut client = self.client.clone();
        if !self.has_retry_backoff {
            client.config.retry_backoff = first;
            client.config.retry_backoff_max = max;
        }
        client
    }

    /// Connects to the first server that responds.
    pub(crate) async fn connect(&self) -> Result<Admin, Problem> {
        let admin = self.client.admin().await;
        admin.map_err(|error| connect_problem(&error))
    }

    /// Like [`Self::connect`], for a server that may still be starting. Prints the first error that
    /// it retries, and then the `announcement`.
    pub(crate) async fn connect_with_retries(
        &self,
        retries: &mut Poller,
        announcement: &str,
        out: &Output,
    ) -> Result<Admin, Problem> {
        let mut is_announced = false;
        loop {
            match self.connect().await {
                Err(problem) if retries.tick().await => {
                    if !std::mem::replace(&mut is_announced, true) {
                        out.problem(&problem);
                        out.talk(announcement);
                    }
                }
                result => return result,
            }
        }
    }
}

fn no_bootstrap_problem(use_environment: bool) -> Problem {
    let export = if use_environment {
        format!("export {BOOTSTRAP_VARIABLE}, ")
    } else {
        String::new()
    };
    Problem::misuse("no bootstrap server specified").next(format!(
        "use --bootstrap-server host:port, {export}or set bootstrap.servers in --command-config"
    ))
}

pub(crate) fn connect_problem(error: &ClientError) -> Problem {
    client_problem("failed to connect to the cluster", error)
}

/// Converts a client error into a user-facing error with the headline `what`. Adds a next step for
/// secured listeners, timeouts and unsupported APIs.
pub(crate) fn client_problem(what: &str, error: &ClientError) -> Problem {
    let problem = Problem::failure(what).because(error.to_string());
    match error {
        _ if has_cause(error, is_security_mismatch) => problem.next(SECURITY_ADVICE),
        ClientError::GaveUp {
            api: ApiKey::DESCRIBE_CONFIGS,
            last: Some(last),
            ..
        } if matches!(**last, ClientError::Blocked { .. }) => problem.next(
            "the brokers serve this request from ZooKeeper, so check ZooKeeper, and run the \
             command again only once it works; give a scheduled check --strict only with \
             --no-topic-configs; if the cluster is only slow, raise --timeout",
        ),
        // Brokers forward this request, so they do not respond while no controller is active.
        ClientError::GaveUp {
            api: ApiKey::LIST_PARTITION_REASSIGNMENTS,
            ..
        } => problem.next(
            "run 'klamm check' to see whether a controller is active; if the cluster is only slow, \
             give it more time with --timeout",
        ),
        ClientError::GaveUp {
            out_of_retries: false,
            ..
        } => problem.next("if the cluster is only slow, give it more time with --timeout"),
        ClientError::Unsupported { .. } => {
            problem.next("connect to a Kafka broker, version 2.4 or later")
        }
        _ => problem,
    }
}

/// Whether a listener requires TLS, or other SASL settings than the client has.
pub(crate) fn is_security_mismatch(cause: &Cause) -> bool {
    match cause {
        Cause::Frame(FrameError::Length { looks_like, .. }) => {
            *looks_like == Some(OtherProtocol::Tls)
        }
        cause => matches!(cause, Cause::Security(SecurityError::Authentication(_))),
    }
}

fn has_cause(error: &ClientError, is_match: fn(&Cause) -> bool) -> bool {
    match error {
        ClientError::Net(error) => is_match(&error.cause),
        ClientError::NoServer { failures } => failures.iter().any(|it| has_cause(it, is_match)),
        ClientError::GaveUp {
            last: Some(last), ..
        } => has_cause(last, is_match),
        _ => false,
    }
}

/// Re-executes klamm with `KRB5_CONFIG` set, if `KAFKA_OPTS` names a different `krb5.conf`. Must be
/// called before any input is read.
pub(crate) fn apply_krb5_config() {
    use std::os::unix::process::CommandExt;

    if let Some(path) = klamm_security::required_krb5_config()
        && let Ok(program) = std::env::current_exe()
    {
        // If this fails, a Kerberos login reports that KRB5_CONFIG must be set.
        let _ = std::process::Command::new(program)
            .args(std::env::args_os().skip(1))
            .env("KRB5_CONFIG", path)
            .exec();
    }
}

fn trace_connections() {
    // Fails only if the command has set up its own logging.
    let _ = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_timer(tracing_subscriber::fmt::time::uptime())
        .with_target(false)
        .with_ansi(false)
        .log_internal_errors(false)
        .with_writer(std::io::stderr)
        .try_init();
}

fn config_flag(args: &ConnectionArgs) -> Option<&Path> {
    args.command_config
        .as_deref()
        .or(args.admin_config.as_deref())
}

/// Returns the bootstrap servers given by a flag or an environment variable. Returns `None` if the
/// bootstrap servers in the client properties file should be used instead.
fn bootstrap_override(
    args: &ConnectionArgs,
    properties: &Properties,
    default_servers: Option<&str>,
) -> Result<Option<Bootstrap>, Problem> {
    let parse = |origin: &str, list: &str| {
        ServerAddress::parse_list(list)
            .map_err(|error| Problem::misuse(format!("{origin}: {error}")))
    };
    // A leftover variable must not redirect a command whose file, given by flag, names its cluster.
    let file_names_cluster = config_flag(args).is_some()
        && properties
            .get("bootstrap.servers")
            .or(properties.get("bootstrap.controllers"))
            .is_some();
    Ok(Some(
        match (
            &args.bootstrap_server,
            &args.bootstrap_controller,
            default_servers,
        ) {
            (Some(list), ..) => Bootstrap::Brokers(parse("--bootstrap-server", list)?),
            (_, Some(list), _) => Bootstrap::Controllers(parse("--bootstrap-controller", list)?),
            (.., Some(list)) if !file_names_cluster => {
                Bootstrap::Brokers(parse(BOOTSTRAP_VARIABLE, list)?)
            }
            _ => return Ok(None),
        },
    ))
}

/// Resolves the connection arguments of a command that needs topic metadata.
pub(crate) fn broker_target(args: &ConnectionArgs, out: &Output) -> Result<Target, Problem> {
    let target = Target::new(args, out)?;
    if target.is_controllers() {
        return Err(
            Problem::misuse("this command does not work with --bootstrap-controller")
                .because("controllers do not serve topic metadata")
                .next("use --bootstrap-server with a broker"),
        );
    }
    Ok(target)
}

pub(crate) fn read_problem(error: LeadershipError) -> Problem {
    let what = "failed to read the cluster's state";
    match error {
        LeadershipError::Client(error) => client_problem(what, &error),
        LeadershipError::Platform(error) => platform_problem(&error),
        error => Problem::failure(what).because(error.to_string()),
    }
}

/// Explains the refusal of a platform, which precedes any verdict or change.
pub(crate) fn platform_problem(error: &PlatformError) -> Problem {
    let next = match error {
        PlatformError::Redpanda => "use Redpanda's own tool, rpk",
        PlatformError::Observers { .. } => {
            "use Confluent's tools for restarts and reassignments; to check the other topics, give \
             klamm check --exclude-topic for each topic with observers"
        }
        _ => "use Apache Kafka 2.4 or later; a managed service may not permit this change",
    };
    Problem::failure("this cluster is not supported, and nothing was changed")
        .because(error.to_string())
        .next(next)
}

/// Runs a client command on a single-threaded runtime, which starts fastest.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| {
        Problem::failure("failed to start the async runtime")
            .because(error.to_string())
            .next("check the open file limit (ulimit -n)")
    })?;
    let result = runtime.block_on(work);
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests;

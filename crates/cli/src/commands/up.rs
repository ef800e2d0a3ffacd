//! `klamm up`: runs an embedded cluster until a signal stops it.
//!
//! The brokers skip their controlled shutdown where it has no use or would only wait: after
//! `--stop-on-eof` without `--dir`, without a controller quorum, and while a killed broker is not
//! fenced yet.

mod control;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use klamm_client::BrokerId;
use klamm_server::{CreateTopicError, EmbeddedCluster, EmbeddedError, TopicDefinition};
use serde_json::json;

use crate::engines::node::{self, LogLevel};
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, WriteError};
use crate::ui::{number, patterns, properties};
use control::Control;

/// Run a Kafka cluster in one process, for development and tests.
///
/// Starts controllers and brokers, and prints the bootstrap servers once every broker is ready.
/// SIGINT, SIGTERM and SIGHUP start a controlled shutdown; a second SIGINT or SIGTERM exits
/// immediately. Without --dir, the data is deleted on exit.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm up
  klamm up --brokers 1 --port 0 --output json
  klamm up --topic orders:6 --bind 0.0.0.0 --advertised-host kafka
  klamm up --failover kafka --startup-errors --control 127.0.0.1:8080
  klamm up --dir ./cluster --property min.insync.replicas=2

Exit status: 0 stopped by a signal or --stop-on-eof, 1 fatal error, 2 invalid usage.")]
pub(crate) struct UpArgs {
    /// Number of brokers; 3 by default, or as many as the cluster in --dir has.
    #[arg(long, value_name = "N", value_parser = number::between::<u16>(1, 99))]
    brokers: Option<u16>,

    /// Number of controllers; 1 by default, or as many as the cluster in --dir has.
    #[arg(long, value_name = "N", value_parser = number::between::<u16>(1, 9))]
    controllers: Option<u16>,

    /// Create a topic unless it exists. May be repeated.
    ///
    /// It gets one replica per broker, up to 3, unless default.replication.factor is set.
    #[arg(long = "topic", value_name = "NAME:PARTITIONS", value_parser = parse_topic)]
    topics: Vec<(String, u16)>,

    /// Set a config of a --topic, such as orders:min.insync.replicas=2. May be repeated.
    #[arg(long = "topic-config", value_name = "NAME:KEY=VALUE", value_parser = parse_topic_config)]
    topic_configs: Vec<(String, (String, String))>,

    /// Rules and timing by which the controller replaces a failed leader.
    #[arg(long, value_name = "RULES", default_value = "klamm")]
    failover: Failover,

    /// Return Apache Kafka's first errors for an auto-created topic and a new coordinator.
    ///
    /// These are UNKNOWN_TOPIC_OR_PARTITION and COORDINATOR_NOT_AVAILABLE. By default the brokers
    /// wait instead, which hides a missing retry in the application.
    #[arg(long)]
    startup_errors: bool,

    /// Seed of replica placement. The same seed gives a topic the same replicas in every run.
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = number::between::<u64>(0, u64::MAX))]
    seed: u64,

    /// Rack of a broker. Repeat it once for each broker, in the order of their ids.
    #[arg(long = "rack", value_name = "NAME")]
    racks: Vec<String>,

    /// IP address that the brokers listen on.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    bind: IpAddr,

    /// Host name or IP address that clients connect to.
    ///
    /// The default is the --bind address, or the loopback address if that is a wildcard.
    #[arg(long, value_name = "HOST")]
    advertised_host: Option<String>,

    /// Port of the first broker; the others use consecutive ports.
    ///
    /// With 0, each broker uses any free port.
    #[arg(long, value_name = "PORT", default_value_t = 9092)]
    port: u16,

    /// Data directory; an existing cluster is reused.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    /// Enable TLS, SASL and ACLs, and write a client file with generated credentials.
    ///
    /// A cluster in --dir keeps its credentials and stays secured.
    #[arg(long)]
    secure: bool,

    /// Set a Kafka property on all nodes. May be repeated.
    #[arg(long = "property", value_name = "KEY=VALUE", value_parser = properties::parse_entry)]
    properties: Vec<(String, String)>,

    /// Serve a page and a JSON API for injecting faults, at an address such as 127.0.0.1:8080.
    ///
    /// Port 0 selects a free port. The ready line has the URL and the token that requests need.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    control: Option<SocketAddr>,

    /// Shut down when standard input is closed.
    ///
    /// A test that holds a pipe to standard input leaves no cluster behind, even if it is killed.
    #[arg(long)]
    stop_on_eof: bool,

    /// Format of the ready line.
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    output: Form,

    /// Minimum log level.
    #[arg(long, value_name = "LEVEL", default_value = "warn")]
    log_level: LogLevel,
}

/// The rules of failure detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Failover {
    /// Within milliseconds of a kill, and about 3 s of a pause. This timing is for tests: by
    /// default, `klamm controller` waits for the session of a paused broker to expire.
    Klamm,
    /// As Apache Kafka: when the broker's session expires, by default after 8 to 10 s.
    Kafka,
}

/// Format of the ready line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Form {
    /// A sentence.
    Text,
    /// One JSON object.
    Json,
}

pub(crate) fn run(args: &UpArgs, out: &Output) -> Result<Exit, Problem> {
    check_topic_configs(args)?;
    grow_descriptor_table();
    crate::ui::logging::init(args.log_level.into())?;
    node::run(serve(args, out))
}

fn check_topic_configs(args: &UpArgs) -> Result<(), Problem> {
    let mut names = args.topic_configs.iter().map(|(name, _)| name);
    match names.find(|&name| args.topics.iter().all(|(topic, _)| topic != name)) {
        None => Ok(()),
        Some(name) => Err(Problem::misuse(format!(
            "--topic-config names the unknown topic {name}"
        ))
        .next(format!("add --topic {name}:PARTITIONS"))),
    }
}

/// Linux blocks for about 10 ms each time that it doubles the file descriptor table of a process
/// with several threads. Growing the table before the first thread starts avoids those stalls.
fn grow_descriptor_table() {
    // More than 256 descriptors give a table of 512, which suffices for a small cluster.
    let duplicates = (0..256).map_while(|_| std::io::stderr().as_fd().try_clone_to_owned().ok());
    drop(duplicates.collect::<Vec<_>>());
}

async fn serve(args: &UpArgs, out: &Output) -> Result<Exit, Problem> {
    let mut interrupt = match args.stop_on_eof {
        true => Interrupt::new().or_end_of_input(),
        false => Interrupt::new(),
    };
    let control = match args.control {
        Some(address) => Some(Control::bind(address).await?),
        None => None,
    };
    let mut builder = EmbeddedCluster::builder()
        .seed(args.seed)
        .racks(&args.racks)
        .bind(args.bind)
        .first_port(args.port);
    if let Some(host) = &args.advertised_host {
        builder = builder.advertised_host(host);
    }
    for (key, value) in &args.properties {
        builder = builder.property(key, value);
    }
    if let Some(count) = args.brokers {
        builder = builder.brokers(count);
    }
    if let Some(count) = args.controllers {
        builder = builder.controllers(count);
    }
    builder = match &args.dir {
        Some(dir) => builder.dir(dir),
        // Temporary data is never read after a crash of the machine.
        None => builder.skip_fsync(),
    };
    if args.secure {
        builder = builder.secure();
    }
    if args.failover == Failover::Kafka {
        builder = builder.kafka_failover();
    }
    if args.startup_errors {
        builder = builder.startup_errors();
    }
    let began = Instant::now();
    let Ok(started) = interrupt.race(builder.start()).await else {
        return Ok(Exit::Done);
    };
    let mut cluster = started.map_err(|error| start_problem(&error, args))?;
    let created = interrupt.race(create_topics(&cluster, args)).await;
    if !matches!(created, Ok(Ok(()))) {
        let stopped = stop(cluster).await;
        return created.unwrap_or(Ok(())).and(stopped);
    }
    let ready = ready(&cluster, control.as_ref(), began.elapsed(), args.output);
    let bootstrap_servers = cluster.bootstrap_servers();
    tracing::info!(seed = args.seed, %bootstrap_servers, "cluster is ready");
    let hint = out
        .stderr_is_terminal
        .then(|| match cluster.is_temporary() {
            true => "Press Ctrl-C to stop. The data is then deleted (use --dir to keep it).",
            false => "Press Ctrl-C to stop. The same command restarts the cluster with its data.",
        });
    // Blocked or unwritable output must neither stop the cluster nor delay its shutdown.
    tokio::task::spawn_blocking(move || {
        let out = Output::detect();
        if let Err(WriteError::Problem(error)) = out.results(&ready) {
            tracing::warn!(%error, "failed to print the bootstrap servers");
        }
        if let Some(hint) = hint {
            out.talk(hint);
        }
    });
    if let Ok(error) = interrupt
        .race(run_until_failure(&mut cluster, control, args))
        .await
    {
        return Err(Problem::failure("the cluster has stopped").because(error.to_string()));
    }
    if args.stop_on_eof && cluster.is_temporary() {
        // A test is waiting, and the data is discarded, so skip the controlled shutdown.
        return Ok(Exit::Done);
    }
    stop(cluster).await
}

async fn run_until_failure(
    cluster: &mut EmbeddedCluster,
    control: Option<Control>,
    args: &UpArgs,
) -> EmbeddedError {
    let Some(control) = control else {
        return cluster.failed().await;
    };
    let options = control::Options {
        host: args.advertised_host.clone(),
        replication_factor: replication_factor(cluster, args),
    };
    control.serve(cluster, options).await
}

async fn stop(cluster: EmbeddedCluster) -> Result<Exit, Problem> {
    match Interrupt::new().race(cluster.stop()).await {
        Ok(stopped) => stopped.map_err(|error| {
            Problem::failure("the cluster failed to shut down cleanly").because(error.to_string())
        })?,
        Err(_) => tracing::warn!("forced shutdown: logs will be recovered at the next start"),
    }
    Ok(Exit::Done)
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let parsed = text.parse();
    parsed.map_err(|_| "expected an IP address and a port, such as 127.0.0.1:8080")
}

fn parse_topic(text: &str) -> Result<(String, u16), String> {
    let Some((name, partitions)) = text.split_once(':') else {
        return Err("expected NAME:PARTITIONS, such as orders:6".to_owned());
    };
    patterns::check_name(name).map_err(|error| error.to_string())?;
    match partitions.parse() {
        Ok(count @ 1..) => Ok((name.to_owned(), count)),
        _ => Err(format!("the partition count must be 1 to {}", u16::MAX)),
    }
}

fn parse_topic_config(text: &str) -> Result<(String, (String, String)), String> {
    let expected = || "expected NAME:KEY=VALUE, such as orders:min.insync.replicas=2".to_owned();
    let (name, entry) = text.split_once(':').ok_or_else(expected)?;
    patterns::check_name(name).map_err(|_| expected())?;
    let entry = properties::parse_entry(entry).map_err(|_| expected())?;
    Ok((name.to_owned(), entry))
}

/// The replication factor of new topics; `None` selects `default.replication.factor`.
fn replication_factor(cluster: &EmbeddedCluster, args: &UpArgs) -> Option<i16> {
    let mut properties = args.properties.iter();
    let has_default = properties.any(|(key, _)| key == "default.replication.factor");
    (!has_default).then(|| cluster.brokers().count().min(3) as i16)
}

async fn create_topics(cluster: &EmbeddedCluster, args: &UpArgs) -> Result<(), Problem> {
    let mut configs = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (topic, (key, value)) in &args.topic_configs {
        configs
            .entry(topic)
            .or_default()
            .insert(key.clone(), value.clone());
    }
    let replication_factor = replication_factor(cluster, args);
    let topics: Vec<_> = args
        .topics
        .iter()
        .map(|(name, partitions)| TopicDefinition {
            name: name.clone(),
            partitions: *partitions,
            replication_factor,
            configs: configs.get(name).cloned().unwrap_or_default(),
        })
        .collect();

    let before = cluster.metadata().latest();
    let results = cluster.create_topics(&topics).await;
    for (TopicDefinition { name, configs, .. }, result) in topics.iter().zip(results) {
        let Err(error) = result else {
            continue;
        };

        let has_existed = before.topics().by_name(name).is_some();
        let summary = format!("failed to create topic {name}");
        let problem = match error {
            // An application may have changed the topic since the same command created it.
            CreateTopicError::PartitionCount(_) | CreateTopicError::Config(_) if has_existed => {
                tracing::warn!("ignoring --topic {name} and any --topic-config for it: {error}");
                continue;
            }
            CreateTopicError::Unavailable(_) => Problem::failure(summary),
            _ if configs.is_empty() => {
                Problem::misuse(summary).next("correct --topic or --property")
            }
            _ => Problem::misuse(summary).next("correct --topic, --topic-config or --property"),
        };
        return Err(problem.because(error.to_string()));
    }
    Ok(())
}

/// Formats the line that announces that the cluster is ready and lists its bootstrap servers.
fn ready(
    cluster: &EmbeddedCluster,
    control: Option<&Control>,
    took: Duration,
    form: Form,
) -> String {
    let servers = cluster.bootstrap_servers();
    let count = cluster.brokers().count();
    let client_config = cluster
        .client_config()
        .map(|path| path.display().to_string());
    match form {
        Form::Text => {
            let brokers = match count {
                1 => "1 broker".to_owned(),
                count => format!("{count} brokers"),
            };
            let seconds = took.as_secs_f64();
            let file = client_config
                .map(|path| format!("client config: {path}\n"))
                .unwrap_or_default();
            // Browsers do not send a URL's fragment, so the token stays out of request lines.
            let page = control
                .map(|it| format!("control page: {}/#token={}\n", it.url(), it.token()))
                .unwrap_or_default();
            format!("ready: {brokers} in {seconds:.2} s, bootstrap servers {servers}\n{file}{page}")
        }
        Form::Json => {
            let node = |(id, address): (BrokerId, Option<SocketAddr>)| {
                let address = address.map(|address| address.to_string());
                json!({ "id": id.0, "address": address })
            };
            let controller = cluster.controller_address();
            let ignored = cluster.property_warnings().into_iter().map(|warning| {
                json!({ "key": warning.key, "message": format!("{} {}", warning.key, warning.what) })
            });
            let ready = json!({
                "bootstrap_servers": servers,
                "brokers": cluster.brokers().map(node).collect::<Vec<_>>(),
                "client_config": client_config,
                "control_token": control.map(Control::token),
                "control_url": control.map(Control::url),
                "controller": controller.map(|address| address.to_string()),
                "controllers": cluster.controllers().map(node).collect::<Vec<_>>(),
                "dir": cluster.dir().display().to_string(),
                "ignored_properties": ignored.collect::<Vec<_>>(),
                "is_temporary": cluster.is_temporary(),
                "ready_ms": took.as_millis() as u64,
            });
            json_line(&ready)
        }
    }
}

fn start_problem(error: &EmbeddedError, args: &UpArgs) -> Problem {
    let problem = match error {
        EmbeddedError::Count(_)
        | EmbeddedError::Ports { .. }
        | EmbeddedError::DirName(_)
        | EmbeddedError::OwnProperty(_)
        | EmbeddedError::Properties(_)
        | EmbeddedError::Config { .. } => Problem::misuse("invalid cluster configuration"),
        EmbeddedError::OtherCount { .. } => {
            Problem::misuse("--brokers does not match the existing cluster in --dir")
        }
        _ => Problem::failure("the cluster could not start"),
    };
    let problem = problem.because(error.to_string());
    match error {
        EmbeddedError::Listen { source, .. } if source.kind() == ErrorKind::AddrNotAvailable => {
            problem.next("choose an address of this machine with --bind")
        }
        EmbeddedError::Listen { id, .. } if *id < EmbeddedCluster::CONTROLLER && args.port != 0 => {
            let first = args.port;
            let ports = match args.brokers {
                Some(1) => format!("a port other than {first}"),
                _ => format!("a first port other than {first} (the brokers use consecutive ports)"),
            };
            problem.next(format!(
                "choose {ports} with --port, or use --port 0 for free ports"
            ))
        }
        EmbeddedError::Dir { .. } | EmbeddedError::Foreign { .. } if args.dir.is_some() => {
            problem.next("fix the directory, or choose another with --dir")
        }
        _ => problem,
    }
}

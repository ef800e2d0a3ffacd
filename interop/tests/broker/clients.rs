//! The tested clients and their capabilities.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use klamm_harness::prepared;

use crate::{Context, java};

/// An operation that a client may support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capability {
    /// Create and delete a topic.
    Topics,
    /// Read manually assigned partitions, without a group.
    Assign,
    /// List the start and end offsets of partitions.
    Offsets,
    /// Elect preferred leaders.
    Elect,
}

/// A client and its driver program in `interop/clients`. All drivers take the same arguments: an
/// operation, the bootstrap servers, a topic, and the operation's own arguments.
pub(crate) struct Client {
    pub(crate) name: &'static str,
    /// The version pinned in the file that the client is installed from.
    pub(crate) version: fn() -> String,
    run: Run,
    /// The codecs that it supports without additional packages.
    pub(crate) codecs: &'static [&'static str],
    pub(crate) supports: &'static [Capability],
}

/// How to launch its driver.
enum Run {
    Python(&'static str),
    Go(&'static str),
    Node(&'static str),
    Script(&'static str),
    Java,
}

const EVERY_CODEC: &[&str] = &["none", "gzip", "snappy", "lz4", "zstd"];
const EVERYTHING: &[Capability] = &[
    Capability::Topics,
    Capability::Assign,
    Capability::Offsets,
    Capability::Elect,
];

pub(crate) const CLIENTS: &[Client] = &[
    Client {
        name: "Apache Kafka's tools (Java)",
        version: || pinned(POM, "    <kafka.version>"),
        run: Run::Java,
        codecs: EVERY_CODEC,
        supports: EVERYTHING,
    },
    Client {
        name: "confluent-kafka (librdkafka)",
        version: || pinned(REQUIREMENTS, "confluent-kafka=="),
        run: Run::Python("librdkafka.py"),
        codecs: EVERY_CODEC,
        supports: EVERYTHING,
    },
    Client {
        name: "kafka-python",
        version: || pinned(REQUIREMENTS, "kafka-python=="),
        run: Run::Python("kafka_python.py"),
        codecs: EVERY_CODEC,
        supports: EVERYTHING,
    },
    Client {
        name: "aiokafka",
        version: || pinned(REQUIREMENTS, "aiokafka=="),
        run: Run::Python("asyncio_client.py"),
        codecs: EVERY_CODEC,
        supports: &[Capability::Topics, Capability::Assign, Capability::Offsets],
    },
    Client {
        name: "franz-go",
        version: || pinned(GO_MOD, "\tgithub.com/twmb/franz-go v"),
        run: Run::Go("franz"),
        codecs: EVERY_CODEC,
        supports: EVERYTHING,
    },
    Client {
        name: "sarama",
        version: || pinned(GO_MOD, "\tgithub.com/IBM/sarama v"),
        run: Run::Go("sarama"),
        codecs: EVERY_CODEC,
        supports: EVERYTHING,
    },
    Client {
        name: "kafkajs",
        version: || pinned(PACKAGE, "    \"kafkajs\": \""),
        run: Run::Node("kafkajs.js"),
        codecs: &["none", "gzip"],
        supports: &[Capability::Topics, Capability::Offsets],
    },
    Client {
        name: "kcat (librdkafka)",
        version: || "1.7.1 (Debian 12)".into(),
        run: Run::Script("kcat"),
        codecs: EVERY_CODEC,
        supports: &[Capability::Assign, Capability::Offsets],
    },
];

const POM: &str = include_str!("../../java/pom.xml");
const REQUIREMENTS: &str = include_str!("../../clients/python/requirements.txt");
const GO_MOD: &str = include_str!("../../clients/go/go.mod");
const PACKAGE: &str = include_str!("../../clients/node/package.json");

/// The version that follows `before` at the start of a line.
fn pinned(file: &str, before: &str) -> String {
    let mut lines = file.lines();
    let version = lines.find_map(|line| line.strip_prefix(before));
    let version = version.unwrap_or_else(|| panic!("no {before:?} in {file}"));
    let end = version.find(['"', '<']).unwrap_or(version.len());
    version[..end].to_owned()
}

impl Client {
    pub(crate) fn supports(&self, what: Capability) -> bool {
        self.supports.contains(&what)
    }

    /// Runs an operation that must succeed, and returns its output.
    pub(crate) fn run(&self, context: &mut Context, operation: &str, args: &[&str]) -> String {
        let bootstrap = &context.up.bootstrap;
        let Some(mut command) = self.command() else {
            return java::run(&mut context.peer, operation, bootstrap, args);
        };
        command.args([operation, bootstrap.as_str()]).args(args);
        let output = command.stdin(Stdio::null()).output();
        let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.success(),
            "{} {operation} {args:?}: {}\n{stdout}{}",
            self.name,
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        stdout
    }

    /// The command that consumes `topic` in `group` and prints the records until it is killed.
    pub(crate) fn subscriber(&self, bootstrap: &str, topic: &str, group: &str) -> Command {
        let Some(mut command) = self.command() else {
            return java::subscriber(bootstrap, topic, group);
        };
        command.args(["subscribe", bootstrap, topic, group]);
        command
    }

    /// The driver's command. Not used for Java, whose programs share a JVM.
    fn command(&self) -> Option<Command> {
        let own = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/clients"));
        Some(match self.run {
            Run::Java => return None,
            Run::Python(script) => {
                let mut command = Command::new(klamm_harness::python());
                command.arg(own.join("python").join(script));
                command
            }
            Run::Go(program) => Command::new(installed().join(program)),
            Run::Node(script) => {
                let mut command = Command::new("node");
                command.arg(own.join("node").join(script));
                command.env("NODE_PATH", installed().join("node/node_modules"));
                command
            }
            Run::Script(script) => Command::new(own.join(script)),
        })
    }
}

/// The location of the clients other than the Java and Python ones.
pub(crate) fn installed() -> &'static Path {
    static INSTALLED: OnceLock<PathBuf> = OnceLock::new();
    INSTALLED.get_or_init(|| prepared(concat!(env!("CARGO_MANIFEST_DIR"), "/clients/prepare")))
}

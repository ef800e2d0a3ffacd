//! The kinds of cluster, and their properties files. Every other setting keeps Kafka's default.

use std::path::{Path, PathBuf};
use std::{env, fs};

use klamm_harness::java::Java;
use klamm_harness::{KeyStores, Role};

use crate::sandbox::{self, host};

pub(crate) const CLIENT_PORT: u16 = 9092;
pub(crate) const CONTROLLER_PORT: u16 = 9093;
const INTERNAL_PORT: u16 = 9094;
pub(crate) const CONTROLLER: u32 = 101;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    /// One controller and three brokers of Apache Kafka 4.4.
    Default,
    Kafka39,
    /// A dynamic quorum with ACLs, and SASL over TLS between the nodes.
    Secured,
    Xfs,
    /// Three combined nodes on XFS.
    Combined,
    /// Combined nodes whose controllers keep working while the second directory hangs.
    CombinedTwoDirectories,
    /// Each broker is PID 1 of its own namespace, as in Apache's image.
    Container,
    /// The brokers run as root.
    Root,
    TwoDirectories,
    KlammController,
    OneBroker,
}

impl Variant {
    pub(crate) fn nodes(self) -> Vec<(u32, Role)> {
        let controller = (CONTROLLER, Role::Controller);
        match self {
            _ if self.is_combined() => [1, 2, 3].map(|id| (id, Role::Combined)).into(),
            Self::OneBroker => vec![(1, Role::Broker), controller],
            _ => [&[1, 2, 3].map(|id| (id, Role::Broker))[..], &[controller]].concat(),
        }
    }

    pub(crate) fn is_combined(self) -> bool {
        matches!(self, Self::Combined | Self::CombinedTwoDirectories)
    }

    pub(crate) fn file_system(self) -> &'static str {
        match self {
            Self::Xfs | Self::Combined => "xfs",
            _ => "ext4",
        }
    }

    pub(crate) fn log_dirs(self, role: Role, node_dir: &Path) -> Vec<PathBuf> {
        let has_two = role != Role::Controller
            && matches!(self, Self::TwoDirectories | Self::CombinedTwoDirectories);
        let names = std::iter::once("data").chain(has_two.then_some("data-2"));
        names.map(|name| node_dir.join(name)).collect()
    }

    /// A class path that the unprivileged user can read.
    pub(crate) fn classpath(self) -> String {
        let mut classpath = Java::prepared().classpath().to_owned();
        if self == Self::Kafka39 {
            let jars = fs::read_to_string(env::var(sandbox::KAFKA_3_9).unwrap()).unwrap();
            let (_, classes) = classpath.rsplit_once(':').unwrap();
            classpath = format!("{}:{classes}", jars.trim());
        }
        let entries = env::split_paths(&classpath).map(|entry| sandbox::share(&entry));
        env::join_paths(entries).unwrap().into_string().unwrap()
    }

    pub(crate) fn properties(
        self,
        (id, role): (u32, Role),
        node_dir: &Path,
        stores: Option<&KeyStores>,
    ) -> String {
        let listener = |name, port| format!("{name}://{}:{port}", host(id));
        let clients = listener("PLAINTEXT", CLIENT_PORT);
        let controller = listener("CONTROLLER", CONTROLLER_PORT);
        let (roles, listeners) = match role {
            Role::Broker if self == Self::Secured => {
                let internal = listener("INTERNAL", INTERNAL_PORT);
                ("broker", format!("{internal},{clients}"))
            }
            Role::Broker => ("broker", clients),
            Role::Controller => ("controller", controller),
            Role::Combined => ("broker,controller", format!("{clients},{controller}")),
        };
        let log_dirs = self.log_dirs(role, node_dir);
        let log_dirs = Vec::from_iter(log_dirs.iter().map(|dir| dir.to_str().unwrap()));
        let mut properties = vec![
            ("node.id", id.to_string()),
            ("process.roles", roles.to_owned()),
            ("listeners", listeners),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("log.dirs", log_dirs.join(",")),
            self.quorum(),
        ];
        if let Some(stores) = stores {
            properties.extend(stores.properties());
            properties.extend(SECURITY.map(|(key, value)| (key, value.to_owned())));
            if role == Role::Broker {
                properties.push(("inter.broker.listener.name", "INTERNAL".to_owned()));
            }
        }
        let lines = properties.iter().map(|(key, it)| format!("{key}={it}\n"));
        lines.collect()
    }

    fn quorum(self) -> (&'static str, String) {
        if self == Self::Secured {
            let server = format!("{}:{CONTROLLER_PORT}", host(CONTROLLER));
            return ("controller.quorum.bootstrap.servers", server);
        }
        let voters = self.nodes().into_iter().filter(|it| it.1 != Role::Broker);
        let voters = voters.map(|(id, _)| format!("{id}@{}:{CONTROLLER_PORT}", host(id)));
        ("controller.quorum.voters", Vec::from_iter(voters).join(","))
    }
}

const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                    username=\"broker\" password=\"secret\" user_broker=\"secret\";";
/// The applications are anonymous, and have a plaintext listener of their own.
const SECURITY: [(&str, &str); 8] = [
    (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL",
    ),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    ("sasl.mechanism.controller.protocol", "PLAIN"),
    ("listener.name.internal.plain.sasl.jaas.config", JAAS),
    ("listener.name.controller.plain.sasl.jaas.config", JAAS),
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:broker;User:ANONYMOUS"),
];

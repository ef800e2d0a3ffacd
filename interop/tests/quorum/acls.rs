//! Authorization of client requests that brokers forward to the controller.

use klamm_harness::Cluster;

use crate::Context;
use crate::tools::tool;

/// A client authenticates to a broker with a SCRAM credential set by Apache Kafka's tool. The
/// broker forwards its requests in an Envelope, and the controller authorizes them.
pub(crate) fn through_brokers(context: &mut Context) {
    let name = context.topic("acls");
    let cluster = context.healthy_cluster();
    let password = "SCRAM-SHA-256=[iterations=4096,password=secret]";
    let user = ["--entity-type", "users", "--entity-name", "alice"];
    let add = ["--alter", "--add-config", password];
    tool(cluster, "ConfigCommand", &[&add[..], &user[..]].concat());
    let create = ["--create", "--topic", &name, "--partitions", "1"];
    let alice = Alice::of(cluster);
    // Authentication fails until the credential reaches the broker.
    alice.wait_for("TopicCommand", &create, is_refused);
    cluster.wait("alice's credential to be described", || {
        let described = tool(
            cluster,
            "ConfigCommand",
            &[&["--describe"], &user[..]].concat(),
        );
        described.contains("SCRAM-SHA-256=iterations=4096")
    });

    let acls = |args: &[&str]| tool(cluster, "AclCommand", args);
    let of_topic = ["--topic", &name];
    let allow = ["--allow-principal", "User:alice"];
    let allow_all = ["--add", "--operation", "Create", "--operation", "Delete"];
    acls(&[&allow_all[..], &allow, &of_topic].concat());
    alice.wait_for("TopicCommand", &create, |status, _| status == 0);

    let deny = ["--deny-principal", "User:alice"];
    acls(&[&["--add", "--operation", "Delete"], &deny[..], &of_topic].concat());
    cluster.wait("the ACLs to be listed", || {
        let listed = acls(&[&["--list"], &of_topic[..]].concat());
        let mut parts = ["operation=CREATE", "permissionType=DENY"].iter();
        parts.all(|part| listed.contains(part))
    });
    let elect = ["--election-type", "preferred", "--all-topic-partitions"];
    alice.wait_for("LeaderElectionCommand", &elect, is_refused);
    // A deny ACL overrides an allow ACL. The broker shows alice the topic once it has applied the
    // ACL that lets her delete it.
    let delete = ["--delete", "--topic", &name];
    alice.wait_for("TopicCommand", &delete, is_refused);

    acls(
        &[
            &["--remove", "--force", "--operation", "Delete"],
            &deny[..],
            &of_topic,
        ]
        .concat(),
    );
    alice.wait_for("TopicCommand", &delete, |status, _| status == 0);
    acls(&[&["--remove", "--force"], &of_topic[..]].concat());
    cluster.wait("the ACLs to be deleted", || {
        let listed = acls(&[&["--list"], &of_topic[..]].concat());
        !listed.contains("alice")
    });
    let remove = ["--alter", "--delete-config", "SCRAM-SHA-256"];
    tool(cluster, "ConfigCommand", &[&remove[..], &user].concat());
}

/// An authorization failure, as worded by Apache Kafka's controller or by klamm's.
fn is_refused(status: i64, output: &str) -> bool {
    status == 1
        && ["uthoriz", "may not"]
            .iter()
            .any(|words| output.contains(words))
}

/// A client that authenticates.
struct Alice<'a> {
    cluster: &'a Cluster,
    config: String,
}

impl<'a> Alice<'a> {
    fn of(cluster: &'a Cluster) -> Self {
        let config = cluster.dir().join("alice.properties");
        let text = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
                    sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                    username=\"alice\" password=\"secret\";\n";
        std::fs::write(&config, text).unwrap();
        let config = config.display().to_string();
        Self { cluster, config }
    }

    /// Reruns a tool until it exits with the expected status and output.
    fn wait_for(&self, name: &str, args: &[&str], is_wanted: impl Fn(i64, &str) -> bool) {
        let mut last = (0, String::new());
        self.cluster.wait("the expected response to alice", || {
            let response = self.tool(name, args);
            if response != last {
                // Shows the cause if the wait times out.
                eprintln!("{name} {args:?}: {response:?}");
                last = response;
            }
            is_wanted(last.0, &last.1)
        });
    }

    fn tool(&self, name: &str, args: &[&str]) -> (i64, String) {
        let config = match name {
            "LeaderElectionCommand" => "--admin.config",
            _ => "--command-config",
        };
        let at = self.cluster.sasl(1);
        let server = ["--bootstrap-server", &at, config, &self.config];
        self.cluster
            .offline_tool(name, &[&server[..], args].concat())
    }
}

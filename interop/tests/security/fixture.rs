//! An Apache Kafka node and a klamm node, each with a listener per scenario, a KDC and a token
//! endpoint, all on loopback.

use std::ffi::OsString;
use std::fs;
use std::process::Command;
use std::time::Duration;

use klamm_harness::java::Peer;
use klamm_harness::{Launch, Node, Process, Program, Role, free_ports, poll};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const SUITE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/security");
pub(crate) const ELECTION: [&str; 6] = [
    "--election-type",
    "preferred",
    "--topic",
    "t",
    "--partition",
    "0",
];
pub(crate) const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The last line of a bad file that Apache's tool retries until its timeout. klamm does not get it.
pub(crate) const APACHE_TIMES_OUT: &str = "request.timeout.ms=1000\ndefault.api.timeout.ms=1000";

/// The only difference between the configurations of the two nodes.
const KLAMM_MECHANISMS: &str = "\
    listener.name.sasl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
    listener.name.sasltcp.sasl.enabled.mechanisms=SCRAM-SHA-256";

/// Name, protocol and certificate.
const LISTENERS: [(&str, &str, &str); 11] = [
    ("PLAINTEXT", "PLAINTEXT", ""),
    ("CONTROLLER", "SSL", "server"),
    ("CONTROLLERTCP", "SASL_PLAINTEXT", ""),
    ("TLS", "SSL", "server"),
    ("MTLS", "SSL", "server"),
    ("V1", "SSL", "v1"),
    ("SELFSIGNED", "SSL", "selfsigned"),
    ("EXPIRED", "SSL", "expired"),
    ("MISNAMED", "SSL", "misnamed"),
    ("SASL", "SASL_SSL", "server"),
    ("SASLTCP", "SASL_PLAINTEXT", ""),
];

const CLUSTER_ID: &str = "c2VjdXJpdHktc3VpdGUtMQ";
const USERS: [&str; 4] = [
    "--add-scram",
    "SCRAM-SHA-256=[name=alice,password=s3cret]",
    "--add-scram",
    "SCRAM-SHA-512=[name=alice,password=s3cret]",
];

/// The log lines of nodes that serve clients.
pub(crate) const APACHE_READY: &str = "Kafka Server started";
pub(crate) const KLAMM_READY: &str = " serving node=";

pub(crate) struct Fixture {
    pub(crate) token_url: String,
    /// The `KAFKA_OPTS` of klamm.
    kafka_opts: String,
    pub(crate) peer: Peer,
    kdc: Option<Process>,
    nodes: Vec<Node>,
    /// One per listener, then the KDC's.
    ports: Vec<u16>,
    klamm_ports: Vec<u16>,
    /// Whether listener names refer to the klamm node.
    targets_klamm: bool,
    dir: TempDir,
}

impl Fixture {
    pub(crate) fn start() -> Self {
        run(&mut Command::new(format!("{SUITE_DIR}/prepare")));
        let mut this = Self {
            token_url: String::new(),
            kafka_opts: String::new(),
            peer: Peer::start(),
            kdc: None,
            nodes: Vec::new(),
            ports: free_ports(LISTENERS.len() + 1),
            klamm_ports: Vec::new(),
            targets_klamm: false,
            dir: TempDir::with_prefix("klamm-security-")
                .expect("a temporary directory should be created"),
        };
        run(this
            .command(format!("{SUITE_DIR}/make-credentials"))
            .arg(this.ports[LISTENERS.len()].to_string()));
        this.start_kdc();
        let dir = json!({ "dir": this.dir.path() });
        this.java("write_java_stores", dir.clone());
        this.token_url = this.java("start_token_endpoint", dir);
        this.set_java_property("java.security.krb5.conf", "DIR/krb5.conf");
        this.set_java_property(
            ALLOWED_URLS,
            &format!("{},file:DIR/good.jwt,file:DIR/foreign.jwt", this.token_url),
        );
        let mut apache = this.start_node(1, Program::Apache, "apache", &this.node_config());
        apache.wait_for_log(APACHE_READY);
        this.nodes.push(apache);
        this.create_topic();
        this.klamm_ports = free_ports(LISTENERS.len());
        this.on_klamm(|this| {
            let config = this.node_config() + KLAMM_MECHANISMS;
            let mut klamm = this.start_node(1, klamm_program(), "klamm", &config);
            klamm.wait_for_log(KLAMM_READY);
            this.nodes.push(klamm);
            this.create_topic();
        });
        this
    }

    /// Runs `test` against the klamm node instead of Apache's.
    pub(crate) fn on_klamm<T>(&mut self, test: impl FnOnce(&mut Self) -> T) -> T {
        self.targets_klamm = true;
        let result = test(self);
        self.targets_klamm = false;
        result
    }

    /// Formats and starts a node in the directory `DIR/NAME`, without waiting until it is ready.
    pub(crate) fn start_node(&self, id: u32, program: Program, name: &str, config: &str) -> Node {
        let mut launch = Launch::default();
        if program.is_klamm() {
            launch.klamm_flags.push("--log-level=debug".to_owned());
            launch.clear_environment = true;
            launch.environment = self.environment().into();
        } else {
            launch.jvm_options = vec![
                "-Dklamm.log.level=INFO".to_owned(),
                self.expand("-Djava.security.krb5.conf=DIR/krb5.conf"),
                self.expand(&format!("-D{ALLOWED_URLS}=file:DIR/jwks.json")),
            ];
        }
        let dir = self.dir.path().join(name);
        let config = self.expand(&format!("{config}\nlog.dirs=DIR/{name}/data"));
        let role = Role::Combined;
        let mut node = Node::new(id, role, program, &dir, &config, launch);
        node.format_and_start(CLUSTER_ID, &USERS.map(str::to_owned));
        node
    }

    fn start_kdc(&mut self) {
        let kdc = self
            .command("setpriv")
            .args(["--pdeathsig", "KILL", "krb5kdc", "-n"])
            .spawn();
        self.kdc = Some(Process(kdc.expect("krb5kdc should start")));
        let mut kinit = self.command("kinit");
        kinit.args(["-k", "-t", "alice.keytab", "alice"]);
        let logged_in = poll(START_TIMEOUT).until_blocking("the KDC", || {
            kinit.output().expect("kinit should start").status.success()
        });
        assert!(logged_in.is_ok(), "{:?}", kinit.output());
    }

    fn node_config(&self) -> String {
        let mut config = fs::read_to_string(format!("{SUITE_DIR}/server.properties"))
            .expect("server.properties should be readable");
        for (name, _, certificate) in LISTENERS.iter().filter(|listener| !listener.2.is_empty()) {
            config += &format!(
                "listener.name.{}.ssl.keystore.location=DIR/{certificate}.pem\n",
                name.to_lowercase()
            );
        }
        config += &format!(
            "listeners={}\nlistener.security.protocol.map={}\ncontroller.quorum.voters=1@{}\n",
            LISTENERS
                .map(|(name, ..)| format!("{name}://{}", self.address(name)))
                .join(","),
            LISTENERS
                .map(|(name, protocol, _)| format!("{name}:{protocol}"))
                .join(","),
            self.address("CONTROLLER"),
        );
        config
    }

    fn create_topic(&mut self) {
        let server = ["--bootstrap-server", &self.address("PLAINTEXT")];
        let created = self.peer.tool(
            "TopicCommand",
            &[&server[..], &["--create", "--topic", "t"]].concat(),
        );
        assert!(matches!(created, Ok((0, _))), "{created:?}");
    }

    pub(crate) fn address(&self, listener: &str) -> String {
        let index = LISTENERS.iter().position(|(name, ..)| *name == listener);
        let ports = if self.targets_klamm {
            &self.klamm_ports
        } else {
            &self.ports
        };
        format!("localhost:{}", ports[index.expect(listener)])
    }

    /// Replaces `DIR` with the directory of the credentials.
    pub(crate) fn expand(&self, text: &str) -> String {
        text.replace("DIR/", &format!("{}/", self.dir.path().display()))
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).expect(name)
    }

    /// Writes the expanded text and returns the path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.expand(&format!("DIR/{name}"));
        fs::write(&path, self.expand(text)).expect(name);
        path
    }

    pub(crate) fn java(&mut self, operation: &str, arguments: Value) -> String {
        let result = self.peer.call(operation, arguments).expect(operation);
        result.as_str().unwrap_or_default().to_owned()
    }

    /// Sets a system property for Apache's tool, and in `KAFKA_OPTS` for klamm.
    pub(crate) fn set_java_property(&mut self, name: &str, value: &str) {
        let value = self.expand(value);
        self.kafka_opts += &format!(" -D{name}={value}");
        self.java(
            "set_system_property",
            json!({ "name": name, "value": value }),
        );
    }

    /// A command that sees none of the user's credentials and no instance metadata.
    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(&self.dir)
            .env_clear()
            .envs(self.environment());
        command
    }

    fn environment(&self) -> [(&'static str, OsString); 5] {
        [
            ("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("KRB5_CONFIG", "DIR/krb5.conf"),
            ("KRB5_KDC_PROFILE", "DIR/krb5.conf"),
            ("KRB5CCNAME", "DIR/tickets"),
        ]
        .map(|(name, value)| (name, self.expand(value).into()))
    }

    pub(crate) fn klamm(&self, subcommand: &str) -> Command {
        let mut command = self.command(
            fs::canonicalize(klamm_harness::binary()).expect("the klamm binary should exist"),
        );
        command
            .env("KAFKA_OPTS", &self.kafka_opts)
            .args([subcommand, "--timeout", "2m"]);
        command
    }

    /// The connection flags for a listener and a client file with `lines`.
    pub(crate) fn flags(&self, listener: &str, lines: &[&str]) -> [String; 4] {
        let file = self.write("client.properties", &lines.join("\n"));
        [
            "--bootstrap-server".into(),
            self.address(listener),
            "--command-config".into(),
            file,
        ]
    }

    /// Both tools complete an election with the file.
    #[track_caller]
    pub(crate) fn accepts(&mut self, listener: &str, lines: &[&str]) -> String {
        if let Err(output) = self.apache_elect(listener, lines) {
            panic!("Apache's tool rejects {lines:?}: {output}");
        }
        self.klamm_accepts(listener, lines)
    }

    /// Returns the `--verbose` trace.
    #[track_caller]
    pub(crate) fn klamm_accepts(&self, listener: &str, lines: &[&str]) -> String {
        let (succeeded, stderr) = self.klamm_elect(listener, lines);
        assert!(
            succeeded && !stderr.contains("warning:"),
            "{lines:?}: {stderr}"
        );
        stderr
    }

    /// Both tools fail. klamm does so before its timeout, with every fragment in its error.
    #[track_caller]
    pub(crate) fn rejects(&mut self, listener: &str, lines: &[&str], fragments: &[&str]) {
        let for_klamm = lines.strip_suffix(&[APACHE_TIMES_OUT]).unwrap_or(lines);
        let (succeeded, stderr) = self.klamm_elect(listener, for_klamm);
        let error = &stderr[stderr.rfind("error: ").unwrap_or(stderr.len())..];
        assert!(
            !succeeded
                && !error.contains("gave up")
                && fragments.iter().all(|fragment| error.contains(fragment)),
            "{lines:?}: {stderr}"
        );
        assert!(
            self.apache_elect(listener, lines).is_err(),
            "Apache Kafka's tool should also reject {lines:?}"
        );
    }

    #[track_caller]
    fn klamm_elect(&self, listener: &str, lines: &[&str]) -> (bool, String) {
        let output = self
            .klamm("elect")
            .args(self.flags(listener, lines))
            .args(ELECTION)
            .arg("--verbose")
            .output()
            .expect("klamm should start");
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        // Every JWT starts with "eyJ".
        assert!(
            !["s3cret", "eyJ", "-----BEGIN"]
                .iter()
                .any(|secret| printed.contains(secret)),
            "a secret leaked: {printed}"
        );
        (output.status.success(), printed)
    }

    fn apache_elect(&mut self, listener: &str, lines: &[&str]) -> Result<(), String> {
        let flags = self.flags(listener, lines);
        let arguments = Vec::from_iter(flags.iter().map(String::as_str).chain(ELECTION));
        let (_, output) = self
            .peer
            .tool("LeaderElectionCommand", &arguments)
            .expect("LeaderElectionCommand should run");
        output
            .contains("Valid replica already elected")
            .then_some(())
            .ok_or(output)
    }
}

pub(crate) fn klamm_program() -> Program {
    Program::Klamm(klamm_harness::binary().to_owned())
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().expect("the command should start");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

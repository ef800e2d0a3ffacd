use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use crate::java::{Java, Release};
use crate::kinds::{Program, Role};
use crate::nodes::DEADLINE;
use crate::{Process, poll};

const WRITABLE: &str = "the temporary directory is writable";

/// One node of klamm or Apache Kafka: its properties file, its log, and its process while it runs.
///
/// [`Spec`](crate::Spec) starts whole clusters. Use this type for a properties file of your own.
#[derive(Debug)]
pub struct Node {
    pub(crate) id: u32,
    pub(crate) program: Program,
    role: Role,
    pub(crate) launch: Launch,
    config: PathBuf,
    log: PathBuf,
    process: Option<Process>,
}

/// The options of a node's process.
#[derive(Debug)]
pub struct Launch {
    /// The release of Apache Kafka.
    pub release: Release,
    /// The JVM's heap size.
    pub heap_mib: u32,
    /// Whether the JVM has the options of Apache Kafka's start script.
    pub script_options: bool,
    /// Additional options of the JVM.
    pub jvm_options: Vec<String>,
    /// Additional flags of klamm.
    pub klamm_flags: Vec<String>,
    /// Whether this process's environment variables are withheld from the node.
    pub clear_environment: bool,
    /// Additional environment variables.
    pub environment: Vec<(&'static str, OsString)>,
    /// The name of the network namespace to run in.
    pub namespace: Option<String>,
    /// A command line, such as that of `unshare`, to which the node's is appended.
    pub wrapper: Vec<String>,
    /// The user and group id of the process, which cannot enter a `namespace`.
    pub user: Option<u32>,
    /// The JVM's class path, in place of that of `release`.
    pub classpath: Option<String>,
}

impl Default for Launch {
    fn default() -> Self {
        Self {
            release: Release::Latest,
            heap_mib: 256,
            script_options: false,
            jvm_options: Vec::new(),
            klamm_flags: Vec::new(),
            clear_environment: false,
            environment: Vec::new(),
            namespace: None,
            wrapper: Vec::new(),
            user: None,
            classpath: None,
        }
    }
}

impl Node {
    /// Writes `server.properties` to `dir`. The node owns that directory, and logs to `server.log`
    /// in it.
    ///
    /// # Panics
    /// If the directory is not writable.
    pub fn new(
        id: u32,
        role: Role,
        program: Program,
        dir: &Path,
        properties: &str,
        launch: Launch,
    ) -> Self {
        fs::create_dir_all(dir).expect(WRITABLE);
        let config = dir.join("server.properties");
        fs::write(&config, properties).expect(WRITABLE);
        Self {
            id,
            program,
            role,
            launch,
            config,
            log: dir.join("server.log"),
            process: None,
        }
    }

    /// Formats the log directories, with additional arguments such as `--standalone`.
    ///
    /// # Panics
    /// If formatting fails.
    pub fn format(&self, cluster_id: &str, args: &[String]) {
        let mut command = match &self.program {
            Program::Apache => {
                let (release, class) = (self.launch.release, "kafka.tools.StorageTool");
                Java::prepared().command_of(release, class, 256, &[])
            }
            Program::Klamm(binary) => Command::new(binary),
        };
        if self.launch.clear_environment {
            command.env_clear();
        }
        command.args(["format", "--cluster-id", cluster_id, "--config"]);
        let output = command.arg(&self.config).args(args).output();
        let succeeded = output.as_ref().is_ok_and(|output| output.status.success());
        assert!(succeeded, "{command:?}: {output:?}");
    }

    /// Formats the log directories and starts the process. Apache Kafka does both in one JVM.
    pub fn format_and_start(&mut self, cluster_id: &str, args: &[String]) {
        if self.program.is_klamm() {
            self.format(cluster_id, args);
            return self.start();
        }
        let mut command = self.command();
        if self.launch.release != Release::ZooKeeper {
            command.args(["--format", cluster_id]).args(args);
        }
        self.spawn(command);
    }

    /// Starts the process on formatted log directories.
    pub fn start(&mut self) {
        self.spawn(self.command());
    }

    /// Waits until the log contains `text`.
    ///
    /// # Panics
    /// If the process exits first, or on a timeout.
    pub fn wait_for_log(&mut self, text: &str) {
        let _ = poll(DEADLINE).until_blocking(text, || {
            self.log_contains(text) || self.exit_status().is_some()
        });
        assert!(self.log_contains(text), "no {text:?}\n{}", self.tail());
    }

    /// Kills the process with SIGKILL, if it is running.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Returns the process id, unless the node was killed or stopped.
    pub fn process_id(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.0.id())
    }

    /// Returns the status of a process that has exited without being killed or stopped.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.exit_status()
    }

    /// Returns the last lines of the log, for an error message.
    pub fn tail(&self) -> String {
        const LINES: usize = 25;
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LINES)..];
        let tail: String = tail.iter().map(|line| format!("    {line}\n")).collect();
        let state = self.process.as_ref().map_or("stopped", |_| "started");
        format!("  log of node {} ({state}) ends with:\n{tail}", self.id)
    }

    /// Sets a property for the next start.
    ///
    /// # Panics
    /// If the properties file is not writable.
    pub fn set_property(&self, key: &str, value: &str) {
        let text = fs::read_to_string(&self.config).expect("the properties file exists");
        let lines = text
            .lines()
            .filter(|line| line.split_once('=').map(|(key, _)| key) != Some(key));
        let mut text: String = lines.map(|line| format!("{line}\n")).collect();
        text.push_str(&format!("{key}={value}\n"));
        fs::write(&self.config, text).expect(WRITABLE);
    }

    /// Performs a controlled shutdown, if the process is running.
    pub(crate) fn stop(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        match self.program {
            Program::Apache => {
                let stdin = process.0.stdin.as_mut().expect("stdin is piped");
                stdin.write_all(b"stop\n").expect("the node reads stdin");
            }
            Program::Klamm(_) => process.signal("TERM"),
        }
        let has_exited = process.wait_for_exit();
        assert!(has_exited, "the shutdown timed out\n{}", self.tail());
    }

    /// Sends a signal, if the process is running.
    pub fn signal(&self, signal: &str) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    pub(crate) fn log_contains(&self, text: &str) -> bool {
        fs::read_to_string(&self.log).is_ok_and(|log| log.contains(text))
    }

    /// Returns the command line without its last argument, the properties file.
    fn command(&self) -> Command {
        let Program::Klamm(binary) = &self.program else {
            let mut command = self.jvm();
            if (self.launch.release, self.role) == (Release::ZooKeeper, Role::Controller) {
                command.arg("--zookeeper");
            }
            return command;
        };
        let mut command = Process::command(binary);
        command.arg(match self.role {
            Role::Controller => "controller",
            Role::Broker => "broker",
            Role::Combined => "server",
        });
        command.args(&self.launch.klamm_flags).arg("--config");
        command
    }

    fn jvm(&self) -> Command {
        const CLASS: &str = "klamm.interop.Node";
        let (java, launch) = (Java::prepared(), &self.launch);
        let options: Vec<&str> = launch.jvm_options.iter().map(String::as_str).collect();
        if launch.script_options {
            let [max, initial] = ["-Xmx", "-Xms"].map(|it| format!("{it}{}m", launch.heap_mib));
            java.command_with_script_options(CLASS, &[&[&*max, &*initial], &options[..]].concat())
        } else if let Some(classpath) = &launch.classpath {
            Java::command_on(classpath, CLASS, launch.heap_mib, &options)
        } else {
            java.command_of(launch.release, CLASS, launch.heap_mib, &options)
        }
    }

    fn spawn(&mut self, mut command: Command) {
        assert!(self.process.is_none(), "node {} is running", self.id);
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let log = log.expect(WRITABLE);
        if let [program, args @ ..] = &self.launch.wrapper[..] {
            let inner = std::mem::replace(&mut command, Command::new(program));
            command.args(args);
            command.arg(inner.get_program()).args(inner.get_args());
        }
        if let Some(namespace) = &self.launch.namespace {
            let inner = std::mem::replace(&mut command, Command::new("ip"));
            command.args(["netns", "exec", namespace]);
            command.arg(inner.get_program()).args(inner.get_args());
        }
        if let Some(user) = self.launch.user {
            command.uid(user).gid(user);
        }
        if self.launch.clear_environment {
            command.env_clear();
        }
        command
            .arg(&self.config)
            .envs(self.launch.environment.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(log.try_clone().expect("a file descriptor is available"))
            .stderr(log);
        self.process = Some(Process::spawn(&mut command));
    }
}

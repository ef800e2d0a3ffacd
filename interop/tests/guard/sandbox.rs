//! The suite's own network, mounts and process ids, and the files of its unprivileged user.
//!
//! ```text
//! the suite's namespace: node N at 192.0.2.N - veth - the clients' namespace
//! ```

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use klamm_harness::java::Java;
use klamm_harness::{Process, is_full, prepared};

/// The user and group id of the brokers and the guards.
pub(crate) const USER: u32 = 65_534;
pub(crate) const SUITE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/guard");
/// The directory of the Go clients. It is set only inside the namespaces.
pub(crate) const GO_CLIENTS: &str = "KLAMM_GUARD_GO_CLIENTS";
/// The file with the class path of Apache Kafka 3.9.
pub(crate) const KAFKA_3_9: &str = "KLAMM_GUARD_KAFKA_3_9";

/// Runs `suite` in a copy of this process, in new namespaces that `init` cleans up.
pub(crate) fn isolated(suite: impl FnOnce() -> ExitCode) -> ExitCode {
    if env::var_os(GO_CLIENTS).is_some() && std::os::unix::process::parent_id() == 1 {
        env::set_current_dir(env::temp_dir()).unwrap();
        create_network();
        return suite();
    }
    if !fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
        println!("the guard suite creates namespaces and loop devices: run it on Linux, as root");
        return ExitCode::FAILURE;
    }
    // These may download dependencies, which the copy cannot do.
    Java::prepared();
    klamm_harness::python();
    let go_clients = prepared(&format!("{SUITE_DIR}/../../clients/prepare"));
    let kafka_3_9 = is_full().then(|| prepared(&format!("{SUITE_DIR}/prepare")));
    let status = Process::command("unshare")
        .args(["--net", "--pid", "--mount-proc", "--kill-child=TERM"])
        // A signal to this process group must not kill `init`.
        .args(["setsid", &format!("{SUITE_DIR}/init")])
        .arg(env::current_exe().unwrap())
        .args(env::args_os().skip(1))
        .env("KLAMM", klamm_harness::binary().canonicalize().unwrap())
        .env(GO_CLIENTS, go_clients)
        .envs(kafka_3_9.map(|file| (KAFKA_3_9, file)))
        .status()
        .unwrap();
    ExitCode::from(u8::from(!status.success()))
}

pub(crate) fn host(node: u32) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, node.try_into().unwrap())
}

/// Adds or removes a node's address. Without it, the clients' packets are dropped silently.
pub(crate) fn set_reachable(node: u32, is_reachable: bool) {
    let verb = if is_reachable { "replace" } else { "delete" };
    run(&format!("ip address {verb} {}/32 dev lo", host(node)));
}

/// Returns a command that runs in the clients' network namespace.
pub(crate) fn as_client(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg("--net=/run/netns/clients").arg(program);
    command
}

/// Copies a file or a directory to where [`USER`] can read it, unless it is already there.
pub(crate) fn share(source: &Path) -> PathBuf {
    let copy = env::temp_dir().join(source.file_name().unwrap());
    if !copy.exists() {
        output(Command::new("cp").arg("-r").args([source, &copy]));
        output(Command::new("chmod").args(["-R", "a+rX"]).arg(&copy));
    }
    copy
}

/// The process that `unshare` or `nsenter` has started in another PID namespace.
pub(crate) fn only_child(pid: u32) -> u32 {
    run(&format!("pgrep --parent {pid}"))
        .trim()
        .parse()
        .unwrap()
}

pub(crate) fn signal(pid: u32, name: &str) {
    run(&format!("kill -s {name} {pid}"));
}

pub(crate) fn give_to_user(path: &Path) {
    let owner = format!("{USER}:{USER}");
    output(Command::new("chown").args(["-R", &owner]).arg(path));
}

/// Runs a command line whose words contain no spaces.
pub(crate) fn run(line: &str) -> String {
    let mut words = line.split(' ');
    output(Command::new(words.next().unwrap()).args(words))
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn output(command: &mut Command) -> String {
    match command.output() {
        Ok(output) if output.status.success() => String::from_utf8(output.stdout).unwrap(),
        failure => panic!("{command:?}: {failure:?}"),
    }
}

fn create_network() {
    for line in [
        // Keeps the name of the clients' namespace private.
        "mount -t tmpfs tmpfs /run",
        "ip link set lo up",
        "sysctl net.ipv4.ip_forward=0",
        "ip netns add clients",
        "ip link add eth0 up type veth peer eth0 netns clients",
        "ip address add 198.51.100.1/24 dev eth0",
        "ip -netns clients address add 198.51.100.2/24 dev eth0",
        "ip -netns clients link set eth0 up",
        "ip -netns clients route add default via 198.51.100.1",
    ] {
        run(line);
    }
}

//! One network namespace per node, joined by a bridge over links with delay and loss.
//!
//! ```text
//! node's namespace                  | the test's namespace
//! node - nftables - tap - vde_switch - wirefilter - tap - bridge - nftables - clients
//! ```
//!
//! wirefilter adds the delay, because not every kernel has netem. nftables drops incoming packets.

use std::env;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use klamm_harness::Process;
use klamm_harness::java::Java;
use klamm_testkit::eventually_blocking;

/// The host of the bridge, this process and its clients. The other hosts are node ids.
pub(crate) const CLIENTS: u32 = 254;
/// The delay of a node's link in each direction.
const DELAY_MS: u32 = 5;
const JITTER_MS: u32 = 2;
const LOSS_PER_MILLE: u32 = 5;
/// About 20 of them are lost.
const PINGS: u32 = 2_000;
const ISOLATED: &str = "KLAMM_SOAK_ISOLATED";

/// Runs `test` in a copy of this process that has its own network, mounts and process ids. However
/// either process exits, the kernel then removes all nodes, devices and namespaces.
pub(crate) fn isolated(test: impl FnOnce() -> ExitCode) -> ExitCode {
    if std::process::id() == 1 && env::var_os(ISOLATED).is_some() {
        return test();
    }
    // These may download dependencies, which the copy cannot do.
    Java::prepared();
    let klamm = klamm_harness::binary();
    let status = Process::command("unshare")
        .args(["--net", "--pid", "--mount-proc", "--kill-child"])
        .arg(env::current_exe().unwrap())
        .args(env::args_os().skip(1))
        .env(ISOLATED, "1")
        .env("KLAMM", klamm)
        .status()
        .unwrap();
    ExitCode::from(u8::from(!status.success()))
}

pub(crate) fn namespace(host: u32) -> String {
    format!("host-{host}")
}

pub(crate) fn address(host: u32) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, host.try_into().unwrap())
}

pub(crate) struct Network {
    nodes: Vec<u32>,
    _wirefilters: Vec<Process>,
}

impl Network {
    /// Must be called within [`isolated`].
    pub(crate) fn create(nodes: &[u32]) -> Self {
        // Keeps the names of the namespaces and the sockets private.
        run("mount -t tmpfs tmpfs /run");
        run(&format!("ip netns attach {} 1", namespace(CLIENTS)));
        run("ip link add eth0 type bridge");
        configure(CLIENTS);
        let network = Self {
            nodes: nodes.to_vec(),
            _wirefilters: nodes.iter().map(|&node| connect(node)).collect(),
        };
        for &node in nodes {
            let ping = format!("ping -c 1 -W 1 {}", address(node));
            eventually_blocking(&ping, || command(&ping).output().unwrap().status.success());
        }
        network
    }

    /// Drops all packets in one direction, until [`Self::heal`].
    pub(crate) fn block(&self, from: u32, to: u32) {
        let rule = format!("ip saddr {} drop", address(from));
        run_on(to, &format!("nft add rule faults partition {rule}"));
    }

    pub(crate) fn heal(&self) {
        for &host in self.nodes.iter().chain(&[CLIENTS]) {
            run_on(host, "nft flush chain faults partition");
        }
    }

    /// Checks that delay and loss are in effect between two nodes, and describes them.
    pub(crate) fn measure(&self) -> String {
        let (from, to) = (self.nodes[0], address(*self.nodes.last().unwrap()));
        let output = run_on(from, &format!("ping -q -c {PINGS} -i 0.005 {to}"));
        let number_after = |text: &str| -> f64 {
            let (_, rest) = output.split_once(text).unwrap();
            rest.split([' ', '/']).next().unwrap().parse().unwrap()
        };
        // A round trip crosses two links twice. Each can round its delay down to a millisecond.
        let min_ms = f64::from(4 * (DELAY_MS - JITTER_MS - 1));
        assert!(
            number_after("mdev = ") >= min_ms,
            "the ping round trip is shorter than the injected delay: {output}"
        );
        let received = number_after("transmitted, ");
        assert!(
            received < f64::from(PINGS),
            "ping should show the injected packet loss: {output}"
        );
        let summary = output.lines().skip_while(|line| !line.starts_with("---"));
        Vec::from_iter(summary.skip(1)).join("; ")
    }
}

/// Creates a node's namespace and link. Returns its wirefilter.
fn connect(node: u32) -> Process {
    let (tap, socket) = (format!("tap{node}"), format!("/run/switch-{node}"));
    run(&format!("ip netns add {}", namespace(node)));
    run_on(node, "ip tuntap add eth0 mode tap");
    configure(node);
    let switch = format!("vde_switch --daemon --hub --tap eth0 --sock {socket}");
    run_on(node, &switch);
    eventually_blocking("vde_switch", || Path::new(&socket).join("ctl").exists());
    run(&format!("ip tuntap add {tap} mode tap"));
    run(&format!("ip link set {tap} master eth0 up"));
    let filter = format!("wirefilter -v {socket}:tap://{tap} -d {DELAY_MS}+{JITTER_MS}");
    // It exits at the end of its input.
    Process::spawn(command(&filter).stdin(Stdio::piped()).stdout(Stdio::null()))
}

fn configure(host: u32) {
    for line in [
        "ip link set lo up",
        &format!("ip address add {}/24 dev eth0", address(host)),
        "ip link set eth0 up",
        "nft add table faults",
        "nft add chain faults partition { type filter hook input priority 0 ; }",
        "nft add chain faults loss { type filter hook input priority 1 ; }",
        &format!("nft add rule faults loss numgen random mod 1000 < {LOSS_PER_MILLE} drop"),
    ] {
        run_on(host, line);
    }
}

fn run_on(host: u32, line: &str) -> String {
    run(&format!("ip netns exec {} {line}", namespace(host)))
}

/// Runs a command that must succeed, and returns its output.
fn run(line: &str) -> String {
    match command(line).output() {
        Ok(output) if output.status.success() => String::from_utf8(output.stdout).unwrap(),
        failure => panic!("{line}: {failure:?}"),
    }
}

fn command(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.args(words).env("LC_ALL", "C");
    command
}

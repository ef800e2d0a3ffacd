//! Repairs leadership on an Apache Kafka cluster after a broker crash. `interop/demo` runs it.

#![allow(clippy::print_stdout, reason = "an example program")]

use std::env;
use std::ffi::OsStr;
use std::process::{Command, ExitCode};
use std::time::Instant;

use klamm_harness::Spec;

const TOPIC: &str = "orders";
/// The broker that fails.
const VICTIM: u32 = 1;

fn main() -> ExitCode {
    let Some(binary) = env::var_os("KLAMM") else {
        println!("KLAMM is not set; run interop/demo, which builds klamm");
        return ExitCode::from(2);
    };
    let start = Instant::now();
    announce("Starting three Apache Kafka brokers (about 15 seconds) …");
    let cluster = Spec::combined(3)
        .property("broker.session.timeout.ms", "6000")
        .start();
    let bootstrap = cluster.bootstrap();
    let klamm = |args: &str| run(&binary, &format!("{args} --bootstrap-server {bootstrap}"));
    let replicas: Vec<[i32; 3]> = (0..12)
        .map(|p| [0, 1, 2].map(|r| (p + r) % 3 + 1))
        .collect();
    let replicas: Vec<&[i32]> = replicas.iter().map(|replicas| &replicas[..]).collect();
    cluster.create_topic(TOPIC, &replicas, &[]);
    announce("A topic of 12 partitions, three replicas each. Leadership is spread evenly:");
    let mut passed = klamm("leaders");

    announce(&format!(
        "Broker {VICTIM} crashes (kill -9). Kafka notices when its session times out …"
    ));
    cluster.kill(VICTIM);
    cluster.wait_for_brokers(&[2, 3]);
    cluster.wait_for_topic(TOPIC, "led by the other brokers", |partitions| {
        partitions
            .iter()
            .all(|p| p.leader > 0 && p.leader != VICTIM as i32)
    });
    announce("The other brokers lead its partitions:");
    passed &= klamm("leaders");

    announce(&format!("Broker {VICTIM} comes back and catches up …"));
    cluster.restart(VICTIM);
    cluster.wait_for_brokers(&[1, 2, 3]);
    cluster.wait_for_topic(TOPIC, "in sync", |partitions| {
        partitions.iter().all(|p| p.isr.len() == p.replicas.len())
    });
    announce("It is in sync, and leads nothing: leadership does not come back by itself.");
    passed &= klamm("leaders");

    announce("What would an election change?");
    let elect = "elect --election-type preferred --all-topic-partitions";
    passed &= klamm(&format!("{elect} --dry-run"));
    announce("Run the election. The short forms that Apache Kafka's tool accepts work too:");
    let (_, port) = bootstrap.rsplit_once(':').expect("HOST:PORT");
    passed &= run(&binary, &format!("{elect} -bootstrap-server :{port}"));

    announce("Apache Kafka's own tool finds nothing left to elect:");
    let args = ["--election-type", "preferred", "--all-topic-partitions"];
    println!(
        "\n$ kafka-leader-election.sh {} --bootstrap-server …",
        args.join(" ")
    );
    let (status, output) = cluster.tool("LeaderElectionCommand", &args);
    match output.trim() {
        "" => {
            println!("(no output, exit status {status}: every partition has its preferred leader)")
        }
        output => println!("{output}"),
    }
    let preferred = cluster.partitions(TOPIC).iter().all(|p| p.is_preferred());
    passed &= status == 0 && preferred;
    announce("Stopping the brokers …");
    drop(cluster);
    println!("\nDone in {} seconds.", start.elapsed().as_secs());
    if passed {
        ExitCode::SUCCESS
    } else {
        println!("A step above failed; please report it.");
        ExitCode::FAILURE
    }
}

fn announce(text: &str) {
    println!("\n# {text}");
}

/// Prints a klamm command line and runs it. Returns whether it succeeded.
fn run(binary: &OsStr, args: &str) -> bool {
    println!("\n$ klamm {args}");
    match Command::new(binary).args(args.split(' ')).status() {
        Ok(status) => status.success(),
        Err(error) => {
            println!("failed to run klamm: {error}");
            false
        }
    }
}

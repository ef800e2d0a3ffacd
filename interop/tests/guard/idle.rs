//! The cost of an idle guard on a large cluster, most of whose brokers are scripted.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::Duration;

use klamm_harness::{Phantom, Wire};

use crate::cluster::{CLUSTER_ID, Cluster};
use crate::guards::Guards;
use crate::sandbox::{host, run};
use crate::variant::{CONTROLLER, CONTROLLER_PORT, Variant};

const SCRIPTED: [i32; 3] = [11, 12, 13];
const TOPIC_PARTITIONS: usize = 1_000;
const MEASUREMENT: Duration = Duration::from_secs(30);

pub(crate) fn cost() {
    let mut cluster = Cluster::start(Variant::OneBroker);
    let mut wire = Wire::connect(&format!("{}:{CONTROLLER_PORT}", host(CONTROLLER)));
    let brokers = SCRIPTED.map(|id| Phantom::start(&mut wire, CLUSTER_ID, id));
    thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                brokers
                    .iter()
                    .for_each(|it| it.set_fenced(&mut wire, false));
            }
        });
        let mut admin = cluster.admin();
        admin.create_topic("hosted", &[[1]; TOPIC_PARTITIONS]);
        let mut created = TOPIC_PARTITIONS;
        let [(cpu, megabytes), _] = [10_000, 100_000].map(|partitions| {
            while created < partitions {
                admin.create_topic(&format!("t{created}"), &[SCRIPTED; TOPIC_PARTITIONS]);
                created += TOPIC_PARTITIONS;
            }
            println!("  {partitions} partitions");
            measure(&mut cluster)
        });
        assert!(cpu < 1.0 && megabytes < 50.0);
    });
}

/// Returns the percentage of a core and the memory of a new guard, with its child processes.
fn measure(cluster: &mut Cluster) -> (f64, f64) {
    let mut guards = Guards::default();
    guards.arm(cluster);
    sleep(MEASUREMENT / 6);
    let guard = guards.process(1).0.id();
    let pids = run(&format!("ps -o pid= --pid {guard} --ppid {guard}"));
    let pids = Vec::from_iter(pids.split_whitespace());
    let before = cpu_time(&pids);
    sleep(MEASUREMENT);
    let cpu = 100.0 * (cpu_time(&pids) - before).div_duration_f64(MEASUREMENT);
    // The processes share their code, which the proportional set size counts once.
    let megabytes = |field: &str| -> f64 {
        let kib = pids.iter().map(|pid| {
            let memory = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
            let (_, rest) = memory.split_once(field).unwrap();
            rest.split_whitespace()
                .next()
                .unwrap()
                .parse::<f64>()
                .unwrap()
        });
        kib.sum::<f64>() * 1024.0 / 1e6
    };
    let code = megabytes("Pss_File:");
    let data = megabytes("Pss:") - code;
    let count = pids.len();
    println!(
        "    {count} processes: {cpu:.2} % of a core, {data:.1} MB, {code:.1} MB of locked code"
    );
    guards.stop(cluster, 1);
    (cpu, data)
}

fn cpu_time(pids: &[&str]) -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let ticks = pids.iter().map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        // The user and system time of the process and of its children that have exited.
        let times = stat
            .rsplit_once(") ")
            .unwrap()
            .1
            .split(' ')
            .skip(11)
            .take(4);
        times.map(|it| it.parse::<u32>().unwrap()).sum::<u32>()
    });
    TICK * ticks.sum::<u32>()
}

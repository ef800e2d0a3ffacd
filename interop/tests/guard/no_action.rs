//! Disturbances in which the guards must not act.

use std::fs;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use klamm_harness::{Process, Wire};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};

use crate::admin::TOPIC;
use crate::clients::now;
use crate::cluster::address;
use crate::faults::Fault;
use crate::guards::{FENCE, TIMEOUT};
use crate::testbed::{Mode, Testbed};
use crate::variant::CONTROLLER;

const DISTURBANCE: Duration = Duration::from_secs(15);

/// `KLAMM_BUSY_THREADS` lowers the number of spinning threads on a machine that is already busy.
pub(crate) fn saturation(testbed: &mut Testbed) {
    const DURATION: Duration = Duration::from_secs(10 * 60);
    const WRITER: &str = "while dd if=/dev/zero of=\"$0\" bs=4M count=8 oflag=direct,dsync \
                          conv=notrunc status=none; do :; done";
    /// The disk is idle whenever all writers wait for a CPU.
    const WRITERS: usize = 12;
    let threads = match std::env::var("KLAMM_BUSY_THREADS") {
        Ok(count) => count.parse().expect("KLAMM_BUSY_THREADS must be a number"),
        Err(_) => 2 * thread::available_parallelism().unwrap().get(),
    };
    let (mut cpu, mut disk) = (0.0, 0.0);
    assert_no_action(testbed, |testbed| {
        let victim = testbed.cluster.disk(3);
        let files = (0..WRITERS).map(|index| victim.path().join(format!("ballast-{index}")));
        let write = |file| Process::spawn(Command::new("sh").args(["-c", WRITER]).arg(file));
        let _writers = Vec::from_iter(files.map(write));
        let (start, ticks, busy_time) = (Instant::now(), cpu_ticks(), victim.busy_time());
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| while start.elapsed() < DURATION {});
            }
            sleep(DURATION);
        });
        let (idle, total) = cpu_ticks();
        cpu = 1.0 - (idle - ticks.0) / (total - ticks.1);
        disk = (victim.busy_time() - busy_time).div_duration_f64(start.elapsed());
        println!("    utilization: CPU {cpu:.3}, disk {disk:.3}");
    });
    assert!(cpu > 0.95 && disk > 0.9, "the machine was not saturated");
}

pub(crate) fn full_request_queue(testbed: &mut Testbed) {
    const FLUSHED: &str = "flushed";
    /// More than `queued.max.requests`. A connection has one request in the queue at a time.
    const CONNECTIONS: usize = 600;
    let mut admin = testbed.cluster.admin();
    admin.create_topic(FLUSHED, &[[3, 1, 2]]);
    testbed.cluster.wait_until_in_sync();
    admin.configure(TOPIC, FLUSHED, "flush.messages", "1");
    let connect = || {
        let mut wire = Wire::connect(&address(3));
        wire.call(0, &ApiVersionsRequest::default());
        wire
    };
    let mut wires = Vec::from_iter((0..CONNECTIONS).map(|_| connect()));
    let (mut probe, request) = (connect(), Wire::frame(9, &produce_request(FLUSHED)));
    let mut delay = Duration::ZERO;
    assert_no_action(testbed, |testbed| {
        let disk = testbed.cluster.disk(3);
        thread::scope(|scope| {
            scope.spawn(|| disk.slow_down(Duration::from_millis(300), DISTURBANCE));
            wires.iter_mut().for_each(|wire| wire.send(&request));
            sleep(Duration::from_secs(1));
            let start = Instant::now();
            probe.call(0, &ApiVersionsRequest::default());
            delay = start.elapsed();
        });
        println!("    an ApiVersions request took {delay:.1?}");
    });
    assert!(
        delay > 2 * TIMEOUT,
        "the request queue drained too quickly to test the guard's timeout"
    );
}

pub(crate) fn slow_disk(testbed: &mut Testbed) {
    assert_no_action(testbed, |testbed| {
        for latency in [TIMEOUT / 30, TIMEOUT / 2] {
            testbed.cluster.disk(3).slow_down(latency, DISTURBANCE);
        }
    });
}

pub(crate) fn short_pauses(testbed: &mut Testbed) {
    assert_no_action(testbed, |testbed| {
        for fault in [Fault::Sigstop, Fault::FrozenFileSystem].repeat(4) {
            let start = Instant::now();
            testbed.inject(fault, &[3]);
            sleep((TIMEOUT * 3 / 4).saturating_sub(start.elapsed()));
            testbed.repair(3);
            assert!(
                start.elapsed() < TIMEOUT,
                "the injected pause should be shorter than the guard's timeout"
            );
            sleep(Duration::from_millis(500));
        }
    });
}

pub(crate) fn rolling_restart(testbed: &mut Testbed) {
    assert_no_action(testbed, |testbed| {
        let cluster = &mut testbed.cluster;
        for id in cluster.brokers() {
            cluster.node(id).signal("TERM");
            cluster.wait("the exit", |cluster| cluster.node(id).exit_status());
            cluster.node(id).kill();
            cluster.node(id).start();
            cluster.wait_until_in_sync();
        }
    });
}

/// The only action is the fencing after the crash.
pub(crate) fn long_log_recovery(testbed: &mut Testbed) {
    let outcome = testbed.trial(Mode::Guarded, |testbed| {
        testbed.inject(Fault::Kill, &[3]);
        let logged = testbed.cluster.log(3).len();
        testbed.repair(3);
        testbed.cluster.wait("the log recovery", |cluster| {
            cluster.log(3)[logged..].contains("Recovering unflushed segment")
        });
        // The disk is slow at first, and then hangs.
        testbed.cluster.disk(3).slow_down(TIMEOUT / 3, DISTURBANCE);
        testbed.inject(Fault::HungDevice, &[3]);
        sleep(2 * TIMEOUT);
        let is_recovering = !testbed.cluster.metadata.refresh().is_active(3);
        assert!(is_recovering, "broker 3 should still be in log recovery");
    });
    assert_eq!(outcome.actions(), [FENCE]);
    outcome.assert_records_are_safe();
}

/// Without a controller, no broker can be fenced, so the guard must also leave a faulty one alone.
pub(crate) fn lost_controller_majority(testbed: &mut Testbed) {
    assert_no_action(testbed, |testbed| {
        testbed.inject(Fault::Sigstop, &[CONTROLLER]);
        sleep(2 * TIMEOUT);
        for fault in [Fault::Sigstop, Fault::FrozenFileSystem] {
            testbed.inject(fault, &[3]);
            sleep(2 * TIMEOUT);
            testbed.repair(3);
            sleep(TIMEOUT / 2);
        }
        testbed.repair(CONTROLLER);
        sleep(2 * TIMEOUT);
    });
}

fn assert_no_action(testbed: &mut Testbed, script: impl FnOnce(&mut Testbed)) {
    let outcome = testbed.trial(Mode::Guarded, script);
    assert_eq!(outcome.actions(), [""; 0]);
    outcome.assert_records_are_safe();
    // A guard that has exited would not have acted either.
    testbed.guards.arm(&mut testbed.cluster);
}

/// The idle and the total time of all CPUs.
fn cpu_ticks() -> (f64, f64) {
    let stat = fs::read_to_string("/proc/stat").unwrap();
    let ticks = stat.split_whitespace().skip(1).take(8);
    let ticks = Vec::from_iter(ticks.map(|it| it.parse::<f64>().unwrap()));
    (ticks[3] + ticks[4], ticks.iter().sum())
}

fn produce_request(topic: &str) -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    let record = NewRecord {
        timestamp: now(),
        key: None,
        value: None,
        headers: &[],
    };
    batch.append(&record).unwrap();
    let partition = PartitionProduceData {
        records: Some(batch.finish().unwrap().into_bytes()),
        ..Default::default()
    };
    ProduceRequest {
        acks: 1,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            partition_data: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

//! On each kind of host, every fault that the guard reports as covered is injected, and fails over.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use klamm_harness::{KeyStores, Wire};

use crate::admin::{Admin, BROKER, TOPIC};
use crate::clients::{Client, Clients, Library, PERIOD_MS, now};
use crate::cluster::address;
use crate::failover::{FAULT_LIMIT, assert_handled};
use crate::faults::Fault::{self, HungDevice, Kill, Sigstop};
use crate::guards::{self, PAUSE, Placement};
use crate::outcome::Outcome;
use crate::sandbox::{self, host};
use crate::testbed::{ASSIGNMENT, Fixture, JAVA, LIBRDKAFKA, Mode, Testbed};
use crate::variant::Variant;

/// Each fault, and its name in the guard's metrics.
const FAULTS: [(Fault, &str); 3] = [
    (HungDevice, "hung_disk"),
    (Sigstop, "freeze"),
    (Kill, "exit"),
];
/// The limit of the longest send on combined nodes.
const LIMIT_MS: i64 = 10_000;

/// A kind of host.
pub(crate) struct Host {
    pub(crate) variant: Variant,
    pub(crate) placement: Placement,
    /// Whether the faults hit the active controller.
    pub(crate) is_active: bool,
    pub(crate) prepare: fn(&mut Testbed),
    pub(crate) uncovered: &'static [Fault],
}

impl Host {
    pub(crate) const PLAIN: Self = Self {
        variant: Variant::Default,
        placement: Placement::Unit,
        is_active: false,
        prepare: |_| {},
        uncovered: &[],
    };
}

pub(crate) fn check(fixture: &mut Fixture, host: &Host) {
    let testbed = &mut fixture.exclusive(host.variant);
    testbed.guards.placement = host.placement;
    (host.prepare)(testbed);
    for (fault, name) in FAULTS {
        choose_victim(testbed, host.is_active);
        let is_covered = !host.uncovered.contains(&fault);
        wait_for_report(testbed, name, is_covered);
        if is_covered {
            assert_handled(&trial(testbed, Mode::Guarded, fault), fault);
        }
    }
}

/// Times each fault on combined nodes with XFS and a two-replica topic, with and without guards.
pub(crate) fn combined_outage(fixture: &mut Fixture, is_active: bool) {
    let testbed = &mut fixture.exclusive(Variant::Combined);
    two_replica_topic(testbed);
    let mut longest = 0;
    for mode in [Mode::Guarded, Mode::Unguarded] {
        for (fault, _) in FAULTS {
            choose_victim(testbed, is_active);
            let outcome = trial(testbed, mode, fault);
            if mode == Mode::Guarded {
                assert_handled(&outcome, fault);
                let times = [JAVA, LIBRDKAFKA].map(|it| outcome.longest[&it]);
                longest = times
                    .into_iter()
                    .chain(outcome.new_topic)
                    .fold(longest, i64::max);
            }
        }
    }
    assert!(is_active || longest <= LIMIT_MS, "a send took {longest} ms");
}

/// Adds an idle topic whose min ISR needs both of its replicas, as Cruise Control's topics do.
pub(crate) fn two_replica_topic(testbed: &mut Testbed) {
    let mut admin = testbed.cluster.admin();
    admin.create_topic("samples", &[[1, 2], [2, 3], [3, 1]]);
    testbed.wait_for_clients();
    admin.configure(TOPIC, "samples", "min.insync.replicas", "2");
}

/// Starts the guards from their brokers' disks, and evicts the pages that the kernel may evict.
pub(crate) fn evicted_binary(testbed: &mut Testbed) {
    let cluster = &mut testbed.cluster;
    let copies = [1, 2, 3].map(|id| cluster.disk(id).path().join("klamm"));
    let evict = |path: &Path| {
        sandbox::output(Command::new("sync").arg(path));
        sandbox::run(&format!("dd if={} iflag=nocache count=0", path.display()));
    };
    for copy in &copies {
        fs::copy(klamm_harness::binary(), copy).unwrap();
        evict(copy);
    }
    testbed.guards.arm(cluster);
    copies.iter().for_each(|copy| evict(copy));
}

/// Adds a log directory while the guard runs. A new topic's replicas go to that empty directory.
pub(crate) fn added_directory(testbed: &mut Testbed) {
    testbed.guards.arm(&mut testbed.cluster);
    testbed.cluster.add_disk(testbed.victim);
}

/// Moves the inter-broker listener to a new CA through dynamic configs, while the guards run.
pub(crate) fn rotated_certificate(testbed: &mut Testbed) {
    let cluster = &mut testbed.cluster;
    testbed.guards.arm(cluster);
    let hosts = cluster.variant.nodes().into_iter().map(|it| host(it.0));
    let new = KeyStores::create(&Vec::from_iter(hosts));
    let old = cluster.stores.take().unwrap();
    for (key, stores) in [
        ("ssl.truststore.location", &[&old, &new][..]),
        ("ssl.keystore.location", &[&new]),
    ] {
        let files = stores
            .iter()
            .flat_map(|it| it.properties())
            .filter(|it| it.0 == key);
        let contents = Vec::from_iter(files.flat_map(|(_, path)| fs::read(path).unwrap()));
        let path = cluster.dir.join(key).display().to_string();
        fs::write(&path, contents).unwrap();
        let key = format!("listener.name.internal.{key}");
        for id in cluster.brokers() {
            Admin(Wire::connect(&address(id))).configure(BROKER, &id.to_string(), &key, &path);
            cluster.wait("the new store", |it| it.log(id).contains(&path));
            // After a restart, the replica fetchers use the file's stores.
            cluster.node(id).set_property(&key, &path);
        }
    }
    cluster.stores = Some(old);
}

fn choose_victim(testbed: &mut Testbed, is_active: bool) {
    let cluster = &mut testbed.cluster;
    if cluster.variant.is_combined() {
        let active = cluster.wait("an active controller", |it| it.active_controller(1));
        testbed.victim = if is_active { active } else { next(active) };
        cluster.read_metadata_of(next(testbed.victim));
    }
}

/// Waits until both the running guard and `--check` report this coverage of the victim's fault.
fn wait_for_report(testbed: &mut Testbed, fault: &str, is_covered: bool) {
    let (cluster, id) = (&mut testbed.cluster, testbed.victim);
    testbed.guards.arm(cluster);
    let sample = format!("covered{{fault=\"{fault}\"}} {}", u8::from(is_covered));
    let report = cluster.wait(&sample, |cluster| {
        let mut check = testbed.guards.placement.command(cluster, id);
        let report = String::from_utf8(check.arg("--check").output().unwrap().stdout).unwrap();
        let row = report
            .lines()
            .find_map(|it| it.strip_prefix(&fault.replace('_', " ")));
        let is_reported = (row.unwrap().trim() == "covered") == is_covered;
        match is_reported && guards::metrics(id).contains(&sample) {
            true => Ok(report),
            false => Err(report),
        }
    });
    print!("{report}");
}

fn trial(testbed: &mut Testbed, mode: Mode, fault: Fault) -> Outcome {
    let (mut new_topic, mut injected_at) = (None, 0);
    let mut outcome = testbed.trial(mode, |testbed| {
        testbed.inject(fault, &[testbed.victim]);
        injected_at = now();
        if fault == HungDevice {
            new_topic = write_to_new_topic(testbed);
            println!("    every partition of a new topic took writes after {new_topic:.1?}");
        }
        let lagging = testbed.wait_for_failover(FAULT_LIMIT);
        let has_recovered = lagging.iter().all(|client| client.is_consumer)
            && (fault != HungDevice || new_topic.is_some());
        assert!(
            has_recovered || mode == Mode::Unguarded,
            "{:#?}",
            testbed.guards.take_log()
        );
    });
    outcome.new_topic = new_topic.map(|it| it.as_millis() as i64);
    // A broker that writes to the page cache serves until its pause. Like a crash, that can lose
    // the last `acks=1` records before it.
    if let Some(line) = outcome.guard_log.iter().find(|it| it.contains(PAUSE)) {
        let time = line.split(' ').nth(2).unwrap();
        let time = sandbox::run(&format!("date --date={time} +%s%3N"));
        let paused = time.trim().parse::<i64>().unwrap() - injected_at;
        let in_flight = paused - PERIOD_MS as i64..=paused;
        outcome
            .lost_with_acks_1
            .retain(|it| !in_flight.contains(it));
    }
    outcome
}

/// A new topic needs the disk even if the page cache absorbs all appends. Returns the time from its
/// creation until new producers have written to each partition, which includes their startup.
fn write_to_new_topic(testbed: &mut Testbed) -> Option<Duration> {
    let (cluster, victim) = (&mut testbed.cluster, testbed.victim);
    if cluster.variant == Variant::Combined {
        cluster.wait("a working controller", |it| {
            it.active_controller(next(victim))
                .filter(|id| *id != victim)
        });
    }
    let topic = &*format!("new-{}", now()).leak();
    let requested_at = Instant::now();
    Admin(Wire::connect(&address(next(victim)))).create_topic(topic, &ASSIGNMENT);
    println!("    CreateTopics took {:.1?}", requested_at.elapsed());
    let (mark, start) = (now(), Instant::now());
    let producers = [Library::Java, Library::Librdkafka].map(|it| Client::producer(it, topic));
    let clients = Clients::start(cluster, &producers);
    let has_written = || clients.lagging(mark).is_empty();
    cluster.wait("the new topic", |_| {
        has_written() || start.elapsed() > FAULT_LIMIT / 2
    });
    has_written().then(|| start.elapsed())
}

fn next(broker: u32) -> u32 {
    broker % 3 + 1
}

//! Every client consumes in a group while its coordinator's process is killed.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use klamm_harness::{Cluster, Program, Spec, Wire, poll};
use klamm_protocol::messages::offset_fetch::OffsetFetchRequest;

use crate::clients::CLIENTS;
use crate::{Context, java, records};

const TOPIC: &str = "failover";
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The number of records written before the failover, and again after it.
const RECORDS: usize = 300;
const DEADLINE: Duration = Duration::from_secs(180);

/// Uses separate broker processes, because `klamm up` cannot kill a single broker.
pub(crate) fn every_client_survives(_: &mut Context) {
    let klamm = || Program::Klamm(klamm_harness::binary().to_owned());
    let spec = Spec::separate(1, 3).controllers(klamm());
    let cluster = (1..=3)
        .fold(spec, |spec, id| spec.broker(id, klamm()))
        // All groups have the same coordinator.
        .property("offsets.topic.num.partitions", "1")
        .property("offsets.topic.replication.factor", "3")
        .start();
    cluster.create_topic(TOPIC, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
    let bootstrap = cluster.bootstrap();
    java::produce(&bootstrap, TOPIC, "none", 0..RECORDS, true);

    let mut kip_848 = java::subscriber(&bootstrap, TOPIC, "KIP-848");
    kip_848.args(["--command-property", "group.protocol=consumer"]);
    let commands = CLIENTS
        .iter()
        .map(|it| (it.name, it.subscriber(&bootstrap, TOPIC, it.name)));
    let subscribers: Vec<_> = commands
        .chain([("KIP-848", kip_848)])
        .map(|(group, command)| Subscriber::start(&cluster, group, command))
        .collect();

    let mut brokers = vec![1, 2, 3];
    for subscriber in &subscribers {
        subscriber.await_commit(&cluster, &brokers, RECORDS);
    }
    let coordinator = cluster.partitions(OFFSETS_TOPIC)[0].leader.unsigned_abs();
    cluster.kill(coordinator);
    brokers.retain(|id| *id != coordinator);
    for subscriber in &subscribers {
        subscriber.await_commit(&cluster, &brokers, RECORDS);
    }
    java::produce(&bootstrap, TOPIC, "none", RECORDS..2 * RECORDS, true);
    for subscriber in &subscribers {
        subscriber.await_commit(&cluster, &brokers, 2 * RECORDS);
        let (group, output) = (subscriber.group, subscriber.output());
        for number in 0..2 * RECORDS {
            let times = output.matches(&records::value(number)).count();
            // A client may repeat records that it had not committed when it rejoined.
            assert!(
                times == 1 || times > 1 && number >= RECORDS,
                "{group} received record {number} {times} times"
            );
        }
    }
}

/// A client process that is the only member of its group.
struct Subscriber {
    group: &'static str,
    process: Child,
    output: PathBuf,
}

impl Subscriber {
    fn start(cluster: &Cluster, group: &'static str, mut command: Command) -> Self {
        let output = cluster.dir().join(format!("{group}.out"));
        let file = File::create(&output).unwrap();
        command
            .stdin(Stdio::null())
            .stderr(file.try_clone().unwrap())
            .stdout(file);
        let process = command.spawn().unwrap();
        Self {
            group,
            process,
            output,
        }
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap()
    }

    /// Waits until one of `brokers` reports committed offsets that add up to `records`.
    fn await_commit(&self, cluster: &Cluster, brokers: &[u32], records: usize) {
        let request = OffsetFetchRequest {
            group_id: self.group.into(),
            topics: None,
            ..Default::default()
        };
        let mut wires =
            Vec::from_iter(brokers.iter().map(|id| Wire::connect(&cluster.broker(*id))));
        let mut committed = 0;
        let has_committed = poll(DEADLINE).until_blocking("the offsets", || {
            let topics = wires.iter_mut().flat_map(|it| it.call(7, &request).topics);
            committed = topics
                .flat_map(|it| it.partitions)
                .map(|it| it.committed_offset)
                .sum();
            committed == records as i64
        });
        let output = self.output();
        let log = Vec::from_iter(output.lines().filter(|line| !line.contains("record-")));
        assert!(
            has_committed.is_ok(),
            "{} committed {committed} of {records} records: {log:#?}",
            self.group
        );
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

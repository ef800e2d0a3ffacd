//! The rolling rollback to Apache Kafka's controllers. They must replay the named transaction in
//! which klamm fences a hung broker, because they never write one like it.

use std::time::Duration;

use klamm_controller::runtime::HUNG_BROKER_TRANSACTION;
use klamm_harness::{Program, poll};

use crate::deployment::{BROKERS, CONTROLLERS, Deployment, SNAPSHOT_BYTES};
use crate::workload::Workload;

/// `replica.lag.time.max.ms`, after which a hung broker leaves the ISRs and is no longer detected.
const DETECTION_WINDOW: Duration = Duration::from_secs(30);
/// A broker is not fenced while another one is slow, as it may be on a saturated test machine.
const ATTEMPTS: usize = 5;

pub(crate) fn run(deployment: &Deployment, workload: &Workload) {
    let cluster = &deployment.cluster;
    // No snapshot may replace the transaction before Apache Kafka has read it.
    for id in CONTROLLERS {
        cluster.set_property(id, SNAPSHOT_BYTES, "20971520");
        cluster.set_property(id, "metadata.log.max.snapshot.interval.ms", "0");
        deployment.assert_no_crash();
        cluster.stop(id);
        cluster.restart(id);
        deployment.wait_for_quorum();
    }
    deployment.recover(workload);
    let offset = (0..ATTEMPTS).find_map(|_| fence_hung_broker(deployment, workload));
    let offset = offset.unwrap_or_else(|| panic!("no hung broker was fenced\n{}", cluster.tails()));

    let mut order = CONTROLLERS;
    let active = deployment.wait_for_quorum();
    order.sort_by_key(|id| *id == active);
    for id in order {
        deployment.log(&format!("restarting controller {id} as Apache Kafka"));
        deployment.assert_no_crash();
        cluster.stop(id);
        cluster.restart_as(id, Program::Apache);
        let replayed = format!(
            "Replayed BeginTransactionRecord(name='{HUNG_BROKER_TRANSACTION}') at offset {offset}."
        );
        cluster.wait(&replayed, || deployment.read_log(id).contains(&replayed));
        deployment.recover(workload);
    }

    // This changes every partition, which fails if the controllers and the brokers disagree on it.
    deployment.log("freezing a broker under Apache Kafka's controllers");
    cluster.pause(BROKERS[0]);
    cluster.wait_for_brokers(&BROKERS[1..]);
    cluster.resume(BROKERS[0]);
    deployment.recover(workload);
}

/// Hangs a broker's disk. Returns the offset of a fencing transaction after the last snapshot.
fn fence_hung_broker(deployment: &Deployment, workload: &Workload) -> Option<i64> {
    let (cluster, broker) = (&deployment.cluster, BROKERS[2]);
    deployment.log(&format!("hanging the disk of broker {broker}"));
    let line = format!("broker={broker} why=\"broker-hung\"");
    let count = || CONTROLLERS.map(|id| deployment.read_log(id).matches(&line).count());
    let before = count();
    cluster.stall_disk(broker);
    let poll = poll(DETECTION_WINDOW).every(Duration::from_secs(1));
    let fenced = poll.until_blocking(&line, || count() != before);
    cluster.resume_disk(broker);
    deployment.recover(workload);
    fenced.ok()?;

    let snapshot = cluster.metadata_files("checkpoint").pop()?;
    let (end, _epoch) = snapshot.file_name()?.to_str()?.split_once('-')?;
    let end = end.parse().unwrap();
    let mut records = cluster.metadata_since(end).into_iter();
    let begin = records.rfind(|record| {
        record.kind == "BEGIN_TRANSACTION_RECORD" && record.data["name"] == HUNG_BROKER_TRANSACTION
    })?;
    deployment.log(&format!(
        "the fencing is at offset {}, and the last snapshot ends at {end}",
        begin.offset
    ));
    Some(begin.offset)
}

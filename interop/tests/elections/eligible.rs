//! Automatic elections after all in-sync replicas are lost, and the records that each step writes
//! to the metadata log.

use std::fmt::Write as _;

use expect_test::expect;
use klamm_harness::java::json;
use klamm_protocol::Uuid;

use crate::Context;
use crate::phantoms::Phantoms;

/// Eligible leader replicas, and the last known leader where there are none.
pub(crate) fn after_the_isr(context: &mut Context) {
    let mut phantoms = Phantoms::start(&context.program, 2);
    let mut steps = Steps::default();
    let two = phantoms.create("two", 1, &[1, 2]);
    let configs = json!({ "min.insync.replicas": 2 });
    let of_two = json!({ "topic": "two", "configs": configs });
    phantoms.cluster.admin("configure", of_two);
    steps.begin(&phantoms, two);
    phantoms.set_isr(1, two, 0, &[1]);
    steps.note(&phantoms, "2 falls behind");
    phantoms.set_fenced(1, true);
    steps.note(&phantoms, "1 is fenced");
    phantoms.set_fenced(2, true);
    steps.note(&phantoms, "2 is fenced");
    phantoms.set_fenced(1, false);
    steps.note(&phantoms, "1 is back");
    expect![[r#"
        2 falls behind
          {"eligibleLeaderReplicas":[2],"isr":[1]}
        1 is fenced
          {"eligibleLeaderReplicas":[1],"isr":[2],"leader":2}
        2 is fenced
          {"eligibleLeaderReplicas":[1,2],"isr":[],"lastKnownElr":[2],"leader":-1}
        1 is back
          {"eligibleLeaderReplicas":[2],"isr":[1],"lastKnownElr":[],"leader":1}
    "#]]
    .assert_eq(&steps.take());

    let one = phantoms.create("one", 1, &[1]);
    steps.begin(&phantoms, one);
    phantoms.set_fenced(1, true);
    steps.note(&phantoms, "1 is fenced");
    phantoms.set_fenced(1, false);
    steps.note(&phantoms, "1 is back");
    phantoms.replace(1);
    steps.note(&phantoms, "1 is replaced by one that may lack records");
    expect![[r#"
        1 is fenced
          {"eligibleLeaderReplicas":[1],"isr":[],"lastKnownElr":[1],"leader":-1}
        1 is back
          {"eligibleLeaderReplicas":[],"isr":[1],"lastKnownElr":[],"leader":1}
        1 is replaced by one that may lack records
          {"eligibleLeaderReplicas":[1],"isr":[],"lastKnownElr":[1],"leader":-1}
          {"eligibleLeaderReplicas":[]}
          {"isr":[1],"lastKnownElr":[],"leader":1,"leaderRecoveryState":1}
    "#]]
    .assert_eq(&steps.take());

    let controllers = phantoms.cluster.controllers();
    let disable = ["--bootstrap-controller", &controllers, "disable"];
    let feature = ["--feature", "eligible.leader.replicas.version"];
    let args = [&disable[..], &feature].concat();
    let (status, transcript) = phantoms.cluster.offline_tool("FeatureCommand", &args);
    assert_eq!(status, 0, "{transcript}");
    steps.begin(&phantoms, one);
    phantoms.set_fenced(1, true);
    steps.note(&phantoms, "1 is fenced, without ELR");
    phantoms.set_fenced(1, false);
    steps.note(&phantoms, "1 is back");
    expect![[r#"
        1 is fenced, without ELR
          {"leader":-1}
        1 is back
          {"leader":1}
    "#]]
    .assert_eq(&steps.take());
}

/// The changes to a topic's only partition.
#[derive(Default)]
struct Steps {
    topic: Uuid,
    /// The next offset to read from the log.
    from: i64,
    transcript: String,
}

impl Steps {
    fn begin(&mut self, phantoms: &Phantoms, topic: Uuid) {
        self.topic = topic;
        self.from = phantoms.cluster.metadata_end();
    }

    /// Records the changes since the previous step.
    fn note(&mut self, phantoms: &Phantoms, step: &str) {
        let topic = self.topic.to_string();
        writeln!(self.transcript, "{step}").unwrap();
        for mut record in phantoms.cluster.metadata_since(self.from) {
            self.from = record.offset + 1;
            if record.changes_partition_of(&topic) {
                let fields = record.data.as_object_mut().unwrap();
                fields.retain(|name, _| !["topicId", "partitionId"].contains(&name.as_str()));
                writeln!(self.transcript, "  {}", record.data).unwrap();
            }
        }
    }

    fn take(&mut self) -> String {
        std::mem::take(&mut self.transcript)
    }
}

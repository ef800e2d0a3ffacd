//! A Kafka Streams word count with `exactly_once_v2`.

use std::time::Duration;

use klamm_harness::java::{Peer, json};
use klamm_harness::{Program, Spec, poll};

use crate::Context;

const DEADLINE: Duration = Duration::from_secs(300);

pub(crate) fn word_count(context: &mut Context) {
    count_words(&mut context.peer, &context.up.bootstrap, || {});
}

/// Runs the brokers as separate processes, and sends SIGKILL to the one with both coordinators.
pub(crate) fn word_count_with_killed_broker(context: &mut Context) {
    let klamm = || Program::Klamm(klamm_harness::binary().to_owned());
    let spec = Spec::separate(1, 3).controllers(klamm()).dynamic_quorum();
    let cluster = (1..=3)
        .fold(spec, |spec, id| spec.broker(id, klamm()))
        .start();
    for topic in ["__transaction_state", "__consumer_offsets"] {
        let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "2")];
        cluster.create_topic(topic, &[&[1, 2, 3]], &configs);
    }
    count_words(&mut context.peer, &cluster.bootstrap(), || cluster.kill(1));
}

/// Feeds the application continuously, and runs `fault` once it has committed some counts.
fn count_words(peer: &mut Peer, bootstrap: &str, fault: impl FnOnce()) {
    let mut call = |op, args| peer.call(op, args).unwrap();
    for (topic, partitions) in [("lines", 3), ("counts", 1)] {
        let mut args = json!({ "topic": topic, "partitions": partitions, "replication": 3 });
        args["bootstrap"] = bootstrap.into();
        call("create_topic", args);
    }
    let state = tempfile::tempdir().unwrap();
    call(
        "word_count_start",
        json!({ "bootstrap": bootstrap, "state_dir": state.path() }),
    );

    let mut lines = 0;
    let mut feed = || {
        let target = lines + 20;
        let has_progressed = poll(DEADLINE).until_blocking("progress", || {
            lines += 1;
            let line = json!({ "key": lines, "line": "to be or not to be" });
            call("word_count_send", line)["or"].as_u64() >= Some(target)
        });
        assert!(
            has_progressed.is_ok(),
            "the counts did not reach line {target}"
        );
    };
    feed();
    fault();
    feed();

    let expected = json!({ "to": 2 * lines, "be": 2 * lines, "or": lines, "not": lines });
    let _ = poll(DEADLINE).until_blocking("the counts", || {
        call("word_count_poll", json!({})) == expected
    });
    assert_eq!(call("word_count_stop", json!({})), expected);
}

//! Broker failures and restarts, as `klamm` and Apache Kafka's tool handle them.

use expect_test::expect;
use klamm_harness::java::json;

use crate::klamm::klamm_on;
use crate::wire::{PREFERRED, Wire, elect, same, show};
use crate::{Context, seen};

pub(crate) fn preferred_after_a_restart(context: &mut Context) {
    let cluster = context.with_down(&[]);
    // The election covers the whole cluster, so no other topic may exist.
    let all = cluster.all_partitions();
    let topics: std::collections::BTreeSet<&str> = all.iter().map(|p| p.topic.as_str()).collect();
    cluster.admin("delete_topics", json!({ "topics": topics }));
    cluster.wait("all topics to be deleted", || {
        cluster.all_partitions().is_empty()
    });
    let replicas: [&[i32]; 6] = [
        &[1, 2, 3],
        &[2, 3, 1],
        &[3, 1, 2],
        &[1, 3, 2],
        &[2, 1, 3],
        &[3, 2, 1],
    ];
    cluster.create_topic("orders", &replicas, &[]);

    context.with_down(&[2]);
    seen::leaders(cluster, &[1, 3], "orders", "led by 1 and 3", |partitions| {
        partitions.iter().all(|p| [1, 3].contains(&p.leader))
    });
    let leaders = klamm_on(cluster, "leaders");
    expect![[r#"
        --- output
        BROKER  ADDRESS          LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC
             1  127.0.0.1:PORT      3          2    +1         6            0
             2  down                 0          2    -2         6            6
             3  127.0.0.1:PORT      3          2    +1         6            0

        6 partitions of 1 topic: 2 off their preferred leader, 0 leaderless, 6 under-replicated
        --- exit status 0
    "#]]
    .assert_eq(&leaders.shown());

    context.with_down(&[]);
    seen::leaders(cluster, &[1, 2, 3], "orders", "in sync", |partitions| {
        partitions.iter().all(|p| p.isr.len() == 3)
    });
    let leaders = klamm_on(cluster, "leaders --not-preferred");
    expect![[r#"
        --- output
        PARTITION  LEADER  PREFERRED  REPLICAS  ISR    ELR
        orders-1        3          2  2,3,1     1,2,3  none
        orders-4        1          2  2,1,3     1,2,3  none

        2 partitions of 1 topic: 2 off their preferred leader, 0 leaderless, 0 under-replicated
        --- exit status 0
    "#]]
    .assert_eq(&leaders.shown());
    let all = "elect --election-type preferred --all-topic-partitions";
    let planned = klamm_on(cluster, &format!("{all} --dry-run"));
    expect![[r#"
        --- output
        PARTITION  RESULT       LEADER BEFORE  WOULD LEAD
        orders-1   would elect              3           2
        orders-4   would elect              1           2

        Partitions of all topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             3            2      -1  ██-
             2             0            2      +2  ++
             3             3            2      -1  ██-

        dry run of the preferred election, nothing was changed: 2 would be elected, 0 not needed, 0 would fail
        --- errors
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice
        The paced elections would take about 2 s, apart from any trial of a new leader.
        --- exit status 0
    "#]].assert_eq(&planned.shown());
    let elected = klamm_on(cluster, all);
    expect![[r#"
        --- output
        PARTITION  RESULT   LEADER BEFORE  LEADER AFTER
        orders-1   elected              3             2
        orders-4   elected              1             2

        Partitions of all topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             3            2      -1  ██-
             2             0            2      +2  ++
             3             3            2      -1  ██-

        preferred election: 2 elected, 0 not needed, 0 failed
        --- errors
        checking broker 2 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice
        paced elections: 0 of 2
        note: broker 2 was not tested as a leader: its partitions are idle
        --- exit status 0
    "#]]
    .assert_eq(&elected.shown());

    seen::leaders(
        cluster,
        &[1, 2, 3],
        "orders",
        "led as preferred",
        |partitions| partitions.iter().all(|p| p.leader == p.replicas[0]),
    );
    let args = ["--election-type", "preferred", "--all-topic-partitions"];
    let (status, output) = cluster.tool("LeaderElectionCommand", &args);
    expect![[r#"
        --- exit status 0
    "#]]
    .assert_eq(&format!("{output}--- exit status {status}\n"));
    let again = klamm_on(cluster, all);
    expect![[r#"
        --- output
        Partitions of all topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             2            2       0  ██
             2             2            2       0  ██
             3             2            2       0  ██

        preferred election: no partition needs one
        --- exit status 0
    "#]]
    .assert_eq(&again.shown());
}

pub(crate) fn unknown(context: &mut Context) {
    let cluster = context.with_down(&[]);
    context.topic("known", &[&[1, 2]]);
    let elect = "elect --election-type preferred";
    let topic = klamm_on(cluster, &format!("{elect} --topic nowhere --partition 0"));
    expect![[r#"
        --- output
        PARTITION  RESULT  LEADER BEFORE  LEADER AFTER  ERROR
        nowhere-0  failed              -             -  UNKNOWN_TOPIC_OR_PARTITION (3)

        Partitions of the selected topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             0            0       0
             2             0            0       0
             3             0            0       0

        UNKNOWN_TOPIC_OR_PARTITION (3): 1 partition
          nowhere-0
          Server message: No such topic as nowhere
          What to do: The topic or partition does not exist. Check the name and number with
          'klamm leaders --partitions --bootstrap-server 127.0.0.1:PORT,127.0.0.1:PORT,127.0.0.1:PORT',
          and omit deleted topics.

        preferred election: 0 elected, 0 not needed, 1 failed
        --- errors
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice
        paced elections: 0 of 1
        --- exit status 1
    "#]].assert_eq(&topic.shown());
    let partition = klamm_on(cluster, &format!("{elect} --topic known --partition 7"));
    expect![[r#"
        --- output
        PARTITION  RESULT  LEADER BEFORE  LEADER AFTER  ERROR
        known-7    failed              -             -  UNKNOWN_TOPIC_OR_PARTITION (3)

        Partitions of the selected topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             1            1       0  █
             2             0            0       0
             3             0            0       0

        UNKNOWN_TOPIC_OR_PARTITION (3): 1 partition
          known-7
          Server message: No such partition as known-7
          What to do: The topic or partition does not exist. Check the name and number with
          'klamm leaders --partitions --bootstrap-server 127.0.0.1:PORT,127.0.0.1:PORT,127.0.0.1:PORT',
          and omit deleted topics.

        preferred election: 0 elected, 0 not needed, 1 failed
        --- errors
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice
        paced elections: 0 of 1
        --- exit status 1
    "#]].assert_eq(&partition.shown());
    let file = cluster.dir().join("partitions.json");
    let list = r#"{"partitions": [
        {"topic": "known", "partition": 0},
        {"topic": "known", "partition": 7},
        {"topic": "nowhere", "partition": 0}
    ]}"#;
    std::fs::write(&file, list).unwrap();
    let args = format!(
        "{elect} --output plain --path-to-json-file {}",
        file.display()
    );
    let listed = klamm_on(cluster, &args);
    expect![[r#"
        --- output
        topic=known partition=0 result=not_needed error_code=84 error_name=ELECTION_NOT_NEEDED leader_before=1 leader_after=1
        topic=known partition=7 result=failed error_code=3 error_name=UNKNOWN_TOPIC_OR_PARTITION leader_before=- leader_after=-
        topic=nowhere partition=0 result=failed error_code=3 error_name=UNKNOWN_TOPIC_OR_PARTITION leader_before=- leader_after=-
        --- errors
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice
        paced elections: 0 of 2
        UNKNOWN_TOPIC_OR_PARTITION (3): 2 partitions
          known-7: No such partition as known-7
          nowhere-0: No such topic as nowhere
          What to do: The topic or partition does not exist. Check the name and number with
          'klamm leaders --partitions --bootstrap-server 127.0.0.1:PORT,127.0.0.1:PORT,127.0.0.1:PORT',
          and omit deleted topics.
        preferred election: 0 elected, 1 not needed, 2 failed
        --- exit status 1
    "#]].assert_eq(&listed.shown());
}

pub(crate) fn preferred_replica_down(context: &mut Context) {
    context.with_down(&[]);
    context.topic("waiting", &[&[3, 1]]);
    let cluster = context.with_down(&[3]);
    seen::leaders(cluster, &[1, 2], "waiting", "led by 1", |partitions| {
        partitions[0].leader == 1
    });

    let request = elect(PREFERRED, Some(&[("waiting", &[0])]));
    for address in context.nodes() {
        let mut wire = Wire::connect(&address);
        let expected = expect![[r#"
            no top-level error
            waiting-0: PREFERRED_LEADER_NOT_AVAILABLE (80) "The preferred leader was not available."
        "#]];
        context.agree(&expected, &show(0, &wire.call(0, &request)));
        let later = [1, 2].map(|version| show(version, &wire.call(version, &request)));
        let expected = expect![[r#"
            NONE (0)
            waiting-0: PREFERRED_LEADER_NOT_AVAILABLE (80) "The preferred leader was not available."
        "#]];
        context.agree(&expected, &same(later));
        // A null list omits exactly the partitions that need no election.
        let all = show(2, &wire.call(2, &elect(PREFERRED, None)));
        assert!(
            all.contains("waiting-0: PREFERRED_LEADER_NOT_AVAILABLE (80)"),
            "{all}"
        );
    }
}

/// Repeats the previous scenario with the command.
pub(crate) fn preferred_replica_down_is_reported(context: &mut Context) {
    let cluster = context.with_down(&[3]);

    let ran = klamm_on(
        cluster,
        "elect --election-type preferred --topic waiting --partition 0",
    );
    expect![[r#"
        --- output
        PARTITION  RESULT  LEADER BEFORE  LEADER AFTER  ERROR
        waiting-0  failed              1             1  PREFERRED_LEADER_NOT_AVAILABLE (80)

        Partitions of the selected topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             1            1       0  █
             2             0            0       0
             3             0            0       0

        PREFERRED_LEADER_NOT_AVAILABLE (80): 1 partition
          waiting-0: preferred broker 3 is down
          What to do: The preferred replica cannot lead: its broker is down, or it is not in sync. Start the
          broker if it is down, wait until the replica is in the ISR
          ('klamm leaders --partitions --under-replicated --bootstrap-server 127.0.0.1:PORT,127.0.0.1:PORT,127.0.0.1:PORT'),
          then run the election again.

        preferred election: 0 elected, 0 not needed, 1 failed
        --- errors
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice
        paced elections: 0 of 1
        --- exit status 1
    "#]].assert_eq(&ran.shown());
}

use std::time::Duration;

use expect_test::{Expect, expect};

use super::*;
use crate::commands::leaders::args::Filter;
use crate::commands::leaders::load::Traffic;
use crate::commands::leaders::size::Sizes;
use crate::connect::testing::cluster;
use klamm_plan::{Cluster, LoadSample, LoadUnit, LogDir, Rate, View};

/// Broker 3 is down; broker 1 has a rack in some tests.
fn example() -> Cluster {
    let mut cluster = cluster(
        &[1, 2],
        &[
            ("orders.eu", 0, 1, &[1, 2, 3], &[1, 2]),
            ("orders.eu", 1, 1, &[2, 3, 1], &[1, 2]),
            ("orders.eu", 2, 1, &[3, 1, 2], &[1, 2]),
            ("orders.us", 0, -1, &[3], &[]),
            ("payments", 0, 2, &[2, 1], &[2, 1]),
        ],
    );
    for partition in cluster.topics.values_mut().flat_map(|t| &mut t.partitions) {
        partition.elr = Some(Vec::new());
        if partition.reported_isr.is_empty() {
            partition.elr = Some(vec![BrokerId(3)]);
        }
    }
    cluster
}

#[track_caller]
fn check(filter: &Filter, partitions: bool, format: Format, look: Look, expected: &Expect) {
    let text = render(&Snapshot::new(example(), filter), partitions, format, look);
    expected.assert_eq(&text.replace('\x1b', "^"));
}

#[test]
fn leader_counts_per_broker_render_as_table_plain_text_and_json() {
    let all = Filter::default();
    check(
        &all,
        false,
        Format::Table,
        Look::default(),
        &expect![[r#"
            BROKER  ADDRESS               LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC
                 1  kafka-1.example:9092      3          1    +2         4            0
                 2  kafka-2.example:9092      1          2    -1         4            0
                 3  down                      0          2    -2         4            4

            5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated
        "#]],
    );
    check(
        &all,
        false,
        Format::Plain,
        Look::default(),
        &expect![[r#"
            broker=1 state=up address=kafka-1.example:9092 rack=- leads=3 preferred=1 difference=2 out_of_sync=0 replicas=4 drained=false
            broker=2 state=up address=kafka-2.example:9092 rack=- leads=1 preferred=2 difference=-1 out_of_sync=0 replicas=4 drained=false
            broker=3 state=down address=- rack=- leads=0 preferred=2 difference=-2 out_of_sync=4 replicas=4 drained=false
        "#]],
    );
    check(
        &all,
        false,
        Format::Json,
        Look::default(),
        &expect![[r#"
            {"ok":true,"counts":{"topics":3,"partitions":5,"not_preferred":3,"leaderless":1,"under_replicated":4},"brokers":[{"broker":1,"address":"kafka-1.example:9092","rack":null,"up":true,"leads":3,"preferred":1,"difference":2,"out_of_sync":0,"replicas":4,"drained":false},{"broker":2,"address":"kafka-2.example:9092","rack":null,"up":true,"leads":1,"preferred":2,"difference":-1,"out_of_sync":0,"replicas":4,"drained":false},{"broker":3,"address":null,"rack":null,"up":false,"leads":0,"preferred":2,"difference":-2,"out_of_sync":4,"replicas":4,"drained":false}]}
        "#]],
    );
}

#[test]
fn rack_column_is_shown_if_any_broker_has_a_rack() {
    let mut cluster = example();
    cluster.brokers.insert(BrokerId(1), Some("zone-a".into()));
    let snapshot = Snapshot::new(cluster, &Filter::default());
    let text = render(&snapshot, false, Format::Table, Look::default());
    expect![[r#"
        BROKER  ADDRESS               RACK    LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC
             1  kafka-1.example:9092  zone-a      3          1    +2         4            0
             2  kafka-2.example:9092              1          2    -1         4            0
             3  down                              0          2    -2         4            4

        5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated
    "#]]
    .assert_eq(&text);
}

#[test]
fn whitespace_in_rack_is_escaped_in_plain_output() {
    let mut cluster = example();
    cluster
        .brokers
        .insert(BrokerId(1), Some("row 1\u{a0}a\tb".into()));
    let filter = Filter {
        brokers: vec![BrokerId(1)],
        ..Filter::default()
    };
    let snapshot = Snapshot::new(cluster, &filter);
    let text = render(&snapshot, false, Format::Plain, Look::default());
    assert!(
        text.contains(r" rack=row\u{20}1\u{a0}a\tb leads="),
        "{text}"
    );
}

#[test]
fn partition_leader_list_renders_as_table_plain_text_and_json() {
    let all = Filter::default();
    check(
        &all,
        true,
        Format::Table,
        Look::default(),
        &expect![[r#"
            PARTITION    LEADER  PREFERRED  REPLICAS  ISR   ELR
            orders.eu-0       1          1  1,2,3     1,2   none
            orders.eu-1       1          2  2,3,1     1,2   none
            orders.eu-2       1          3  3,1,2     1,2   none
            orders.us-0    none          3  3         none  3
            payments-0        2          2  2,1       2,1   none

            5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated
        "#]],
    );
    check(
        &all,
        true,
        Format::Plain,
        Look::default(),
        &expect![[r#"
            topic=orders.eu partition=0 leader=1 preferred=1 replicas=1,2,3 isr=1,2 elr=none
            topic=orders.eu partition=1 leader=1 preferred=2 replicas=2,3,1 isr=1,2 elr=none
            topic=orders.eu partition=2 leader=1 preferred=3 replicas=3,1,2 isr=1,2 elr=none
            topic=orders.us partition=0 leader=none preferred=3 replicas=3 isr=none elr=3
            topic=payments partition=0 leader=2 preferred=2 replicas=2,1 isr=2,1 elr=none
        "#]],
    );
    check(
        &all,
        true,
        Format::Json,
        Look::default(),
        &expect![[r#"
            {"ok":true,"counts":{"topics":3,"partitions":5,"not_preferred":3,"leaderless":1,"under_replicated":4},"brokers":[{"broker":1,"address":"kafka-1.example:9092","rack":null,"up":true,"leads":3,"preferred":1,"difference":2,"out_of_sync":0,"replicas":4,"drained":false},{"broker":2,"address":"kafka-2.example:9092","rack":null,"up":true,"leads":1,"preferred":2,"difference":-1,"out_of_sync":0,"replicas":4,"drained":false},{"broker":3,"address":null,"rack":null,"up":false,"leads":0,"preferred":2,"difference":-2,"out_of_sync":4,"replicas":4,"drained":false}],"partitions":[{"topic":"orders.eu","partition":0,"leader":1,"preferred":1,"replicas":[1,2,3],"isr":[1,2],"elr":[]},{"topic":"orders.eu","partition":1,"leader":1,"preferred":2,"replicas":[2,3,1],"isr":[1,2],"elr":[]},{"topic":"orders.eu","partition":2,"leader":1,"preferred":3,"replicas":[3,1,2],"isr":[1,2],"elr":[]},{"topic":"orders.us","partition":0,"leader":-1,"preferred":3,"replicas":[3],"isr":[],"elr":[3]},{"topic":"payments","partition":0,"leader":2,"preferred":2,"replicas":[2,1],"isr":[2,1],"elr":[]}]}
        "#]],
    );
}

#[test]
fn leaders_table_highlights_down_brokers_leader_imbalance_and_shrunk_isrs() {
    let look = Look {
        colour: true,
        width: None,
    };
    check(
        &Filter::default(),
        false,
        Format::Table,
        look,
        &expect![[r#"
            ^[1mBROKER^[0m  ^[1mADDRESS^[0m               ^[1mLEADS^[0m  ^[1mPREFERRED^[0m  ^[1mDIFF^[0m  ^[1mREPLICAS^[0m  ^[1mOUT OF SYNC^[0m
                 1  kafka-1.example:9092      3          1    ^[33m+2^[0m         4            ^[2m0^[0m
                 2  kafka-2.example:9092      1          2    ^[33m-1^[0m         4            ^[2m0^[0m
                 3  ^[31mdown^[0m                      0          2    ^[33m-2^[0m         4            ^[31m4^[0m

            ^[1m5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated^[0m
        "#]],
    );
    check(
        &Filter::default(),
        true,
        Format::Table,
        look,
        &expect![[r#"
            ^[1mPARTITION^[0m    ^[1mLEADER^[0m  ^[1mPREFERRED^[0m  ^[1mREPLICAS^[0m  ^[1mISR^[0m   ^[1mELR^[0m
            orders.eu-0       1          1  1,2,3     ^[31m1,2^[0m   none
            orders.eu-1       ^[33m1^[0m          2  2,3,1     ^[31m1,2^[0m   none
            orders.eu-2       ^[33m1^[0m          3  3,1,2     ^[31m1,2^[0m   none
            orders.us-0    ^[31mnone^[0m          3  3         ^[31mnone^[0m  3
            payments-0        2          2  2,1       2,1   none

            ^[1m5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated^[0m
        "#]],
    );
}

#[test]
fn unknown_elr_is_shown_as_a_dash() {
    let mut cluster = example();
    cluster.topics.retain(|name, _| &**name == "payments");
    for partition in cluster.topics.values_mut().flat_map(|t| &mut t.partitions) {
        partition.elr = None;
    }
    let snapshot = Snapshot::new(cluster, &Filter::default());
    let text = render(&snapshot, true, Format::Plain, Look::default());
    expect![[r#"
        topic=payments partition=0 leader=2 preferred=2 replicas=2,1 isr=2,1 elr=-
    "#]]
    .assert_eq(&text);
}

#[test]
fn leaders_report_is_filtered_by_topic_broker_and_partition_state() {
    let names = |filter: Filter| {
        let snapshot = Snapshot::new(example(), &filter);
        let brokers: Vec<_> = snapshot
            .brokers
            .iter()
            .map(|row| row.broker.to_string())
            .collect();
        let partitions: Vec<_> = snapshot
            .partitions
            .iter()
            .map(|(tp, _)| tp.to_string())
            .collect();
        format!("{} | {}", brokers.join(" "), partitions.join(" "))
    };
    let all = Filter::default;
    assert_eq!(
        names(Filter {
            topics: vec!["orders.*".parse().expect("topic pattern should parse")],
            ..all()
        }),
        "1 2 3 | orders.eu-0 orders.eu-1 orders.eu-2 orders.us-0"
    );
    assert_eq!(
        names(Filter {
            brokers: vec![BrokerId(3)],
            ..all()
        }),
        "3 | orders.eu-0 orders.eu-1 orders.eu-2 orders.us-0"
    );
    assert_eq!(
        names(Filter {
            not_preferred: true,
            ..all()
        }),
        "1 2 3 | orders.eu-1 orders.eu-2 orders.us-0"
    );
    assert_eq!(
        names(Filter {
            leaderless: true,
            ..all()
        }),
        "1 2 3 | orders.us-0"
    );
    assert_eq!(
        names(Filter {
            under_replicated: true,
            brokers: vec![BrokerId(2)],
            ..all()
        }),
        "2 | orders.eu-0 orders.eu-1 orders.eu-2"
    );
}

/// Returns the [`example`] with the bytes per second of its first partitions.
fn with_traffic(filter: &Filter, rates: &[f64]) -> Snapshot {
    let mut cluster = example();
    cluster.topics.remove("orders.us");

    let mut sample = LoadSample::new(LoadUnit::Bytes);
    for ((name, _, partition), &rate) in cluster.partitions().zip(rates) {
        sample.insert(name, partition.index, Rate::new(rate, [rate; 2]));
    }
    let traffic = Traffic::new(sample, &cluster, Duration::from_secs(10));

    let mut snapshot = Snapshot::new(cluster, filter);
    snapshot.add_traffic(traffic);
    snapshot
}

#[test]
fn traffic_is_shown_by_broker_and_busiest_partition_first() {
    let snapshot = with_traffic(&Filter::default(), &[0.0, 2.5e6, 5e5, 1e6]);
    let narrow = Look {
        colour: false,
        width: Some(80),
    };
    let reports = [
        render(&snapshot, false, Format::Table, Look::default()),
        render(&snapshot, false, Format::Table, narrow),
        render(&snapshot, true, Format::Table, Look::default()),
        render(&snapshot, true, Format::Plain, Look::default()),
    ];
    expect![[r#"
        BROKER  ADDRESS               LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC    TRAFFIC  SHARE
             1  kafka-1.example:9092      3          1    +2         4            0  3.00 MB/s    75%  ████████████████████
             2  kafka-2.example:9092      1          2    -1         4            0  1.00 MB/s    25%  ███████
             3  down                      0          1    -1         3            3      0 B/s     0%

        4 partitions of 2 topics: 2 off their preferred leader, 0 leaderless, 3 under-replicated
        traffic over 10s: 4.00 MB/s

        BROKER  ADDRESS         LEADS  PREFERRED    TRAFFIC  SHARE
             1  kafka-1…e:9092      3          1  3.00 MB/s    75%  ████████████████████
             2  kafka-2…e:9092      1          2  1.00 MB/s    25%  ███████
             3  down                0          1      0 B/s     0%

        4 partitions of 2 topics:
          2 off their preferred leader, 0 leaderless, 3 under-replicated
        traffic over 10s: 4.00 MB/s

        PARTITION    LEADER  PREFERRED  REPLICAS  ISR  ELR     TRAFFIC  SHARE
        orders.eu-1       1          2  2,3,1     1,2  none  2.50 MB/s    62%
        payments-0        2          2  2,1       2,1  none  1.00 MB/s    25%
        orders.eu-2       1          3  3,1,2     1,2  none   500 kB/s    12%
        orders.eu-0       1          1  1,2,3     1,2  none      0 B/s     0%

        4 partitions of 2 topics: 2 off their preferred leader, 0 leaderless, 3 under-replicated
        traffic over 10s: 4.00 MB/s

        topic=orders.eu partition=1 leader=1 preferred=2 replicas=2,3,1 isr=1,2 elr=none bytes_per_second=2500000 share=0.625 unmeasured=0
        topic=payments partition=0 leader=2 preferred=2 replicas=2,1 isr=2,1 elr=none bytes_per_second=1000000 share=0.25 unmeasured=0
        topic=orders.eu partition=2 leader=1 preferred=3 replicas=3,1,2 isr=1,2 elr=none bytes_per_second=500000 share=0.125 unmeasured=0
        topic=orders.eu partition=0 leader=1 preferred=1 replicas=1,2,3 isr=1,2 elr=none bytes_per_second=0 share=0 unmeasured=0
    "#]].assert_eq(&reports.join("\n"));
}

#[test]
fn unmeasured_traffic_is_unknown_instead_of_zero() {
    let snapshot = with_traffic(&Filter::default(), &[0.0, 2_000.0]);
    let reports = [
        render(&snapshot, false, Format::Table, Look::default()),
        render(&snapshot, false, Format::Plain, Look::default()),
        render(&snapshot, true, Format::Json, Look::default()),
    ];
    expect![[r#"
        BROKER  ADDRESS               LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC             TRAFFIC  SHARE
             1  kafka-1.example:9092      3          1    +2         4            0  at least 2.00 kB/s      -  ████████████████████
             2  kafka-2.example:9092      1          2    -1         4            0             unknown      -
             3  down                      0          1    -1         3            3               0 B/s     0%

        4 partitions of 2 topics: 2 off their preferred leader, 0 leaderless, 3 under-replicated
        traffic over 10s: at least 2.00 kB/s; 2 partitions not measured

        broker=1 state=up address=kafka-1.example:9092 rack=- leads=3 preferred=1 difference=2 out_of_sync=0 replicas=4 drained=false bytes_per_second=- share=- unmeasured=1
        broker=2 state=up address=kafka-2.example:9092 rack=- leads=1 preferred=2 difference=-1 out_of_sync=0 replicas=4 drained=false bytes_per_second=- share=- unmeasured=1
        broker=3 state=down address=- rack=- leads=0 preferred=1 difference=-1 out_of_sync=3 replicas=3 drained=false bytes_per_second=0 share=0 unmeasured=0

        {"ok":true,"counts":{"topics":2,"partitions":4,"not_preferred":2,"leaderless":0,"under_replicated":3},"traffic":{"sample_ms":10000,"bytes_per_second":null,"share":null,"unmeasured":2},"brokers":[{"broker":1,"address":"kafka-1.example:9092","rack":null,"up":true,"leads":3,"preferred":1,"difference":2,"out_of_sync":0,"replicas":4,"drained":false,"bytes_per_second":null,"share":null,"unmeasured":1},{"broker":2,"address":"kafka-2.example:9092","rack":null,"up":true,"leads":1,"preferred":2,"difference":-1,"out_of_sync":0,"replicas":4,"drained":false,"bytes_per_second":null,"share":null,"unmeasured":1},{"broker":3,"address":null,"rack":null,"up":false,"leads":0,"preferred":1,"difference":-1,"out_of_sync":3,"replicas":3,"drained":false,"bytes_per_second":0,"share":0.0,"unmeasured":0}],"partitions":[{"topic":"orders.eu","partition":1,"leader":1,"preferred":2,"replicas":[2,3,1],"isr":[1,2],"elr":[],"bytes_per_second":2000,"share":1.0,"unmeasured":0},{"topic":"orders.eu","partition":0,"leader":1,"preferred":1,"replicas":[1,2,3],"isr":[1,2],"elr":[],"bytes_per_second":0,"share":0.0,"unmeasured":0},{"topic":"orders.eu","partition":2,"leader":1,"preferred":3,"replicas":[3,1,2],"isr":[1,2],"elr":[],"bytes_per_second":null,"share":null,"unmeasured":1},{"topic":"payments","partition":0,"leader":2,"preferred":2,"replicas":[2,1],"isr":[2,1],"elr":[],"bytes_per_second":null,"share":null,"unmeasured":1}]}
    "#]].assert_eq(&reports.join("\n"));
}

#[test]
fn share_of_the_traffic_does_not_depend_on_the_partition_filters() {
    let filter = Filter {
        brokers: vec![BrokerId(1)],
        not_preferred: true,
        ..Filter::default()
    };
    let snapshot = with_traffic(&filter, &[100.0, 100.0, 200.0, 600.0]);
    let line = render(&snapshot, false, Format::Plain, Look::default());
    assert!(
        line.ends_with(" bytes_per_second=300 share=0.3 unmeasured=0\n"),
        "{line}"
    );
}

/// Broker 1 has two volumes, of which 30% are used. Broker 2 reports neither its volume nor
/// `orders.eu-1`.
fn sizes() -> Sizes {
    let dir = |free: Option<u64>, replicas: &[(&str, i32, u64)]| {
        let mut dir = LogDir::default();
        dir.total_bytes = free.map(|_| 100 << 20);
        dir.usable_bytes = free.map(|free| free << 20);
        for &(topic, index, kib) in replicas {
            dir.replicas.insert((topic.into(), index), kib << 10);
        }
        dir
    };
    let first = vec![
        dir(Some(90), &[("orders.eu", 0, 0), ("orders.eu", 1, 10)]),
        dir(Some(50), &[("orders.eu", 2, 20), ("payments", 0, 2_000)]),
    ];
    let second = vec![dir(
        None,
        &[
            ("orders.eu", 0, 0),
            ("orders.eu", 2, 20),
            ("payments", 0, 2_048),
        ],
    )];

    let mut view = View::new(example());
    for (broker, mut dirs) in view.brokers.values_mut().zip([first, second]) {
        for (dir, path) in dirs.iter_mut().zip(["/a", "/b"]) {
            dir.path = path.to_owned();
        }
        broker.log_dirs = Some(dirs);
    }
    Sizes::new(view)
}

#[test]
fn sizes_are_shown_by_broker_and_largest_partition_first() {
    let mut snapshot = Snapshot::new(example(), &Filter::default());
    snapshot.add_sizes(sizes());
    let reports = [
        render(&snapshot, false, Format::Table, Look::default()),
        render(&snapshot, true, Format::Table, Look::default()),
        render(&snapshot, false, Format::Plain, Look::default()),
        render(&snapshot, true, Format::Plain, Look::default()),
    ];
    expect![[r#"
        BROKER  ADDRESS               LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC            STORED  DISK USED
             1  kafka-1.example:9092      3          1    +2         4            0           1.9 MiB        30%
             2  kafka-2.example:9092      1          2    -1         4            0  at least 2.0 MiB          -
             3  down                      0          2    -2         4            4           unknown          -

        BROKER  LOG DIRECTORY  REPLICAS    STORED  DISK USED  STATE
             1  /a                    2  10.0 KiB        10%  online
             1  /b                    2   1.9 MiB        50%  online

        5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated
        stored in all replicas: at least 4.0 MiB; 5 replicas not read

        PARTITION    LEADER  PREFERRED  REPLICAS  ISR   ELR     STORED  LOG DIRECTORIES
        payments-0        2          2  2,1       2,1   none   2.0 MiB  /a,/b
        orders.eu-2       1          3  3,1,2     1,2   none  20.0 KiB  -,/b,/a
        orders.eu-1       1          2  2,3,1     1,2   none  10.0 KiB  -,-,/a
        orders.eu-0       1          1  1,2,3     1,2   none       0 B  /a,/a,-
        orders.us-0    none          3  3         none  3      unknown  -

        5 partitions of 3 topics: 3 off their preferred leader, 1 leaderless, 4 under-replicated
        stored in all replicas: at least 4.0 MiB; 5 replicas not read

        broker=1 state=up address=kafka-1.example:9092 rack=- leads=3 preferred=1 difference=2 out_of_sync=0 replicas=4 drained=false stored_bytes=2078720 unread=0 disk_used=0.3 log_dirs=/a,/b log_dir_bytes=10240,2068480 log_dir_used=0.1,0.5
        broker=2 state=up address=kafka-2.example:9092 rack=- leads=1 preferred=2 difference=-1 out_of_sync=0 replicas=4 drained=false stored_bytes=- unread=1 disk_used=- log_dirs=/a log_dir_bytes=2117632 log_dir_used=-
        broker=3 state=down address=- rack=- leads=0 preferred=2 difference=-2 out_of_sync=4 replicas=4 drained=false stored_bytes=- unread=4 disk_used=- log_dirs=- log_dir_bytes=- log_dir_used=-

        topic=payments partition=0 leader=2 preferred=2 replicas=2,1 isr=2,1 elr=none stored_bytes=2097152 unread=0 log_dirs=/a,/b
        topic=orders.eu partition=2 leader=1 preferred=3 replicas=3,1,2 isr=1,2 elr=none stored_bytes=20480 unread=0 log_dirs=-,/b,/a
        topic=orders.eu partition=1 leader=1 preferred=2 replicas=2,3,1 isr=1,2 elr=none stored_bytes=10240 unread=0 log_dirs=-,-,/a
        topic=orders.eu partition=0 leader=1 preferred=1 replicas=1,2,3 isr=1,2 elr=none stored_bytes=0 unread=0 log_dirs=/a,/a,-
        topic=orders.us partition=0 leader=none preferred=3 replicas=3 isr=none elr=3 stored_bytes=- unread=1 log_dirs=-
    "#]].assert_eq(&reports.join("\n"));
}

#[test]
fn sizes_follow_the_filters_and_combine_with_the_traffic() {
    let filter = Filter {
        brokers: vec![BrokerId(1)],
        not_preferred: true,
        ..Filter::default()
    };
    let mut snapshot = with_traffic(&filter, &[100.0, 200.0, 100.0, 600.0]);
    snapshot.add_sizes(sizes());
    let narrow = Look {
        colour: false,
        width: Some(100),
    };
    let reports = [
        render(&snapshot, false, Format::Table, narrow),
        render(&snapshot, true, Format::Json, Look::default()),
    ];
    expect![[r#"
        BROKER  ADDRESS               LEADS  PREFERRED    STORED  DISK USED  TRAFFIC  SHARE
             1  kafka-1.example:9092      2          0  30.0 KiB        30%  300 B/s    30%

        BROKER  LOG DIRECTORY  REPLICAS    STORED  DISK USED  STATE
             1  /a                    1  10.0 KiB        10%  online
             1  /b                    1  20.0 KiB        50%  online

        2 partitions of 1 topic: 2 off their preferred leader, 0 leaderless, 2 under-replicated
        stored on broker 1: 30.0 KiB
        traffic over 10s: 300 B/s

        {"ok":true,"counts":{"topics":1,"partitions":2,"not_preferred":2,"leaderless":0,"under_replicated":2},"traffic":{"sample_ms":10000,"bytes_per_second":300,"share":0.3,"unmeasured":0},"size":{"stored_bytes":30720,"unread":0},"brokers":[{"broker":1,"address":"kafka-1.example:9092","rack":null,"up":true,"leads":2,"preferred":0,"difference":2,"out_of_sync":0,"replicas":2,"drained":false,"bytes_per_second":300,"share":0.3,"unmeasured":0,"stored_bytes":30720,"unread":0,"disk_used":0.3,"log_dirs":[{"path":"/a","state":"online","replicas":1,"stored_bytes":10240,"disk_used":0.1},{"path":"/b","state":"online","replicas":1,"stored_bytes":20480,"disk_used":0.5}]}],"partitions":[{"topic":"orders.eu","partition":2,"leader":1,"preferred":3,"replicas":[3,1,2],"isr":[1,2],"elr":[],"bytes_per_second":100,"share":0.1,"unmeasured":0,"stored_bytes":20480,"unread":0,"log_dirs":[null,"/b","/a"]},{"topic":"orders.eu","partition":1,"leader":1,"preferred":2,"replicas":[2,3,1],"isr":[1,2],"elr":[],"bytes_per_second":200,"share":0.2,"unmeasured":0,"stored_bytes":10240,"unread":0,"log_dirs":[null,null,"/a"]}]}
    "#]].assert_eq(&reports.join("\n"));
}

#[test]
fn sizes_and_traffic_together_fit_the_terminal() {
    let mut snapshot = with_traffic(&Filter::default(), &[100.0, 200.0, 100.0, 600.0]);
    snapshot.add_sizes(sizes());
    for width in 90..160 {
        let look = Look {
            colour: false,
            width: Some(width),
        };
        let report = render(&snapshot, false, Format::Table, look);
        let widest = report.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(width), "{width} columns:\n{report}");
    }
}

//! The whole report for each kind of incident, in one snapshot: `tests/snapshots/advice.txt`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::process::Command;
use std::time::Duration;

use expect_test::expect_file;
use klamm_client::ErrorCode;
use klamm_plan::advice::{self, Situation};
use klamm_plan::{
    BrokerId, BrokerState, BrokerStatus, Certificate, Controllers, LogDir, NodeProfile, Partition,
    Quorum, Reassignment, ReassignmentJournal, SettingSource, StalledLink, Subject, Topic,
    Unverified, View,
};

use super::report::Report;
use crate::connect::testing::cluster;
use crate::engines::reassignment::UnfinishedRun;
use crate::engines::remedy::StepList;
use crate::ui::table::Look;

const TOPIC: &str = "orders";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

type Incident = (&'static str, fn(&mut Site));

const INCIDENTS: &[Incident] = &[
    ("a broker is down", |site| site.fence(3)),
    ("a combined node is down", |site| {
        site.set_voters(1..=3, 1..=2);
        site.fence(3);
    }),
    ("a broker is down in ZooKeeper mode", |site| {
        site.view.controllers = Controllers::Unknown;
        site.view.uses_zookeeper = true;
        site.fence(3);
    }),
    ("a broker is down, or may be starting", |site| {
        let missing = Unverified::new(None, Subject::NoBrokerIsStarting, "timed out");
        site.view.unverified.push(missing);
        site.fence(3);
    }),
    ("a rack is down", |site| {
        for id in site.ids().filter(|id| id % 3 == 0) {
            site.fence(id);
            site.view.fenced_racks.insert(BrokerId(id), "c".into());
        }
    }),
    (
        "a partition has two replicas in one of three racks",
        |site| {
            site.set_racks(|id| ["a", "b", "c"][id as usize % 3]);
            site.view
                .cluster
                .brokers
                .insert(BrokerId(99), Some("c".into()));
            site.view
                .brokers
                .insert(BrokerId(99), BrokerState::new(BrokerStatus::Responding, ""));
            let replicas = [99, 1, 2].map(BrokerId).into();
            *site.partitions().next().unwrap() = Partition::new(0, replicas);
        },
    ),
    ("the cluster has only two racks", |site| {
        site.set_racks(|id| ["a", "b"][id as usize % 2]);
    }),
    ("two brokers are down", |site| {
        site.fence(2);
        site.fence(3);
    }),
    ("the same, before Kafka 3.7", |site| {
        site.view.cluster.uncapped_min_isr.insert(BrokerId(1));
        site.fence(2);
        site.fence(3);
    }),
    ("the same, under an assumed min ISR", |site| {
        site.view.assumes_default_min_isr = true;
        site.fence(2);
        site.fence(3);
    }),
    ("the last leader had a min ISR of 1", |site| {
        site.add_topic("events", &[3, 1]);
        drop_from_isr(site.partitions().next().unwrap(), BrokerId(1));
        site.fence(3);
    }),
    ("a broker is drained", |site| site.drain(3)),
    ("a roll has rejected a broker", |site| {
        site.drain(3);
        for id in site.ids() {
            let value = if id == 3 { "true" } else { "false" };
            let setting = (
                SettingSource::File,
                "unclean.leader.election.enable",
                Some(value),
            );
            site.profiles
                .insert(BrokerId(id), NodeProfile::new([setting]));
        }
    }),
    ("a drained broker is down", |site| {
        site.drain(3);
        site.fence(3);
    }),
    (
        "a reassignment has left its settings behind",
        Site::leave_settings,
    ),
    ("an interrupted reassignment has a journal", |site| {
        site.leave_settings();
        site.drain(3);
        site.partitions().last().unwrap().replicas.pop();
        site.partitions().last().unwrap().isr.retain(|id| id.0 != 3);

        let mut journal = ReassignmentJournal::default();
        let command = ["reassignments", "--execute", "/srv/my plans/add.json"];
        journal.command = command.map(str::to_owned).into();
        let path = "/state/klamm/reassignments-test.json".into();
        site.reassignment = Some(UnfinishedRun { path, journal });
    }),
    (
        "an interrupted reassignment's journal is elsewhere",
        |site| {
            site.leave_settings();
            site.drain(3);
            site.partitions().last().unwrap().replicas.pop();
            site.partitions().last().unwrap().isr.retain(|id| id.0 != 3);
        },
    ),
    ("a new broker's copies await their hand-over", |site| {
        site.drain(3);
        let journal = r#"{"klamm_reassignment_version": 1, "cluster_id": "test", "throttle": null,
            "configs": [], "partitions": [{"topic": "orders", "partition": 0, "topic_id": null,
            "original": [1, 2], "target": [3, 2]}]}"#;
        let journal = ReassignmentJournal::from_json(journal).unwrap();
        let path = "/state/klamm/reassignments-test.json".into();
        site.reassignment = Some(UnfinishedRun { path, journal });
    }),
    ("a topic's only replica is down", |site| {
        site.add_topic("scratch", &[3]);
        site.add_topic("__consumer_offsets", &[3]);
        site.fence(3);
    }),
    ("the last leader is late after a power loss", |site| {
        site.drop_from_isrs(1);
        site.drop_from_isrs(2);
        site.fence(3);
    }),
    ("the last leader is early after a power loss", |site| {
        site.drop_from_isrs(1);
        site.fence(2);
        site.drop_from_isrs(3);
    }),
    (
        "the in-sync replicas are down, beside a stale one",
        |site| {
            site.drop_from_isrs(1);
            site.fence(2);
            site.fence(3);
        },
    ),
    ("several last leaders are down", |site| {
        site.add_topic("pair", &[3, 2]);
        site.drop_from_isrs(1);
        site.partitions().next().unwrap().isr = vec![BrokerId(3)];
        site.fence(3);
        site.fence(2);
    }),
    ("the last leader runs again, and must not stop", |site| {
        site.set_voters(1..=3, 2..=3);
        site.drop_from_isrs(2);
        site.fence(1);
        site.drop_from_isrs(3);
    }),
    ("all replicas run, and none is eligible", |site| {
        site.ids().for_each(|id| site.drop_from_isrs(id));
    }),
    ("two dedicated controllers are dead", Site::lose_quorum),
    ("two combined nodes are dead", |site| {
        site.lose_quorum();
        site.fail(2, BrokerStatus::Silent, "connection refused");
        site.fail(3, BrokerStatus::Silent, "connection refused");
    }),
    (
        "the last in-sync replicas have died with the quorum",
        |site| {
            site.drop_from_isrs(1);
            site.lose_quorum();
            site.fail(2, BrokerStatus::Silent, "connection refused");
            site.fail(3, BrokerStatus::Silent, "connection refused");
        },
    ),
    ("a controller is down", |site| {
        site.set_voters(101..=103, 101..=102)
    }),
    ("a controller has a new disk", |site| {
        site.set_voters(101..=103, 101..=102);
        if let Controllers::Quorum(quorum) = &mut site.view.controllers {
            quorum.observers.insert(BrokerId(103));
        }
    }),
    ("the controllers have lost their metadata log", |site| {
        site.set_voters(101..=101, 101..=101);
        if let Controllers::Quorum(quorum) = &mut site.view.controllers {
            quorum.unknown_brokers = site.view.cluster.broker_ids();
        }
    }),
    ("a broker is frozen", |site| {
        site.fail(3, BrokerStatus::Silent, "timed out");
    }),
    ("the last in-sync replica has just failed", |site| {
        site.partitions().last().unwrap().isr.truncate(1);
        site.fail(
            *site.ids().end(),
            BrokerStatus::Silent,
            "connection refused",
        );
    }),
    ("a leader advertises a closed port", |site| {
        site.fail(3, BrokerStatus::Unreachable, "connection refused")
            .is_refusing = true;
    }),
    ("a listener is at its connection limit", |site| {
        site.fail(3, BrokerStatus::Hung, "timed out").is_unconfirmed = true;
    }),
    ("a follower reaches no leader", |site| {
        site.stall(|_, follower| follower == 3);
        site.fail(
            3,
            BrokerStatus::Hung,
            "it receives no records from 2 leaders",
        );
    }),
    ("a leader serves no follower", Site::isolate_leader),
    ("the same, after the ISRs have shrunk", |site| {
        site.isolate_leader();
        site.shrink_isrs();
    }),
    ("the same, without ELRs", |site| {
        site.isolate_leader();
        site.shrink_isrs();
        site.partitions().for_each(|partition| partition.elr = None);
    }),
    ("one link is cut", |site| {
        site.stall(|leader, follower| (leader, follower) == (1, 3));
        site.shrink_isrs();
    }),
    ("an ACL stops all replication", |site| {
        site.stall(|_, _| true);
        site.shrink_isrs();
    }),
    ("one advertised listener is wrong", |site| site.hide(3)),
    ("all advertised listeners are wrong", |site| {
        site.ids().for_each(|id| site.hide(id))
    }),
    ("most certificates have expired", |site| {
        for id in site.ids().skip(1) {
            site.fail(id, BrokerStatus::TlsFailed, "its certificate has expired");
        }
    }),
    ("a broker applies no metadata", |site| {
        site.fail(3, BrokerStatus::Stale, "it is 40 offsets behind");
    }),
    ("a broker is slow", |site| {
        site.fail(
            3,
            BrokerStatus::Slow,
            "it does not list its log directories",
        );
    }),
    ("a broker recovers its logs", |site| {
        site.fence(3);
        site.view.starting.insert(BrokerId(3));
    }),
    ("a throttle was left behind", |site| {
        site.drop_from_isrs(3);
        site.broker(3).is_throttled = true;
    }),
    ("a log directory has failed", |site| {
        let mut dir = LogDir::default();
        dir.path = "/data/2".into();
        dir.error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
        site.broker(3).log_dirs = Some(vec![dir]);
    }),
    (
        "a broker is down, and another disk is nearly full",
        |site| {
            let mut dir = LogDir::default();
            dir.path = "/data/1".into();
            dir.total_bytes = Some(100 << 30);
            dir.usable_bytes = Some(1 << 30);
            dir.replicas.insert((TOPIC.into(), 0), 90 << 30);
            site.broker(1).log_dirs = Some(vec![dir]);
            site.fence(3);
        },
    ),
    ("a certificate expires soon", |site| {
        let certificate = Certificate::new("CN=kafka-1", 365 * DAY, 2 * DAY);
        site.broker(1).certificates.push(certificate);
    }),
    ("the internal topics need another broker", |site| {
        let factor = site.ids().count() + 1;
        for id in site.ids() {
            let mut dir = LogDir::default();
            dir.replicas.insert((TOPIC.into(), 0), 0);
            site.broker(id).log_dirs = Some(vec![dir]);
            site.broker(id).offsets_replication_factor = Some(factor);
            site.broker(id).transaction_replication_factor = Some(factor);
        }
    }),
    ("a leader rejects its partition", |site| {
        site.broker(1).unserved.insert((TOPIC.into(), 0));
    }),
    ("a coordinator has failed to load", |site| {
        site.add_topic("__consumer_offsets", &[1, 2, 3]);
        site.view.dead_coordinators.insert(0);
    }),
    ("a reassignment's target is dead", |site| {
        let target = BrokerId(99);
        let partition = site.partitions().next().unwrap();
        partition.replicas.push(target);
        partition.reassigning = true;

        let mut reassignment = Reassignment::default();
        reassignment.adding.push(target);
        site.view
            .reassignments
            .insert((TOPIC.into(), 0), reassignment);
    }),
];

#[test]
fn reports_match_the_snapshot() {
    let mut text = String::new();
    for (name, cause) in INCIDENTS {
        let mut site = Site::new(3, 3);
        cause(&mut site);
        text += &format!("=== {name}\n{}\n", site.report());
    }

    expect_file!["../../../tests/snapshots/advice.txt"].assert_eq(&text);
}

#[test]
fn stopped_brokers_fit_a_terminal() {
    const COLUMNS: usize = 80;
    // A real run adds this to each command.
    const CONNECTION: &str = " --bootstrap-server kafka-1.example:9092";

    let mut site = Site::new(3, 6);
    for (name, partitions) in [
        ("__consumer_offsets", 50),
        ("audit", 3),
        ("invoices", 3),
        ("payments", 6),
        ("shipments", 3),
    ] {
        site.view
            .cluster
            .topics
            .insert(name.into(), spread_topic(3, partitions));
    }

    // The mark of a drain takes another row.
    site.drain(3);

    let mut text = String::new();
    for (id, max_rows) in [(3, 24), (2, 40)] {
        site.fence(id);
        let look = Look {
            width: Some(COLUMNS),
            ..Look::default()
        };
        let report = site
            .check()
            .table(look)
            .replace(".sh", &format!(".sh{CONNECTION}"));
        let screen = format!("$ klamm check\n{report}");

        // The terminal wraps a long command.
        let rows: usize = screen
            .lines()
            .map(|line| line.len().div_ceil(COLUMNS).max(1))
            .sum();
        assert!(rows <= max_rows, "{rows} rows:\n{screen}");
        assert!(screen.contains("SIGKILL"), "{screen}");
        text.extend([&screen, "\n"]);
    }

    expect_file!["../../../tests/snapshots/brokers-down.txt"].assert_eq(&text);
}

#[test]
fn one_fault_on_thirty_brokers_fits_forty_lines() {
    let mut too_long = String::new();
    for (name, cause) in INCIDENTS {
        let mut site = Site::new(30, 600);
        cause(&mut site);

        let report = site.report();
        let parts: Vec<_> = report
            .split("\n\n")
            .filter(|part| !part.starts_with("BROKER"))
            .collect();
        let rest = parts.join("\n\n");
        if let lines @ 41.. = rest.lines().count() {
            too_long += &format!("=== {name}: {lines} lines\n{rest}");
        }
    }

    assert!(too_long.is_empty(), "{too_long}");
}

#[test]
fn every_cause_has_a_step_in_json() {
    for (name, cause) in INCIDENTS {
        let mut site = Site::new(3, 3);
        cause(&mut site);

        let json = serde_json::to_value(site.check()).unwrap();
        for cause in json["causes"].as_array().unwrap() {
            assert!(cause["next_steps"][0].is_string(), "{name}: {cause}");
        }
    }
}

#[test]
fn listed_commands_gain_no_drain_or_recovery() {
    for (name, cause) in INCIDENTS {
        let mut site = Site::new(3, 3);
        cause(&mut site);

        let json = serde_json::to_value(site.check()).unwrap();
        let causes = json["causes"].as_array().unwrap().iter();
        for owner in causes.chain([&json["unverified_advice"]]) {
            let commands = owner["commands"].to_string();
            for verb in [" drain ", " recover", " --cancel", "min.insync"] {
                assert!(!commands.contains(verb), "{name}: {commands}");
            }
        }
    }
}

#[test]
fn log_dump_passes_every_segment_in_one_argument() {
    const TOOL: &str = "kafka-dump-log.sh";
    const GUIDE: &str = include_str!("../../../../../docs/guides/incidents.md");

    let mut site = Site::new(3, 3);
    site.add_topic("events", &[3, 1]);
    drop_from_isr(site.partitions().next().unwrap(), BrokerId(1));
    site.fence(3);

    let report = site.report();
    let mut lines = report.lines().map(str::trim);
    let command = lines.find(|line| line.starts_with(TOOL)).expect(&report);
    assert!(GUIDE.contains(command), "{command}");

    let directory = tempfile::tempdir().unwrap();
    for name in ["0010.log", "0000.log", "0005.log", "0005.index"] {
        std::fs::write(directory.path().join(name), "").unwrap();
    }
    let arguments = Command::new("sh")
        .args(["-c", &command.replace(TOOL, "printf '[%s]'")])
        .current_dir(&directory)
        .output()
        .unwrap()
        .stdout;
    assert_eq!(
        String::from_utf8_lossy(&arguments),
        "[--files][0000.log,0005.log,0010.log]"
    );
}

/// A cluster with three replicas and a min ISR of two.
struct Site {
    view: View,
    brokers: i32,
    profiles: BTreeMap<BrokerId, NodeProfile>,
    reassignment: Option<UnfinishedRun>,
}

impl Site {
    fn new(brokers: i32, partitions: i32) -> Self {
        let mut cluster = cluster(&Vec::from_iter(1..=brokers), &[]);
        cluster
            .topics
            .insert(TOPIC.into(), spread_topic(brokers, partitions));
        let mut site = Self {
            view: View::new(cluster),
            brokers,
            profiles: BTreeMap::new(),
            reassignment: None,
        };
        site.set_voters(101..=103, 101..=103);
        site
    }

    fn check(&self) -> Report {
        let mut assessment = self.view.check_health();
        assessment.add_broken_addresses(&self.view);
        let situation = Situation {
            view: &self.view,
            unfiltered: &self.view,
            problems: &assessment.problems,
            stop: &[],
            profiles: &self.profiles,
        };
        let steps = StepList::new(&self.view, advice::steps(situation));
        Report::of(situation, &assessment, steps, self.reassignment.as_ref())
    }

    fn report(&self) -> String {
        self.check().table(Look::default())
    }

    fn ids(&self) -> RangeInclusive<i32> {
        1..=self.brokers
    }

    fn broker(&mut self, id: i32) -> &mut BrokerState {
        self.view.brokers.get_mut(&BrokerId(id)).unwrap()
    }

    fn partitions(&mut self) -> impl Iterator<Item = &mut Partition> {
        let topics = self.view.cluster.topics.values_mut();
        topics.flat_map(|topic| &mut topic.partitions)
    }

    fn add_topic(&mut self, name: &'static str, replicas: &[i32]) {
        let partition = Partition::new(0, replicas.iter().copied().map(BrokerId).collect());
        let topic = Topic::new(None, vec![partition]);
        self.view.cluster.topics.insert(name.into(), topic);
    }

    fn drain(&mut self, id: i32) {
        for partition in self.partitions() {
            partition.replicas.sort_by_key(|replica| replica.0 == id);
            partition.leader = partition.preferred_leader();
        }
    }

    /// Adds the throttle and the lowered min ISR of a reassignment.
    fn leave_settings(&mut self) {
        self.add_topic("events", &[1, 2, 3]);
        self.broker(1).default_min_isr = Some(2);
        self.broker(1).throttle_sources = [klamm_plan::SettingSource::Node].into();
    }

    fn set_racks(&mut self, rack_of: fn(i32) -> &'static str) {
        for (id, rack) in &mut self.view.cluster.brokers {
            *rack = Some(rack_of(id.0).into());
        }
    }

    fn set_voters(&mut self, voters: RangeInclusive<i32>, caught_up: RangeInclusive<i32>) {
        let mut quorum = Quorum::default();
        quorum.voters.extend(voters.map(BrokerId));
        quorum.caught_up.extend(caught_up.map(BrokerId));
        self.view.controllers = Controllers::Quorum(quorum);
    }

    fn lose_quorum(&mut self) {
        let key = "controller.quorum.bootstrap.servers";
        let servers = "node-1:9093,node-2:9093,node-3:9093";
        let profile = NodeProfile::new([(SettingSource::File, key, Some(servers))]);

        self.profiles.insert(BrokerId(1), profile);
        self.view.controllers = Controllers::Unavailable("timed out".into());
    }

    fn fail(&mut self, id: i32, status: BrokerStatus, reason: &str) -> &mut BrokerState {
        *self.broker(id) = BrokerState::new(status, reason);
        self.broker(id)
    }

    fn hide(&mut self, id: i32) {
        let reason = "unknown host";
        self.fail(id, BrokerStatus::Unreachable, reason);

        let subject = Subject::ServesRequests(BrokerId(id));
        self.view
            .unverified
            .push(Unverified::new(Some(BrokerId(id)), subject, reason));
    }

    fn fence(&mut self, id: i32) {
        self.drop_from_isrs(id);
        self.view.brokers.remove(&BrokerId(id));
        self.view.cluster.brokers.remove(&BrokerId(id));
        self.view.cluster.addresses.remove(&BrokerId(id));
    }

    fn drop_from_isrs(&mut self, id: i32) {
        for partition in self.partitions() {
            drop_from_isr(partition, BrokerId(id));
        }
    }

    fn isolate_leader(&mut self) {
        self.stall(|leader, _| leader == 1);
        let leader = self.fail(
            1,
            BrokerStatus::Hung,
            "2 followers receive no records from it",
        );
        leader.serves_no_follower = true;
    }

    /// Stalls the links that `is_cut` selects by leader and follower.
    fn stall(&mut self, is_cut: fn(i32, i32) -> bool) {
        let mut links = BTreeMap::new();
        for partition in self.partitions() {
            let index = partition.index;
            let (&leader, followers) = partition.replicas.split_first().unwrap();
            let reason = format!(
                "its replica of {TOPIC}-{index} stayed at offset 7 for 10 s, while the leader was at 9"
            );

            for &follower in followers.iter().filter(|id| is_cut(leader.0, id.0)) {
                let new = StalledLink::new(leader, Some(follower), &reason);
                let link = links.entry((leader, follower)).or_insert(new);
                link.partitions.insert((TOPIC.into(), index));
                link.is_in_sync = true;
            }
        }
        self.view.stalled_links = links.into_values().collect();
    }

    fn shrink_isrs(&mut self) {
        for link in &mut self.view.stalled_links {
            link.is_in_sync = false;
            for (name, index) in &link.partitions {
                let partition = self.view.cluster.partition_mut(name, *index).unwrap();
                drop_from_isr(partition, link.follower.unwrap());
            }
        }
    }
}

fn spread_topic(brokers: i32, partitions: i32) -> Topic {
    let partition = |index| {
        let replicas = (0..3).map(|rank| BrokerId((index + rank) % brokers + 1));
        Partition::new(index, replicas.collect())
    };

    let mut topic = Topic::new(None, (0..partitions).map(partition).collect());
    topic.min_isr = 2;
    topic
}

/// Changes a partition as Kafka's controller would.
fn drop_from_isr(partition: &mut Partition, id: BrokerId) {
    if !partition.isr.contains(&id) {
        return;
    }

    partition.isr.retain(|&member| member != id);
    partition.reported_isr.clone_from(&partition.isr);
    partition.leader = partition.isr.first().copied();
    if partition.isr.len() < 2 {
        partition.elr.get_or_insert_default().push(id);
    }
    if partition.isr.is_empty() {
        partition.last_known_elr = Some(vec![id]);
    }
}

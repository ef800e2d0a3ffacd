//! Differences between profiles, expectations, and the risks of an unfinished change.

use std::collections::BTreeMap;

use klamm_plan::{
    Controllers, Correction, Expectation, Expectations, Hazard, MaintenanceRisk, NodeProfile,
    Quorum, RollPhase, RollPlan, SettingSource, Subject, View,
};

use super::*;

const DEFAULTS: &str = "default:log.retention.hours=168 default:log.retention.minutes= \
    default:log.retention.ms= default:log.retention.bytes=-1 default:log.cleanup.policy=delete \
    default:min.insync.replicas=1 default:message.max.bytes=1000 default:ssl.key.password \
    default:authorizer.class.name= level=33 directory=A";

/// Parses words of the form `[SOURCE:]KEY[=VALUE]`. A key without a value is sensitive.
pub(crate) fn profile(words: &str) -> NodeProfile {
    let (mut settings, mut facts) = (Vec::new(), BTreeMap::new());
    for word in DEFAULTS.split(' ').chain(words.split_whitespace()) {
        let (key, value) = word
            .split_once('=')
            .map_or((word, None), |it| (it.0, Some(it.1)));
        match key.split_once(':') {
            Some(("default", key)) => settings.push((SettingSource::Default, key, value)),
            Some(("cluster", key)) => settings.push((SettingSource::Cluster, key, value)),
            Some((_, key)) => settings.push((SettingSource::Node, key, value)),
            None if key.contains('.') || key == "listeners" => {
                settings.push((SettingSource::File, key, value))
            }
            None => facts.extend(value.map(|it| (key, it))),
        }
    }
    let mut profile = NodeProfile::new(settings);
    profile.max_metadata_version = facts["level"].parse().ok();
    profile.directory_id = Some(facts["directory"].to_owned()).filter(|it| !it.is_empty());
    let finalized = facts.get("finalized").map(|it| it.parse().unwrap());
    profile
        .finalized_features
        .extend(finalized.map(|it| ("metadata.version".to_owned(), it)));
    profile
}

pub(crate) fn expect(words: &str) -> Expectations {
    words
        .split_whitespace()
        .map(|it| it.parse().unwrap())
        .collect()
}

#[test]
fn equivalent_profiles_have_no_changes() {
    for (before, after) in [
        ("", "log.retention.hours=168"),
        ("log.retention.hours=2", "log.retention.minutes=120"),
        ("log.retention.hours=-1", "log.retention.ms=-1"),
        (
            "log.retention.ms=5",
            "log.retention.ms=5 log.retention.minutes=1",
        ),
        ("a.b=TRUE c.d=1", "a.b=true c.d=1.0"),
        ("default:old.key=1", "default:new.key=2"),
        ("", "node:leader.replication.throttled.rate=9"),
        ("cluster:a.b=2 a.b=1", "cluster:a.b=2 a.b=2"),
        ("level= directory=", ""),
    ] {
        assert_eq!(
            profile(after).changes_since(&profile(before)),
            [],
            "{after}"
        );
    }
}

#[test]
fn harmful_changes_are_hazards() {
    let shorter = Some(Hazard::ShorterRetention);
    for (before, after, hazard) in [
        ("log.retention.hours=720", "", shorter),
        ("log.retention.ms=-1", "log.retention.hours=9999", shorter),
        ("", "log.retention.bytes=5", shorter),
        ("log.cleanup.policy=compact", "", shorter),
        ("", "log.retention.hours=-1", None),
        ("log.cleanup.policy=compact,delete", "", None),
        ("", "directory=B", Some(Hazard::NewDirectory)),
        ("broker.rack=a", "", Some(Hazard::LostRack)),
        ("broker.rack=a", "broker.rack=b", None),
        ("authorizer.class.name=A", "", Some(Hazard::LostAuthorizer)),
        (
            "cluster:a.b=1",
            "cluster:a.b=1 a.b=2",
            Some(Hazard::Overridden),
        ),
    ] {
        let changes = profile(after).changes_since(&profile(before));
        let hazards = Vec::from_iter(changes.iter().map(|it| it.hazard()));
        assert_eq!(hazards, [hazard], "{before} -> {after}");
    }
}

#[test]
fn declared_changes_pass() {
    for (expected, before, after) in [
        ("", "level=21 a.b=1", "a.b=2 log.retention.hours=720"),
        ("none", "a.b=1", "a.b=1"),
        ("a.b=1", "a.b=1", "a.b=1"),
        ("a.b=", "a.b=1", ""),
        ("none", "a.b=1", "a.b=1 node:a.b=2"),
        ("release=4.4", "level=21 removed.key=1", "removed.key"),
        ("log.retention.hours=1", "", "log.retention.minutes=60"),
        (
            "log.retention.hours directory",
            "",
            "log.retention.ms=1 directory=B",
        ),
        ("release=4.4", "level=21 default:a.b=1", "default:a.b=2"),
    ] {
        let changes = profile(after).changes_since(&profile(before));
        assert_eq!(
            expect(expected).judge(&profile(after), &changes, true),
            Ok(())
        );
    }
}

#[test]
fn mismatch_names_the_expectations_that_accept_it() {
    for (expected, before, after, cause, accepting) in [
        (
            "",
            "a.b=1",
            "a.b=2 log.retention.hours=1",
            "-> 3600000 (1 h)",
            "a.b log.retention.ms",
        ),
        ("", "", "directory=B", "directory: A -> B", "directory"),
        ("", "broker.rack=a", "", "a -> (unset)", "broker.rack"),
        (
            "none",
            "",
            "log.retention.hours=1",
            "-> 3600000 (1 h)",
            "log.retention.ms",
        ),
        (
            "none",
            "",
            "ssl.key.password",
            "(unset) -> (secret)",
            "ssl.key.password",
        ),
        (
            "none",
            "level=21 default:a.b=1",
            "default:a.b=2",
            "3.9 -> 4.4",
            "release=4.4",
        ),
        ("a.b=2", "a.b=1", "a.b=1", "a.b is 1, not 2", "a.b"),
        (
            "a.b=2",
            "cluster:a.b=1",
            "cluster:a.b=1 a.b=2",
            "dynamic default",
            "a.b",
        ),
        (
            "a.b=2",
            "",
            "a.b=2 directory=B",
            "directory: A -> B",
            "a.b=2 directory",
        ),
        (
            "release=4.4",
            "level=21 a.b=1",
            "default:a.b=2",
            "a.b: 1 -> 2",
            "release=4.4 a.b",
        ),
    ] {
        let after = profile(after);
        let changes = after.changes_since(&profile(before));
        let mismatch = expect(expected).judge(&after, &changes, true).unwrap_err();
        assert!(mismatch.to_string().contains(cause), "{mismatch}");
        assert_eq!(mismatch.accepted_by, Some(expect(accepting)));
        assert_eq!(expect(accepting).judge(&after, &changes, true), Ok(()));
    }
}

#[test]
fn retention_of_a_dedicated_controller_is_no_risk() {
    let after = profile("log.retention.hours=1");
    let changes = after.changes_since(&profile(""));

    assert_eq!(expect("").judge(&after, &changes, false), Ok(()));
}

#[test]
fn accepting_a_longer_retention_does_not_accept_the_opposite_change() {
    for (short, long) in [
        ("log.retention.hours=1", "log.retention.hours=720"),
        ("log.retention.bytes=1000", "log.retention.bytes=-1"),
        (
            "log.cleanup.policy=compact,delete",
            "log.cleanup.policy=delete",
        ),
    ] {
        let short = profile(short);
        let long = profile(long);

        let raise = long.changes_since(&short);
        let mismatch = expect("none").judge(&long, &raise, true).unwrap_err();
        let accepting = mismatch.accepted_by.unwrap();

        assert_eq!(accepting.judge(&long, &raise, true), Ok(()));
        assert_eq!(accepting.judge(&long, &[], true), Ok(()));
        let reduction = short.changes_since(&long);
        assert!(accepting.judge(&short, &reduction, true).is_err());
    }
}

#[test]
fn controller_needs_the_release_but_no_value() {
    let old = profile("level=21");
    assert_eq!(expect("a.b=1").judge(&old, &[], false), Ok(()));
    let mismatch = expect("release=4.4").judge(&old, &[], false).unwrap_err();
    assert_eq!(mismatch.to_string(), "its release is 3.9, not 4.4");
}

#[test]
fn unknown_release_is_named_as_unverified() {
    let zookeeper = profile("level= default:inter.broker.protocol.version=2.8-IV1");
    assert_eq!(zookeeper.release(), Some("2.8"));
    let later = profile("level=40 directory=");
    assert!(expect("release=4.4").judge(&later, &[], true).is_err());
    assert_eq!(expect("release=4.10").judge(&later, &[], true), Ok(()));
    assert_eq!(
        expect("release=4.10").unverifiable(BrokerId(1), &later, &later),
        [
            Subject::Release(BrokerId(1)),
            Subject::DirectoryId(BrokerId(1))
        ]
    );
}

#[test]
fn invalid_expectations_are_refused() {
    for text in [
        "",
        "=1",
        "release",
        "release=4.4.0",
        "release=4",
        "none=1",
        "a.b,c.d",
    ] {
        assert!(text.parse::<Expectation>().is_err(), "{text}");
    }
    for (expected, cause) in [
        ("log.retension.hours=1", "did you mean log.retention.hours?"),
        ("retention.ms", "did you mean log.retention.ms?"),
        ("max.message.bytes=1", "did you mean message.max.bytes?"),
        ("relase=4.4", "did you mean release?"),
        ("everything", "no node has"),
        ("release=4.4 no.such.key=hunter2", "no node has"),
        ("token.url=https://user:hunter2@host", "withholds"),
        ("none directory", "cannot be combined"),
        ("log.retention.hours=1 log.retention.ms=1", "two different"),
        ("ssl.key.password=hunter2", "withholds"),
        ("listener.name.a.ssl.key.password=hunter2", "withholds"),
    ] {
        let error = expect(expected)
            .validate(&[&profile("")])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(cause) && !error.contains("hunter2"),
            "{error}"
        );
    }
    let new_keys = expect("super.users message.max.bytes=1").validate(&[&profile("")]);
    assert_eq!(new_keys.unwrap(), ["super.users"]);
}

#[test]
fn credentials_in_a_url_are_withheld() {
    let profile = profile("token.url=https://user:hunter2@example.com");
    assert_eq!(profile.value("token.url"), Some("example.com (secret)"));
}

/// Returns the risks of brokers 1 and 2, and of controller 3 if it has a profile.
fn change_risks(nodes: &[&str]) -> Vec<MaintenanceRisk> {
    let mut cluster = Cluster::new("test");
    cluster
        .brokers
        .extend([1, 2].map(|id| (BrokerId(id), None)));
    let (mut view, mut quorum) = (View::new(cluster), Quorum::default());
    quorum.voters = ids(&[3]);
    quorum.caught_up = ids(&[3]);
    view.controllers = Controllers::Quorum(quorum);
    let profiles = (1..).map(BrokerId).zip(nodes.iter().map(|it| profile(it)));
    view.change_risks(&profiles.collect())
}

fn risks(nodes: &[&str]) -> Vec<String> {
    let risks = change_risks(nodes).into_iter();
    risks.map(|it| it.finding.detail).collect()
}

#[test]
fn disagreements_are_risks() {
    assert!(risks(&["broker.rack=a finalized=31", "", "message.max.bytes=1"]).is_empty());
    assert_eq!(
        risks(&["authorizer.class.name=A", "a.b=1 node:a.b=2", "level=21"]),
        [
            "the nodes run different releases: 3.9 on node 3; 4.4 on nodes 1,2",
            "the brokers disagree on authorizer.class.name: (unset) on node 2; A on node 1",
            "a.b is 1 in the file of node 2, but the dynamic value 2 overrides it",
        ]
    );
}

#[test]
fn min_isr_is_stored_only_once_all_brokers_are_upgraded() {
    let upgraded = "min.insync.replicas=2 finalized=13";
    let old = "min.insync.replicas=2 finalized=13 level=14";

    for (second, expected) in [
        (upgraded, Correction::StoreMinIsr(2)),
        (old, Correction::FinishRoll),
    ] {
        let risks = change_risks(&[upgraded, second, ""]);
        assert!(risks[1].finding.detail.contains("from 2 to 1"), "{risks:?}");
        assert_eq!(risks[1].correction, Some(expected));
    }
}

#[test]
fn lower_min_isr_is_predicted_before_finalizing() {
    assert!(risks(&["finalized=21", "min.insync.replicas=2", ""])[1].contains("from 2 to 1"));
    for (broker, controller, warning) in [
        ("min.insync.replicas=2", Some(""), Some("from 2 to 1")),
        ("min.insync.replicas=2", None, Some("could not read")),
        (
            "node:min.insync.replicas=3 cluster:min.insync.replicas=2",
            None,
            Some("from 3 to 2"),
        ),
        ("min.insync.replicas=2", Some("min.insync.replicas=2"), None),
        ("cluster:min.insync.replicas=2", Some(""), None),
        ("min.insync.replicas=2 level=25", None, None),
        ("", None, None),
    ] {
        let broker = format!("{broker} finalized=21");
        let risks = risks(&Vec::from_iter([&*broker; 2].into_iter().chain(controller)));
        assert!(risks[0].ends_with("that of 3.9"), "{risks:?}");
        assert_eq!(risks.len() > 1, warning.is_some(), "{risks:?}");
        assert!(warning.is_none_or(|it| risks[1].contains(it)), "{risks:?}");
    }
}

#[test]
fn reverted_retention_blocks_other_stops_until_the_logs_are_complete() {
    let mut cluster = Cluster::new("test");
    cluster
        .brokers
        .extend([1, 2].map(|id| (BrokerId(id), None)));
    let view = View::new(cluster);
    let mut plan = RollPlan::new(&view, &[].into(), false, None).unwrap();
    for (settings, is_suspect) in [
        ("", false),
        ("log.retention.ms=1", false),
        // The logs show what this has deleted.
        ("", false),
        ("log.cleanup.policy=compact", false),
        ("log.cleanup.policy=compact", false),
        ("", true),
    ] {
        plan.record_profile(BrokerId(1), Some(&profile(settings)));
        plan.nodes[0].enter(RollPhase::Starting);
        plan = RollPlan::from_json(&plan.to_json()).unwrap();
        assert_eq!(plan.refusals.contains(BrokerId(1)), is_suspect);
    }
    plan.nodes[0].fail("it lacks records".to_owned());
    assert!(plan.obstacle(&ids(&[2]), &view, &view).is_some());
    plan.refusals.confirm_copy(BrokerId(1));
    assert!(plan.obstacle(&ids(&[2]), &view, &view).is_none());
}

#[test]
fn expected_value_needs_the_type_of_its_default() {
    let profile = profile("default:a.flag=true default:a.ratio=1 broker.rack=1");
    for (expected, is_valid) in [
        ("message.max.bytes=4MB", false),
        ("message.max.bytes=", false),
        ("log.retention.hours=7d", false),
        ("a.flag=1", false),
        ("a.flag=FALSE a.ratio=0.5 broker.rack=east", true),
        ("log.retention.ms=-1 log.cleanup.policy=compact", true),
    ] {
        let result = expect(expected).validate(&[&profile]);
        assert_eq!(result.is_ok(), is_valid, "{expected}");
    }
}

#[test]
fn order_counts_only_where_kafka_uses_it() {
    for (key, before, after, is_change) in [
        (
            "listener.security.protocol.map",
            "A:SSL,B:PLAINTEXT",
            "B:PLAINTEXT,A:SSL",
            false,
        ),
        (
            "listener.security.protocol.map",
            "A:SSL,B:PLAINTEXT",
            "B:SSL,A:PLAINTEXT",
            true,
        ),
        (
            "max.connections.per.ip.overrides",
            "a:1,a:2",
            "a:2,a:1",
            true,
        ),
        (
            "advertised.listeners",
            "A://:1,B://:2",
            "B://:2,A://:1",
            false,
        ),
        ("advertised.listeners", "A://:1,B://:2", "A://:1", true),
        (
            "log.cleanup.policy",
            "compact,delete",
            "delete,compact",
            false,
        ),
        (
            "listener.name.a.sasl.enabled.mechanisms",
            "PLAIN,GSSAPI",
            "GSSAPI,PLAIN",
            false,
        ),
        ("log.dirs", "/a,/b", "/b,/a", true),
        ("controller.listener.names", "A,B", "B,A", true),
        ("listener.name.a.ssl.cipher.suites", "A,B", "B,A", true),
        (
            "group.consumer.assignors",
            "uniform,range",
            "range,uniform",
            true,
        ),
    ] {
        let [old, new] = [before, after].map(|it| format!("{key}={it}"));
        let changes = profile(&new).changes_since(&profile(&old));
        assert_eq!(!changes.is_empty(), is_change, "{old} -> {new}");
        let judged = expect(&old).judge(&profile(&new), &[], true);
        assert_eq!(judged.is_err(), is_change, "{old} -> {new}");
    }
}

#[test]
fn pattern_allows_only_matching_settings() {
    for (pattern, after, passes) in [
        (
            "listener.name.x.*",
            "listener.name.x.a=1 listener.name.x.b",
            true,
        ),
        ("listener.name.x.*", "listener.name.y.a=1", false),
        ("log.*.hours", "log.retention.hours=200", true),
        ("a.?", "a.bc=1", false),
        ("*", "a.b=1", true),
        ("*", "directory=B", false),
        ("*", "level=21", false),
    ] {
        let changes = profile(after).changes_since(&profile(""));
        let judged = expect(pattern).judge(&profile(after), &changes, true);
        assert_eq!(judged.is_ok(), passes, "{pattern}: {after}");
    }
    let unmatched = expect("log.* log.retension.* rsm*").validate(&[&profile("")]);
    assert_eq!(unmatched.unwrap(), ["log.retension.*", "rsm*"]);
    assert!("log.*=1".parse::<Expectation>().is_err());
}

#[test]
fn only_values_and_a_release_can_be_proven() {
    for (expected, node, is_proven) in [
        ("a.b=1 release=4.4", "a.b=1", true),
        ("a.b=1", "a.b=2", false),
        ("release=4.4", "level=21", false),
        ("release=4.10", "level=40", false),
        ("a.b=1 c.d", "a.b=1", false),
        ("a.b=1 directory", "a.b=1", false),
        ("none", "", false),
        ("", "", false),
    ] {
        assert_eq!(
            expect(expected).are_proven_by(&profile(node)),
            is_proven,
            "{expected}"
        );
    }
}

#[test]
fn only_configured_secrets_are_hidden_keys() {
    let profile = profile("rsm.config.dir node:plugin.key a.b=1");
    assert_eq!(
        Vec::from_iter(profile.hidden_keys()),
        ["plugin.key", "rsm.config.dir"]
    );
}

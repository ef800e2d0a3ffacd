//! The recovery of `t-0` on broker 1, after its only in-sync replica, broker 2, was fenced.

use klamm_client::ElectionType;
use klamm_client::leadership::plan::{
    Obstacle, RecoveryObstacle, RecoveryOptions, UncleanObstacle,
};
use klamm_client::leadership::{
    Election, JournalFile, LeadershipError, Outcome, Recovery, RecoveryOutcome, WaveOptions,
};
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::*;
use crate::support::{asked, elected, partition};

type Change = fn(&Cluster);

/// Broker 2 has not learned that it is fenced. Alone, it cannot reach the min ISR.
fn offline(offers: &[(ApiKey, VersionRange)]) -> Cluster {
    let cluster = healthy(offers, 1);
    set_min_isrs(&cluster, Ok("2"));
    set_quorum(&cluster, &[2]);
    set_registrations(&cluster, &[1, 2, 3], ErrorCode::NONE);
    freeze_metadata(&cluster, 2, 3_600 * SECOND);
    cluster.metadata().brokers.remove(1);
    large::set_isr(&cluster, 0, &[2]);
    set_leader(&cluster, -1);
    for server in &cluster.brokers {
        let cluster = cluster.clone();
        server.on(move |_, request: ElectLeadersRequest| {
            if asked(&request).is_some_and(|partitions| partitions.is_empty()) {
                return Reply::Answer(Default::default());
            }
            set_leader(&cluster, 1);
            large::set_isr(&cluster, 0, &[1, 3]);
            Reply::Answer(elected([("t", 0, ErrorCode::NONE)]))
        });
    }
    cluster
}

fn set_min_isrs(cluster: &Cluster, value: Result<&'static str, ErrorCode>) {
    for id in 1..=3 {
        set_min_isr(cluster, id, value);
    }
}

fn set_leader(cluster: &Cluster, id: i32) {
    cluster.metadata().topics[0].partitions[0].leader_id = id;
}

fn set_registrations(cluster: &Cluster, ids: &'static [i32], error: ErrorCode) {
    for server in &cluster.brokers {
        server.on(move |_, request: DescribeClusterRequest| {
            let brokers = ids.iter().map(|&broker_id| DescribeClusterBroker {
                broker_id,
                host: broker(broker_id).host().into(),
                port: 9092,
                is_fenced: broker_id == 2,
                ..Default::default()
            });
            let listed = brokers.filter(|it| !it.is_fenced || request.include_fenced_brokers);
            Reply::Answer(DescribeClusterResponse {
                error_code: error.0,
                brokers: listed.collect(),
                ..Default::default()
            })
        });
    }
}

/// Recovers to broker 1, and calls `change` at the prompt. Returns what was unverified before the
/// prompt, and whether the partition got a leader.
async fn recover(cluster: &Cluster, strict: bool, change: Change) -> (String, bool) {
    let (admin, dir) = (cluster.admin().await, tempfile::tempdir().unwrap());
    let journal = JournalFile::open(dir.path().join("journal")).unwrap();
    let view = Recovery::read_view(&admin).await.unwrap();
    let mut options = RecoveryOptions::default();
    options.to = Some(BrokerId(1));
    let recovery = Recovery::plan(&admin, view, |_, _| true, options, journal).await;
    let mut recovery = recovery.unwrap();
    let unverified = recovery.unverified_stops();
    assert_eq!(recovery.view().unverified, unverified);

    change(cluster);
    let mut waves = WaveOptions::default();
    waves.strict = strict;
    let result = recovery.run(waves, drop).await;
    let is_elected = cluster.metadata().topics[0].partitions[0].leader_id == 1;
    match result {
        Ok(()) if is_elected => {}
        Ok(()) => {
            let outcome = &recovery.partitions()[&("t".into(), 0)].outcome;
            assert_eq!(
                *outcome,
                RecoveryOutcome::Skipped(RecoveryObstacle::Changed)
            );
        }
        Err(error) => assert!(matches!(error, LeadershipError::Unverified(_)), "{error}"),
    }
    let unverified = unverified.iter().map(ToString::to_string);
    (unverified.collect(), is_elected)
}

#[tokio::test(start_paused = true)]
async fn refused_connection_verifies_the_stop() {
    let cluster = offline(&modern());
    cluster.network.remove(&broker(2));
    assert_eq!(recover(&cluster, true, |_| {}).await, (String::new(), true));
}

#[tokio::test(start_paused = true)]
async fn unverified_stop_fails_only_a_strict_recovery() {
    let old = modern_but(ApiKey::DESCRIBE_CLUSTER, VersionRange::new(0, 1));
    let cases: [(_, Change, _); 8] = [
        (modern(), |_| {}, "still serves clients"),
        (old, |_| {}, "Kafka 4.0"),
        (modern(), |it| it.network.swallow(&broker(2)), "timed out"),
        (
            modern(),
            |it| it.broker(2).on(|_, _: MetadataRequest| Reply::Silence),
            "no response",
        ),
        (
            modern(),
            |it| it.broker(2).on(|_, _: MetadataRequest| Reply::Close),
            "closed",
        ),
        (
            modern(),
            |it| it.network.add(&broker(2), it.broker(3)),
            "responds at its address",
        ),
        (
            modern(),
            |it| set_registrations(it, &[1, 3], ErrorCode::NONE),
            "not registered",
        ),
        (
            modern(),
            |it| set_registrations(it, &[], ErrorCode::UNKNOWN_SERVER_ERROR),
            "DescribeCluster",
        ),
    ];
    for (offers, change, reason) in cases {
        for strict in [true, false] {
            let cluster = offline(&offers);
            change(&cluster);
            let (unverified, is_elected) = recover(&cluster, strict, |_| {}).await;
            let is_named = unverified.starts_with("that broker 2 has stopped");
            assert!(
                is_named && unverified.contains(reason),
                "{reason}: {unverified}"
            );
            assert_eq!(is_elected, !strict, "{reason}");
        }
    }
}

/// Returns the brokers whose stops a recovery needs confirmed, besides the `stopped` ones.
async fn unconfirmed(cluster: &Cluster, stopped: &[i32], strict: bool) -> Vec<BrokerId> {
    let (admin, dir) = (cluster.admin().await, tempfile::tempdir().unwrap());
    let journal = JournalFile::open(dir.path().join("journal")).unwrap();
    let view = Recovery::read_view(&admin).await.unwrap();
    let mut options = RecoveryOptions::default();
    options.stopped.extend(ids(stopped));
    let recovery = Recovery::plan(&admin, view, |_, _| true, options, journal).await;
    let mut recovery = recovery.unwrap();

    let mut waves = WaveOptions::default();
    waves.strict = strict;
    recovery.run(waves, drop).await.unwrap();

    let unconfirmed = Vec::from_iter(recovery.unconfirmed_stops());
    let is_elected = cluster.metadata().topics[0].partitions[0].leader_id == 1;
    assert_eq!(is_elected, unconfirmed.is_empty());
    unconfirmed
}

#[tokio::test(start_paused = true)]
async fn silent_leader_that_can_acknowledge_writes_needs_a_confirmation() {
    let denied = Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    for (min_isr, stopped, needed) in [
        (Ok("1"), &[][..], &[2][..]),
        (denied, &[], &[2]),
        (Ok("2"), &[], &[]),
        (Ok("1"), &[3], &[2]),
        (Ok("1"), &[2], &[]),
    ] {
        let cluster = offline(&modern());
        set_min_isrs(&cluster, min_isr);
        cluster.network.swallow(&broker(2));

        let strict = stopped == [2];
        let found = unconfirmed(&cluster, stopped, strict).await;
        assert_eq!(found, ids(needed), "{min_isr:?} {stopped:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_follower_counts_towards_the_min_isr() {
    let (silence, stop): (Change, Change) = (
        |it| it.network.swallow(&broker(3)),
        |it| it.network.remove(&broker(3)),
    );
    for (change, needed) in [(silence, &[2][..]), (stop, &[])] {
        let cluster = offline(&modern());
        set_quorum(&cluster, &[2, 3]);
        cluster.metadata().brokers.remove(1);
        cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 2, 3].into_iter().collect();
        cluster.network.swallow(&broker(2));
        change(&cluster);
        assert_eq!(unconfirmed(&cluster, &[], false).await, ids(needed));
    }
}

#[tokio::test(start_paused = true)]
async fn stop_is_verified_again_after_the_prompt() {
    for strict in [true, false] {
        let cluster = offline(&modern());
        cluster.network.remove(&broker(2));
        let result = recover(&cluster, strict, |it| it.network.swallow(&broker(2))).await;
        assert_eq!(result, (String::new(), false));
    }
}

#[tokio::test(start_paused = true)]
async fn serving_broker_that_falls_silent_is_not_replaced() {
    let (silence, stop): (Change, Change) = (
        |it| it.network.swallow(&broker(2)),
        |it| it.network.remove(&broker(2)),
    );
    for (change, leader) in [(silence, -1), (stop, 1)] {
        let cluster = offline(&modern());
        let (admin, dir) = (cluster.admin().await, tempfile::tempdir().unwrap());
        let journal = JournalFile::open(dir.path().join("journal")).unwrap();
        let view = Recovery::read_view(&admin).await.unwrap();
        let recovery = Recovery::plan(&admin, view, |_, _| true, Default::default(), journal);
        let mut recovery = recovery.await.unwrap();
        change(&cluster);
        recovery.wait(10 * SECOND, drop).await.unwrap();
        recovery.run(Default::default(), drop).await.unwrap();
        assert_eq!(cluster.metadata().topics[0].partitions[0].leader_id, leader);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_replica_outside_the_isr_needs_no_verification() {
    let cluster = offline(&modern());
    set_quorum(&cluster, &[2, 3]);
    cluster.metadata().brokers.remove(1);
    cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 2, 3].into_iter().collect();
    cluster.network.remove(&broker(2));
    cluster.network.swallow(&broker(3));
    assert_eq!(recover(&cluster, true, |_| {}).await, (String::new(), true));
}

fn skipped(obstacle: UncleanObstacle) -> Outcome {
    Outcome::Skipped(Obstacle::Unclean(obstacle))
}

/// Returns the outcome of an unclean election of `t-0`, and what it has not verified.
async fn elect_uncleanly(
    cluster: &Cluster,
    forced: Option<BrokerId>,
) -> (Outcome, Vec<klamm_client::leadership::plan::Unverified>) {
    let admin = cluster.admin().await;
    let mut options = WaveOptions::default();
    options.overrides.brokers.extend(forced);

    let name = partition("t", 0);
    let mut election = Election::new(&admin, ElectionType::Unclean);
    let names = std::slice::from_ref(&name);
    // The elected replica may be the only live one.
    let result = election.run(names, options, drop).await;
    let is_decided = matches!(result, Ok(()) | Err(LeadershipError::BelowMinIsr { .. }));
    assert!(is_decided, "{result:?}");

    let unverified = election.unverified();
    (election.finish()[&name].clone(), unverified)
}

#[tokio::test(start_paused = true)]
async fn unclean_election_skips_a_partition_whose_old_leader_still_serves() {
    let still_serving = skipped(UncleanObstacle::StillServing {
        winner: BrokerId(1),
        fenced: BrokerId(2),
    });
    for (min_isr, forced, expected) in [
        ("2", None, still_serving.clone()),
        ("1", None, still_serving),
        ("2", Some(BrokerId(1)), Outcome::Changed),
        ("1", Some(BrokerId(1)), Outcome::Changed),
    ] {
        let cluster = offline(&modern());
        set_min_isrs(&cluster, Ok(min_isr));
        let (outcome, unverified) = elect_uncleanly(&cluster, forced).await;
        assert_eq!(unverified, []);
        assert_eq!(outcome, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_election_skips_a_partition_whose_old_leader_is_starting() {
    let starting = skipped(UncleanObstacle::Starting {
        winner: BrokerId(1),
        starting: BrokerId(2),
    });
    for (forced, expected) in [(None, starting), (Some(BrokerId(1)), Outcome::Changed)] {
        let cluster = offline(&modern());
        set_quorum(&cluster, &[]);
        cluster.network.remove(&broker(2));

        let (outcome, _) = elect_uncleanly(&cluster, forced).await;
        assert_eq!(outcome, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_election_needs_the_same_confirmation_as_a_recovery() {
    let unconfirmed = skipped(UncleanObstacle::UnverifiedStop(BrokerId(2)));
    for (min_isr, forced, expected, warnings) in [
        ("1", None, unconfirmed, &[][..]),
        ("1", Some(BrokerId(2)), Outcome::Changed, &[]),
        ("2", None, Outcome::Changed, &["that broker 2 has stopped"]),
    ] {
        let cluster = offline(&modern());
        set_min_isrs(&cluster, Ok(min_isr));
        cluster.network.swallow(&broker(2));

        let (outcome, unverified) = elect_uncleanly(&cluster, forced).await;
        assert_eq!(outcome, expected);
        let subjects: Vec<_> = unverified
            .iter()
            .map(|item| item.subject.to_string())
            .collect();
        assert_eq!(subjects, warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_confirmation_replaces_a_leader_that_may_acknowledge_writes() {
    let unconfirmed = skipped(UncleanObstacle::UnverifiedStop(BrokerId(2)));
    let winners: [Change; 3] = [
        |_| {},
        |cluster| fail_offsets(cluster, 1, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        |cluster| fail_offsets(cluster, 1, ErrorCode::UNKNOWN_SERVER_ERROR),
    ];
    for (case, change) in winners.into_iter().enumerate() {
        for (forced, expected) in [
            (None, &unconfirmed),
            (Some(BrokerId(1)), &unconfirmed),
            (Some(BrokerId(2)), &Outcome::Changed),
        ] {
            let cluster = offline(&modern());
            set_min_isrs(&cluster, Ok("1"));
            cluster.network.swallow(&broker(2));
            change(&cluster);

            let (outcome, _) = elect_uncleanly(&cluster, forced).await;
            assert_eq!(outcome, *expected, "case {case}, forced {forced:?}");
        }
    }
}

/// Like [`offline`], but broker 3 has a second live replica.
fn offline_with_a_choice() -> Cluster {
    let cluster = offline(&modern());
    cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 2, 3].into();
    cluster.network.remove(&broker(2));
    cluster
}

/// Makes broker `id` return `code` for the offsets of `t-0`.
fn fail_offsets(cluster: &Cluster, id: usize, code: ErrorCode) {
    cluster.broker(id).on(move |_, _: ListOffsetsRequest| {
        let partition = ListOffsetsPartitionResponse {
            error_code: code.0,
            ..Default::default()
        };
        let topic = ListOffsetsTopicResponse {
            name: "t".into(),
            partitions: [partition].into_iter().collect(),
            ..Default::default()
        };
        Reply::Answer(ListOffsetsResponse {
            topics: [topic].into_iter().collect(),
            ..Default::default()
        })
    });
}

#[tokio::test(start_paused = true)]
async fn unclean_election_skips_a_partition_whose_live_replica_fails_the_read() {
    let unread = skipped(UncleanObstacle::UnreadLog {
        winner: BrokerId(1),
        unread: BrokerId(3),
    });
    let failures: [Change; 5] = [
        |cluster| {
            cluster
                .broker(3)
                .on(|_, _: ListOffsetsRequest| Reply::Silence)
        },
        |cluster| {
            cluster
                .broker(3)
                .on(|_, _: ListOffsetsRequest| Reply::Close)
        },
        |cluster| cluster.network.swallow(&broker(3)),
        |cluster| cluster.network.remove(&broker(3)),
        |cluster| fail_offsets(cluster, 3, ErrorCode::UNKNOWN_SERVER_ERROR),
    ];
    for (case, fail) in failures.into_iter().enumerate() {
        for (forced, expected) in [(None, &unread), (Some(BrokerId(1)), &Outcome::Changed)] {
            let cluster = offline_with_a_choice();
            fail(&cluster);

            let (outcome, _) = elect_uncleanly(&cluster, forced).await;
            assert_eq!(outcome, *expected, "case {case}");
        }
    }
}

fn leader(cluster: &Cluster) -> i32 {
    cluster.metadata().topics[0].partitions[0].leader_id
}

#[tokio::test(start_paused = true)]
async fn denied_read_refuses_an_unclean_election() {
    let cluster = offline_with_a_choice();
    fail_offsets(&cluster, 3, ErrorCode::TOPIC_AUTHORIZATION_FAILED);

    let winner = BrokerId(1);
    let (outcome, _) = elect_uncleanly(&cluster, None).await;
    assert_eq!(outcome, skipped(UncleanObstacle::DeniedRead { winner }));
    assert_eq!(leader(&cluster), -1);

    elect_uncleanly(&cluster, Some(winner)).await;
    assert_eq!(leader(&cluster), 1);
}

#[tokio::test(start_paused = true)]
async fn unclean_election_of_unknown_replicas_must_be_forced() {
    for has_metadata in [true, false] {
        for (forced, expected) in [(None, -1), (Some(BrokerId(1)), 1)] {
            let cluster = offline_with_a_choice();
            cluster.metadata().topics[0].error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;

            let admin = cluster.admin().await;
            let mut election = Election::new(&admin, ElectionType::Unclean);
            let mut options = WaveOptions::default();
            options.overrides.brokers.extend(forced);
            let names = [partition("t", 0)];
            let result = if has_metadata {
                election.run(&names, options, drop).await
            } else {
                election.run_unchecked(&names, options, drop).await
            };

            result.unwrap();
            assert_eq!(election.is_complete(), forced.is_some());
            assert!(election.run_all().await.is_err());
            assert_eq!(leader(&cluster), expected, "metadata: {has_metadata}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replica_that_returns_during_the_comparison_stops_an_unclean_election() {
    let cluster = offline_with_a_choice();
    set_quorum(&cluster, &[2, 3]);
    let returning = cluster.metadata().brokers.remove(1);
    cluster.network.swallow(&broker(3));

    // The probe of the fenced brokers lasts until after this.
    let returns = async {
        tokio::time::sleep(SECOND).await;
        cluster.metadata().brokers.push(returning);
    };
    let ((outcome, _), ()) = tokio::join!(elect_uncleanly(&cluster, None), returns);

    assert_eq!(outcome, skipped(UncleanObstacle::ReplicasChanged));
    assert_eq!(leader(&cluster), -1);
}

#[tokio::test(start_paused = true)]
async fn unclean_election_succeeds_only_once_the_partition_has_its_min_isr() {
    for (joins_after, succeeds) in [(10, true), (3_600, false)] {
        let cluster = offline_with_a_choice();
        for server in &cluster.brokers {
            let cluster = cluster.clone();
            server.on(move |_, _: ElectLeadersRequest| {
                set_leader(&cluster, 1);
                large::set_isr(&cluster, 0, &[1]);

                let cluster = cluster.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(joins_after * SECOND).await;
                    large::set_isr(&cluster, 0, &[1, 3]);
                });
                Reply::Answer(elected([("t", 0, ErrorCode::NONE)]))
            });
        }

        let admin = cluster.admin().await;
        let mut election = Election::new(&admin, ElectionType::Unclean);
        let names = [partition("t", 0)];
        let result = election.run(&names, WaveOptions::default(), drop).await;

        let is_below = matches!(result, Err(LeadershipError::BelowMinIsr { .. }));
        assert_eq!(
            (result.is_ok(), is_below),
            (succeeds, !succeeds),
            "{result:?}"
        );
        assert_eq!(election.finish()[&names[0]], Outcome::Changed);
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_election_fails_beside_a_dead_leader_that_is_not_fenced() {
    for names in [&[partition("t", 0)][..], &[]] {
        let cluster = healthy(&modern(), 1);
        for server in &cluster.brokers {
            server.on(|_, request: ElectLeadersRequest| {
                assert_eq!(asked(&request).map(|partitions| partitions.len()), Some(0));
                Reply::Answer(Default::default())
            });
        }
        set_leader(&cluster, 2);
        set_quorum(&cluster, &[2]);
        cluster.network.remove(&broker(2));

        let admin = cluster.admin().await;
        let mut election = Election::new(&admin, ElectionType::Unclean);
        let result = election.run(names, WaveOptions::default(), drop).await;

        assert!(
            matches!(result, Err(LeadershipError::NoWorkingLeader(_))),
            "{result:?}"
        );
        assert_eq!(election.is_complete(), names.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_election_fails_if_the_eligible_replicas_cannot_be_read() {
    let cluster = offline_with_a_choice();
    large::set_isr(&cluster, 0, &[]);
    for server in &cluster.brokers {
        server.on(|_, _: DescribeTopicPartitionsRequest| Reply::Close);
    }

    let admin = cluster.admin().await;
    let mut election = Election::new(&admin, ElectionType::Unclean);
    let names = [partition("t", 0)];
    let result = election.run(&names, WaveOptions::default(), drop).await;

    assert!(
        matches!(result, Err(LeadershipError::Client(_))),
        "{result:?}"
    );
    assert_eq!(cluster.metadata().topics[0].partitions[0].leader_id, -1);
}

#[tokio::test(start_paused = true)]
async fn unclean_election_is_not_repeated_after_a_lost_response() {
    let cluster = offline_with_a_choice();
    let requests = Arc::new(Mutex::new(0));
    for server in &cluster.brokers {
        let requests = requests.clone();
        server.on(move |_, _: ElectLeadersRequest| {
            *requests.lock().unwrap() += 1;
            Reply::Close
        });
    }

    let admin = cluster.admin().await;
    let mut election = Election::new(&admin, ElectionType::Unclean);
    let names = [partition("t", 0)];
    let result = election.run(&names, WaveOptions::default(), drop).await;

    assert!(result.is_err());
    assert_eq!(*requests.lock().unwrap(), 1);
    assert_eq!(election.finish()[&names[0]], Outcome::Unknown);
}

/// Makes the `failing` brokers return `error` for DescribeQuorum, or else send no response.
fn fail_quorum_reads(cluster: &Cluster, failing: &[usize], error: Option<ErrorCode>) {
    for &id in failing {
        cluster
            .broker(id)
            .on(move |_, _: DescribeQuorumRequest| match error {
                Some(code) => Reply::Answer(DescribeQuorumResponse {
                    error_code: code.0,
                    ..Default::default()
                }),
                None => Reply::Silence,
            });
    }
}

#[tokio::test(start_paused = true)]
async fn failed_quorum_read_refuses_a_recovery_beside_a_fenced_replica() {
    let fenced = BrokerId(2);
    let refused = RecoveryOutcome::Skipped(RecoveryObstacle::MayBeStarting(vec![fenced]));
    let recovered = RecoveryOutcome::Recovered(BrokerId(1));
    let failed = Some(ErrorCode::UNKNOWN_SERVER_ERROR);
    let denied = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);

    let bare = RecoveryOptions::default();
    let mut chosen = bare.clone();
    chosen.to = Some(BrokerId(1));
    let mut confirmed = bare.clone();
    confirmed.stopped.insert(fenced);

    for (failing, error, options, expected) in [
        (&[1, 3][..], None, &bare, &refused),
        (&[1, 3], failed, &bare, &refused),
        (&[1, 3], failed, &chosen, &recovered),
        (&[1, 3], failed, &confirmed, &recovered),
        (&[1, 3], denied, &bare, &recovered),
        (&[1], None, &bare, &recovered),
        (&[3], None, &bare, &recovered),
    ] {
        for begins_at_prompt in [false, true] {
            let cluster = offline_with_a_choice();
            if !begins_at_prompt {
                fail_quorum_reads(&cluster, failing, error);
            }

            let admin = cluster.admin().await;
            let dir = tempfile::tempdir().unwrap();
            let journal = JournalFile::open(dir.path().join("journal")).unwrap();
            let view = Recovery::read_view(&admin).await.unwrap();
            let planned = Recovery::plan(&admin, view, |_, _| true, options.clone(), journal);
            let mut recovery = planned.await.unwrap();

            fail_quorum_reads(&cluster, failing, error);
            recovery.run(WaveOptions::default(), drop).await.unwrap();

            let case = format!("brokers {failing:?}, {error:?}, {options:?}, {begins_at_prompt}");
            let outcome = &recovery.partitions()[&("t".into(), 0)].outcome;
            assert_eq!(outcome, expected, "{case}");
            assert_eq!(leader(&cluster) == 1, *expected == recovered, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failed_quorum_read_refuses_an_unclean_election_beside_a_fenced_replica() {
    let (winner, fenced) = (BrokerId(1), BrokerId(2));
    let refused = skipped(UncleanObstacle::MayBeStarting { winner, fenced });
    let denied = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    for (failing, error, forced, expected) in [
        (&[1, 3][..], None, None, &refused),
        (
            &[1, 3],
            Some(ErrorCode::UNKNOWN_SERVER_ERROR),
            None,
            &refused,
        ),
        (&[1, 3], None, Some(winner), &Outcome::Changed),
        (&[1, 3], denied, None, &Outcome::Changed),
        (&[1], None, None, &Outcome::Changed),
        (&[3], None, None, &Outcome::Changed),
    ] {
        let cluster = offline_with_a_choice();
        fail_quorum_reads(&cluster, failing, error);

        let (outcome, _) = elect_uncleanly(&cluster, forced).await;
        assert_eq!(outcome, *expected, "brokers {failing:?}, {error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_unclean_election_fails_below_the_min_isr_of_a_readable_topic() {
    let (denied, failed) = (
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::UNKNOWN_SERVER_ERROR,
    );
    for (errors, expected) in [
        ([ErrorCode::NONE; 2], "below"),
        ([denied, ErrorCode::NONE], "below"),
        ([denied, denied], "warning"),
        ([denied, failed], "unreadable"),
    ] {
        let cluster = offline_with_a_choice();
        set_leader(&cluster, 1);
        large::set_isr(&cluster, 0, &[1]);
        cluster.add_topic("a", [1]);
        records::set_described(&cluster, move |_, resource| {
            match errors[usize::from(resource.resource_name == "t")] {
                ErrorCode::NONE => Ok(vec![("min.insync.replicas", "2", 1)]),
                code => Err(code),
            }
        });

        let admin = cluster.admin().await;
        let mut election = Election::new(&admin, ElectionType::Unclean);
        let names = [partition("a", 0), partition("t", 0)];
        let found = match election.run(&names, WaveOptions::default(), drop).await {
            Err(LeadershipError::BelowMinIsr { .. }) => "below",
            Err(LeadershipError::Unreadable { .. }) => "unreadable",
            Ok(()) if !election.unverified().is_empty() => "warning",
            other => panic!("{errors:?}: {other:?}"),
        };
        assert_eq!(found, expected, "{errors:?}");
        assert_eq!(election.finish()[&names[1]], Outcome::NotNeeded);
    }
}

use fastrand::Rng;
use klamm_plan::{
    BrokerId, Cluster, LogHistory, LogPosition, PartitionId, RecoveryJournal, RecoveryObstacle,
    RecoveryOptions, RecoveryPlan, ReplicaLogs, SurvivingLog, UncleanObstacle, UnreadCause,
    UnreadLog, View, forecast_unclean, plan_recovery,
};
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};

use crate::{cluster, ids};

/// The offline partition t-0 on brokers 1, 2 and 3. Its last leader, broker 1, is down, and broker
/// 3 has the best log.
struct Case {
    cluster: Cluster,
    logs: ReplicaLogs,
    options: RecoveryOptions,
    journal: RecoveryJournal,
}

fn id() -> PartitionId {
    ("t".into(), 0)
}

fn log(last_epoch: i32, end: i64) -> Result<SurvivingLog, UnreadLog> {
    let position = LogPosition::new(Some(LeaderEpoch(last_epoch)), Offset(end));
    Ok(SurvivingLog {
        start: Offset(0),
        history: LogHistory::new(position),
    })
}

fn unread(cause: UnreadCause) -> Result<SurvivingLog, UnreadLog> {
    let reason = format!("{cause:?}");
    Err(UnreadLog { cause, reason })
}

impl Case {
    fn new() -> Self {
        let mut case = Self {
            cluster: cluster(3, &[&[1, 2, 3]]),
            logs: [(BrokerId(2), log(0, 100)), (BrokerId(3), log(0, 1000))].into(),
            options: RecoveryOptions::default(),
            journal: RecoveryJournal::default(),
        };
        case.cluster.brokers.remove(&BrokerId(1));
        let partition = case.partition();
        (partition.leader, partition.isr) = (None, Vec::new());
        partition.reported_isr = ids(&[1]);
        case
    }

    fn partition(&mut self) -> &mut klamm_plan::Partition {
        self.cluster.partition_mut("t", 0).unwrap()
    }

    fn plan(&self) -> RecoveryPlan {
        let view = View::new(self.cluster.clone());
        let partition = self.cluster.partition("t", 0).unwrap();
        let entry = self.journal.entry(&self.cluster, &id());
        plan_recovery(&view, partition, &self.logs, &self.options, entry)
    }

    fn election(&self) -> Result<(i32, Option<Vec<BrokerId>>), RecoveryObstacle> {
        let election = self.plan().election?;
        Ok((election.leader.0, election.order))
    }

    fn original(&self) -> Option<Vec<BrokerId>> {
        Some(self.journal.entry(&self.cluster, &id())?.original.clone())
    }

    fn reorder(&mut self, order: &[i32]) {
        self.journal
            .record(&self.cluster, &id(), &ids::<Vec<_>>(order));
        self.journal = RecoveryJournal::from_json(&self.journal.to_json()).unwrap();
        self.partition().replicas = ids(order);
    }
}

#[test]
fn recovery_plan_lists_each_replica_and_the_records_its_election_would_lose() {
    let case = Case::new();
    assert_eq!(case.election(), Ok((3, Some(ids(&[3, 2, 1])))));
    let plan = case.plan();
    assert_eq!(plan.kafka_choice, Some(BrokerId(2)));
    let replicas = plan.replicas.iter();
    let replicas = replicas.map(|it| (it.state.name(), it.is_clean_candidate, it.discards));
    assert_eq!(
        Vec::from_iter(replicas),
        [
            ("broker_down", true, None),
            ("online", false, Some(900)),
            ("online", false, Some(0))
        ]
    );
}

#[test]
fn earliest_start_wins_only_among_logs_with_the_same_end() {
    for (start, end, leader) in [(0, 1000, 2), (50, 1000, 3), (50, 1001, 2)] {
        let mut case = Case::new();
        let mut first = log(0, end).unwrap();
        first.start = Offset(start);
        case.logs.insert(BrokerId(2), Ok(first));
        assert_eq!(case.election().unwrap().0, leader, "{start}..{end}");
    }
}

#[test]
fn unclean_recovery_refuses_to_reorder_replicas_during_a_reassignment() {
    let mut case = Case::new();
    case.partition().reassigning = true;
    assert_eq!(case.election(), Err(RecoveryObstacle::Reassigning));
    case.logs.insert(BrokerId(2), log(0, 1000));
    assert_eq!(case.election(), Ok((2, None)));
}

#[test]
fn recovery_does_not_treat_listener_not_found_as_an_offline_partition() {
    let mut case = Case::new();
    case.partition().error = Some(ErrorCode::LISTENER_NOT_FOUND);
    assert_eq!(case.election(), Err(RecoveryObstacle::HasLeader));
}

#[test]
fn unreadable_replica_blocks_unclean_recovery_unless_the_user_picks_another_leader() {
    let mut case = Case::new();
    case.logs.insert(BrokerId(3), unread(UnreadCause::Failed));
    for to in [None, Some(BrokerId(3))] {
        case.options.to = to;
        let error = case.election().unwrap_err().to_string();
        assert_eq!(error, "the replica on broker 3 cannot be read: Failed");
    }
    case.options.to = Some(BrokerId(2));
    assert_eq!(case.election(), Ok((2, None)));
    case.options.to = Some(BrokerId(1));
    let obstacle = RecoveryObstacle::NotALiveReplica(BrokerId(1));
    assert_eq!(case.election(), Err(obstacle));
}

#[test]
fn unclean_recovery_is_refused_if_the_elr_would_make_kafka_elect_another_replica() {
    let mut case = Case::new();
    let overruled = Err(RecoveryObstacle::Overruled(BrokerId(2)));
    case.partition().reported_isr.clear();
    case.partition().elr = Some(ids(&[2]));
    case.options.to = Some(BrokerId(3));
    assert_eq!(case.election(), overruled);
    case.options.to = None;
    case.partition().elr = Some(Vec::new());
    case.partition().last_known_elr = Some(ids(&[2]));
    assert_eq!(case.election(), overruled);
    case.partition().elr = Some(ids(&[1]));
    assert_eq!(case.election(), Ok((3, Some(ids(&[3, 2, 1])))));
}

#[test]
fn unclean_recovery_removes_an_offline_replica_only_if_it_has_to_reorder_replicas() {
    let mut case = Case::new();
    case.options.remove = ids(&[1, 2]);
    assert_eq!(case.election(), Ok((3, Some(ids(&[3, 2])))));
    case.logs.insert(BrokerId(2), log(1, 1));
    assert_eq!(case.election(), Ok((2, None)));
}

#[test]
fn recovery_journal_keeps_the_original_replica_order_across_interruptions() {
    let mut case = Case::new();
    case.reorder(&[3, 2, 1]);
    assert_eq!(case.election(), Ok((3, Some(ids(&[3, 2, 1])))));
    case.reorder(&[2, 3, 1]);
    assert_eq!(case.original(), Some(ids(&[1, 2, 3])));

    case.reorder(&[3, 2]);
    case.partition().replicas = ids(&[3, 2, 1]);
    case.partition().reassigning = true;
    assert_eq!(case.original(), Some(ids(&[2, 3])));
    assert_eq!(case.election(), Ok((3, Some(ids(&[3, 2])))));
}

#[test]
fn recovery_can_elect_a_broker_that_restarts_while_its_replica_is_being_removed() {
    let mut case = Case::new();
    case.partition().reported_isr.clear();
    case.reorder(&[3, 2]);
    case.partition().replicas = ids(&[3, 2, 1]);
    case.partition().reassigning = true;
    case.cluster.brokers.insert(BrokerId(1), None);
    case.logs.insert(BrokerId(1), log(0, 2000));
    assert_eq!(case.election(), Ok((1, Some(ids(&[1, 3, 2])))));
}

#[test]
fn recovery_keeps_the_replica_of_a_broker_that_restarts_before_the_removal() {
    let mut case = Case::new();
    case.reorder(&[3, 2]);
    case.partition().replicas = ids(&[1, 2, 3]);
    let order = |case: &Case| case.journal.order_to_restore(&case.cluster, &id());
    assert_eq!(order(&case), Some(ids(&[2, 3])));
    case.cluster.brokers.insert(BrokerId(1), None);
    assert_eq!(order(&case), Some(ids(&[2, 3, 1])));
}

#[test]
fn unclean_recovery_moves_the_chosen_leader_ahead_of_a_replica_missing_from_metadata() {
    let mut case = Case::new();
    case.cluster.brokers.remove(&BrokerId(2));
    case.logs.insert(BrokerId(2), unread(UnreadCause::Unlisted));
    case.options.to = Some(BrokerId(3));
    assert_eq!(case.election(), Ok((3, Some(ids(&[3, 1, 2])))));
}

#[test]
fn recovery_discards_the_saved_replica_order_after_a_reassignment_or_topic_id_change() {
    let changes: [fn(&mut Case); 3] = [
        |case| case.partition().replicas = ids(&[2, 1, 3]),
        |case| case.partition().reassigning = true,
        |case| case.cluster.topics.get_mut("t").unwrap().id = None,
    ];
    for change in changes {
        let mut case = Case::new();
        case.reorder(&[3, 2, 1]);
        change(&mut case);
        assert_eq!(case.original(), None);
    }
}

#[test]
fn unclean_election_with_the_planned_replica_order_elects_the_most_recent_log() {
    let mut elections = 0;
    for seed in 0..3_000 {
        let mut rng = Rng::with_seed(seed);
        let mut replicas = [1, 2, 3, 4, 5];
        rng.shuffle(&mut replicas);
        let mut case = Case::new();
        case.cluster = cluster(5, &[&replicas]);
        case.cluster.brokers.retain(|_, _| rng.u8(..4) > 0);
        let live: Vec<_> = case.cluster.brokers.keys().copied().collect();
        let mut subset = |one_in| {
            let members = replicas.into_iter().filter(|_| rng.u8(..one_in) == 0);
            Vec::from_iter(members.map(BrokerId))
        };
        let partition = case.partition();
        partition.leader = subset(30).first().copied();
        partition.offline = subset(8);
        partition.reported_isr = subset(10);
        partition.isr.clone_from(&partition.reported_isr);
        (partition.elr, partition.last_known_elr) = (Some(subset(10)), Some(subset(5)));
        let mut partition = partition.clone();

        let online = live
            .into_iter()
            .filter(|id| !partition.offline.contains(id));
        let ends: Vec<_> = online
            .map(|id| ((rng.i32(0..3), rng.i64(1..4)), id))
            .collect();
        case.logs = ends
            .iter()
            .map(|&((epoch, end), id)| (id, log(epoch, end)))
            .collect();
        let is_best = |id| ends.contains(&(ends.iter().max().unwrap().0, id));

        match case.plan().election {
            Ok(election) => {
                elections += 1;
                partition.replicas = election.order.unwrap_or(partition.replicas);
                let winner = forecast_unclean(&case.cluster, &partition);
                assert_eq!(
                    winner,
                    Ok(election.leader),
                    "seed {seed}: the unclean election must elect the planned leader"
                );
                assert!(
                    is_best(election.leader),
                    "seed {seed}: the new leader must have the most recent log"
                );
                partition.replicas.sort();
                assert_eq!(partition.replicas, ids::<Vec<_>>(&[1, 2, 3, 4, 5]));
            }
            Err(RecoveryObstacle::HasLeader) => assert!(
                partition.leader.is_some(),
                "seed {seed}: recovery must not report HasLeader for a leaderless partition"
            ),
            Err(RecoveryObstacle::NoLiveReplica) => assert!(
                ends.is_empty(),
                "seed {seed}: NoLiveReplica was returned despite a live replica"
            ),
            Err(RecoveryObstacle::Overruled(_)) => {
                let winner = forecast_unclean(&case.cluster, &partition).unwrap();
                assert!(
                    !is_best(winner),
                    "seed {seed}: recovery was refused although Kafka elects the most recent log"
                );
            }
            Err(RecoveryObstacle::ShuttingDown(id)) => assert!(
                case.cluster.is_online(&partition, id)
                    && case.plan().replica(id).unwrap().is_clean_candidate,
                "seed {seed}: broker {id} is not an online member of the ISR or ELR"
            ),
            Err(other) => panic!("seed {seed}: recovery was refused unexpectedly: {other}"),
        }
    }
    assert!(
        elections > 1_000,
        "too few seeds led to an election: {elections}"
    );
}

#[test]
fn unclean_recovery_is_blocked_by_default_while_the_last_known_leader_is_starting() {
    let mut case = Case::new();
    let partition = case.partition();
    partition.reported_isr.clear();
    (partition.elr, partition.last_known_elr) = (Some(Vec::new()), Some(ids(&[1])));
    let mut view = View::new(case.cluster.clone());
    view.starting = ids(&[1]);
    let starting = Err(RecoveryObstacle::Starting(BrokerId(1)));
    for (to, expected) in [
        (None, starting.clone()),
        (Some(1), starting),
        (Some(3), Ok(3)),
    ] {
        case.options.to = to.map(BrokerId);
        let partition = case.cluster.partition("t", 0).unwrap();
        let plan = plan_recovery(&view, partition, &case.logs, &case.options, None);
        let last_leaders = plan.replicas.iter().map(|it| it.is_last_known_leader);
        assert_eq!(Vec::from_iter(last_leaders), [true, false, false]);
        assert_eq!(plan.election.map(|it| it.leader.0), expected);
    }
}

#[test]
fn returning_replica_cannot_overtake_the_winner() {
    let faults: [fn(&mut Case); 2] = [
        |case| drop(case.cluster.brokers.remove(&BrokerId(2))),
        |case| case.partition().offline = ids(&[2]),
    ];
    for fault in faults {
        let mut case = Case::new();
        case.logs.remove(&BrokerId(2));
        fault(&mut case);
        assert_eq!(case.plan().kafka_choice, Some(BrokerId(3)));
        assert_eq!(case.election(), Ok((3, Some(ids(&[3, 1, 2])))));

        case.partition().reassigning = true;
        assert_eq!(case.election(), Err(RecoveryObstacle::Reassigning));
        case.options.to = Some(BrokerId(3));
        assert_eq!(case.election(), Ok((3, None)));

        // A member of the ISR has every committed record, and may win.
        case.partition().reassigning = false;
        case.partition().reported_isr = ids(&[1, 2]);
        assert_eq!(case.election(), Ok((3, None)));
    }
}

#[test]
fn last_known_leader_needs_no_reorder() {
    let mut case = Case::new();
    let partition = case.partition();
    partition.reported_isr.clear();
    (partition.elr, partition.last_known_elr) = (Some(Vec::new()), Some(ids(&[1])));
    partition.replicas = ids(&[1, 3, 2]);
    assert_eq!(case.election(), Ok((3, None)));
}

impl Case {
    fn unclean(&self, forced: &[i32]) -> Result<Option<BrokerId>, UncleanObstacle> {
        self.plan().prove_present_order(&ids(forced))
    }

    fn fence(&mut self, id: i32) {
        self.cluster.brokers.remove(&BrokerId(id));
        self.logs.remove(&BrokerId(id));
    }
}

#[test]
fn unknown_log_refuses_a_recovery_and_an_unclean_election() {
    use UnreadCause::{Denied, Failed, Isolated, Paused, Throttled, Unlisted};

    for cause in [Denied, Failed, Isolated, Paused, Throttled, Unlisted] {
        let mut case = Case::new();
        if matches!(cause, Isolated | Paused | Unlisted) {
            case.fence(3);
        }
        case.logs.insert(BrokerId(3), unread(cause));

        let (winner, other) = (BrokerId(2), BrokerId(3));
        let expected = match cause {
            Denied => UncleanObstacle::DeniedRead { winner },
            Isolated => UncleanObstacle::StillServing {
                winner,
                fenced: other,
            },
            _ => UncleanObstacle::UnreadLog {
                winner,
                unread: other,
            },
        };
        assert_eq!(case.unclean(&[]), Err(expected));
        assert_eq!(case.unclean(&[2]), Ok(Some(winner)), "{cause:?}");
        assert_eq!(case.election().unwrap_err().name(), "unreadable_replica");
    }
}

#[test]
fn only_live_replica_needs_no_read_unless_its_broker_is_faulty() {
    let mut case = Case::new();
    case.fence(3);
    case.logs.insert(BrokerId(2), unread(UnreadCause::Denied));
    assert_eq!(case.election(), Ok((2, None)));
    assert_eq!(case.unclean(&[]), Ok(Some(BrokerId(2))));

    let mut view = View::new(case.cluster.clone());
    view.brokers.get_mut(&BrokerId(2)).unwrap().status = klamm_plan::BrokerStatus::Silent;
    let partition = case.cluster.partition("t", 0).unwrap();
    let plan = plan_recovery(&view, partition, &case.logs, &case.options, None);
    assert!(plan.prove_present_order(&ids(&[])).is_err());
    assert!(plan.election.is_err());
}

#[test]
fn chosen_replica_may_be_denied_but_must_not_fail_its_read() {
    for (cause, is_elected) in [(UnreadCause::Denied, true), (UnreadCause::Failed, false)] {
        let mut case = Case::new();
        case.logs.insert(BrokerId(3), unread(cause));
        case.options.to = Some(BrokerId(3));
        assert_eq!(case.election().is_ok(), is_elected, "{cause:?}");
    }
}

#[test]
fn confirmed_stop_covers_a_paused_leader_but_no_paused_follower() {
    for (paused, is_elected) in [(1, true), (3, false)] {
        let mut case = Case::new();
        case.fence(3);
        case.logs
            .insert(BrokerId(paused), unread(UnreadCause::Paused));
        assert!(case.election().is_err());

        case.options.stopped.insert(BrokerId(paused));
        assert_eq!(case.election().is_ok(), is_elected, "broker {paused}");
        assert_eq!(
            case.unclean(&[paused]).is_ok(),
            is_elected,
            "broker {paused}"
        );
    }
}

#[test]
fn unclean_election_needs_the_best_log_first_and_a_live_replica() {
    let mut case = Case::new();
    let (winner, better) = (BrokerId(2), BrokerId(3));
    assert_eq!(
        case.unclean(&[]),
        Err(UncleanObstacle::BetterLog { winner, better })
    );

    case.fence(2);
    case.partition().reassigning = true;
    assert_eq!(case.unclean(&[]), Ok(Some(better)));

    case.fence(3);
    assert_eq!(case.unclean(&[2, 3]), Ok(None));
}

#[test]
fn online_clean_candidate_refuses_both_elections_unless_forced() {
    for (isr, elr) in [(&[][..], Some(ids(&[3]))), (&[3], None)] {
        let mut case = Case::new();
        let partition = case.partition();
        (partition.isr, partition.reported_isr, partition.elr) = (ids(isr), ids(isr), elr);

        let id = BrokerId(3);
        assert_eq!(case.unclean(&[]), Err(UncleanObstacle::ShuttingDown(id)));
        assert_eq!(case.election(), Err(RecoveryObstacle::ShuttingDown(id)));

        assert_eq!(case.unclean(&[3]), Ok(Some(id)));
        case.options.to = Some(id);
        assert_eq!(case.election().unwrap().0, 3);
    }
}

#[test]
fn refusal_names_every_broker_that_may_be_starting() {
    let mut case = Case::new();
    case.cluster.brokers.remove(&BrokerId(2));
    case.logs.remove(&BrokerId(2));
    let mut view = View::new(case.cluster.clone());
    view.may_miss_starting = true;

    let partition = case.cluster.partition("t", 0).unwrap();
    let mut options = RecoveryOptions::default();
    let refusal = plan_recovery(&view, partition, &case.logs, &options, None).election;
    assert_eq!(refusal, Err(RecoveryObstacle::MayBeStarting(ids(&[1, 2]))));

    options.stopped = ids(&[1, 2]);
    let plan = plan_recovery(&view, partition, &case.logs, &options, None);
    assert_eq!(plan.election.unwrap().leader, BrokerId(3));
}

//! Comparisons without a result, and the topic configs that a command reads in ZooKeeper mode.
//! Broker 2 is the preferred leader of `t-0`, and broker 1 leads it.

use klamm_client::leadership::{LeadershipError, PlanFile};

use super::*;

const WAIT: Duration = Duration::from_secs(300);

/// A cluster in ZooKeeper mode whose logs end at offset 10.
struct Site {
    cluster: Cluster,
    described_topics: Arc<AtomicUsize>,
}

impl Site {
    /// `start` returns the log start of a broker.
    fn new(start: impl Fn(usize) -> Result<i64, ErrorCode> + Clone + Send + 'static) -> Self {
        let cluster = healthy(&zookeeper_mode(), 1);
        set_replicas(&cluster, 0, &[2, 1]);
        set_offsets(&cluster, move |id, _, timestamp| match timestamp {
            -1 => Ok(10),
            // The log has one segment, so only an emptied replica has a wide gap.
            1.. => Ok(-1),
            _ => start(id),
        });

        for server in &cluster.brokers {
            let cluster = cluster.clone();
            server.on(move |_, _: ElectLeadersRequest| {
                let partition = &mut cluster.metadata().topics[0].partitions[0];
                partition.leader_id = 2;
                partition.leader_epoch += 1;
                Reply::Answer(elected([("t", 0, ErrorCode::NONE)]))
            });
        }

        let site = Self {
            cluster,
            described_topics: Arc::default(),
        };
        site.set_own_retention(Some("1000"));
        site
    }

    fn with_follower_start(start: i64) -> Self {
        Self::new(move |id| Ok(if id == 2 { start } else { 0 }))
    }

    /// Without a value, a request for the topic's configs gets no response.
    fn set_own_retention(&self, millis: Option<&'static str>) {
        for server in &self.cluster.brokers {
            let count = self.described_topics.clone();
            server.on(move |_, request: DescribeConfigsRequest| {
                let is_for_topics = request.resources[0].resource_type == TOPIC;
                let mut response = describe_min_isr(request);
                if !is_for_topics {
                    return Reply::Answer(response);
                }

                count.fetch_add(1, Ordering::Relaxed);
                let Some(millis) = millis else {
                    return Reply::Silence;
                };
                for (name, value) in [("cleanup.policy", "delete"), ("retention.ms", millis)] {
                    response.results[0]
                        .configs
                        .push(DescribeConfigsResourceResult {
                            name: name.into(),
                            value: Some(value.into()),
                            ..Default::default()
                        });
                }
                Reply::Answer(response)
            });
        }
    }

    fn has_described_topics(&self) -> bool {
        self.described_topics.load(Ordering::Relaxed) > 0
    }

    fn leader(&self) -> i32 {
        self.cluster.metadata().topics[0].partitions[0].leader_id
    }

    /// Runs a strict election, which must describe no topic, and returns its warnings.
    async fn elect(&self, pace: bool, file: Option<PlanFile>) -> Vec<String> {
        let admin = self.cluster.admin().await;
        let mut election = Election::new(&admin, ElectionType::Preferred);
        if let Some(file) = file {
            election = election.with_plan_file(file);
        }
        let mut options = scheduled();
        options.pace = pace;
        options.leader_wait = Some(WAIT);

        match election.elect(&WholeCluster, options, drop).await {
            Ok(true) => assert_eq!(self.leader(), 2),
            Err(LeadershipError::NotAdmitted(_)) => assert_eq!(self.leader(), 1),
            other => panic!("{other:?}"),
        }
        assert!(!self.has_described_topics());

        let admissions = election.admissions().iter();
        admissions
            .flat_map(|admission| admission.warnings.clone())
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn election_waits_for_the_leader_to_delete_the_same_records() {
    for pace in [false, true] {
        let expiry = Instant::now() + WAIT / 2;
        let site = Site::new(move |id| {
            Ok(if id == 2 || Instant::now() > expiry {
                10
            } else {
                0
            })
        });

        let warnings = site.elect(pace, None).await;
        assert_eq!(site.leader(), 2);
        assert!(Instant::now() > expiry);
        assert!(!warnings.concat().contains("records"), "{warnings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn election_refuses_an_unproven_gap_that_outlasts_the_wait() {
    for pace in [false, true] {
        let site = Site::with_follower_start(10);
        let started = Instant::now();

        site.elect(pace, None).await;
        assert_eq!(site.leader(), 1);
        assert!((WAIT..WAIT + 20 * SECOND).contains(&started.elapsed()));
    }
}

#[tokio::test(start_paused = true)]
async fn narrow_gap_under_assumed_limits_is_not_reported() {
    let site = Site::with_follower_start(5);
    assert_eq!(preview(&site.cluster, false).await, []);

    let warnings = site.elect(false, None).await;
    assert!(!warnings.concat().contains("records"), "{warnings:?}");
    assert_eq!(site.leader(), 2);
}

#[tokio::test(start_paused = true)]
async fn refusal_lists_the_narrow_gaps_of_other_topics() {
    for offers in [zookeeper_mode(), modern()] {
        let cluster = healthy(&offers, 1);
        cluster.add_topic("u", [1]);
        for id in 1..=3 {
            set_logs(&cluster, id, &["t", "u"]);
        }
        set_offsets(&cluster, |id, topic, timestamp| {
            match (id, topic, timestamp) {
                (_, _, 1..) => Ok(-1),
                (2, "u", -2) => Ok(5),
                _ => offset(id == 2, timestamp),
            }
        });

        let refusal = &preview(&cluster, false).await[0];
        let missing = refusal.missing_records.as_ref().unwrap();
        let both = ["t", "u"].map(|topic| TopicPartition::new(topic, 0));
        assert!(missing.replicas.iter().eq(&both), "{refusal}");
        assert_eq!(missing.gaps.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn election_leaves_a_recorded_refusal_to_a_plan() {
    for (follower_start, may_be_compacted) in [(5, false), (0, true)] {
        let site = Site::with_follower_start(follower_start);
        let admin = site.cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let mut plan = plan::transfer_partitions(&view.cluster, "t", [0], BrokerId(2)).unwrap();
        let mut refusals = Refusals::default();
        refusals.insert(BrokerId(2), may_be_compacted);
        plan.set_refusals(refusals);

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("elect.json");
        std::fs::write(&path, plan.to_json()).unwrap();
        site.elect(true, Some(PlanFile::open(path).unwrap())).await;
        assert_eq!(site.leader(), 1);

        assert_eq!(preview(&site.cluster, true).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn plan_reads_the_configs_of_a_topic_that_seems_to_have_a_wide_gap() {
    let site = Site::with_follower_start(10);
    assert_eq!(preview(&site.cluster, false).await, []);

    for (retention, step) in [(Some("-1"), Some(AdmissionStep::Logs)), (None, None)] {
        site.set_own_retention(retention);
        let refusal = &preview(&site.cluster, false).await[0];
        assert!(!refusal.is_admitted() && refusal.step == step, "{refusal}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_read_that_keeps_failing_refuses() {
    for code in [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::KAFKA_STORAGE_ERROR,
    ] {
        for (duration, leader) in [(20 * SECOND, 2), (10 * WAIT, 1)] {
            let repair = Instant::now() + duration;
            let site = Site::new(move |id| match id {
                2 if Instant::now() < repair => Err(code),
                _ => Ok(0),
            });

            site.elect(true, None).await;
            assert_eq!(site.leader(), leader, "{code}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_of_an_election_points_to_zookeeper_only_in_that_mode() {
    for (offers, uses_zookeeper) in [(zookeeper_mode(), true), (modern(), false)] {
        for options in [scheduled(), WaveOptions::default()] {
            let cluster = healthy(&offers, 1);
            set_replicas(&cluster, 0, &[2, 1]);
            for server in &cluster.brokers {
                server.on(|_, _: ElectLeadersRequest| Reply::Silence);
            }

            let admin = cluster.admin().await;
            let mut election = Election::new(&admin, ElectionType::Preferred);
            let error = election
                .elect(&WholeCluster, options, drop)
                .await
                .unwrap_err();
            assert_eq!(election.may_await_zookeeper(), uses_zookeeper, "{error}");
        }
    }
}

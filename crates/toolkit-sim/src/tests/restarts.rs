//! A restart with the hooks is never worse than one without them.

mod controllers;
mod site;

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use klamm_client::leadership::Outcome;
use klamm_protocol::BrokerId;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, sleep};

use self::site::{Incomplete, Lists, Site};
use crate::cluster::TICK;
use crate::fault::{BadChange, Fault};
use crate::scenario::{ClusterSpec, Command, Scenario};
use crate::traffic::Traffic;
use crate::units::DEADLINE;

const HOST: BrokerId = BrokerId(1);
const PEER: BrokerId = BrokerId(2);

/// The hosts that restart in one cycle.
#[derive(Clone, Copy, Debug)]
enum Hosts {
    One,
    /// Every third host.
    Rack,
    All,
}

fn spec(brokers: i32, replication_factor: usize, partitions: i32) -> ClusterSpec {
    let mut spec = Scenario::new(Command::DrainOnce, &[], &[replication_factor]).cluster;
    spec.brokers = brokers;
    spec.fetch_backoff = Duration::from_millis(50);
    spec.topics[0].partitions = partitions;
    spec
}

fn count_changed(before: &Lists, after: &Lists) -> usize {
    let has_changed = |(id, list): &(&_, &Vec<_>)| after[*id] != **list;
    before.iter().filter(has_changed).count()
}

fn is_last_everywhere(broker: BrokerId, lists: &Lists) -> bool {
    let mut hosted = lists.values().filter(|list| list.contains(&broker));
    hosted.all(|list| list.last() == Some(&broker))
}

/// Restarts the `hosts` within `spread`. A quarter of them lose their files.
async fn restart_together(site: &Site, hosts: Hosts, spread: Duration, rng: &mut Rng) {
    let brokers = site.world.cluster().spec.brokers;
    let first = rng.i32(1..=brokers);
    let is_restarted = |id: &i32| match hosts {
        Hosts::One => *id == first,
        Hosts::Rack => id % 3 == first % 3,
        Hosts::All => true,
    };

    let mut restarts = JoinSet::new();
    for host in (1..=brokers).filter(is_restarted).map(BrokerId) {
        let site = site.clone();
        let delay = spread.mul_f64(rng.f64());
        let loses_files = rng.u8(..4) == 0;
        restarts.spawn_local(async move {
            sleep(delay).await;

            // Either hook can fail while the other hosts stop.
            let _ = site.drain_hook(host).await;
            if loses_files {
                site.lose_files(host);
            }
            site.restart_broker(host, None).await;
            let _ = site.restore_hook(host).await;
        });
    }
    restarts.join_all().await;
    site.await_health().await;
}

/// Returns how many lists have changed after some `cycles` of restarts, and how many there are.
fn run_cycles(spec: ClusterSpec, hosts: Hosts, spread: Duration, cycles: usize) -> [usize; 2] {
    Site::run(0, spec, async |site| {
        let before = site.lists();
        let mut rng = Rng::with_seed(0);
        for _ in 0..cycles {
            restart_together(&site, hosts, spread, &mut rng).await;

            let (exit, demoted) = site.timer().await;
            assert!(exit.is_ok() && demoted.is_empty(), "{}", site.trace());
        }

        let changed = count_changed(&before, &site.lists());
        for event in site
            .trace()
            .lines()
            .filter(|event| event.contains(" fails: "))
        {
            println!("{event}");
        }
        [changed, before.len()]
    })
}

#[test]
fn restarts_with_the_hooks_keep_the_replica_orders() {
    for replication_factor in [2, 3] {
        for spread in [Duration::ZERO, Duration::from_secs(30)] {
            let spec = spec(3, replication_factor, 12);
            let [changed, _] = run_cycles(spec, Hosts::All, spread, 1);
            assert_eq!(changed, 0, "{replication_factor} replicas, {spread:?}");
        }
    }
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn ten_cycles_of_restarts_keep_the_replica_orders() {
    let (mut changed, mut total) = (0, 0);
    for (brokers, replication_factor) in [(3, 2), (3, 3), (12, 2), (12, 3)] {
        for hosts in [Hosts::One, Hosts::Rack, Hosts::All] {
            for spread in [Duration::ZERO, Duration::from_secs(30)] {
                let spec = spec(brokers, replication_factor, 48);
                let [own, lists] = run_cycles(spec, hosts, spread, 10);
                println!(
                    "{brokers} brokers, {replication_factor} replicas, {hosts:?} within {spread:?}: {own} of {lists}"
                );
                changed += own;
                total += lists;
            }
        }
    }
    assert!(changed * 1_000 <= total, "{changed} of {total}");
}

#[test]
fn one_restart_hands_over_and_returns_every_leader() {
    Site::run(0, spec(3, 3, 12), async |site| {
        let before = site.lists();
        site.drain_hook(HOST).await.unwrap();
        assert_eq!((site.leaders(HOST), site.leaders(PEER)), (0, 8));
        assert_eq!(site.lists(), before);

        site.restart_broker(HOST, None).await;
        site.restore_hook(HOST).await.unwrap();
        assert_eq!((site.leaders(HOST), site.lists()), (4, before));
    });
}

#[test]
fn drain_of_an_operator_stays_in_effect() {
    for drained in [HOST, PEER] {
        for is_drained_while_down in [false, true] {
            Site::run(0, spec(3, 3, 12), async |site| {
                let drain = async || site.lasting_drain(drained, site.file("own.json")).await;
                if !is_drained_while_down {
                    drain().await.unwrap();
                }
                site.drain_hook(HOST).await.unwrap();
                site.restart_broker(HOST, None).await;
                if is_drained_while_down {
                    drain().await.unwrap();
                }

                let lists = site.lists();
                site.restore_hook(HOST).await.unwrap();
                site.await_health().await;
                assert!(is_last_everywhere(drained, &lists), "{}", site.trace());
                assert_eq!((site.lists(), site.leaders(drained)), (lists, 0));
            });
        }
    }
}

#[test]
fn demotion_stays_in_effect_when_all_hosts_restart() {
    Site::run(0, spec(3, 3, 12), async |site| {
        let defect = Some(BadChange::RejectsWrites);
        site.restart_broker(PEER, defect).await;
        site.await_health().await;
        assert_eq!(site.timer().await.1, [PEER]);

        let before = site.lists();
        let rng = &mut Rng::with_seed(0);
        restart_together(&site, Hosts::All, Duration::from_secs(10), rng).await;
        assert!(is_last_everywhere(PEER, &before));
        assert_eq!(site.lists(), before);
    });
}

#[test]
fn harmful_broker_is_demoted_before_it_is_in_sync_and_returns_after_its_repair() {
    let mut spec = spec(3, 3, 12);
    spec.catch_up_rate = Some(2);
    spec.downtime = Duration::from_secs(30);

    Site::run(0, spec, async |site| {
        let before = site.lists();
        let [drained, restored] = site.restart(HOST, Some(BadChange::ShortensRetention)).await;
        assert!(drained.is_ok() && restored.is_err(), "{}", site.trace());
        assert!(is_last_everywhere(HOST, &site.lists()), "{}", site.trace());
        assert!(!site.world.cluster().is_healthy(), "{}", site.trace());

        site.await_health().await;
        site.world.cluster().rebalance();
        assert_eq!(site.leaders(HOST), 0);

        // The repair stops the broker, so its drain hook runs again.
        site.drain_hook(HOST).await.unwrap();
        site.world.cluster().recopy_all(HOST);
        sleep(TICK).await;
        site.restore_hook(HOST).await.unwrap();
        assert_eq!((site.leaders(HOST), site.lists()), (4, before));
    });
}

#[test]
fn harmful_broker_is_also_demoted_in_the_partitions_that_return_later() {
    let mut spec = spec(3, 2, 12);
    spec.add_partitions(&[1], Traffic::Steady);

    Site::run(0, spec, async |site| {
        site.drain_hook(HOST).await.unwrap();

        // Broker 2 stops as the last in-sync replica of its partitions with the host.
        let defect = Some(BadChange::ShortensRetention);
        site.world.cluster().spec.downtime = Duration::from_secs(15);
        let crash = async {
            sleep(Duration::from_secs(3)).await;
            let outage = Duration::from_secs(60);
            site.world.cluster().inject(Fault::Crash, PEER, outage);
        };
        tokio::join!(site.restart_broker(HOST, defect), crash);

        assert!(site.restore_hook(HOST).await.is_err(), "{}", site.trace());
        assert!(is_last_everywhere(HOST, &site.lists()), "{}", site.trace());
    });
}

#[test]
fn refused_restore_reports_no_partition_as_pending() {
    let shortens_retention = Some(BadChange::ShortensRetention);
    for defects in [
        &[shortens_retention][..],
        &[Some(BadChange::Compacts)],
        &[Some(BadChange::RejectsWrites)],
        // The correction leaves only gaps.
        &[shortens_retention, None],
    ] {
        Site::run(0, spec(3, 3, 12), async |site| {
            site.drain_hook(HOST).await.unwrap();
            for &defect in defects {
                site.restart_broker(HOST, defect).await;
                sleep(Duration::from_secs(60)).await;
            }

            let case = format!("{defects:?}");
            let error = site.restore_hook(HOST).await.expect_err(&case);
            let Incomplete { outcomes, .. } = error.downcast_ref().unwrap();
            assert!(is_last_everywhere(HOST, &site.lists()), "{case}");
            assert!(
                !outcomes.contains(&Outcome::Pending),
                "{case}: {outcomes:?}"
            );
        });
    }
}

#[test]
fn lasting_drain_in_the_file_of_the_hooks_is_restored() {
    for restarts_first in [false, true] {
        Site::run(0, spec(3, 3, 12), async |site| {
            let before = site.lists();
            site.lasting_drain(HOST, site.hook_file(HOST))
                .await
                .unwrap();
            if restarts_first {
                site.drain_hook(HOST).await.unwrap();
            }

            site.restart_broker(HOST, None).await;
            site.restore_hook(HOST).await.unwrap();
            assert_eq!((site.leaders(HOST), site.lists()), (4, before));
        });
    }
}

#[test]
fn few_lists_are_changed_at_a_time_and_only_briefly() {
    for backoff_ms in [50, 1_000] {
        let mut spec = spec(3, 3, 120);
        spec.fetch_backoff = Duration::from_millis(backoff_ms);

        Site::run(0, spec, async |site| {
            let before = site.lists();
            let mut changed_at = BTreeMap::new();
            let watch = async {
                loop {
                    sleep(TICK / 4).await;
                    let lists = site.lists();
                    changed_at.retain(|id, _| lists[id] != before[id]);
                    for (id, _) in before.iter().filter(|(id, list)| lists[*id] != **list) {
                        let since = changed_at.entry(id.clone()).or_insert_with(Instant::now);
                        assert!(since.elapsed() < Duration::from_secs(2), "{id:?}");
                    }

                    // With a long backoff, these forty leaders are one round.
                    assert!(changed_at.len() <= 17 || backoff_ms > 50);
                }
            };

            tokio::select! {
                never = watch => never,
                drained = site.drain_hook(HOST) => drop(drained.unwrap()),
            }
            assert_eq!((site.leaders(HOST), &site.lists()), (0, &before));
        });
    }
}

#[test]
fn either_hook_puts_back_what_a_killed_drain_has_left() {
    let mut interruptions = 0;
    for requests in 1.. {
        let (has_finished, changed) = Site::run(0, spec(3, 3, 9), async |site| {
            let before = site.lists();
            let has_finished = site.drain_until(HOST, DEADLINE, requests).await.is_ok();
            sleep(Duration::from_secs(1)).await;

            let changed = count_changed(&before, &site.lists());
            if changed == 0 {
                return (has_finished, changed);
            }

            if interruptions % 2 == 0 {
                site.drain_hook(HOST).await.unwrap();
                assert_eq!((site.leaders(HOST), &site.lists()), (0, &before));
            }
            site.restore_hook(HOST).await.unwrap();
            assert_eq!((site.leaders(HOST), site.lists()), (3, before));
            (has_finished, changed)
        });

        interruptions += usize::from(changed > 0);
        if has_finished {
            break;
        }
    }
    assert!(interruptions >= 4, "{interruptions}");
}

/// The timer begins a trial of `HOST`, and a host stops at each moment of that run.
fn stop_during_the_timer(replication_factor: usize, stopped: BrokerId, delay: Duration) {
    let mut spec = spec(3, replication_factor, 6);
    spec.returned = Some(HOST);
    spec.discovery_time = Duration::from_secs(8);

    Site::run(0, spec, async |site| {
        let before = site.lists();
        let timer = spawn_local({
            let site = site.clone();
            async move { site.timer().await.1 }
        });

        sleep(delay).await;
        let _ = site.restart(stopped, None).await;
        let context = || format!("{stopped} after {delay:?}:\n{}", site.trace());
        assert_eq!(timer.await.unwrap(), [], "{}", context());

        // An alert needs a timer that keeps failing.
        site.await_health().await;
        assert!(site.timer().await.0.is_ok(), "{}", context());
        assert_eq!(site.lists(), before, "{}", context());
    });
}

#[test]
fn stop_during_the_trial_of_the_timer_demotes_no_broker() {
    for replication_factor in [2, 3] {
        for stopped in [HOST, PEER] {
            for seconds in [0, 3] {
                stop_during_the_timer(replication_factor, stopped, Duration::from_secs(seconds));
            }
        }
    }
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn stop_at_any_moment_of_the_timer_demotes_no_broker() {
    for replication_factor in [2, 3] {
        for stopped in [1, 2, 3].map(BrokerId) {
            for step in 0..40 {
                stop_during_the_timer(replication_factor, stopped, 3 * TICK * step);
            }
        }
    }
}

#[test]
fn second_sweep_takes_the_leaders_that_an_election_has_returned() {
    Site::run(0, spec(3, 3, 120), async |site| {
        let election = async {
            while site.leaders(HOST) > 20 {
                sleep(TICK).await;
            }
            site.world.cluster().rebalance();
            site.leaders(HOST)
        };

        let (drained, returned) = tokio::join!(site.drain_hook(HOST), election);
        assert!(drained.is_ok() && returned > 20, "{}", site.trace());
        assert_eq!(site.leaders(HOST), 0);
    });
}

#[test]
fn running_reassignment_is_left_alone() {
    Site::run(0, spec(4, 3, 8), async |site| {
        let fault = Fault::Reassignment;
        site.world.cluster().inject(fault, HOST, Duration::MAX);
        sleep(TICK).await;

        let before = site.lists();
        let execution = site.drain_hook(HOST).await.unwrap();
        assert_eq!(execution.remaining_leaderships(|_, _| true).len(), 1);
        assert_eq!((site.leaders(HOST), site.lists()), (1, before));
    });
}

#[test]
fn successor_that_rejects_writes_gets_no_more_than_from_kafka() {
    let mut spec = spec(3, 3, 12);
    spec.returned = Some(BrokerId(3));
    spec.defect = Some((BrokerId(3), BadChange::RejectsWrites));

    Site::run(0, spec, async |site| {
        site.drain_hook(HOST).await.unwrap();
        assert_eq!(site.leaders(BrokerId(3)), 0);
    });
}

#[test]
fn replica_with_a_gap_or_a_harmful_setting_is_not_elected() {
    let mut with_gap = spec(3, 3, 12);
    with_gap.corrected = Some(PEER);
    let mut with_setting = spec(3, 3, 12);
    with_setting.defect = Some((PEER, BadChange::ShortensRetention));

    for mut spec in [with_gap, with_setting] {
        spec.returned = Some(PEER);
        Site::run(0, spec, async |site| {
            let before = site.lists();
            let execution = site.drain_hook(HOST).await.unwrap();
            assert_eq!(execution.followers[0].broker, PEER);
            assert_eq!((site.leaders(PEER), site.lists()), (0, before));
        });
    }
}

#[test]
fn lagging_successor_does_not_outlast_the_deadline() {
    Site::run(0, spec(3, 2, 12), async |site| {
        site.world.cluster().inject(Fault::Lag, PEER, Duration::MAX);
        sleep(Duration::from_secs(10)).await;

        let (before, started) = (site.lists(), Instant::now());
        let deadline = Duration::from_secs(20);
        let result = site.drain_until(HOST, deadline, u64::MAX).await;
        assert!(result.is_err() && started.elapsed() < deadline);
        assert_eq!(site.lists(), before);
    });
}

#[test]
fn slow_lookups_and_pacing_do_not_outlast_the_deadline() {
    let mut spec = spec(3, 3, 450);
    spec.topics[0].traffic = Traffic::Steady;
    spec.lookup_time = Duration::from_secs(1);

    Site::run(0, spec, async |site| {
        let (before, started) = (site.lists(), Instant::now());
        let deadline = Duration::from_secs(12);
        let result = site.drain_until(HOST, deadline, u64::MAX).await;
        assert!(
            result.is_ok() && started.elapsed() < deadline,
            "{}",
            site.trace()
        );
        assert_eq!((site.leaders(HOST), site.lists()), (0, before));
    });
}

/// A follower of every partition starts later than its leader, and broker 2 has gaps.
fn hand_over_aged(leaders: i32) {
    let mut spec = spec(3, 3, 0);
    spec.topics.clear();
    spec.add_partitions(&[2, 3], Traffic::Steady);
    spec.add_partitions(&vec![HOST.0; leaders as usize], Traffic::Steady);
    spec.producer_pause = Duration::from_secs(10)..Duration::MAX;
    spec.corrected = Some(PEER);
    spec.lookup_time = Duration::from_millis(30);

    Site::run(0, spec, async |site| {
        let started = Instant::now();
        let first_election = async {
            while site.leaders(HOST) == leaders as usize {
                sleep(TICK).await;
            }
            started.elapsed()
        };
        let (drained, first_election) = tokio::join!(site.drain_hook(HOST), first_election);
        println!(
            "first election after {first_election:?} of {:?}",
            started.elapsed()
        );
        assert!(first_election < Duration::from_secs(10) && started.elapsed() < DEADLINE);

        let execution = drained.unwrap();
        let unfit = &execution.followers[0].unfit;
        for ((topic, index), broker, _) in unfit.iter() {
            let partition = execution.after.partition(topic, *index).unwrap();
            assert_ne!(partition.leader, Some(broker), "{topic}");
        }
        println!("{} gaps were found", unfit.iter().count());
    });
}

#[test]
fn aged_broker_hands_over_while_its_lookups_run() {
    hand_over_aged(300);
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn aged_broker_with_4000_leaders_hands_over_while_its_lookups_run() {
    hand_over_aged(4_000);
}

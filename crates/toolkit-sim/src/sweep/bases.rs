//! The base scenarios of the sweep. They are small, because each one runs many times.

use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_client::leadership::RollOptions;
use klamm_protocol::BrokerId;

use super::disruptions::Family;
use super::gaps::gap_bases;
use super::unread::unread_bases;
use crate::cluster::LARGE_DISK;
use crate::fault::{BadChange, CommandFailure, Fault};
use crate::scenario::{
    Access, Action, Announcements, Change, Command, Damage, DiskSpec, ElectSpec, Host, LARGE_SCALE,
    Mistake, OFFSETS_TOPIC, Placement, Restart, RollSpec, SAMPLE, START, Scenario,
};
use crate::traffic::Traffic;

/// The operator takes longer to confirm a plan than the toolkit may trust a view.
const PROMPT: Duration = Duration::from_secs(6);
const WHOLE_RUN: u64 = 3_600;

pub(crate) struct Base {
    pub(crate) name: String,
    pub(super) scenario: Scenario,
    /// Scales the base's share of a sample. From 1 upwards, that has a kill at every step.
    pub(super) density: f32,
    pub(super) families: &'static [Family],
}

impl Base {
    fn with_only_kills(self) -> Self {
        Self {
            families: &[Family::Kill],
            ..self
        }
    }
}

/// A property of a cluster under which a command must keep all its promises.
type Environment = (&'static str, fn(&mut Scenario));

const ENVIRONMENTS: [Environment; 5] = [
    ("old", make_old),
    ("proxies", |it| it.cluster.access = Access::Proxies),
    ("large", |it| it.scale = LARGE_SCALE),
    ("combined", |it| it.cluster.is_combined = true),
    ("short-backoff", |it| {
        it.cluster.fetch_backoff = Duration::from_millis(50);
    }),
];
/// The density of a base in another environment, relative to its own.
const ENVIRONMENT_SHARE: f32 = 0.05;

/// Returns the bases, and their variants `BASE+ENVIRONMENT`. Rolls have no variants, because they
/// take long, and most seeds vary them. Neither have the bases whose only disruption is a kill.
pub(crate) fn bases() -> Vec<Base> {
    let groups = [
        elections(),
        moves(),
        refused_moves(),
        weighted_balances(),
        checks(),
        recoveries(),
        reassignments(),
        retirements(),
    ];
    let mut bases = Vec::new();
    for original in groups.into_iter().flatten() {
        for (environment, vary) in ENVIRONMENTS {
            let name = format!("{}+{environment}", original.name);
            let density = original.density * ENVIRONMENT_SHARE;
            bases.push(base(&name, density, &original.scenario, vary));
        }
        bases.push(original);
    }
    bases.extend(saved_balances());
    bases.extend(hooks());
    bases.extend(several_hosts());
    bases.extend(good_rolls());
    bases.extend(bad_rolls());
    bases.extend(gap_bases());
    bases.extend(unread_bases());
    bases
}

/// Creates a base from a variant of `scenario`.
pub(super) fn base(
    name: &str,
    density: f32,
    scenario: &Scenario,
    vary: impl FnOnce(&mut Scenario),
) -> Base {
    let mut scenario = scenario.clone();
    vary(&mut scenario);
    Base {
        name: name.to_owned(),
        scenario,
        density,
        families: &Family::GENERAL,
    }
}

/// An old release does not cap the min ISR, so a working topic has enough replicas for it.
fn make_old(scenario: &mut Scenario) {
    scenario.cluster.is_old = true;
    for topic in &mut scenario.cluster.topics {
        topic.min_isr = topic.min_isr.min(topic.replication_factor);
    }
}

fn make_idle(scenario: &mut Scenario) {
    for topic in &mut scenario.cluster.topics {
        topic.traffic = Traffic::Idle;
    }
}

/// Broker 1 has a second partition of the topic, which its trial needs.
fn make_sticky(scenario: &mut Scenario) {
    let topics = &mut scenario.cluster.topics;
    topics.truncate(1);
    (topics[0].partitions, topics[0].traffic) = (7, Traffic::Sticky);
}

/// Broker 1 has returned, and is the preferred leader of three partitions.
fn elections() -> Vec<Base> {
    let command = |runs, has_plan| Command::Elect(ElectSpec { runs, has_plan });
    let mut elect = Scenario::new(command(1, true), &[1], &[3, 3, 2]);
    elect.cluster.returned = Some(BrokerId(1));
    let mut bases = vec![
        base("elect-plain", 1.0, &elect, |it| {
            (it.command, it.pace) = (command(1, false), false);
        }),
        base("elect-strict", 4.0, &elect, |it| {
            (it.command, it.pace, it.strict) = (command(1, false), false, true);
            it.batch_size = NonZeroUsize::MIN;
        }),
        base("elect-pace", 4.0, &elect, |it| {
            it.command = command(1, false);
        }),
        base("elect-plan", 8.0, &elect, |it| it.strict = true),
        base("elect-idle", 2.0, &elect, make_idle),
        base("elect-sticky", 1.0, &elect, make_sticky),
        base("elect-RaisesMinIsr", 0.2, &elect, |it| {
            make_old(it);
            (it.command, it.strict) = (command(2, true), true);
            it.cluster.defect = Some((BrokerId(1), BadChange::RaisesMinIsr));
        }),
        // Another tool reassigns the partition during its trial.
        base("elect-reassigned", 0.2, &elect, |it| {
            it.cluster.brokers = 4;
            it.cluster.topics.truncate(1);
            it.inject(Fault::FollowerCut, 1, Duration::ZERO, WHOLE_RUN);
            it.inject(Fault::Reassignment, 1, START + Duration::from_secs(15), 25);
        }),
        // The brokers share no partition, because an urgent drain does not test its successors.
        base("elect-two-brokers", 1.0, &elect, |it| {
            it.cluster.brokers = 6;
            for (topic, first) in it.cluster.topics.iter_mut().zip([1, 4, 4]) {
                (topic.partitions, topic.is_imbalanced) = (1, true);
                topic.first_broker = BrokerId(first);
            }
            it.inject(Fault::FollowerCut, 1, Duration::ZERO, WHOLE_RUN);
            it.inject(Fault::LinkCut, 4, Duration::ZERO, WHOLE_RUN);
            it.command = command(2, true);
        }),
    ];
    for fault in [Fault::FollowerCut, Fault::LinkCut] {
        bases.push(base(&format!("elect-{fault:?}"), 1.0, &elect, |it| {
            it.command = command(2, true);
            it.inject(fault, 1, Duration::ZERO, WHOLE_RUN);
        }));
    }
    for defect in BadChange::OF_NEW_LEADER {
        bases.push(base(&format!("elect-{defect:?}"), 0.5, &elect, |it| {
            (it.command, it.strict) = (command(2, true), true);
            it.cluster.defect = Some((BrokerId(1), defect));
            it.cluster.has_second_listener = true;
            it.cluster.topics[0].partitions = 4;
        }));
    }
    bases
}

fn moves() -> Vec<Base> {
    let drain = Scenario::new(Command::DrainAndRestore, &[1], &[3, 3, 2]);
    let mut balance = Scenario::new(Command::BalanceAndRestore, &[1], &[3, 3]);
    for topic in &mut balance.cluster.topics {
        topic.partitions = 2;
    }
    vec![
        base("drain", 2.0, &drain, |it| it.prompt = PROMPT),
        base("drain-idle", 1.0, &drain, make_idle),
        base("drain-unpaced", 2.0, &drain, |it| {
            (it.pace, it.strict, it.prompt) = (false, true, PROMPT);
            it.batch_size = NonZeroUsize::MIN;
        }),
        base("drain-large", 1.0, &drain, |it| {
            (it.scale, it.cluster.brokers) = (LARGE_SCALE, 4);
            it.cluster.returned = Some(BrokerId(2));
        }),
        // Broker 1 cannot fetch, which shows only once its one partition has another leader.
        base("drain-Stall", 0.3, &drain, |it| {
            it.cluster.topics.drain(..2);
            it.cluster.topics[0].partitions = 2;
            it.inject(Fault::Stall, 1, Duration::ZERO, WHOLE_RUN);
        }),
        base("restore-FollowerCut", 1.0, &drain, |it| {
            let drained_at = START + Duration::from_secs(12);
            it.inject(Fault::FollowerCut, 1, drained_at, WHOLE_RUN);
        }),
        base("restore-Lag", 0.3, &drain, |it| {
            it.inject(Fault::Lag, 1, START + Duration::from_secs(12), 40);
        }),
        base("restore-RejectsWrites", 0.3, &drain, |it| {
            it.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));
            it.cluster.topics[0].partitions = 4;
        }),
        base("balance", 2.0, &balance, |it| it.prompt = PROMPT),
        base("balance-LinkCut", 1.0, &balance, |it| {
            it.inject(Fault::LinkCut, 3, Duration::ZERO, WHOLE_RUN);
        }),
    ]
}

/// A broker has returned with a short retention, and a strict plan is to elect it.
fn refused_moves() -> Vec<Base> {
    let mut drain = Scenario::new(Command::DrainAndRestore, &[1], &[3, 3]);
    drain.strict = true;
    let shorten_retention = |scenario: &mut Scenario, id| {
        scenario.cluster.returned = Some(BrokerId(id));
        scenario.cluster.defect = Some((BrokerId(id), BadChange::ShortensRetention));
    };
    vec![
        base("drain-ShortensRetention", 0.3, &drain, |it| {
            shorten_retention(it, 2);
        }),
        base("drain-unpaced-ShortensRetention", 0.3, &drain, |it| {
            shorten_retention(it, 2);
            it.pace = false;
        }),
        base("restore-ShortensRetention", 0.3, &drain, |it| {
            shorten_retention(it, 1);
        }),
    ]
}

fn weighted_balances() -> Vec<Base> {
    let mut balance = Scenario::new(Command::BalanceAndRestore, &[1], &[]);
    (balance.sample, balance.strict) = (Some(SAMPLE), true);
    balance.cluster.add_partitions(&[1, 2, 3], Traffic::Steady);
    vec![
        base("balance-bytes", 1.0, &balance, |it| {
            it.cluster.add_partitions(&[1, 1, 1], Traffic::Steady);
            it.cluster.add_partitions(&[2, 2], Traffic::Idle);
            it.prompt = PROMPT;
        }),
        // Only a job that ends during the sample makes broker 1 look busy.
        base("balance-bytes-ended-job", 0.3, &balance, |it| {
            let job = Traffic::Ending(START + SAMPLE / 2);
            it.cluster.add_partitions(&[1, 1, 1], job);
        }),
    ]
}

/// Broker 1 is preferred in most partitions, so the balance gives leaders to both other brokers.
fn saved_balances() -> Vec<Base> {
    let mut apply = Scenario::new(Command::ApplyAndRestore, &[1], &[]);
    apply
        .cluster
        .add_partitions(&[1, 1, 1, 1, 2, 3], Traffic::Steady);

    let healthy = base("apply", 0.5, &apply, |_| {});
    let refused = base("apply-ShortensRetention", 0.3, &apply, |scenario| {
        scenario.cluster.returned = Some(BrokerId(3));
        scenario.cluster.defect = Some((BrokerId(3), BadChange::ShortensRetention));
    });
    [healthy, refused].map(Base::with_only_kills).into()
}

fn hooks() -> Vec<Base> {
    let hooks = Scenario::new(Command::Hooks { defect: None }, &[1], &[3, 2]);

    let one_host = base("hooks", 1.0, &hooks, |_| {});
    let refused = base("hooks-ShortensRetention", 1.0, &hooks, |scenario| {
        let defect = Some(BadChange::ShortensRetention);
        scenario.command = Command::Hooks { defect };
    });
    let two_hosts = base("hooks-two-hosts", 0.0, &hooks, |scenario| {
        scenario.nodes.insert(BrokerId(2));
        scenario.cluster.topics.truncate(1);
        scenario.cluster.topics[0].min_isr = 1;
    });
    [one_host, refused, two_hosts]
        .map(Base::with_only_kills)
        .into()
}

/// Hosts that share only the cluster. These bases have no disruption.
fn several_hosts() -> Vec<Base> {
    let [drained, refused] = [BrokerId(1), BrokerId(2)];

    let mut drains = Scenario::new(Command::SimultaneousDrains, &[2, 3], &[3]);
    drains.cluster.brokers = 4;
    drains.cluster.topics[0].partitions = 48;
    let mut bases = vec![base("simultaneous-drains", 0.0, &drains, make_idle)];

    for damage in Damage::ALL {
        let scenario = Scenario::of_hosts(vec![
            Action::Damage(refused, damage),
            Action::Timer(Host::A),
            Action::Drain(Host::B, drained),
            Action::Restore(Host::C, drained),
            Action::Repair,
            Action::Restore(Host::B, refused),
            Action::Verify,
        ]);
        bases.push(base(
            &format!("hosts-{damage:?}"),
            0.0,
            &scenario,
            |scenario| {
                scenario.nodes = [refused].into();
            },
        ));
    }

    for base in &mut bases {
        base.families = &[];
    }
    bases
}

fn checks() -> Vec<Base> {
    let check = Scenario::new(Command::Check { waits: false }, &[1, 2], &[3, 2]);
    vec![
        base("check", 6.0, &check, |_| {}),
        base("check-strict", 2.0, &check, |it| {
            (it.strict, it.cluster.is_combined) = (true, true);
        }),
        base("check-wait", 1.0, &check, |it| {
            it.command = Command::Check { waits: true };
            it.nodes = [BrokerId(1)].into();
        }),
    ]
}

/// Broker 1 is lost. Broker 3 has more committed records than broker 2, which Kafka would elect.
fn recoveries() -> Vec<Base> {
    let mut recover = Scenario::new(Command::Recover { to: None }, &[1], &[3, 3]);
    recover.cluster.max_lag = Duration::from_secs(12);
    recover.prompt = PROMPT;
    for topic in &mut recover.cluster.topics {
        (topic.partitions, topic.min_isr) = (1, 1);
    }
    recover.inject(Fault::Stall, 2, Duration::from_secs(8), 36);
    recover.inject(Fault::Stall, 3, Duration::from_secs(20), 24);
    recover.inject(Fault::Crash, 1, Duration::from_secs(44), WHOLE_RUN);
    vec![
        base("recover", 8.0, &recover, |it| {
            it.batch_size = NonZeroUsize::MIN;
        }),
        base("recover-to", 2.0, &recover, |it| {
            let to = Some(BrokerId(2));
            it.command = Command::Recover { to };
        }),
    ]
}

/// Broker 4 is new.
fn reassignments() -> Vec<Base> {
    let old = BrokerId(1);
    let mut replace = Scenario::new(Command::Reassign(Placement::Replace(old)), &[4], &[3, 1]);
    let new = replace.cluster.add_empty_broker();
    replace.cluster.topics[0].partitions = 2;
    // Kafka caps this min ISR at the number of replicas, which a reassignment raises.
    (
        replace.cluster.topics[1].partitions,
        replace.cluster.topics[1].min_isr,
    ) = (1, 2);
    let mut bases = vec![
        base("reassign", 1.0, &replace, |it| it.prompt = PROMPT),
        base("reassign-unpaced", 0.3, &replace, |it| it.pace = false),
        base("reassign-batch", 0.15, &replace, |it| {
            (it.batch_size, it.strict) = (NonZeroUsize::MIN, true);
        }),
        base("reassign-extend", 0.2, &replace, |it| {
            it.command = Command::Reassign(Placement::Extend);
            // klamm refuses a rollback to fewer replicas than the min ISR.
            it.cluster.topics[1].min_isr = 1;
        }),
        // If all copies ran at once, their in-sync followers would use up the rate.
        base("reassign-busy", 0.05, &replace, |it| {
            it.cluster.topics.truncate(1);
            it.cluster.topics[0].partitions = 12;
        }),
        // The partition grows beyond one burst of the throttle during the prompt.
        base("reassign-long-copy", 0.05, &replace, |it| {
            it.cluster.topics.truncate(1);
            it.cluster.topics[0].partitions = 1;
            it.prompt = Duration::from_secs(150);
        }),
        // The new broker restarts with a shorter retention during its copy.
        base("reassign-late-defect", 0.0, &replace, |it| {
            it.cluster.topics.truncate(1);
            it.cluster.topics[0].partitions = 1;
            it.cluster.catch_up_rate = Some(3);
            it.cluster.defect = Some((new, BadChange::ShortensRetention));
            it.cluster.defect_at = Some(START + Duration::from_secs(5));
        }),
        base("reassign-RaisesMinIsr", 0.05, &replace, |it| {
            make_old(it);
            it.cluster.defect = Some((new, BadChange::RaisesMinIsr));
        }),
        base(
            "reassign-narrow-link",
            0.0,
            &Scenario::on_narrow_link(),
            |_| {},
        ),
        base("reassign-dirs", 0.15, &Scenario::moving_dirs(), |_| {}),
    ];
    for (announcements, density) in [
        (Announcements::Honoured, 0.1),
        (Announcements::Ignored, 0.0),
        (Announcements::Rejected, 0.05),
    ] {
        let name = format!("reassign-small-disk-{announcements:?}");
        bases.push(base(&name, density, &replace, |it| {
            for topic in &mut it.cluster.topics {
                topic.traffic = Traffic::Ending(START - PROMPT);
            }
            it.cluster.disks = Some(DiskSpec {
                capacities: [LARGE_DISK, 200_000_000],
                announcements,
                ..DiskSpec::new(new)
            });
        }));
    }
    for defect in BadChange::OF_NEW_LEADER
        .into_iter()
        .chain([BadChange::ClosesPort])
    {
        // Only a trial finds this defect, and a kill must not end that trial in the broker's favour.
        let density = if defect == BadChange::RejectsWrites {
            1.0
        } else {
            0.1
        };
        bases.push(base(
            &format!("reassign-{defect:?}"),
            density,
            &replace,
            |it| {
                it.cluster.defect = Some((new, defect));
                it.cluster.has_second_listener = true;
            },
        ));
    }
    bases
}

/// Broker 1 is to be emptied, and broker 4 is new. One partition has no replica to move.
fn retirements() -> Vec<Base> {
    let old = BrokerId(1);
    let mut retire = Scenario::new(Command::Reassign(Placement::Retire(old)), &[4], &[3, 2]);
    let new = retire.cluster.add_empty_broker();
    retire.cluster.topics[0].partitions = 2;
    vec![
        base("retire", 0.3, &retire, |_| {}),
        base("retire-cordoned", 0.5, &retire, |it| {
            (it.cluster.cordoned, it.strict) = (Some(old), true);
        }),
        base("retire-cordoned-Isolates", 0.1, &retire, |it| {
            it.cluster.cordoned = Some(old);
            it.cluster.defect = Some((new, BadChange::Isolates));
        }),
    ]
}

pub(super) fn roll(nodes: &[i32], vary: impl FnOnce(&mut RollSpec)) -> Scenario {
    let mut spec = RollSpec {
        verifies: true,
        ..RollSpec::GOOD
    };
    vary(&mut spec);
    let mut roll = Scenario::new(Command::Roll(spec), nodes, &[3]);
    roll.cluster.topics[0].partitions = 4;
    roll.cluster.round_trip = Duration::from_millis(60);
    roll
}

fn good_rolls() -> Vec<Base> {
    let bare = roll(&[1, 2], |_| {});
    let undrained = roll(&[1, 2], |it| it.drain = false);
    let expect = roll(&[1], |it| it.expects = true);
    let patient = roll(&[1], |it| it.settle = RollOptions::default().settle);
    let parallel = roll(&[3, 1, 4], |it| it.parallel = 2);
    let halves = roll(&[1, 2], |it| it.is_external = true);
    let killing = roll(&[1, 2], |it| {
        (it.restart, it.is_blocking) = (Restart::Kill, false);
    });
    let failing = roll(&[1], |it| it.failure = Some((0, CommandFailure::Error)));
    vec![
        base("roll", 1.0, &bare, |_| {}),
        base("roll-no-drain", 0.3, &undrained, |_| {}),
        base("roll-idle", 1.0, &bare, make_idle),
        base("roll-expect", 0.3, &expect, |it| it.strict = true),
        base("roll-upgrade", 0.1, &expect, |it| {
            it.cluster.change = Change::Release;
        }),
        base("roll-default-settle", 0.3, &patient, |it| {
            it.prompt = PROMPT
        }),
        base("roll-sticky", 0.1, &patient, make_sticky),
        base("roll-parallel", 0.1, &parallel, |it| {
            (it.cluster.brokers, it.cluster.has_racks) = (6, true);
            it.cluster.topics[0].partitions = 6;
        }),
        base("roll-halves", 0.3, &halves, |_| {}),
        base("roll-combined", 0.3, &killing, |it| {
            (it.cluster.is_combined, it.cluster.access) = (true, Access::Proxies);
        }),
        base("roll-controllers", 0.5, &roll(&[4, 5], |_| {}), |_| {}),
        base("roll-failed-command", 0.3, &failing, |_| {}),
        base("roll-coordinators", 0.1, &roll(&[1], |_| {}), |it| {
            it.cluster.topics[0].name = OFFSETS_TOPIC.to_owned();
        }),
        // Slow reads widen the gap between a check and its use.
        base("roll-slow-reads", 0.5, &roll(&[1], |_| {}), |it| {
            (it.cluster.is_combined, it.cluster.brokers) = (true, 4);
            it.cluster.round_trip = Duration::from_millis(400);
        }),
    ]
}

/// Each bad change is reverted once, and corrected once after a mistaken attempt to continue.
fn bad_rolls() -> Vec<Base> {
    let mut bases = Vec::new();
    for change in BadChange::all() {
        for (ending, corrects) in [("revert", false), ("correct", true)] {
            let scenario = roll(&[1, 2], |it| {
                (it.change, it.corrects) = (Some(change), corrects);
                it.mistake = corrects.then_some(Mistake::Continues);
                it.expects = change.is_only_unintended();
                it.spared_restarts = usize::from(corrects);
            });
            let name = format!("roll-{change:?}-{ending}");
            bases.push(base(&name, 0.03, &scenario, |it| {
                it.cluster.is_combined = change == BadChange::ClosesControllerPort;
                it.cluster.has_second_listener = change == BadChange::ClosesSecondPort;
            }));
        }
    }

    // Nodes 4 and 5 are dedicated controllers.
    for (name, nodes, change) in [
        ("roll-missed-upgrade", [1, 2], BadChange::MissesSetting),
        (
            "roll-controllers-missed-upgrade",
            [4, 5],
            BadChange::MissesSetting,
        ),
        (
            "roll-controllers-AddsSetting",
            [4, 5],
            BadChange::AddsSetting,
        ),
    ] {
        let upgrade = roll(&nodes, |it| (it.change, it.expects) = (Some(change), true));
        bases.push(base(name, 0.04, &upgrade, |it| {
            it.cluster.change = Change::Release;
        }));
    }
    bases
}

//! Properties of random runs. A failure prints its seed. `KLAMM_FULL=1` runs many more seeds.

#![expect(clippy::print_stderr, reason = "a failed property prints its seed")]

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use klamm_guard::Action;

use crate::host::Progress;
use crate::world::World;
use crate::{NEVER, TIMEOUT, ms, secs};

/// Runs `test` on clusters of three to five brokers, with a min ISR of 1 or 2. A third of the
/// clusters have combined nodes.
fn for_each_seed(test: impl Fn(&mut World)) {
    let is_full = std::env::var_os("KLAMM_FULL").is_some_and(|it| it == "1");
    for seed in 0..if is_full { 1_000 } else { 36 } {
        let mut world = World::new(seed, 3 + seed as usize % 3, |settings| {
            settings.min_isr = 1 + seed as usize % 2;
            settings.is_controller = seed % 36 >= 24;
        });
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(&mut world))) {
            eprintln!("seed {seed}, at {:?}", world.now);
            for (id, host) in world.hosts.iter().enumerate() {
                eprintln!("guard {id}: {:?}", host.events);
            }
            resume_unwind(panic);
        }
    }
}

/// A random broker.
fn any(world: &mut World) -> usize {
    world.rng.usize(..world.hosts.len())
}

/// A random duration up to `max`.
fn up_to(world: &mut World, max: Duration) -> Duration {
    ms(world.rng.u64(..=max.as_millis() as u64))
}

fn assert_no_action(world: &World) {
    for id in 0..world.hosts.len() {
        assert_eq!(
            world.actions(id),
            [],
            "the guard must not fence, pause or disconnect broker {id}"
        );
    }
}

/// Checks that the guards let go once the faults have ended.
fn assert_recovers(world: &mut World) {
    world.run(secs(45));
    for host in &world.hosts {
        assert!(!host.decision.pause && !host.decision.reset);
        assert_eq!(host.decision.fault, None);
        assert_eq!(host.guard.epoch().map(|it| it.0), host.epoch);
    }
    for partition in &world.controller.partitions {
        assert_eq!(partition.isr.len(), partition.replicas.len());
    }
}

#[test]
fn guard_does_not_fence_a_broker_for_a_brief_pause_overload_or_slow_disk() {
    for_each_seed(|world| {
        for _ in 0..4 {
            let (id, now) = (any(world), world.now);
            let (long, short) = (up_to(world, secs(8)), up_to(world, TIMEOUT - ms(100)));
            let host = &mut world.hosts[id];
            match world.rng.u8(..8) {
                0 => host.frozen_until = now + short,
                1 => host.hung_until[0] = now + short,
                2 => host.overloaded_until = now + long,
                3 => (host.overloaded_until, host.frozen_until) = (now + long, now + short),
                4 => host.slow_disk = (now + long, Progress::Device),
                5 => host.slow_disk = (now + long, Progress::Thread),
                6 => host.slow_disk = (now + long, Progress::NoBlockedHandler),
                // The whole host stops, and the guard runs again a moment before the broker.
                _ => {
                    host.frozen_until = now + long + secs(1);
                    world.run(ms(100));
                    world.hosts[id].guard_stalled_until = now + long;
                }
            }
            world.run(long.max(short) + ms(1100));
        }
        assert_no_action(world);
    });
}

#[test]
fn guard_promptly_fences_a_broker_after_a_crash_process_freeze_or_disk_hang() {
    for_each_seed(|world| {
        let (id, delay) = (any(world), up_to(world, secs(2)));
        world.run(delay);
        let (host, until) = (&mut world.hosts[id], world.now + secs(15));
        let (limit, actions) = match world.rng.u8(..3) {
            0 => {
                host.has_exited = true;
                (ms(500), &[Action::Fence][..])
            }
            1 => {
                host.frozen_until = until;
                (TIMEOUT + ms(1600), &[Action::Reset, Action::Fence][..])
            }
            _ => {
                host.hung_until[0] = until;
                host.buffers_appends = world.rng.bool();
                if host.buffers_appends && host.settings.is_controller {
                    world.controller.changed_at = world.now;
                }
                // The metadata log must first get a record that the broker lacks.
                let detection = TIMEOUT + secs(host.buffers_appends.into());
                (detection + secs(2), &Action::ALL[..])
            }
        };
        world.run(limit);
        while world.now + ms(100) < until {
            assert!(world.is_fenced(id));
            world.run(ms(50));
        }
        if world.hosts[id].has_exited {
            world.restart(id);
        }
        assert_recovers(world);
        assert_eq!(world.actions(id), actions);
    });
}

#[test]
fn guard_does_not_fence_or_pause_brokers_when_all_disks_hang() {
    for_each_seed(|world| {
        for id in 0..world.hosts.len() {
            world.hosts[id].hung_until = [NEVER; 2];
            let delay = up_to(world, ms(200));
            world.run(delay);
        }
        world.run(secs(12));
        assert_no_action(world);
    });
}

/// The hardest case for guards that do not coordinate: a hung peer looks healthy until it is
/// paused, and the delays exceed the stagger.
#[test]
fn concurrent_guards_never_take_a_partition_below_min_isr() {
    for_each_seed(|world| {
        world.shares_metadata_disk = false;
        world.max_delay_ms = world.rng.u64(..=600);
        let min_isr = world.hosts[0].settings.min_isr;
        // Later ranks hang earlier, so that their turns coincide.
        let until = world.now + secs(3) + up_to(world, secs(15));
        for id in (0..world.hosts.len()).rev() {
            world.hosts[id].hung_until = [until; 2];
            let delay = up_to(world, ms(450));
            world.run(delay);
        }
        for _ in 0..400 {
            world.run(ms(50));
            for partition in &world.controller.partitions {
                let unfenced = partition.isr.iter().filter(|id| !world.is_fenced(**id));
                assert!(unfenced.count() >= min_isr);
            }
            assert!(world.hosts.iter().all(|it| it.heartbeats <= 2));
        }
        assert_recovers(world);
    });
}

/// Without guards, only the partitions that the last broker leads would stay unavailable.
#[test]
fn broker_whose_disk_stays_hung_after_a_cluster_wide_disk_stall_does_not_become_leader() {
    for_each_seed(|world| {
        world.shares_metadata_disk = world.rng.bool();
        let lost = any(world);
        let mut order = Vec::from_iter(0..world.hosts.len());
        world.rng.shuffle(&mut order);
        // Buffered writes hide a stall from each broker for a different time.
        for id in order {
            let until = world.now + secs(5) + up_to(world, secs(20));
            world.hosts[id].hung_until = [if id == lost { NEVER } else { until }; 2];
            let delay = up_to(world, secs(5));
            world.run(delay);
        }
        world.run(secs(45));
        for partition in &world.controller.partitions {
            assert!(partition.leader() != lost || partition.replicas[0] == lost);
        }
    });
}

#[test]
fn cluster_with_guards_recovers_full_isrs_after_random_faults() {
    for_each_seed(|world| {
        world.shares_metadata_disk = world.rng.bool();
        world.max_delay_ms = world.rng.u64(..=600);
        for _ in 0..12 {
            let (id, duration) = (any(world), up_to(world, secs(15)));
            let (host, until) = (&mut world.hosts[id], world.now + duration);
            match world.rng.u8(..10) {
                _ if host.has_exited => world.restart(id),
                0 => host.has_exited = true,
                1 | 2 => host.frozen_until = until,
                3 => host.hung_until[world.rng.usize(..2)] = until,
                4 | 5 => host.hung_until = [until; 2],
                6 => host.overloaded_until = until,
                7 => host.guard_stalled_until = until,
                8 => world.restart_guard(id),
                _ => world.controller.fail(world.now, duration),
            }
            let delay = up_to(world, secs(5));
            world.run(delay);
        }
        for id in 0..world.hosts.len() {
            if world.hosts[id].has_exited {
                world.restart(id);
            }
        }
        assert_recovers(world);
    });
}

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

use std::collections::BTreeSet;

use super::*;

const SEEDS: u64 = 3_000;

/// The simulated cluster state during a plan.
#[derive(Default)]
struct Model {
    killed: BTreeSet<u32>,
    paused: BTreeSet<u32>,
    active_faults: Vec<LinkSet>,
}

impl Model {
    fn act(&mut self, action: Action) {
        match action {
            Action::Kill(node) => {
                self.paused.remove(&node);
                assert!(self.killed.insert(node), "{action}: node is already killed");
            }
            Action::Start(node) => assert!(
                self.killed.remove(&node),
                "{action}: node is already running"
            ),
            Action::Pause(node) => {
                assert!(
                    !self.killed.contains(&node),
                    "{action}: cannot pause a killed node"
                );
                assert!(self.paused.insert(node), "{action}: node is already paused");
            }
            Action::Resume(node) => {
                assert!(self.paused.remove(&node), "{action}: node is not paused")
            }
            Action::Cut(link_set) | Action::Stall(link_set) => {
                assert!(
                    !self.active_faults.contains(&link_set),
                    "{action}: these links already have a fault"
                );
                self.active_faults.push(link_set);
            }
            Action::Heal(link_set) => {
                let at = self
                    .active_faults
                    .iter()
                    .position(|other| *other == link_set);
                self.active_faults.remove(at.unwrap());
            }
            Action::Elect => {}
        }
    }
}

#[test]
fn seed_determines_the_plan() {
    for seed in 0..SEEDS {
        assert_eq!(Plan::new(seed), Plan::new(seed));
    }
    assert_ne!(Plan::new(1).steps, Plan::new(2).steps);
}

#[test]
fn plans_are_valid_and_heal_all_faults() {
    for seed in 0..SEEDS {
        let plan = Plan::new(seed);
        let mut model = Model::default();
        for step in &plan.steps {
            model.act(step.action);
        }
        let Model {
            killed,
            paused,
            active_faults,
        } = model;
        assert!(
            killed.is_empty() && paused.is_empty() && active_faults.is_empty(),
            "{plan}"
        );
        assert!(plan.steps.is_sorted_by_key(|step| step.at), "{plan}");
        assert!(
            plan.steps.last().unwrap().at < Duration::from_secs(10),
            "{plan}"
        );
    }
}

#[test]
fn power_loss_plan_kills_no_other_broker() {
    let lossy_broker = (0..SEEDS)
        .map(Plan::new)
        .filter(|plan| plan.lossy_broker.is_some());
    let mut killed = BTreeSet::new();
    for plan in lossy_broker {
        for step in &plan.steps {
            if let Action::Kill(node) = step.action
                && BROKERS.contains(&node)
            {
                assert_eq!(Some(node), plan.lossy_broker, "{plan}");
                killed.insert(node);
            }
        }
    }
    assert_eq!(killed, BROKERS.into());
}

#[test]
fn every_action_occurs_in_some_plan() {
    let plans = (0..SEEDS).map(Plan::new);
    let actions: Vec<Action> = plans
        .flat_map(|plan| plan.steps)
        .map(|step| step.action)
        .collect();
    let nodes = BROKERS.into_iter().chain(CONTROLLERS);
    let mut link_set: Vec<LinkSet> = all_links()
        .map(|(from, to)| LinkSet::One { from, to })
        .collect();
    link_set.extend(nodes.clone().flat_map(|node| {
        [
            LinkSet::To(node),
            LinkSet::From(node),
            LinkSet::Around(node),
            LinkSet::Quorum(node),
        ]
    }));
    let of_nodes = nodes.flat_map(|node| [Action::Kill(node), Action::Pause(node)]);
    let of_ways = link_set
        .into_iter()
        .flat_map(|link_set| [Action::Cut(link_set), Action::Stall(link_set)]);
    for action in of_nodes.chain(of_ways).chain([Action::Elect]) {
        assert!(actions.contains(&action), "{action}");
    }
}

#[test]
fn most_severe_fault_determines_link_state() {
    let cut = Action::Cut(LinkSet::One { from: 1, to: 2 });
    let stall = Action::Stall(LinkSet::Around(1));
    assert_eq!(link_state(&[stall, cut], (1, 2)), LinkState::Cut);
    assert_eq!(link_state(&[cut, stall], (2, 1)), LinkState::Stalled);
    assert_eq!(
        link_state(&[cut, stall], (1, CONTROLLERS[0])),
        LinkState::Stalled
    );
    assert_eq!(link_state(&[cut, stall], (2, 3)), LinkState::Open);
    assert_eq!(link_state(&[], (1, 2)), LinkState::Open);
    assert_eq!(all_links().count(), 21);
    assert_eq!(
        LinkSet::Quorum(101).links(),
        [(101, 102), (101, 103), (102, 101), (103, 101)]
    );
}

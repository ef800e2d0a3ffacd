//! The table of "What klamm refuses" in `docs/guides/safety.md`.

use klamm_plan::BrokerId;
use klamm_plan::policy::{Evidence, Rules};

const BROKER: BrokerId = BrokerId(2);

const EVIDENCE: [Evidence; 7] = [
    Evidence::HarmfulSetting,
    Evidence::BrokenListener,
    Evidence::Gap,
    Evidence::RecordedCompaction,
    Evidence::Unreadable,
    Evidence::DeniedSettings,
    Evidence::RuledOut,
];

fn refused(rules: &Rules) -> Vec<Evidence> {
    let is_refused = |&evidence: &Evidence| rules.refuses(evidence, BROKER);
    EVIDENCE.into_iter().filter(is_refused).collect()
}

#[test]
fn default_refuses_harm_and_failed_reads() {
    assert_eq!(refused(&Rules::default()), EVIDENCE[..5]);
}

#[test]
fn strict_also_refuses_a_read_that_is_ruled_out() {
    let rules = Rules {
        strict: true,
        ..Default::default()
    };
    assert_eq!(refused(&rules), EVIDENCE);
}

#[test]
fn forcing_covers_one_broker_but_neither_its_settings_nor_its_listeners() {
    let mut rules = Rules::default();
    rules.overrides.brokers.insert(BrokerId(3));
    assert_eq!(refused(&rules), EVIDENCE[..5]);

    rules.overrides.brokers.insert(BROKER);
    assert_eq!(refused(&rules), EVIDENCE[..2]);
}

#[test]
fn replacement_of_a_failed_leader_is_refused_only_for_proven_harm() {
    for strict in [false, true] {
        let rules = Rules {
            strict,
            is_urgent: true,
            ..Default::default()
        };
        assert_eq!(refused(&rules), EVIDENCE[..1]);
    }
}

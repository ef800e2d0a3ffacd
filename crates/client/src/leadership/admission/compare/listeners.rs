//! Finds the listeners that work on the present leaders, but not on the broker that is to replace
//! them. The probes and their comparison are those of a roll.
//!
//! A probe has no credentials, and checks the address, the security protocol and the certificate. A
//! listener that this client cannot reach on the present leaders either is only a warning. If the
//! inter-broker listener appears broken, the trial decides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::policy::{Evidence, Overrides};
use klamm_plan::{BrokerStatus, ListenerBaseline, ListenerFault, Listeners, Unverified, View};
use tokio::time::sleep;

use super::{Finding, Pairs, Part, brokers_of};
use crate::leadership::read::listeners::{LISTENER_TIMEOUT, probe_brokers};
use crate::raw::Deadline;
use crate::{Admin, BrokerId};

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Waits for each unreachable listener except the `tested` one, whose fault is only a suspicion,
/// and those of a forced broker.
pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    pairs: &Pairs,
    overrides: &Overrides,
    tested: Option<&str>,
) -> Vec<Finding> {
    let pairs = &with_second_peers(view, pairs);
    let no_baseline = ListenerBaseline::default();
    let probe = |brokers| probe_brokers(admin, view, brokers, &no_baseline);
    let deadline = Deadline::after(LISTENER_TIMEOUT);
    let mut probed = probe(brokers_of(pairs)).await;

    let mut findings = Vec::new();
    for (&broker, leaders) in pairs {
        let defects = loop {
            let listed = |id| probed[&id].as_ref().ok().cloned();
            let leaders = leaders.keys().filter_map(|&id| Some((id, listed(id)?)));
            let defects = match listed(broker) {
                Some(own) => judge(broker, &own, &leaders.collect(), &overrides.listeners),
                None => Vec::new(),
            };

            let may_recover = |defect: &Defect| match defect {
                Defect::Broken(name, ListenerFault::Unreachable, _) => tested != Some(name),
                _ => false,
            };
            let may_wait = !deadline.is_over() && !overrides.brokers.contains(&broker);
            if !may_wait || !defects.iter().any(may_recover) {
                break defects;
            }
            sleep(PROBE_INTERVAL).await;
            probed.extend(probe([broker].into()).await);
        };

        findings.extend(defects.into_iter().map(|defect| match defect {
            Defect::Broken(name, _, detail) | Defect::Missing(name, detail) => Finding::Listener {
                broker,
                name,
                detail,
            },
            Defect::Inconclusive(item) => Finding::Inconclusive(item),
        }));
    }

    // The comparison of the settings already names a broker that cannot be read at all.
    probed.retain(|&id, _| view.status(id).is_some_and(BrokerStatus::responds));
    for unlisted in probed.into_values().filter_map(Result::err) {
        findings.push(if unlisted.is_transient {
            Finding::Unverified {
                part: Part::Listeners,
                evidence: Evidence::Unreadable,
                item: unlisted.item,
            }
        } else {
            Finding::Inconclusive(unlisted.item)
        });
    }
    findings
}

/// One leader cannot show whether all brokers share an address, so it gets a second broker.
fn with_second_peers(view: &View, pairs: &Pairs) -> Pairs {
    let mut pairs = pairs.clone();
    for (broker, leaders) in &mut pairs {
        if leaders.len() != 1 {
            continue;
        }

        let second = view.brokers.iter().find(|&(id, state)| {
            state.status == BrokerStatus::Responding && id != broker && !leaders.contains_key(id)
        });
        if let Some((&id, _)) = second {
            leaders.insert(id, BTreeSet::new());
        }
    }
    pairs
}

/// What is wrong with a listener. The first field is its name.
#[derive(Debug)]
enum Defect {
    Broken(String, ListenerFault, String),
    Missing(String, String),
    Inconclusive(Unverified),
}

/// Compares the `own` listeners of `broker` with those that all `leaders` have.
fn judge(
    broker: BrokerId,
    own: &Listeners,
    leaders: &BTreeMap<BrokerId, Listeners>,
    excluded: &BTreeSet<String>,
) -> Vec<Defect> {
    let mut baseline = ListenerBaseline::default();
    for (&id, listeners) in leaders {
        baseline.record(id, listeners.clone());
    }

    let mut names: BTreeSet<_> = leaders.values().flat_map(Listeners::keys).collect();
    names.retain(|name| {
        leaders
            .values()
            .all(|listeners| listeners.contains_key(*name))
    });
    names.retain(|name| {
        !excluded
            .iter()
            .any(|other| other.eq_ignore_ascii_case(name))
    });

    let mut defects = Vec::new();
    for name in names {
        let Some(listener) = own.get(name) else {
            let detail = format!("broker {broker} lacks listener {name}, which the leaders have");
            defects.push(Defect::Missing(name.clone(), detail));
            continue;
        };

        // A client uses one protocol for all brokers, but the probe has used the broker's own.
        let protocols: BTreeSet<_> = leaders
            .values()
            .map(|listeners| &listeners[name].protocol)
            .collect();
        if protocols.len() == 1
            && let Some(&usual) = protocols.first()
            && *usual != listener.protocol
        {
            let detail = format!(
                "broker {broker} lacks listener {name} with {usual}, because it uses {}",
                listener.protocol
            );
            defects.push(Defect::Missing(name.clone(), detail));
            continue;
        }

        // If the leaders share the address too, it is a load balancer's, or local to each host.
        let sharing: Vec<_> = leaders
            .iter()
            .filter(|(_, listeners)| listeners[name].address == listener.address)
            .collect();
        if let [(other, listeners)] = sharing[..]
            && leaders.len() > 1
            && listeners[name].faults.is_empty()
        {
            let address = &listener.address;
            let detail = format!(
                "listener {name} of broker {broker} advertises {address}, as broker {other} does"
            );
            defects.push(Defect::Broken(
                name.clone(),
                ListenerFault::SharedAddress,
                detail,
            ));
            continue;
        }

        match baseline.compare(broker, own, |other| other == name) {
            Ok(doubts) => defects.extend(doubts.into_iter().map(Defect::Inconclusive)),
            Err((fault, detail)) => defects.push(Defect::Broken(name.clone(), fault, detail)),
        }
    }
    defects
}

#[cfg(test)]
mod tests {
    use klamm_plan::Listener;

    use super::*;

    /// An address that ends in `!` refuses connections, and an empty one stands for no listener.
    /// One that ends in `s` uses TLS.
    fn listeners(address: &str) -> Listeners {
        let mut listener = Listener::default();
        listener.address = address.trim_end_matches('!').to_owned();
        if address.ends_with('s') {
            listener.protocol = "SSL".to_owned();
        }
        if address.ends_with('!') {
            listener
                .faults
                .insert(ListenerFault::Unreachable, "refused".to_owned());
        }
        Listeners::from_iter((!address.is_empty()).then(|| ("OUT".to_owned(), listener)))
    }

    #[test]
    fn listener_must_work_on_the_leaders() {
        for (own, leaders, is_evidence) in [
            ("a", ["b", "c"], false),
            ("a!", ["b", "c"], true),
            ("a!", ["b!", "c"], false),
            ("", ["b", "c"], true),
            ("", ["b", ""], false),
            ("b", ["b", "c"], true),
            ("b", ["b", "b"], false),
            ("a", ["bs", "cs"], true),
            ("a", ["bs", "c"], false),
        ] {
            let peers = (2..).map(BrokerId).zip(leaders.map(listeners)).collect();
            let objects = |excluded| {
                let findings = judge(BrokerId(1), &listeners(own), &peers, &excluded);
                findings
                    .iter()
                    .any(|finding| !matches!(finding, Defect::Inconclusive(_)))
            };
            assert_eq!(objects([].into()), is_evidence, "{own} beside {leaders:?}");
            assert!(!objects(["out".to_owned()].into()));
        }
    }
}

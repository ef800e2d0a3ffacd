//! The wording of the overrides that continue a roll. Each one says what it loses.

use klamm_client::leadership::{StopCause, Waiver};
use klamm_plan::{Change, Hazard};

use crate::ui::command::flag;
use crate::ui::table::abridged;

/// The number of topics that a comment names.
const MAX_TOPICS: usize = 5;

pub(super) const UNDRAINED_RISK: &str =
    "Kafka's rebalancer can elect a restarted broker before klamm has compared it";

/// Returns the comment above the command that continues with `waiver`, after a stop for `cause`.
pub(super) fn comment(waiver: &Waiver, cause: Option<&StopCause>) -> Option<String> {
    Some(match waiver {
        Waiver::ExcludeListener(name) => format!(
            "if nothing needs listener {name}, accept its faults on every node and continue"
        ),
        Waiver::ExcludeTopics(topics) => format!(
            "to accept an outage of {} during each restart, continue without checking it",
            abridged(topics, MAX_TOPICS)
        ),
        Waiver::Expect(_) => {
            let mut comment =
                "if you intend this difference, accept it on every node and continue".to_owned();
            for loss in cause.map(losses).unwrap_or_default() {
                comment += &format!("; {loss}");
            }
            comment
        }
        Waiver::ForceBroker(id) => format!(
            "to let broker {id} lead despite any gap, lag, stalled link or failed read, and without \
             a trial, force it; that can lose the records that it lacks, or block writes"
        ),
        Waiver::NoDrain => format!("or continue without a drain; {UNDRAINED_RISK}"),
        _ => return None,
    })
}

/// Returns the flags with which the roll would not wait, and what they lose.
pub(super) fn shortcut(waiver: &Waiver) -> Option<String> {
    let (flags, loss) = match waiver {
        Waiver::ExcludeListener(name) => (
            flag("exclude-listener", name),
            "whatever uses that listener may then fail",
        ),
        Waiver::ForceBroker(id) => (
            format!("--force-broker {id}"),
            "that can lose the records that it lacks, or block writes",
        ),
        _ => return None,
    };
    Some(format!(
        "to accept this, press Ctrl-C and continue with {flags}; {loss}"
    ))
}

/// Says what accepting the changes or the settings of `cause` loses.
fn losses(cause: &StopCause) -> Vec<&'static str> {
    match cause {
        StopCause::Mismatch(mismatch) => {
            let mut losses: Vec<_> = mismatch.unexpected.iter().filter_map(loss).collect();
            losses.sort_unstable();
            losses.dedup();
            losses
        }
        StopCause::Refused(refusal) if refusal.deletes_as_leader() => {
            vec!["all replicas then delete those records"]
        }
        StopCause::Refused(_) => vec!["the applications then get those errors"],
        _ => Vec::new(),
    }
}

fn loss(change: &Change) -> Option<&'static str> {
    Some(match change.hazard()? {
        Hazard::ShorterRetention if change.enables_compaction() => {
            "all replicas then keep only the last record of each key"
        }
        Hazard::ShorterRetention => "all replicas then delete the older records",
        Hazard::NewDirectory => "any node may then return without its data",
        Hazard::LostRack => "the brokers then have no rack",
        Hazard::LostAuthorizer => "no node then enforces ACLs",
        Hazard::ListenerSecurity => "that listener then accepts other clients than before",
        Hazard::Overridden => "the value in the file then stays without effect",
        _ => return None,
    })
}

use klamm_client::leadership::{LeadershipError, Outcome};
use klamm_client::{ClientError, ElectLeadersError};
use klamm_plan::{BrokerId, Cluster, Obstacle, Partition};

use super::args::ElectionType;
use super::failure::Failure;
use super::{retention, unclean};
use crate::connect::{client_problem, platform_problem};
use crate::engines::leadership::{not_serving_advice, obstacle_advice, stall_advice};
use crate::ui::errors::Problem;

/// The advice printed when ElectLeaders times out. The controller quorum is the likely cause: the
/// command's earlier requests succeeded, and ElectLeaders is the first that needs the quorum.
const CHECK_CONTROLLER: &str = "elections need the active \
    controller, which may be down or unreachable: check the controller quorum, or raise \
    --timeout if it is only slow";

/// Replaces any other advice after a timeout in ZooKeeper mode.
pub(super) const CHECK_ZOOKEEPER: &str = "check ZooKeeper first, because its outage is a likely \
    cause: a healthy broker then completes no election, and can appear silent. If ZooKeeper works, \
    run 'klamm check', and repeat this command";

/// Advice for each error code that an election can return, sorted by code.
const ADVICE: &[(i16, &str)] = &[
    (
        -1,
        "The controller hit an unexpected error. Find the cause in its log, fix it, and \
         retry.",
    ),
    (
        3,
        "The topic or partition does not exist. Check the name and number with 'klamm leaders \
         --partitions', and omit deleted topics.",
    ),
    (
        7,
        "The controller did not respond in time; completed elections remain in effect. Check \
         that the controller quorum has a leader, then retry with a longer --timeout or in \
         waves (--batch-size).",
    ),
    (
        13,
        "The connection closed before the response arrived. Check the leaders with 'klamm \
         leaders --partitions', then retry; completed elections are not repeated.",
    ),
    (17, "The topic name is invalid. Correct it."),
    (
        29,
        "This user lacks DESCRIBE on the topic, so there is no forecast. Grant it to get one. \
         The election itself needs only ALTER on the cluster, and may succeed.",
    ),
    (
        31,
        "This user is not authorized to elect leaders. Run as a user with ALTER on the \
         cluster, or have an administrator grant it.",
    ),
    (
        35,
        "The cluster does not support this election type. Requesting an unclean election \
         needs Kafka 2.4 or later on every node.",
    ),
    (
        41,
        "The active controller was changing. Retry; if the error persists, check the \
         controller quorum.",
    ),
    (
        42,
        "The cluster rejected the request because of a duplicate partition or an unknown \
         election type. If the list is correct, upgrade the older of klamm and the cluster.",
    ),
    (
        44,
        "The request exceeds the cluster's limit on elections (Apache Kafka: 10,000). Use \
         waves: --batch-size 1000.",
    ),
    (
        56,
        "The replica's log directory is offline. Check that broker's disks and log, then \
         retry.",
    ),
    (
        80,
        "The preferred replica cannot lead: its broker is down, or it is not in sync. Start \
         the broker if it is down, wait until the replica is in the ISR ('klamm leaders \
         --partitions --under-replicated'), then run the election again.",
    ),
    (
        83,
        "All replicas are offline. Start a broker that hosts the partition, preferably the \
         last leader, which has all the records.",
    ),
    (
        84,
        "No action is needed: the partition already has the requested leader.",
    ),
    (
        89,
        "The cluster is throttling metadata changes. Use waves: --batch-size 100 --pause 10s.",
    ),
];

/// Explains why an election stopped. `what` is the headline, unless results are missing.
pub(crate) fn election_problem(error: &LeadershipError, what: &str) -> Problem {
    let problem = Problem::failure(what).because(error.to_string());
    match error {
        LeadershipError::Election(call @ ElectLeadersError::Call { cause, .. })
            if call.may_have_taken_effect() =>
        {
            // The advice for an error code is printed with the failed partitions.
            let problem = client_problem("the election results are incomplete", cause);
            match cause {
                ClientError::GaveUp {
                    out_of_retries: false,
                    ..
                } => problem.next(CHECK_CONTROLLER),
                _ => problem,
            }
        }
        LeadershipError::Election(ElectLeadersError::Call { cause, .. }) => match cause {
            ClientError::Server { code, .. } => {
                client_problem(what, cause).next(advice_for_code(code.0))
            }
            _ => client_problem(what, cause),
        },
        LeadershipError::Election(ElectLeadersError::NotAuthorized { code, .. }) => {
            problem.next(advice_for_code(code.0))
        }
        LeadershipError::Client(cause) => client_problem(what, cause),
        LeadershipError::Platform(cause) => platform_problem(cause),
        LeadershipError::NotServing { broker, .. } => problem.next(not_serving_advice(*broker)),
        LeadershipError::Stalled { leader, .. } => problem.next(stall_advice(*leader)),
        LeadershipError::HiddenTopics => unclean::advise_on_hidden_topics(problem),
        LeadershipError::HiddenTopicsAtRisk(short) => {
            retention::advise_on_hidden_topics(problem, short)
        }
        LeadershipError::NoWorkingLeader(_) => problem.next(unclean::AWAIT_FENCING),
        LeadershipError::BelowMinIsr { .. } => problem.next(unclean::RESTORE_MIN_ISR),
        LeadershipError::Degraded(_) => {
            problem.next("run 'klamm check', then repeat this command to finish")
        }
        _ => problem,
    }
}

/// Returns advice for the operator about a Kafka error code.
fn advice_for_code(code: i16) -> &'static str {
    match ADVICE.binary_search_by_key(&code, |(code, _)| *code) {
        Ok(index) => ADVICE[index].1,
        Err(_) => "This error is unexpected for an election. Check the controller's log.",
    }
}

/// Returns advice for the operator about a partition's failed election. Covers Kafka error codes,
/// requests that got no response, and requests that were never sent.
pub(crate) fn advice(outcome: &Outcome) -> String {
    let advice = match outcome {
        Outcome::Skipped(Obstacle::Unclean(obstacle)) => return unclean::advice(*obstacle),
        Outcome::Skipped(obstacle) => return sentence(obstacle_advice(*obstacle)),
        Outcome::Failed(error) => advice_for_code(error.code.0),
        Outcome::Unknown => {
            "The request has no confirmed result, so the leaders may have changed or may \
             still change. Check them with 'klamm leaders --partitions', then retry; completed \
             elections are not repeated."
        }
        Outcome::Pending => {
            "The command stopped before requesting these elections. Run it again; completed \
             elections are not repeated."
        }
        Outcome::Changed | Outcome::NotNeeded => "No action is needed.",
    };
    advice.to_owned()
}

/// Gives `clause` a capital letter and a final period.
fn sentence(clause: &str) -> String {
    let mut letters = clause.chars();
    let first: String = letters.by_ref().take(1).collect();
    format!("{}{}.", first.to_uppercase(), letters.as_str())
}

/// Explains why a partition's election failed, such as "preferred broker 2 is down". Returns `None`
/// if the metadata shows no reason.
pub(crate) fn detail(
    election: ElectionType,
    failure: Failure<'_>,
    cluster: &Cluster,
    partition: &Partition,
) -> Option<String> {
    match (election, failure.code?) {
        (ElectionType::Preferred, 80) => {
            let preferred = partition.preferred_leader()?;
            let isr = ids(&partition.reported_isr);
            if !cluster.brokers.contains_key(&preferred) {
                Some(format!("preferred broker {preferred} is down"))
            } else if partition.offline.contains(&preferred) {
                Some(format!(
                    "the log directory of preferred broker {preferred} is offline"
                ))
            } else if !partition.reported_isr.contains(&preferred) {
                Some(format!(
                    "preferred broker {preferred} is not in the ISR [{isr}]"
                ))
            } else {
                None
            }
        }
        (_, 80 | 83) => {
            let down = |id: &BrokerId| !cluster.is_online(partition, *id);
            let down: Vec<_> = partition.replicas.iter().copied().filter(down).collect();
            (!down.is_empty()).then(|| format!("not running: {}", ids(&down)))
        }
        _ => None,
    }
}

fn ids(ids: &[BrokerId]) -> String {
    ids.iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::testing::cluster;

    fn failure(code: i16) -> Failure<'static> {
        Failure {
            code: Some(code),
            name: "X",
            message: None,
        }
    }

    /// The top-level and partition errors of ElectLeaders, including client-side ones.
    const CAN_HAPPEN: [i16; 16] = [-1, 3, 7, 13, 17, 29, 31, 35, 41, 42, 44, 56, 80, 83, 84, 89];

    #[test]
    fn every_elect_leaders_error_code_has_troubleshooting_advice() {
        let codes: Vec<_> = ADVICE.iter().map(|(code, _)| *code).collect();
        assert_eq!(
            codes, CAN_HAPPEN,
            "advice must list each ElectLeaders error code once, in order"
        );
        for (code, text) in ADVICE {
            assert!(
                text.ends_with('.'),
                "advice for {code} must end with a period"
            );
        }
        assert!(advice_for_code(120).contains("controller's log"));
        assert!(advice(&Outcome::Unknown).contains("klamm leaders"));
        assert!(advice(&Outcome::Pending).contains("Run it again"));
    }

    #[test]
    fn skipped_election_has_the_advice_of_its_obstacle() {
        let lagging = Outcome::Skipped(Obstacle::Lagging(BrokerId(2)));
        assert_eq!(
            advice(&lagging),
            "Electing it would lose acks=1 records, so check the broker's disk and network, then \
             repeat this command with a longer --wait. To accept that loss, add --force-broker with \
             its id, which also skips its trial, and accepts any gap, stalled link or failed read."
        );
    }

    #[test]
    fn preferred_election_error_says_whether_the_replica_is_down_or_not_in_the_isr() {
        let cluster = cluster(
            &[1, 2],
            &[("a", 0, 1, &[3, 1], &[1]), ("a", 1, 1, &[2, 1], &[1])],
        );
        let details: Vec<_> = cluster
            .partitions()
            .map(|(_, _, p)| {
                let failure = failure(80);
                detail(ElectionType::Preferred, failure, &cluster, p).unwrap_or_default()
            })
            .collect();
        let down = "preferred broker 3 is down";
        assert_eq!(details, [down, "preferred broker 2 is not in the ISR [1]"]);
    }

    #[test]
    fn unclean_election_failure_lists_offline_brokers() {
        let cluster = cluster(&[1], &[("a", 0, -1, &[2, 3], &[2])]);
        let partition = cluster.partition("a", 0).expect("partition should exist");
        let failure = failure(83);
        let detail = detail(ElectionType::Unclean, failure, &cluster, partition);
        assert_eq!(detail.as_deref(), Some("not running: 2,3"));
    }
}

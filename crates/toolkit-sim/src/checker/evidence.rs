//! Checks the toolkit's "not verified" warnings, and matches them with the violations that they
//! excuse.

use std::time::Duration;

use klamm_client::leadership::plan::{Ground, Subject, Unverified};
use klamm_client::leadership::{Admission, AdmissionResult};
use klamm_protocol::BrokerId;

use super::{Check, Checker};
use crate::cluster::{Cluster, LOAD_TIME, Partition};
use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Access, DeniedApi, OFFSETS_TOPIC, SECRET_KEY};
use crate::traffic::Traffic;

/// A fact about a node that the toolkit may be unable to verify.
#[derive(Clone, Copy)]
pub(super) enum Evidence {
    /// The broker serves requests.
    Liveness,
    /// Its address leads to it.
    Identity,
    /// The end offsets of its replicas.
    Offsets,
    /// Its followers can fetch from it.
    Followers,
    /// It was reachable before its restart.
    Reachability,
    /// The toolkit can connect to it for a trial. An admission names this.
    Connection,
    /// The other voters can connect to it.
    ControllerListener,
    /// It can vote while other voters are stopped.
    Vote,
    /// It is fenced, but starting. One warning covers all brokers.
    Start,
    /// Its process was replaced.
    Restart,
    /// The listeners that the toolkit does not use work.
    Listeners,
    /// Its settings before and after its restart.
    Settings,
    /// Its directory id, which the model does not report.
    Directory,
    /// Its logs have all retained records.
    Records,
    /// All partitions that it leads commit.
    Commits,
    /// The elected partitions commit, although this faulty broker follows them.
    Fetches,
    /// It serves the groups of the partitions that it leads.
    Coordinators,
    /// It is fenced, and has stopped.
    Stop,
    /// The successors of this cordoned broker work as leaders.
    HandOver,
    /// It accepts the records of producers.
    Producers,
}

impl Checker {
    pub(super) fn check_warning(&mut self, cluster: &mut Cluster, warning: &Unverified) {
        let since = self.started_at;
        let named = warning.broker.and_then(|id| {
            let evidence = Evidence::ALL
                .into_iter()
                .find(|it| it.is_named(id, warning))?;
            Some((evidence, id))
        });
        let is_founded = match named {
            _ if cluster.spec.access == Access::Tunnel => true,
            None if warning.subject == Subject::HiddenValues(vec![SECRET_KEY.to_owned()]) => true,
            // Another host has restored the broker, and only that one knows of its copy.
            None if matches!(warning.subject, Subject::CopiedAgain(_)) => {
                // The restore of a plan file does not report to the checker.
                let compacts = matches!(cluster.spec.defect, Some((_, BadChange::Compacts)));
                self.has_restored_compaction || compacts && cluster.defective_broker().is_none()
            }
            Some((Evidence::Restart, id)) if self.unwatched.contains(&id) => true,
            Some((Evidence::Followers, id)) if self.excludes_every_trial(cluster, id) => true,
            Some((evidence, id)) => evidence.can_be_missing(cluster, id, since),
            None => cluster.spec.denied.is_some() || cluster.was_disturbed_since(since),
        };
        let detail = format_args!("nothing kept klamm from verifying {warning}");
        self.require(cluster, Check::Warning, is_founded, detail);
    }

    /// The reason for which a broker was admitted without a trial counts as a warning too.
    pub(crate) fn note_admission(&mut self, admission: &Admission) {
        if admission.result == AdmissionResult::Untested {
            let warning = Unverified::new(Some(admission.broker), "its trial", &admission.detail);
            self.unverified.push(warning.with_ground(admission.ground));
        }
    }

    fn excludes_every_trial(&self, cluster: &Cluster, id: BrokerId) -> bool {
        let excluded = &self.stop_rules.excluded_topics;
        trial_partitions(cluster, id).all(|partition| excluded.contains(&partition.topic))
    }
}

impl Evidence {
    const ALL: [Self; 18] = [
        Self::Liveness,
        Self::Identity,
        Self::Offsets,
        Self::Followers,
        Self::Reachability,
        Self::ControllerListener,
        Self::Vote,
        Self::Restart,
        Self::Listeners,
        Self::Settings,
        Self::Directory,
        Self::Records,
        Self::Commits,
        Self::Fetches,
        Self::Coordinators,
        Self::Stop,
        Self::HandOver,
        Self::Producers,
    ];

    /// Whether the model has a reason why a command that began at `since` lacks this evidence.
    pub(super) fn can_be_missing(self, cluster: &Cluster, id: BrokerId, since: Duration) -> bool {
        let node = &cluster.nodes[id];
        // The other defects do not hide the node from the toolkit, and are what a trial must find.
        let is_hidden = cluster.spec.access == Access::Tunnel
            || cluster.faults_since(since).any(|it| it.node == id)
            || !matches!(
                node.installed,
                None | Some(BadChange::Isolates | BadChange::CutsLink)
            );
        let is_denied = cluster.spec.denied == Some(DeniedApi::DescribeBrokerConfigs);
        let was_down = node.unavailable_at >= since;
        is_hidden
            || match self {
                Self::Start => cluster.spec.denied == Some(DeniedApi::DescribeQuorum),
                Self::Identity => is_denied || was_down,
                // A follower that cannot reach its leader looks hung, and is not probed.
                Self::Listeners => {
                    let mut faults = cluster.faults_since(since);
                    is_denied
                        || was_down
                        || faults.any(|it| matches!(it.fault, Fault::LinkCut | Fault::FollowerCut))
                }
                Self::Fetches if was_down => true,
                Self::Commits | Self::Fetches => {
                    cluster.was_harmed_since(since) || node.installed.is_some()
                }
                Self::Liveness | Self::Reachability | Self::Stop => was_down,
                // The plan file keeps the result of the roll's first run.
                Self::ControllerListener => {
                    cluster.was_disturbed_since(since)
                        || cluster.faults_since(Duration::ZERO).any(|it| it.node == id)
                }
                Self::Offsets | Self::Vote => cluster.was_disturbed_since(since),
                Self::Followers => {
                    cluster.was_harmed_since(since)
                        || cluster.has_overlapped_since(since)
                        || trial_partitions(cluster, id).next().is_none()
                }
                Self::Coordinators => {
                    was_down
                        || cluster.partitions.values().any(|it| {
                            it.topic == OFFSETS_TOPIC
                                && it.state.leader() == id
                                && it.leader_since + LOAD_TIME > since
                        })
                }
                Self::Restart | Self::Connection => false,
                Self::Producers => cluster.has_lost_journal,
                Self::HandOver => cluster.spec.is_cordoned(id),
                Self::Settings => {
                    is_denied
                        || cluster.faults_since(Duration::ZERO).next().is_some()
                        || cluster.nodes.iter().any(|it| it.installed.is_some())
                }
                Self::Directory => true,
                Self::Records => {
                    cluster.was_disturbed_since(since)
                        || [BadChange::ShortensRetention, BadChange::Compacts]
                            .into_iter()
                            .any(|it| cluster.report.count(Milestone::BadChange(it)) > 0)
                }
            }
    }

    /// Whether `warning` tells an operator that this evidence about node `id` is missing.
    pub(super) fn is_named(self, id: BrokerId, warning: &Unverified) -> bool {
        let subject = &warning.subject;
        let is_about_process = matches!(
            subject,
            Subject::ProcessEnds(_) | Subject::ProcessKeptRunning(_)
        );

        let names_evidence = match self {
            Self::Liveness => matches!(subject, Subject::ServesRequests(_)),
            Self::Identity => matches!(subject, Subject::Identity(..)),
            Self::Offsets => matches!(
                subject,
                Subject::ServesRequests(_)
                    | Subject::Replicates(_)
                    | Subject::LatestRecords(_)
                    | Subject::LatestRecordsOnFollowers(_)
            ),
            Self::Followers => matches!(subject, Subject::FollowersFetch(_)),
            Self::Reachability => is_about_process,
            Self::ControllerListener => matches!(subject, Subject::ControllerListener(_)),
            Self::Vote => matches!(subject, Subject::Vote(_)),
            Self::Settings => matches!(subject, Subject::RestartChanges(_)),
            Self::Records => matches!(subject, Subject::RetainedRecords(_)),
            Self::Commits => matches!(subject, Subject::LeaderCommits(_)),
            Self::Fetches => matches!(subject, Subject::Commits(_)),
            Self::Coordinators => matches!(subject, Subject::Coordinator(_)),
            Self::Producers => matches!(subject, Subject::AcceptsRecords(_)),
            Self::Stop => matches!(subject, Subject::Stopped(_)),
            Self::Directory => matches!(subject, Subject::DirectoryId(_)),
            Self::Listeners => matches!(subject, Subject::OtherListeners(_)),
            Self::HandOver => matches!(subject, Subject::SuccessorsOfCordoned(_)),
            Self::Connection => {
                warning.ground == Some(Ground::Unreachable)
                    || matches!(subject, Subject::ProcessEnds(_))
            }
            Self::Start => return *subject == Subject::NoBrokerIsStarting,
            Self::Restart => {
                is_about_process
                    || matches!(
                        subject,
                        Subject::NewBrokerProcess(_) | Subject::NewNodeProcess(_)
                    )
            }
        };
        warning.broker == Some(id) && names_evidence
    }
}

/// Iterates over the partitions with which broker `id` could be tested.
fn trial_partitions(cluster: &Cluster, id: BrokerId) -> impl Iterator<Item = &Partition> {
    cluster.partitions.values().filter(move |it| {
        let isr = it.state.isr();
        let is_replicated = isr.contains(&id) && isr.len() >= it.min_isr.max(2);
        it.assignment[0] == id
            && it.traffic == Traffic::Steady
            && is_replicated
            && cluster.is_stable(it)
            && !it.has_gap_on(id)
    })
}

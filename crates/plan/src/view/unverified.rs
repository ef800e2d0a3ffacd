//! The evidence that a command lacks. Code tests these types, and never the text that they print.

use std::collections::BTreeSet;
use std::fmt;

use klamm_protocol::BrokerId;

use crate::PartitionId;

/// Evidence that a permission, a firewall or a broker's version ruled out.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unverified {
    /// The broker that the evidence is about, or `None` if it is about the whole cluster.
    pub broker: Option<BrokerId>,
    /// What was not verified.
    pub subject: Subject,
    /// Why it was not verified.
    pub reason: String,
    /// The part of the reason that a program may test, if it has one.
    pub ground: Option<Ground>,
}

/// A fact that was not verified. It is displayed as a clause or a noun, such as "that broker 3
/// serves requests".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Subject {
    /// The broker serves requests.
    ServesRequests(BrokerId),
    /// This address leads to the broker.
    Identity(BrokerId, String),
    /// The listeners that klamm does not use work on the broker.
    OtherListeners(BrokerId),
    /// The controller listener of the node works.
    ControllerListener(BrokerId),
    /// The controller can vote.
    Vote(BrokerId),
    /// The group coordinator on the broker works.
    Coordinator(BrokerId),

    /// The broker fetches from its leaders.
    Replicates(BrokerId),
    /// The broker's followers can fetch from it.
    FollowersFetch(BrokerId),
    /// The partition commits records.
    Commits(PartitionId),
    /// Every partition that the broker leads commits records.
    LeaderCommits(BrokerId),
    /// The broker accepts the records of producers.
    AcceptsRecords(BrokerId),
    /// The successors of this cordoned broker work as leaders.
    SuccessorsOfCordoned(BrokerId),

    /// This new leader has the latest records that were written with `acks=1`.
    LatestRecords(BrokerId),
    /// The followers of this leader have those records.
    LatestRecordsOnFollowers(BrokerId),
    /// The broker has deleted no record that its topic retains.
    RetainedRecords(BrokerId),
    /// The broker has copied its replicas again after a compaction.
    CopiedAgain(BrokerId),

    /// No broker that seems to be down is starting.
    NoBrokerIsStarting,
    /// The fenced broker has stopped.
    Stopped(BrokerId),
    /// The node's process ends at its restart.
    ProcessEnds(BrokerId),
    /// The node's process has not crashed.
    ProcessKeptRunning(BrokerId),
    /// The broker that a roll has just restarted has a new process.
    NewBrokerProcess(BrokerId),
    /// The node that was restarted while no roll was watching has a new process.
    NewNodeProcess(BrokerId),
    /// The changes that a restart has made to the node's settings.
    RestartChanges(BrokerId),
    /// The release that the node runs.
    Release(BrokerId),
    /// The node's directory id.
    DirectoryId(BrokerId),
    /// The values of these settings, which Kafka hides.
    HiddenValues(Vec<String>),

    /// A subject on which no decision depends, or one that a roll's file has stored as text.
    Other(String),
}

/// A circumstance that the text of a warning or of an admission describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ground {
    /// The broker had no trial, because its partitions are idle.
    Idle,
    /// The broker had no trial, because klamm cannot connect to it.
    Unreachable,
    /// The broker had no trial, because the operator has forced it.
    Forced,
    /// Followers that had stalled during the broker's trial have resumed under another leader.
    ResumedFollowers,
    /// An earlier run has put the broker last, but has not moved its leaders.
    Demoted,
}

/// The missing evidence that is already known. Two items are the same if they have the same subject,
/// because the reason can differ from one read to the next.
#[derive(Clone, Debug, Default)]
pub struct UnverifiedSet(BTreeSet<Subject>);

impl Unverified {
    /// Records that `subject` was not verified because of `reason`.
    pub fn new(
        broker: Option<BrokerId>,
        subject: impl Into<Subject>,
        reason: impl ToString,
    ) -> Self {
        Self {
            broker,
            subject: subject.into(),
            reason: reason.to_string(),
            ground: None,
        }
    }

    /// Sets [`Self::ground`].
    #[must_use]
    pub fn with_ground(self, ground: Option<Ground>) -> Self {
        Self { ground, ..self }
    }
}

impl UnverifiedSet {
    /// Whether the subject of `item` is known.
    pub fn contains(&self, item: &Unverified) -> bool {
        self.0.contains(&item.subject)
    }

    /// Adds `item`, and returns whether its subject is new.
    pub fn insert(&mut self, item: &Unverified) -> bool {
        self.0.insert(item.subject.clone())
    }
}

impl<'a> FromIterator<&'a Unverified> for UnverifiedSet {
    fn from_iter<I: IntoIterator<Item = &'a Unverified>>(items: I) -> Self {
        Self(items.into_iter().map(|item| item.subject.clone()).collect())
    }
}

impl From<String> for Subject {
    fn from(text: String) -> Self {
        Self::Other(text)
    }
}

impl From<&str> for Subject {
    fn from(text: &str) -> Self {
        Self::Other(text.to_owned())
    }
}

impl fmt::Display for Unverified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.reason)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ServesRequests(id) => write!(f, "that broker {id} serves requests"),
            Self::Identity(id, address) => write!(f, "that {address} is broker {id}"),
            Self::OtherListeners(id) => write!(f, "the other listeners of broker {id}"),
            Self::ControllerListener(id) => write!(f, "the controller listener of node {id}"),
            Self::Vote(id) => write!(f, "that controller {id} can vote"),
            Self::Coordinator(id) => write!(f, "that the group coordinator on broker {id} works"),

            Self::Replicates(id) => write!(f, "that broker {id} replicates"),
            Self::FollowersFetch(id) => write!(f, "that followers can fetch from broker {id}"),
            Self::Commits((topic, index)) => write!(f, "that {topic}-{index} commits records"),
            Self::LeaderCommits(id) => write!(f, "that every partition of broker {id} commits"),
            Self::AcceptsRecords(id) => write!(f, "that broker {id} accepts records"),
            Self::SuccessorsOfCordoned(id) => {
                write!(f, "that the new leaders of broker {id}'s partitions work")
            }

            Self::LatestRecords(id) => write!(f, "that broker {id} has the latest acks=1 records"),
            Self::LatestRecordsOnFollowers(id) => {
                write!(
                    f,
                    "that broker {id}'s followers have its latest acks=1 records"
                )
            }
            Self::RetainedRecords(id) => {
                write!(f, "that broker {id} has deleted no retained records")
            }
            Self::CopiedAgain(id) => {
                write!(
                    f,
                    "that broker {id} has copied its compacted replicas again"
                )
            }

            Self::NoBrokerIsStarting => f.write_str("that no fenced broker is starting"),
            Self::Stopped(id) => write!(f, "that broker {id} has stopped"),
            Self::ProcessEnds(id) => write!(f, "that the process of node {id} ends"),
            Self::ProcessKeptRunning(id) => {
                write!(f, "that the process of node {id} has kept running")
            }
            Self::NewBrokerProcess(id) => write!(f, "that broker {id} has a new process"),
            Self::NewNodeProcess(id) => write!(f, "that node {id} has a new process"),
            Self::RestartChanges(id) => write!(f, "what the restart changed on node {id}"),
            Self::Release(id) => write!(f, "the release of node {id}"),
            Self::DirectoryId(id) => write!(f, "the directory id of node {id}"),
            Self::HiddenValues(keys) => write!(f, "the values of {}", keys.join(", ")),

            Self::Other(text) => f.write_str(text),
        }
    }
}

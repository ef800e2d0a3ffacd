//! Decides whether one broker is back in its ISRs, and can wait until it is.
//!
//! If the `process.roles` of a controller cannot be read, the check first uses up its wait, because
//! a new combined node looks like a dedicated controller until it registers as a broker.

use std::fmt;
use std::time::Duration;

use super::read::view::read_readiness;
use super::{LeadershipError, Poller};
use crate::{Admin, BrokerId, ClientBuilder, ClientError, TopicPartition};

/// The shortest pause between two attempts.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The download rate of a wait. Each attempt reads the metadata of all topics.
const BYTES_PER_SECOND: u64 = 1_000_000;

/// Whether a broker is ready, or else the first condition that it does not meet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Readiness {
    /// The broker is unfenced, and in the ISR of each of its partitions that has a leader.
    Ready,
    /// The broker is fenced, has not registered, or lacks the listener of the bootstrap servers.
    Unlisted,
    /// The node is a controller that has neither a broker's registration nor a replica.
    #[non_exhaustive]
    NotBroker {
        /// Whether its `process.roles` confirms that. If not, it may be a new combined node.
        is_confirmed: bool,
    },
    /// The node is a voter, and has not caught up with the quorum leader.
    VoterLagging,
    /// The broker has not applied the committed metadata, so the ISRs that it reports prove nothing.
    StaleMetadata,
    /// The broker is outside the ISR of partitions that have a leader.
    #[non_exhaustive]
    OutOfSync {
        /// The first of these partitions.
        partition: TopicPartition,
        /// Its leader, unless that lacks the listener of the bootstrap servers.
        leader: Option<BrokerId>,
        /// The number of these partitions.
        count: usize,
    },
    /// The broker hosts partitions that the user may not describe.
    #[non_exhaustive]
    HiddenPartitions {
        /// The first of these partitions.
        partition: TopicPartition,
        /// The number of these partitions.
        count: usize,
    },
    /// The quorum leader does not list the broker, as after the loss of the controllers' metadata
    /// log. The broker may be unable to rejoin after a restart.
    UnknownToController,
}

/// A check that a broker has caught up after its start. It only reads, and other brokers may be
/// down. Requires DESCRIBE and DESCRIBE_CONFIGS on the cluster, and DESCRIBE on the broker's topics.
///
/// ```no_run
/// use std::time::Duration;
///
/// use klamm_client::leadership::{LeadershipError, Readiness, ReadinessCheck};
/// use klamm_client::{Admin, BrokerId};
///
/// # async fn has_returned(admin: &Admin) -> Result<bool, LeadershipError> {
/// let check = ReadinessCheck::new(BrokerId(1), Duration::from_secs(600));
/// let readiness = check.run(admin, |_| {}).await?;
/// # Ok(readiness == Readiness::Ready)
/// # }
/// ```
pub struct ReadinessCheck<'a> {
    node: BrokerId,
    is_checked: Box<dyn Fn(&str) -> bool + Send + Sync + 'a>,
    retries: Poller,
}

impl<'a> ReadinessCheck<'a> {
    /// Creates a check of all topics. Its `wait` begins now; if that is zero, it makes one attempt.
    pub fn new(node: BrokerId, wait: Duration) -> Self {
        Self {
            node,
            is_checked: Box::new(|_| true),
            retries: Poller::new(wait),
        }
    }

    /// Checks only the topics for which `is_checked` returns true.
    #[must_use]
    pub fn with_topics(mut self, is_checked: impl Fn(&str) -> bool + Send + Sync + 'a) -> Self {
        self.is_checked = Box::new(is_checked);
        self
    }

    /// Connects within the check's wait, because the bootstrap server may be the broker that is
    /// starting. `notify` receives each error that is retried.
    pub async fn connect(
        &mut self,
        client: &ClientBuilder,
        mut notify: impl FnMut(&ClientError),
    ) -> Result<Admin, ClientError> {
        loop {
            let error = match client.admin().await {
                Ok(admin) => return Ok(admin),
                Err(error) => error,
            };

            if error.is_from_controller_listener() || !self.wait_for_retry(0).await {
                return Err(error);
            }
            notify(&error);
        }
    }

    /// Repeats the check until the broker is ready or the wait expires, and returns the last result.
    /// `notify` receives the earlier ones. Missing evidence is an error.
    ///
    /// Returns at once for a confirmed dedicated controller, and for an unsupported platform.
    pub async fn run(
        mut self,
        admin: &Admin,
        mut notify: impl FnMut(Result<Readiness, LeadershipError>),
    ) -> Result<Readiness, LeadershipError> {
        let pool = admin.client.pool();
        loop {
            let received_before = pool.received_bytes();
            let result = read_readiness(admin, self.node, &self.is_checked).await;
            let received = pool.received_bytes().saturating_sub(received_before);

            let is_final = matches!(
                result,
                Ok(Readiness::Ready | Readiness::NotBroker { is_confirmed: true })
                    | Err(LeadershipError::Platform(_))
            );
            if is_final || !self.wait_for_retry(received).await {
                return result;
            }
            notify(result);
        }
    }

    /// Sleeps until the next attempt is due. Returns false if the wait has expired.
    async fn wait_for_retry(&mut self, received_bytes: u64) -> bool {
        let pause = Duration::from_secs(received_bytes.div_ceil(BYTES_PER_SECOND));
        self.retries.postpone(pause.max(MIN_PAUSE));
        self.retries.tick().await
    }
}

impl fmt::Debug for ReadinessCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadinessCheck")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

//! The task that drives the lifecycle state machine.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch};
use klamm_protocol::messages::broker_registration::BrokerRegistrationRequest;
use klamm_protocol::{BrokerId, ErrorCode, Offset, Uuid, VersionRange};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{FAST_HEARTBEAT, Lifecycle, LifecycleError, Next, Stage, unsupported};
use crate::broker::replicas::FailedDir;
use crate::broker::status::Status;
use crate::broker::{ControllerChannel, Published};

/// Backoff after a retriable registration error.
const REGISTRATION_PAUSE: Duration = Duration::from_millis(100);

/// How long the broker waits for metadata after its registration is rejected for unsupported
/// features. The metadata is needed to name those features in the error.
const FEATURES_TIMEOUT: Duration = Duration::from_secs(5);

/// How long registration may take before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(3);

fn refusal(code: ErrorCode) -> String {
    format!("the controller returned {code}")
}

/// State shared between the lifecycle manager and the rest of the broker.
#[derive(Debug)]
pub(crate) struct Signals {
    /// The current lifecycle state.
    pub(crate) stage: watch::Sender<Stage>,
    /// The broker epoch, once registered.
    pub(crate) epoch: watch::Sender<Option<BrokerEpoch>>,
    /// Whether the broker is ready to serve clients.
    pub(crate) ready: watch::Sender<bool>,
    /// Whether controlled shutdown was requested.
    pub(crate) shutdown: watch::Sender<bool>,
    /// The sources of the broker's metrics, once its logs are open.
    pub(crate) status: OnceLock<Status>,
}

impl Signals {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            stage: watch::Sender::new(Stage::Registering),
            epoch: watch::Sender::new(None),
            ready: watch::Sender::new(false),
            shutdown: watch::Sender::new(false),
            status: OnceLock::new(),
        })
    }

    /// Whether the broker is unfenced and serving clients.
    pub(crate) fn is_running(&self) -> bool {
        *self.stage.borrow() == Stage::Running
    }
}

/// Registers the broker and sends heartbeats to the active controller.
#[derive(Debug)]
pub(crate) struct LifecycleManager {
    pub(crate) channel: ControllerChannel,
    pub(crate) signals: Arc<Signals>,
    /// The metadata that the broker has applied.
    pub(crate) published: watch::Receiver<Published>,
    /// The log directories that are offline, which heartbeats report.
    pub(crate) offline_dirs: watch::Receiver<Vec<FailedDir>>,
    pub(crate) registration: BrokerRegistrationRequest,
    pub(crate) supported: Vec<(&'static str, VersionRange)>,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) session_timeout: Duration,
    pub(crate) registration_timeout: Duration,
}

impl LifecycleManager {
    /// Runs until controlled shutdown completes or a fatal error occurs.
    pub(crate) async fn run(mut self) -> Result<(), LifecycleError> {
        let id = BrokerId(self.registration.broker_id);
        let mut lifecycle = Lifecycle::new(id, self.heartbeat_interval);
        let mut shutdown = self.signals.shutdown.subscribe();
        tokio::select! {
            registered = self.register(&mut lifecycle) => registered?,
            // An unregistered broker needs no controlled shutdown.
            _ = shutdown.wait_for(|wanted| *wanted) => lifecycle.shut_down(),
        }
        let mut ready = self.signals.ready.subscribe();
        let mut has_warned = false;
        let mut pause = Duration::ZERO;
        // The metadata offset last reported to the controller.
        let mut reported = Offset(0);
        while lifecycle.stage() != Stage::Stopped {
            // A state change triggers an immediate heartbeat.
            tokio::select! {
                () = sleep(pause) => {}
                Ok(()) = shutdown.changed() => {}
                Ok(()) = ready.changed() => {}
                Ok(()) = self.offline_dirs.changed() => {}
                () = wait_for_shutdown_progress(&mut self.published, id, reported) => {}
            }
            if *ready.borrow_and_update() {
                lifecycle.ready();
            }
            if *shutdown.borrow_and_update() {
                lifecycle.shut_down();
            }
            if lifecycle.stage() == Stage::Stopped {
                break;
            }
            let end = self.published.borrow().end;
            let offline = self.offline_dirs.borrow_and_update().clone();
            let request = lifecycle.heartbeat(end, offline.iter().map(|dir| dir.id).collect());
            let deadline = Instant::now() + self.session_timeout / 2;
            let answer = self.channel.send(&request, deadline).await;
            // Exit only after reporting the failure, so that failover is immediate.
            self.check_dirs(offline)?;
            let next = match answer {
                Ok(response) => {
                    reported = end;
                    lifecycle.handle_heartbeat(&response)
                }
                Err(error) => {
                    self.warn_once(&mut has_warned, id, &error);
                    pause = Duration::ZERO;
                    continue;
                }
            };
            pause = match next {
                Next::After(pause) => {
                    if std::mem::take(&mut has_warned) {
                        tracing::info!(
                            broker = id.0,
                            "heartbeats to the controller have recovered"
                        );
                    }
                    pause
                }
                Next::Failed(code) => {
                    self.warn_once(&mut has_warned, id, &code);
                    self.heartbeat_interval
                }
                Next::Fatal(error) => return Err(error),
            };
            self.publish_state(&lifecycle);
        }
        self.publish_state(&lifecycle);
        Ok(())
    }

    /// Fails if every log directory is offline.
    fn check_dirs(&self, offline: Vec<FailedDir>) -> Result<(), LifecycleError> {
        let is_offline = |id: &Uuid| offline.iter().any(|dir| dir.id == *id);
        if !self.registration.log_dirs.iter().all(is_offline) {
            return Ok(());
        }
        let dirs = offline.into_iter().map(|dir| (dir.path, dir.error));
        Err(LifecycleError::NoLogDir(dirs.collect()))
    }

    async fn register(&mut self, lifecycle: &mut Lifecycle) -> Result<(), LifecycleError> {
        let id = BrokerId(self.registration.broker_id);
        let begun = Instant::now();
        let deadline = begun + self.registration_timeout;
        let mut refused: Option<ErrorCode> = None;
        let mut has_warned = false;
        loop {
            let answer = {
                let mut answer = pin!(self.channel.send(&self.registration, deadline));
                tokio::select! {
                    answer = &mut answer => answer,
                    () = sleep_until(begun + WARN_AFTER), if !has_warned => {
                        has_warned = true;
                        self.warn_unregistered(refused);
                        answer.await
                    }
                }
            };
            let last = match answer {
                Ok(response) => match lifecycle.registered(&response) {
                    Next::After(_) => {
                        tracing::info!(broker = id.0, epoch = response.broker_epoch, "registered");
                        self.publish_state(lifecycle);
                        return Ok(());
                    }
                    Next::Failed(code) => refusal(*refused.insert(code)),
                    Next::Fatal(error) => return Err(self.explained(error).await),
                },
                // Prefer an earlier rejection to the timeout of the last attempt.
                Err(error) => refused.map_or_else(|| error.to_string(), refusal),
            };
            tracing::debug!(broker = id.0, %last, "not registered yet");
            sleep(REGISTRATION_PAUSE).await;
            if Instant::now() >= deadline {
                return Err(LifecycleError::NotRegistered {
                    node: id,
                    after: self.registration_timeout,
                    last,
                    asked: self.channel.last_errors(),
                });
            }
        }
    }

    /// Warns about a slow registration well before it times out.
    fn warn_unregistered(&self, refused: Option<ErrorCode>) {
        let broker = self.registration.broker_id;
        let limit = klamm_net::seconds(self.registration_timeout);
        let refused = refused.map(|code| tracing::field::display(refusal(code)));
        tracing::warn!(
            broker,
            refused,
            "the broker is not registered yet; retrying for up to {limit} \
             (initial.broker.registration.timeout.ms)"
        );
        for (server, what) in self.channel.last_errors() {
            tracing::warn!(broker, %server, "request to controller failed: {what}");
        }
    }

    /// If the controller rejected the registration because of unsupported feature levels, adds
    /// those features to the error.
    async fn explained(&mut self, error: LifecycleError) -> LifecycleError {
        let LifecycleError::Refused {
            code: ErrorCode::UNSUPPORTED_VERSION,
            ..
        } = error
        else {
            return error;
        };
        // The rejection may arrive before the first metadata records.
        let mut features = Vec::new();
        let found = self.published.wait_for(|published| {
            features = unsupported(published.image.features(), &self.supported);
            !features.is_empty()
        });
        match timeout(FEATURES_TIMEOUT, found).await {
            Ok(Ok(_)) => LifecycleError::Features(features),
            _ => error,
        }
    }

    fn warn_once(&self, has_warned: &mut bool, id: BrokerId, what: &dyn std::fmt::Display) {
        // Warn once per outage; recovery is logged too.
        if !std::mem::replace(has_warned, true) {
            tracing::warn!(broker = id.0, %what, "heartbeat to the controller failed");
        }
    }

    fn publish_state(&self, lifecycle: &Lifecycle) {
        self.signals.epoch.send_if_modified(|epoch| {
            let is_new = *epoch != lifecycle.epoch();
            *epoch = lifecycle.epoch();
            is_new
        });
        let id = self.registration.broker_id;
        self.signals.stage.send_if_modified(|stage| {
            let is_new = *stage != lifecycle.stage();
            if is_new {
                tracing::info!(broker = id, from = ?*stage, to = ?lifecycle.stage(), "broker state changed");
            }
            *stage = lifecycle.stage();
            is_new
        });
    }
}

/// Waits until this broker should send a heartbeat early. That is the case when another broker is
/// in controlled shutdown, and this broker has applied metadata beyond offset `reported`.
///
/// This speeds up the shutdown: the stopping broker may exit only after all brokers have reported,
/// by heartbeat, that they applied the resulting leader changes.
async fn wait_for_shutdown_progress(
    published: &mut watch::Receiver<Published>,
    id: BrokerId,
    reported: Offset,
) {
    sleep(FAST_HEARTBEAT).await;
    let stops =
        |broker: &Broker| broker.id != id && broker.in_controlled_shutdown && !broker.fenced;
    let is_news = |published: &Published| {
        published.end > reported && published.image.cluster().brokers().any(stops)
    };
    if published.wait_for(is_news).await.is_err() {
        // The publisher has exited.
        pending().await
    }
}

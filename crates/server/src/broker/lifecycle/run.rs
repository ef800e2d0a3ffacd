use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch};
use klamm_protocol::messages::broker_registration::BrokerRegistrationRequest;
use klamm_protocol::{BrokerId, ErrorCode, Offset, Uuid, VersionRange};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Lifecycle, LifecycleError, Next, SOON, Stage, unsupported};
use crate::broker::replicas::FailedDir;
use crate::broker::{ControllerChannel, Published};

/// The pause after a registration that was refused for now.
const REGISTRATION_PAUSE: Duration = Duration::from_millis(100);

/// How long the records are waited for that say what a registration was refused for.
const FEATURES_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a registration may take before it is worth a line in the log.
const QUIET: Duration = Duration::from_secs(3);

fn refusal(code: ErrorCode) -> String {
    format!("the controller answers {code}")
}

/// What the rest of the broker tells the lifecycle, and the other way round.
#[derive(Clone, Debug)]
pub(crate) struct Signals {
    /// The stage that the broker is in.
    pub(crate) stage: watch::Sender<Stage>,
    /// Its epoch, once it has one.
    pub(crate) epoch: watch::Sender<Option<BrokerEpoch>>,
    /// Whether everything is there to serve clients.
    pub(crate) ready: watch::Sender<bool>,
    /// Whether it is to hand over what it leads, and stop.
    pub(crate) shutdown: watch::Sender<bool>,
}

impl Signals {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            stage: watch::Sender::new(Stage::Registering),
            epoch: watch::Sender::new(None),
            ready: watch::Sender::new(false),
            shutdown: watch::Sender::new(false),
        })
    }

    /// Whether the broker serves, and the controller lets it.
    pub(crate) fn is_running(&self) -> bool {
        *self.stage.borrow() == Stage::Running
    }
}

/// Keeps the controller informed, and the broker unfenced.
#[derive(Debug)]
pub(crate) struct Keeper {
    pub(crate) channel: ControllerChannel,
    pub(crate) signals: Arc<Signals>,
    /// What the broker acts on.
    pub(crate) published: watch::Receiver<Published>,
    /// Directories that have failed.
    pub(crate) offline_dirs: watch::Receiver<Vec<FailedDir>>,
    pub(crate) registration: BrokerRegistrationRequest,
    pub(crate) supported: Vec<(&'static str, VersionRange)>,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) session_timeout: Duration,
    pub(crate) registration_timeout: Duration,
}

impl Keeper {
    /// Runs until the broker has handed over what it led, or cannot go on.
    pub(crate) async fn run(mut self) -> Result<(), LifecycleError> {
        let id = BrokerId(self.registration.broker_id);
        let mut life = Lifecycle::new(id, self.heartbeat_interval);
        let mut shutdown = self.signals.shutdown.subscribe();
        tokio::select! {
            registered = self.register(&mut life) => registered?,
            // Nobody knows of it yet.
            _ = shutdown.wait_for(|wanted| *wanted) => life.shut_down(),
        }
        let mut ready = self.signals.ready.subscribe();
        let mut troubled = false;
        let mut pause = Duration::ZERO;
        // How far the controller knows this broker to be.
        let mut told = Offset(0);
        while life.stage() != Stage::Stopped {
            // What happens meanwhile is told at once.
            tokio::select! {
                () = sleep(pause) => {}
                Ok(()) = shutdown.changed() => {}
                Ok(()) = ready.changed() => {}
                Ok(()) = self.offline_dirs.changed() => {}
                () = is_awaited(&mut self.published, id, told) => {}
            }
            if *ready.borrow_and_update() {
                life.ready();
            }
            if *shutdown.borrow_and_update() {
                life.shut_down();
            }
            if life.stage() == Stage::Stopped {
                break;
            }
            let end = self.published.borrow().end;
            let offline = self.offline_dirs.borrow_and_update().clone();
            let request = life.heartbeat(end, offline.iter().map(|dir| dir.id).collect());
            let deadline = Instant::now() + self.session_timeout / 2;
            let answer = self.channel.ask(&request, deadline).await;
            // The controller was told first, so that others lead at once.
            self.check_dirs(offline)?;
            let next = match answer {
                Ok(response) => {
                    told = end;
                    life.heard(&response)
                }
                Err(error) => {
                    self.trouble(&mut troubled, id, &error);
                    pause = Duration::ZERO;
                    continue;
                }
            };
            pause = match next {
                Next::After(pause) => {
                    if std::mem::take(&mut troubled) {
                        tracing::info!(broker = id.0, "the controller answers heartbeats again");
                    }
                    pause
                }
                Next::Failed(code) => {
                    self.trouble(&mut troubled, id, &code);
                    self.heartbeat_interval
                }
                Next::Fatal(error) => return Err(error),
            };
            self.tell(&life);
        }
        self.tell(&life);
        Ok(())
    }

    /// A broker without a directory serves nothing but errors.
    fn check_dirs(&self, offline: Vec<FailedDir>) -> Result<(), LifecycleError> {
        let is_offline = |id: &Uuid| offline.iter().any(|dir| dir.id == *id);
        if !self.registration.log_dirs.iter().all(is_offline) {
            return Ok(());
        }
        let dirs = offline.into_iter().map(|dir| (dir.path, dir.error));
        Err(LifecycleError::NoLogDir(dirs.collect()))
    }

    async fn register(&mut self, life: &mut Lifecycle) -> Result<(), LifecycleError> {
        let id = BrokerId(self.registration.broker_id);
        let begun = Instant::now();
        let deadline = begun + self.registration_timeout;
        let mut refused: Option<ErrorCode> = None;
        let mut is_told = false;
        loop {
            let answer = {
                let mut answer = pin!(self.channel.ask(&self.registration, deadline));
                tokio::select! {
                    answer = &mut answer => answer,
                    () = sleep_until(begun + QUIET), if !is_told => {
                        is_told = true;
                        self.still_waiting(refused);
                        answer.await
                    }
                }
            };
            let last = match answer {
                Ok(response) => match life.registered(&response) {
                    Next::After(_) => {
                        tracing::info!(broker = id.0, epoch = response.broker_epoch, "registered");
                        self.tell(life);
                        return Ok(());
                    }
                    Next::Failed(code) => refusal(*refused.insert(code)),
                    Next::Fatal(error) => return Err(self.explained(error).await),
                },
                // That there was no time for the last try is not why the others failed.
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

    /// A person who looks at the log need not wait for the end of it.
    fn still_waiting(&self, refused: Option<ErrorCode>) {
        let broker = self.registration.broker_id;
        let limit = klamm_net::seconds(self.registration_timeout);
        let refused = refused.map(|code| tracing::field::display(refusal(code)));
        tracing::warn!(
            broker,
            refused,
            "no controller has taken this broker yet; it waits for {limit} at most \
             (initial.broker.registration.timeout.ms)"
        );
        for (server, what) in self.channel.last_errors() {
            tracing::warn!(broker, %server, "a controller does not help: {what}");
        }
    }

    /// Names the features that a registration was refused for, if it was for them.
    async fn explained(&mut self, error: LifecycleError) -> LifecycleError {
        let LifecycleError::Refused {
            code: ErrorCode::UNSUPPORTED_VERSION,
            ..
        } = error
        else {
            return error;
        };
        // The controller may have answered before the first of its records are here.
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

    fn trouble(&self, troubled: &mut bool, id: BrokerId, what: &dyn std::fmt::Display) {
        // Once is enough: the next line says that it is over.
        if !std::mem::replace(troubled, true) {
            tracing::warn!(broker = id.0, %what, "the controller takes no heartbeat");
        }
    }

    fn tell(&self, life: &Lifecycle) {
        self.signals.epoch.send_if_modified(|epoch| {
            let is_new = *epoch != life.epoch();
            *epoch = life.epoch();
            is_new
        });
        let id = self.registration.broker_id;
        self.signals.stage.send_if_modified(|stage| {
            let is_new = *stage != life.stage();
            if is_new {
                tracing::info!(broker = id, from = ?*stage, to = ?life.stage(), "stage");
            }
            *stage = life.stage();
            is_new
        });
    }
}

/// Waits for news of the metadata while another broker is about to stop: it may when every broker has
/// told that it knows who leads now, and should not have to wait for a heartbeat that is far away.
async fn is_awaited(published: &mut watch::Receiver<Published>, id: BrokerId, told: Offset) {
    sleep(SOON).await;
    let stops =
        |broker: &Broker| broker.id != id && broker.in_controlled_shutdown && !broker.fenced;
    let is_news = |published: &Published| {
        published.end > told && published.image.cluster().brokers().any(stops)
    };
    if published.wait_for(is_news).await.is_err() {
        // The rest of the broker has ended.
        pending().await
    }
}

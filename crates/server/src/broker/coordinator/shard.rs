//! The task that runs one partition's coordinator.

use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::{Context, Marker, Output, PartitionWriter, RequestId, Runtime};
use klamm_metadata::Image;
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{ErrorCode, Offset};
use klamm_replica::VerificationGuard;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use super::load::{LoadError, Loaded, load};
use super::{Host, Hosted, Leadership};
use crate::broker::replicas::LeaderLog;
use crate::os::{Clock, or_pending};

const QUEUE_CAPACITY: usize = 256;
/// How long requests wait for a coordinator to load its log before they fail with
/// COORDINATOR_LOAD_IN_PROGRESS. Waiting is faster than failing at once, because loading usually
/// takes less time than a client's retry backoff.
const LOAD_GRACE: Duration = Duration::from_millis(500);
/// The delay before the log is loaded again after a failed read or write.
const RELOAD_BACKOFF: Duration = Duration::from_millis(100);
/// The delay before a corrupt log is loaded again.
const CORRUPT_BACKOFF: Duration = Duration::from_secs(60);

/// A handle to the task that runs one partition's coordinator. Once the coordinator is unloaded,
/// requests through this handle fail with NOT_COORDINATOR. A reloaded coordinator has a new handle.
pub(crate) struct Shard<C: Hosted>(mpsc::Sender<Box<Event<C>>>);

enum Event<C: Hosted> {
    Request(
        C::Request,
        Option<VerificationGuard>,
        Responder<C::Response>,
    ),
    Marker(Marker, Responder<()>),
}

type Responder<T> = oneshot::Sender<Result<T, ErrorCode>>;

impl<C: Hosted> Shard<C> {
    pub(super) fn start(host: Host<C>, leadership: Leadership) -> Self {
        let (sender, events) = mpsc::channel(QUEUE_CAPACITY);
        let shard = Self(sender);
        tokio::spawn(
            Task {
                host,
                leadership,
                shard: shard.clone(),
                events,
                effects: JoinSet::new(),
            }
            .run(),
        );
        shard
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.0.is_closed()
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call(&self, request: C::Request) -> Result<C::Response, ErrorCode> {
        self.submit(request, None).await.await
    }

    /// Queues a request for the coordinator, and returns a future for the response. `guard` is the
    /// result of transaction verification (KIP-890). It is required for a transaction's first write
    /// to the coordinator's partition.
    pub(crate) async fn submit(
        &self,
        request: C::Request,
        guard: Option<VerificationGuard>,
    ) -> impl Future<Output = Result<C::Response, ErrorCode>> + use<C> {
        let (responder, response) = oneshot::channel();
        self.send(Event::Request(request, guard, responder)).await;
        receive(response)
    }

    /// Queues a transaction marker to be written to the coordinator's partition. The returned
    /// future resolves when that write is committed.
    pub(crate) async fn submit_marker(
        &self,
        marker: Marker,
    ) -> impl Future<Output = Result<(), ErrorCode>> + use<C> {
        let (responder, response) = oneshot::channel();
        self.send(Event::Marker(marker, responder)).await;
        receive(response)
    }

    async fn send(&self, event: Event<C>) {
        // If the task has exited, the dropped responder reports it.
        let _ = self.0.send(Box::new(event)).await;
    }
}

impl<C: Hosted> Clone for Shard<C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Waits for a response, and translates partition errors to those that a client expects from a
/// coordinator.
async fn receive<T>(response: oneshot::Receiver<Result<T, ErrorCode>>) -> Result<T, ErrorCode> {
    let result = response.await.unwrap_or(Err(ErrorCode::NOT_COORDINATOR));
    result.map_err(|error| match error {
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => {
            ErrorCode::NOT_COORDINATOR
        }
        ErrorCode::REQUEST_TIMED_OUT | ErrorCode::NOT_ENOUGH_REPLICAS => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        error => error,
    })
}

fn respond<T>(responder: Option<Responder<T>>, result: Result<T, ErrorCode>) {
    if let Some(responder) = responder {
        // The client may have disconnected.
        let _ = responder.send(result);
    }
}

struct Task<C: Hosted> {
    host: Host<C>,
    leadership: Leadership,
    shard: Shard<C>,
    events: mpsc::Receiver<Box<Event<C>>>,
    /// The side effects in progress.
    effects: JoinSet<()>,
}

impl<C: Hosted> Task<C> {
    async fn run(mut self) {
        let (host, leadership) = (self.host.clone(), self.leadership);
        let (topic, partition) = (host.0.config.topic, leadership.partition.0);
        let loading = load(&host, leadership);
        let loaded =
            self.reject_during(loading, LOAD_GRACE, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        let backoff = match loaded.await {
            Ok(loaded) => {
                tracing::debug!(
                    topic,
                    partition,
                    epoch = leadership.epoch.0,
                    "loaded coordinator"
                );
                match self.serve(loaded).await {
                    Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) => {
                        tracing::debug!(topic, partition, "unloaded coordinator");
                    }
                    Err(error) => tracing::warn!(
                        topic, partition, %error,
                        "coordinator write failed; reloading its partition"
                    ),
                }
                RELOAD_BACKOFF
            }
            Err(LoadError::Read(error)) if error != ErrorCode::CORRUPT_MESSAGE => RELOAD_BACKOFF,
            Err(error) => {
                tracing::error!(
                    topic, partition, %error,
                    "failed to load coordinator; move the partition's leadership to another replica"
                );
                CORRUPT_BACKOFF
            }
        };
        // A successor in the same leader epoch does not fence this coordinator's markers. Before
        // transaction version 2, one that arrived late would end the producer's next transaction.
        let mut effects = std::mem::take(&mut self.effects);
        let unloading = async {
            sleep(backoff).await;
            while effects.join_next().await.is_some() {}
        };
        self.reject_during(unloading, Duration::ZERO, ErrorCode::NOT_COORDINATOR)
            .await;
        drop(self);
        // Starts a successor, unless this broker is no longer the leader.
        let _ = host.shard(leadership.partition);
    }

    /// Runs `work` to completion while the coordinator cannot serve requests. Incoming requests
    /// stay queued for the `grace` period. After that, they are rejected with `error` until `work`
    /// completes.
    async fn reject_during<T>(
        &mut self,
        work: impl Future<Output = T>,
        grace: Duration,
        error: ErrorCode,
    ) -> T {
        let reject = async {
            sleep(grace).await;
            while let Some(event) = self.events.recv().await {
                match *event {
                    Event::Request(_, _, responder) => respond(Some(responder), Err(error)),
                    Event::Marker(_, responder) => respond(Some(responder), Err(error)),
                }
            }
            pending().await
        };
        tokio::select! {
            result = work => result,
            never = reject => never,
        }
    }

    /// Drives the coordinator until it must be unloaded, and returns the cause.
    async fn serve(&mut self, loaded: Loaded<C>) -> Result<!, ErrorCode> {
        loaded.log.wait_for_disk().await;
        let clock = Clock::start();
        let mut published = self.host.0.published.clone();
        let mut image = self.image_while_leader()?;
        let mut writer = Writer {
            log: loaded.log,
            guard: None,
        };
        let mut runtime = Runtime::activate(
            loaded.coordinator,
            loaded.log_end,
            self.host.0.config.commit_timeout,
            &context(clock, &image, &writer.log)?,
            &mut writer,
        );
        let mut waiting = Waiting::new();
        let mut commit = None;
        loop {
            runtime.set_high_watermark(writer.log.offsets()?.high_watermark);
            // Nothing can commit, and each waiting response would block a connection.
            if runtime.uncommitted_end().is_some() && writer.log.is_below_min_isr()? {
                runtime.fail_uncommitted(ErrorCode::NOT_ENOUGH_REPLICAS);
            }
            self.drain(&mut runtime, &mut waiting)?;
            // Replacing a pending wait with a later offset would starve it under constant writes.
            if let (None, Some(end)) = (&commit, runtime.uncommitted_end()) {
                commit = Some(writer.log.await_commit(end)?);
            }
            let timer = runtime
                .deadline()
                .map(|at| sleep_until(clock.instant(at).into()));
            let event = tokio::select! {
                event = self.events.recv() => event,
                Ok(()) = published.changed() => None,
                () = or_pending(timer) => None,
                _ = or_pending(commit.as_mut()) => {
                    commit = None;
                    continue;
                }
            };
            writer.log.wait_for_disk().await;
            // A request must see metadata at least as recent as its handler did.
            let previous = std::mem::replace(&mut image, self.image_while_leader()?);
            let context = context(clock, &image, &writer.log)?;
            if !Arc::ptr_eq(&previous, &image) {
                runtime.metadata_changed(&previous, &context, &mut writer);
                self.drain(&mut runtime, &mut waiting)?;
            }
            let id = waiting.next_id();
            match event.map(|event| *event) {
                Some(Event::Request(request, _, responder))
                    if self.host.0.driver.needs_commit(&request)
                        && writer.log.is_below_min_isr()? =>
                {
                    respond(Some(responder), Err(ErrorCode::NOT_ENOUGH_REPLICAS));
                }
                Some(Event::Request(request, guard, responder)) => {
                    waiting.requests.insert(id, responder);
                    writer.guard = guard;
                    runtime.handle(id, request, &context, &mut writer);
                }
                Some(Event::Marker(marker, responder)) => {
                    waiting.markers.insert(id, responder);
                    runtime.write_marker(id, marker, &context, &mut writer);
                }
                None => runtime.tick(&context, &mut writer),
            }
        }
    }

    /// Returns the latest metadata image. Fails with NOT_LEADER_OR_FOLLOWER if that image shows a
    /// leadership change for the coordinator's partition.
    ///
    /// An outgoing coordinator must not act on metadata from after that change. It could otherwise
    /// use a new topic that the next coordinator does not know yet.
    fn image_while_leader(&self) -> Result<Arc<Image>, ErrorCode> {
        let image = Arc::clone(&self.host.0.published.borrow().image);
        match self.host.leadership(&image, self.leadership.partition) == Some(self.leadership) {
            true => Ok(image),
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    fn drain(
        &mut self,
        runtime: &mut Runtime<C>,
        waiting: &mut Waiting<C::Response>,
    ) -> Result<(), ErrorCode> {
        while self.effects.try_join_next().is_some() {}
        while let Some(output) = runtime.poll_output() {
            match output {
                Output::Response(id, response) => {
                    respond(waiting.requests.remove(&id), Ok(response))
                }
                Output::MarkerCommitted(id) => respond(waiting.markers.remove(&id), Ok(())),
                Output::Failed(id, error) => {
                    respond(waiting.requests.remove(&id), Err(error));
                    respond(waiting.markers.remove(&id), Err(error));
                }
                Output::Effect(effect) => {
                    let driver = &self.host.0.driver;
                    driver.perform(effect, &self.shard, &mut self.effects);
                }
                Output::Reload(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The requests and markers that have no response yet.
struct Waiting<R> {
    last_id: u64,
    requests: HashMap<RequestId, Responder<R>>,
    markers: HashMap<RequestId, Responder<()>>,
}

impl<R> Waiting<R> {
    fn new() -> Self {
        Self {
            last_id: 0,
            requests: HashMap::new(),
            markers: HashMap::new(),
        }
    }

    fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }
}

struct Writer {
    log: LeaderLog,
    /// The transaction verification guard (KIP-890) of the request being handled, if it has one.
    guard: Option<VerificationGuard>,
}

impl PartitionWriter for Writer {
    fn append(&mut self, batch: RecordBatch) -> Result<Offset, ErrorCode> {
        self.log.append(batch, self.guard)
    }

    fn append_marker(&mut self, marker: Marker) -> Result<Offset, ErrorCode> {
        Ok(self.log.append_marker(marker.into())?.end)
    }
}

fn context<'a>(clock: Clock, image: &'a Image, log: &LeaderLog) -> Result<Context<'a>, ErrorCode> {
    let now = clock.now();
    let mut context = Context::new(now.elapsed, now.timestamp_ms, image);
    context.max_batch_bytes = log.max_batch_bytes()?;
    Ok(context)
}

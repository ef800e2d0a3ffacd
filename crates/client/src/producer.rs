mod answers;
mod batch;
mod error;
mod options;
mod partitioner;
mod queue;
mod record;
mod request;
mod sender;
mod state;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_net::Connector;
use klamm_protocol::SmallString;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout_at;

pub use error::ProduceError;
pub use options::{Acks, ProducerOptions};
pub use record::{Delivery, ProducerRecord, RecordMetadata};

use crate::client::Client;
use crate::retry::Deadline;
use crate::{ClientBuilder, ClientConfig};
use state::{Readiness, State};

/// Sends records to partitions' leaders, in batches. Clones are the same producer.
///
/// ```no_run
/// use klamm_client::{Producer, ProducerOptions, ProducerRecord};
///
/// # async fn produce() -> Result<(), Box<dyn std::error::Error>> {
/// let config = "localhost:9092".parse()?;
/// let producer = Producer::connect(config, ProducerOptions::default()).await?;
/// let mut deliveries = Vec::new();
/// for n in 0..10_000 {
///     let record = ProducerRecord::new("orders").key(format!("customer-{}", n % 7)).value("...");
///     // Waits for buffer space, not for the acknowledgement.
///     deliveries.push(producer.send(record).await?);
/// }
/// for delivery in deliveries {
///     let written = delivery.await?;
///     println!("{} at {:?}", written.partition, written.offset);
/// }
/// producer.close().await;
/// # Ok(())
/// # }
/// ```
///
/// With the default options, an acknowledged record is on every in-sync replica exactly once, in
/// send order within its partition. Failed sends are retried until
/// [`ProducerOptions::delivery_timeout`], across reconnects and leader changes. The [`Delivery`]
/// then reports the cause, and whether the record may have been written anyway. Topics are not
/// auto-created.
///
/// Dropping a producer without [`Producer::close`] discards its unsent records.
#[derive(Clone)]
pub struct Producer {
    /// Stops the sender task when the last clone is dropped.
    handle: Arc<Handle>,
}

struct Handle(Arc<Shared>);

/// State shared by callers and the sender task.
struct Shared {
    client: Client,
    options: ProducerOptions,
    state: Mutex<State>,
    /// One permit for each free byte of `buffer.memory`.
    room: Semaphore,
    /// Wakes the sender task.
    wake: Notify,
    /// Wakes callers when a batch completes, or metadata or the producer ID arrives.
    changed: Notify,
}

impl Producer {
    /// Connects in plaintext to the first working bootstrap server, in random order. Must be called
    /// within a tokio runtime, which runs the sender task.
    pub async fn connect(
        config: ClientConfig,
        options: ProducerOptions,
    ) -> Result<Self, ProduceError> {
        ClientBuilder::from(config).producer(options).await
    }

    /// Like [`Producer::connect`], with a custom connector.
    pub async fn connect_with(
        config: ClientConfig,
        options: ProducerOptions,
        connector: Arc<dyn Connector>,
    ) -> Result<Self, ProduceError> {
        options.check().map_err(ProduceError::Options)?;
        let shared = Arc::new(Shared {
            client: Client::connect(config, connector).await?,
            room: Semaphore::new(options.buffer_memory),
            state: Mutex::new(State::new(&options)),
            options,
            wake: Notify::new(),
            changed: Notify::new(),
        });
        tokio::spawn(sender::run(shared.clone()));
        Ok(Self {
            handle: Arc::new(Handle(shared)),
        })
    }

    /// Appends a record to the buffer. Records from one task keep their order.
    ///
    /// Waits up to `max.block.ms` for buffer space, topic metadata and, with idempotence, the
    /// producer ID. The [`Delivery`] reports the outcome.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, ProduceError> {
        let shared = &self.handle.0;
        let bytes = record.buffered_bytes();
        let limit = shared.options.max_request_size;
        if bytes > limit {
            return Err(ProduceError::TooLarge { bytes, limit });
        }
        let deadline = Deadline::after(shared.options.max_block);
        shared.ready(&record.topic, &deadline).await?;
        shared.wait_for_room(bytes, &deadline).await?;
        let mut state = shared.state();
        let appended = state.append(&shared.options, &record, bytes);
        let (receiver, is_news) = appended.inspect_err(|_| shared.room.add_permits(bytes))?;
        drop(state);
        if is_news {
            shared.wake.notify_one();
        }
        Ok(Delivery(receiver))
    }

    /// Sends all buffered records without lingering, and waits until each is acknowledged or has
    /// failed. Does not wait for records added in the meantime.
    pub async fn flush(&self) {
        let shared = &self.handle.0;
        let Some(last) = shared.state().hurry() else {
            return;
        };
        shared.wake.notify_one();
        loop {
            let changed = shared.changed.notified();
            if shared.state().has_ended(last) {
                return;
            }
            changed.await;
        }
    }

    /// Rejects further records and flushes the buffer, waiting at most `delivery.timeout.ms`.
    pub async fn close(self) {
        self.handle.0.state().closing = true;
        self.handle.0.changed.notify_waiters();
        self.flush().await;
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer")
            .field("config", self.handle.0.client.config())
            .field("options", &self.handle.0.options)
            .finish_non_exhaustive()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.state().abandoned = true;
        self.0.wake.notify_one();
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a record for the topic can be assigned a partition and a sequence number.
    async fn ready(&self, topic: &SmallString, deadline: &Deadline) -> Result<(), ProduceError> {
        loop {
            let changed = self.changed.notified();
            match self.state().readiness(topic)? {
                Readiness::Ready => return Ok(()),
                Readiness::Asking => {}
            }
            self.wake.notify_one();
            if timeout_at(deadline.at, changed).await.is_err() {
                return Err(ProduceError::NotReady {
                    topic: topic.clone(),
                    after: deadline.total(),
                    cause: self.state().trouble.clone(),
                });
            }
        }
    }

    /// Reserves buffer space, which the caller must release.
    async fn wait_for_room(&self, bytes: usize, deadline: &Deadline) -> Result<(), ProduceError> {
        // `max.request.size` is below 4 GiB, and so is a record.
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Ok(room) = self.room.try_acquire_many(bytes) {
            room.forget();
            return Ok(());
        }
        let _waiting = WaitingForRoom::new(self);
        match timeout_at(deadline.at, self.room.acquire_many(bytes)).await {
            Ok(Ok(room)) => {
                room.forget();
                Ok(())
            }
            Ok(Err(_)) => Err(ProduceError::Closed),
            Err(_) => Err(ProduceError::BufferFull {
                limit: self.options.buffer_memory,
                after: deadline.total(),
            }),
        }
    }
}

/// A guard that `send` holds while it waits for buffer space. While any such guard exists, batches
/// skip `linger.ms`, so that space is freed sooner.
struct WaitingForRoom<'a>(&'a Shared);

impl<'a> WaitingForRoom<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.state().wait_for_room += 1;
        shared.wake.notify_one();
        Self(shared)
    }
}

impl Drop for WaitingForRoom<'_> {
    fn drop(&mut self) {
        self.0.state().wait_for_room -= 1;
    }
}

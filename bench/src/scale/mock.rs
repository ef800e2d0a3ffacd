//! Serves a [`Cluster`] on one loopback port for each broker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Instant;

use klamm_protocol::{Bytes, frame};
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};

use super::apis;
use super::cluster::{Cluster, HOST, SharedCluster, Spec, Status};
use super::traffic::Traffic;
use crate::Result;

/// Kafka's default `socket.request.max.bytes`.
const MAX_REQUEST_BYTES: u32 = 100 << 20;

pub(super) struct Mock {
    shared: Arc<Shared>,
    /// The task of each running broker, which owns its listener and its connections.
    brokers: BTreeMap<i32, JoinHandle<()>>,
    /// Reserves the advertised port of the controllers, which serve no requests.
    _controllers: std::net::TcpListener,
    runtime: Runtime,
}

struct Shared {
    cluster: SharedCluster,
    traffic: Mutex<Traffic>,
    /// The mock's first failure, which a client's retry could otherwise hide.
    error: OnceLock<String>,
}

impl Mock {
    pub(super) fn start(spec: Spec) -> Result<Self> {
        let controllers = std::net::TcpListener::bind((HOST, 0))?;
        let ports = klamm_harness::free_ports(spec.brokers as usize);
        let cluster = Cluster::new(spec, &ports, controllers.local_addr()?.port());
        let mut mock = Self {
            shared: Arc::new(Shared {
                cluster: cluster.into(),
                traffic: Mutex::default(),
                error: OnceLock::new(),
            }),
            brokers: BTreeMap::new(),
            _controllers: controllers,
            runtime: Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()?,
        };
        (1..=spec.brokers).try_for_each(|id| mock.listen(id))?;
        Ok(mock)
    }

    pub(super) fn cluster(&self) -> &SharedCluster {
        &self.shared.cluster
    }

    pub(super) fn address(&self, id: i32) -> String {
        format!("{HOST}:{}", self.cluster().read().broker(id).port)
    }

    /// Returns the counts of all responses so far.
    pub(super) fn traffic(&self) -> Traffic {
        self.shared.traffic().clone()
    }

    pub(super) fn require_no_error(&self) -> Result<()> {
        let error = self.shared.error.get();
        error.map_or(Ok(()), |it| Err(format!("the mock failed: {it}").into()))
    }

    /// Changes a broker's status. A broker that is down refuses connections.
    pub(super) fn set_status(&mut self, id: i32, status: Status) -> Result<()> {
        if !self.brokers.contains_key(&id) {
            self.listen(id)?;
        }
        self.cluster().write().set_status(id, status);
        if status == Status::Down
            && let Some(task) = self.brokers.remove(&id)
        {
            task.abort();
            // The port is free once the task has ended, which it reports as an error.
            let _ = self.runtime.block_on(task);
        }
        Ok(())
    }

    fn listen(&mut self, id: i32) -> Result<()> {
        let address = self.address(id);
        let listener = self.runtime.block_on(TcpListener::bind(&address));
        let listener = listener.map_err(|error| format!("failed to bind {address}: {error}"))?;
        let task = self.runtime.spawn(self.shared.clone().accept(id, listener));
        self.brokers.insert(id, task);
        Ok(())
    }
}

impl Shared {
    async fn accept(self: Arc<Self>, id: i32, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => connections.spawn(self.clone().serve(id, stream)),
                Err(error) => return self.fail(id, error),
            };
        }
    }

    /// Serves one connection until the client closes it, or a request fails.
    async fn serve(self: Arc<Self>, id: i32, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let error = loop {
            let length = stream.read_u32().await?;
            if length > MAX_REQUEST_BYTES {
                break format!("a request of {length} bytes is too large").into();
            }
            let mut request = vec![0; length as usize];
            stream.read_exact(&mut request).await?;
            match self.respond(id, request.into()).await {
                Ok(response) => stream.write_all(&response).await?,
                Err(error) => break error,
            }
        };
        self.fail(id, error);
        Ok(())
    }

    async fn respond(self: &Arc<Self>, id: i32, request: Bytes) -> Result<Bytes> {
        let (api, start) = (frame::peek_request(&request)?.key, Instant::now());
        // A small request must not queue behind the large ones of other brokers.
        let shared = self.clone();
        let response =
            spawn_blocking(move || apis::respond(&shared.cluster, id, &request)).await??;
        let mut traffic = self.traffic();
        traffic.add(api, response.len());
        traffic.slowest = traffic.slowest.max(start.elapsed());
        Ok(response)
    }

    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().expect("counting does not panic")
    }

    fn fail(&self, id: i32, error: impl std::fmt::Display) {
        self.error.get_or_init(|| format!("broker {id}: {error}"));
    }
}

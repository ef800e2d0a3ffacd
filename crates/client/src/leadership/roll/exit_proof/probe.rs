//! Recognizes a broker's process by a fetch session (KIP-227). No client API reports a broker's
//! epoch, but a session survives reconnections and pauses, and never a restart.

use std::sync::Arc;

use klamm_net::{Cause, NetError};
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use klamm_protocol::{BrokerId, ErrorCode, VersionRange};

use crate::leadership::read::view::{Identity, evidence_timeout, identify};
use crate::raw::{Call, Effect, Peer, Route};
use crate::{Admin, ClientError, ServerAddress};

/// The Fetch versions with both sessions and topic names.
const VERSIONS: VersionRange = VersionRange::new(7, 12);
/// A session must have a partition, which need not exist.
const TOPIC: &str = "klamm-roll-probe";

const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// The error for a wrong epoch shows that the session exists. Such a request changes nothing, so a
/// lost response does no harm.
const WRONG_EPOCH: i32 = i32::MAX;

/// A mark on a broker's process: a fetch session or, if the broker grants none, a connection.
#[derive(Clone)]
pub(crate) struct Probe {
    admin: Admin,
    broker: BrokerId,
    pub(super) address: ServerAddress,
    /// Whether `address` is the advertised one, rather than that of a tunnel.
    pub(super) is_direct: bool,
    /// Whether `address` is known to lead to `broker`. A tunnel may end at any broker.
    pub(super) is_identified: bool,
    pub(super) session: Option<i32>,
    connection: Option<Arc<Peer>>,
}

/// The result of [`Probe::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The same process responds.
    Found,
    /// The broker responds without the mark. It has restarted, or has evicted the session.
    Lost,
    /// The broker does not respond.
    Unreachable,
    /// The result says nothing about the process.
    Unknown,
}

impl Probe {
    /// Uses the `advertised` address, or else a bootstrap address that may lead to `broker`.
    pub(crate) async fn new(
        admin: &Admin,
        broker: BrokerId,
        advertised: Option<&ServerAddress>,
        session: Option<i32>,
    ) -> Option<Self> {
        let client = admin.client.configured(|config| {
            config.default_api_timeout = evidence_timeout(admin);
            config.retries = 0;
        });
        let probe_at = |address: &ServerAddress| Self {
            admin: Admin {
                client: client.clone(),
            },
            broker,
            address: address.clone(),
            is_direct: advertised.is_some(),
            is_identified: true,
            session,
            connection: client.pool().working(address),
        };

        if let Some(address) = advertised {
            return Some(probe_at(address));
        }

        let servers = client.config().bootstrap.servers();
        let connected: Vec<_> = servers
            .iter()
            .map(probe_at)
            .filter(|probe| probe.connection.is_some())
            .collect();

        let mut unidentified = None;
        for probe in connected {
            match identify(probe.pinned(), broker, None).await {
                Identity::Verified { .. } => return Some(probe),
                Identity::NoResponse(_) | Identity::Unknown(_) => unidentified = Some(probe),
                Identity::OtherBroker => {}
            }
        }

        unidentified.map(|probe| Self {
            is_identified: false,
            ..probe
        })
    }

    /// Marks the current process. Returns whether it responded.
    pub(super) async fn mark(&mut self) -> bool {
        self.session = None;
        let response = self.verified_fetch(OPEN_EPOCH).await;
        self.connection = self.admin.client.pool().working(&self.address);

        let Some(response) = response else {
            return false;
        };

        // The id 0 means that the broker has granted no session.
        self.session = (response.session_id != 0).then_some(response.session_id);
        true
    }

    /// Looks for the mark.
    pub(crate) async fn poll(&mut self) -> Mark {
        let result = self.fetch(WRONG_EPOCH).await;
        if self.session.is_none() {
            return self.poll_connection(result.err());
        }

        let error_code = |response: FetchResponse| ErrorCode(response.error_code);
        let mut code = result.ok().map(error_code);

        // Every other broker lacks the session too, so the connection must lead to the right one.
        if code == Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND) {
            code = self.verified_fetch(WRONG_EPOCH).await.map(error_code);
        }

        match code {
            Some(ErrorCode::INVALID_FETCH_SESSION_EPOCH) => {
                self.connection = self.admin.client.pool().working(&self.address);
                Mark::Found
            }
            Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND) => Mark::Lost,
            // A throttled response has no error.
            Some(_) => Mark::Unknown,
            None => Mark::Unreachable,
        }
    }

    /// Whether only an exit explains a [lost](Mark::Lost) session. An eviction closes no connection
    /// and needs a full cache, whereas a proxy's restart leaves the session in place.
    pub(super) async fn rules_out_eviction(&self) -> bool {
        self.session.is_some() && self.is_disconnected() && self.grants_session().await
    }

    /// Whether the broker has room for another session.
    pub(crate) async fn grants_session(&self) -> bool {
        let mut second = self.clone();
        second.mark().await;
        second.close().await;
        second.session.is_some()
    }

    /// Whether the connection on which the mark was last found has closed.
    pub(super) fn is_disconnected(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|peer| peer.connection.is_closed())
    }

    /// Judges a poll without a session by its `error` and its connection. A timeout does not count
    /// here, because nothing could later show that it was only a pause.
    fn poll_connection(&self, error: Option<ClientError>) -> Mark {
        let is_closed = self.is_disconnected();
        match error {
            // A broker that hung when it was to be marked has no connection either.
            None if is_closed || self.connection.is_none() => Mark::Lost,
            None => Mark::Found,
            Some(ClientError::Net(NetError {
                cause: Cause::Refused | Cause::Closed { .. },
                ..
            })) => Mark::Unreachable,
            Some(_) if is_closed => Mark::Unreachable,
            Some(_) => Mark::Unknown,
        }
    }

    /// Frees the session's slot. If this fails, the broker evicts the session when it needs to.
    pub(super) async fn close(&self) {
        if self.session.is_some() {
            let _ = self.fetch(CLOSE_EPOCH).await;
        }
    }

    /// Like [`Self::fetch`], but closes a connection that leads to another broker.
    async fn verified_fetch(&self, epoch: i32) -> Option<FetchResponse> {
        let pool = self.admin.client.pool();
        if let Identity::OtherBroker = identify(self.pinned(), self.broker, None).await {
            pool.disconnect(&self.address);
        }

        pool.working(&self.address)?;
        self.fetch(epoch).await.ok()
    }

    async fn fetch(&self, session_epoch: i32) -> Result<FetchResponse, ClientError> {
        let topic = (session_epoch == OPEN_EPOCH).then(|| FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        });
        let request = |_version, _timeout_ms| FetchRequest {
            session_id: self.session.unwrap_or_default(),
            session_epoch,
            topics: topic.into_iter().collect(),
            ..Default::default()
        };

        let mut call = Call::new(Route::Any, Effect::Read, self.admin.deadline(None));
        call.needed = VERSIONS;
        let client = self.pinned().client;
        Ok(call.once(&client, &mut Vec::new(), request).await?.response)
    }

    fn pinned(&self) -> Admin {
        let client = self.admin.client.clone().pinned_to(self.address.clone());
        Admin { client }
    }
}

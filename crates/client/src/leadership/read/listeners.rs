//! Probes listeners without credentials. DescribeConfigs lists those of a broker.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use klamm_net::{Cause, Connection, NetError, ServerVersions, VersionsError};
use klamm_plan::{Listener, ListenerBaseline, ListenerFault, Listeners, Unverified, View};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode};
use klamm_security::{CertificateReport, TlsClient};
use tokio::io::{
    AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, copy_bidirectional,
    duplex,
};
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

use super::view::{Identity, evidence_timeout, forwarder, identify};
use crate::{Admin, ConfigResource, DescribeConfigsOptions, ServerAddress};

/// How long a listener may stay unreachable. A load balancer needs several health checks before it
/// forwards connections to a restarted node.
pub(crate) const LISTENER_TIMEOUT: Duration = Duration::from_secs(60);

/// Limits a whole TLS probe, which may have to load the trusted roots. Each read has a shorter limit.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// A load balancer in front of several brokers hardly ever picks the same one this many times.
const RECONNECTIONS: usize = 12;

const KEYS: [&str; 4] = [
    "advertised.listeners",
    "listeners",
    "listener.security.protocol.map",
    "controller.listener.names",
];

/// Why a broker's listeners are unknown.
pub(crate) struct Unlisted {
    pub(crate) item: Unverified,
    /// Whether the request failed, so that another one may succeed.
    pub(crate) is_transient: bool,
}

/// Probes all `brokers` at once.
pub(crate) async fn probe_brokers(
    admin: &Admin,
    view: &View,
    brokers: BTreeSet<BrokerId>,
    baseline: &ListenerBaseline,
) -> BTreeMap<BrokerId, Result<Listeners, Unlisted>> {
    let probes = brokers.into_iter().map(|id| {
        let probe = probe(admin, view, id, baseline.of(id));
        async move { (id, probe.await) }
    });
    BTreeMap::from_iter(JoinSet::from_iter(probes).join_all().await)
}

/// Probes each advertised listener of a broker. The one that `admin` uses is probed only if its
/// address differs from that in the `baseline`.
fn probe(
    admin: &Admin,
    view: &View,
    id: BrokerId,
    baseline: Option<&Listeners>,
) -> impl Future<Output = Result<Listeners, Unlisted>> + use<> {
    let (limit, admin) = (evidence_timeout(admin), forwarder(admin));
    let address = view.cluster.addresses.get(&id);
    let has_moved = baseline.is_some_and(|it| it.values().all(|old| Some(&old.address) != address));
    let address = address.and_then(|it| it.parse::<ServerAddress>().ok());
    let is_reachable = view.status(id) == Some(klamm_plan::BrokerStatus::Responding);
    let unlisted = move |reason: String, is_transient| Unlisted {
        item: Unverified::new(
            Some(id),
            format!("the other listeners of broker {id}"),
            reason,
        ),
        is_transient,
    };
    async move {
        let (Some(address), true) = (address, is_reachable) else {
            return Err(unlisted("it does not respond".to_owned(), false));
        };
        let client = admin.client.pinned_to(address.clone());
        let options = DescribeConfigsOptions {
            keys: Some(KEYS.map(Into::into).into()),
            ..Default::default()
        };
        let (broker, resource) = (Admin { client }, [ConfigResource::broker(id)]);
        let results = broker.describe_configs(&resource, &options).await;
        let mut results = results.map_err(|error| unlisted(error.to_string(), true))?;
        let configs = results.remove(&resource[0]).transpose();
        let configs = configs.map_err(|error| {
            let is_other_broker = error.code == ErrorCode::INVALID_REQUEST;
            unlisted(format!("DescribeConfigs failed: {error}"), is_other_broker)
        })?;
        let value = |key: &str| configs.as_ref()?.get(key)?.value.as_deref();
        let listeners = parse(KEYS.map(|key| value(key).unwrap_or_default()), &address);
        if listeners.is_empty() {
            return Err(unlisted("its configuration lists none".to_owned(), false));
        }
        let probes = listeners.into_iter().map(|(name, mut listener)| {
            let (admin, address) = (broker.clone(), address.clone());
            async move {
                if !listener.is_in_use {
                    let result = connect(&admin, &listener, limit).await;
                    record(&mut listener, result);
                } else if has_moved && is_shared(&admin, id, &address).await {
                    let detail = "some connections lead to another broker".to_owned();
                    listener.faults.insert(ListenerFault::SharedAddress, detail);
                }
                (name, listener)
            }
        });
        Ok(Listeners::from_iter(
            JoinSet::from_iter(probes).join_all().await,
        ))
    }
}

/// Probes a controller's endpoint, whose security protocol DescribeQuorum does not report. To this
/// probe, SASL_SSL looks like SSL.
pub(super) async fn probe_voter(admin: &Admin, address: &ServerAddress) -> Listener {
    let (limit, mut listener) = (evidence_timeout(admin), Listener::default());
    listener.address = address.to_string();
    listener.protocol = "PLAINTEXT".to_owned();
    let result = match negotiate(admin, address, limit).await {
        Ok((connection, versions)) if versions.apis.contains_key(&ApiKey::VOTE) => {
            let sasl = connection.check_sasl_is_not_required(&versions, Instant::now() + limit);
            if sasl
                .await
                .is_err_and(|it| matches!(it.cause, Cause::Security(_)))
            {
                listener.protocol = "SASL_PLAINTEXT".to_owned();
            }
            Ok(None)
        }
        Ok(_) => Err("the server there is not a controller".to_owned()),
        Err(VersionsError::Net(NetError {
            cause: cause @ (Cause::Frame(_) | Cause::Closed { .. }),
            ..
        })) => {
            listener.protocol = "SSL".to_owned();
            let report = handshake(admin, address.clone(), limit).await;
            report
                .map(Some)
                .map_err(|error| format!("{cause}; with TLS: {error}"))
        }
        Err(error) => Err(describe(error)),
    };
    record(&mut listener, result);
    listener
}

/// Whether a new connection to `address` can lead to another broker than `id`.
async fn is_shared(broker: &Admin, id: BrokerId, address: &ServerAddress) -> bool {
    for _ in 0..RECONNECTIONS {
        broker.client.pool().disconnect(address);
        match identify(broker.clone(), id, None).await {
            Identity::Verified { .. } => {}
            Identity::OtherBroker => return true,
            Identity::NoResponse(_) | Identity::Unknown(_) => break,
        }
    }
    false
}

/// Lists the listeners for clients, from the values of [`KEYS`]. `own` is the address in use.
fn parse([advertised, bound, protocols, controllers]: [&str; 4], own: &ServerAddress) -> Listeners {
    let entries = if advertised.is_empty() {
        bound
    } else {
        advertised
    };
    let listeners = entries.split(',').filter_map(|entry| {
        let (name, address) = entry.trim().split_once("://")?;
        let is_named = |other: &str| other.trim().eq_ignore_ascii_case(name);
        let mut protocols = protocols.split(',').filter_map(|it| it.split_once(':'));
        let protocol = protocols.find(|it| is_named(it.0)).map_or(name, |it| it.1);
        let mut listener = Listener::default();
        listener.protocol = protocol.trim().to_uppercase();
        listener.address = match address.strip_prefix(':').map(str::parse) {
            // The broker advertises its own host name.
            Some(Ok(port)) => ServerAddress::new(own.host(), port).to_string(),
            _ => address.to_owned(),
        };
        listener.is_in_use = listener.address == own.to_string();
        (!controllers.split(',').any(is_named)).then(|| (name.to_uppercase(), listener))
    });
    let mut listeners = Listeners::from_iter(listeners);
    // The addresses differ if the port is 0, or if a proxy rewrites the metadata.
    if listeners.len() == 1 {
        listeners.values_mut().for_each(|it| it.is_in_use = true);
    }
    listeners
}

/// Performs a TLS handshake, or else sends ApiVersions, which a broker serves before SASL.
async fn connect(
    admin: &Admin,
    listener: &Listener,
    limit: Duration,
) -> Result<Option<CertificateReport>, String> {
    let address = listener.address.parse::<ServerAddress>();
    let address = address.map_err(|error| error.to_string())?;
    if listener.protocol.ends_with("SSL") {
        return handshake(admin, address, limit).await.map(Some);
    }
    let (_, versions) = negotiate(admin, &address, limit).await.map_err(describe)?;
    match versions.apis.contains_key(&ApiKey::METADATA) {
        true => Ok(None),
        false => Err("the server there is not a broker".to_owned()),
    }
}

async fn negotiate(
    admin: &Admin,
    address: &ServerAddress,
    limit: Duration,
) -> Result<(Connection, ServerVersions), VersionsError> {
    let (connector, options) = (admin.client.pool().unsecured(), Default::default());
    Connection::open_negotiated(connector, address, &options, Instant::now() + limit).await
}

fn describe(error: VersionsError) -> String {
    match error {
        VersionsError::Net(error) => error.cause.to_string(),
        error => error.to_string(),
    }
}

async fn handshake(
    admin: &Admin,
    address: ServerAddress,
    limit: Duration,
) -> Result<CertificateReport, String> {
    let connector = admin.client.pool().unsecured();
    let stream = timeout(limit, connector.connect(&address)).await;
    let stream = stream.map_err(|_| "the connection timed out".to_owned())?;
    let mut stream = stream.map_err(|cause| cause.to_string())?;
    let (tls, (near, far)) = (admin.client.pool().tls().cloned(), duplex(16 * 1024));
    let handshake = move || TlsClient::inspect(tls.as_ref(), address.host(), BlockingStream(far));
    let report = spawn_blocking(handshake);
    // The relay ends with this future, and the blocked thread with the relay.
    let mut relay = JoinSet::new();
    relay.spawn(async move {
        // The limit starts at the first byte, because loading the trusted roots can be slow.
        let mut near = BufReader::new(near);
        near.fill_buf().await?;
        timeout(limit, copy_bidirectional(&mut near, &mut stream)).await?
    });
    let report = timeout(PROBE_TIMEOUT, report).await;
    let report = report.map_err(|_| "the probe timed out".to_owned())?;
    let report = report.map_err(|error| error.to_string())?;
    report.map_err(|error| error.to_string())
}

/// Lets a blocking thread of the runtime use a stream.
struct BlockingStream(DuplexStream);

impl io::Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.read(buffer))
    }
}

impl io::Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn record(listener: &mut Listener, result: Result<Option<CertificateReport>, String>) {
    let mut add = |fault, detail: &str| drop(listener.faults.insert(fault, detail.to_owned()));
    let report = match result {
        Ok(Some(report)) => report,
        Ok(None) => return,
        Err(error) => return add(ListenerFault::Unreachable, &error),
    };
    if !report.matches_host {
        add(
            ListenerFault::WrongHost,
            "its certificate is not valid for this host",
        );
    }
    if !report.is_current {
        add(
            ListenerFault::Expired,
            "its certificate has expired, or is not valid yet",
        );
    }
    if !report.is_trusted {
        let issuer = &report.issuer;
        let detail = format!("klamm does not trust its new certificate, issued by {issuer}");
        add(ListenerFault::Untrusted, &detail);
    }
    listener.issuer = Some(report.issuer);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_resolved_as_kafka_does() {
        let probed = |advertised, bound| {
            let values = [advertised, bound, "in:PLAINTEXT, OUT:sasl_ssl", "CTL"];
            let listeners = parse(values, &ServerAddress::new("k", 1)).into_iter();
            let probed = listeners.filter(|(_, it)| !it.is_in_use);
            Vec::from_iter(
                probed.map(|(name, it)| format!("{name} {} {}", it.protocol, it.address)),
            )
        };
        let bound = "IN://:1, out://:2,CTL://:3";
        assert_eq!(probed("", bound), ["OUT SASL_SSL k:2"]);
        assert_eq!(probed("IN://k:1,SSL://[::1]:4", bound), ["SSL SSL [::1]:4"]);
        assert_eq!(probed("", "IN://k:0,ctl://k:3"), [""; 0]);
    }
}

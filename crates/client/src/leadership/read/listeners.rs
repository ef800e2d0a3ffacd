//! Probes listeners without credentials. DescribeConfigs lists those of a broker.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use klamm_net::{Cause, Connection, NetError, ServerVersions, VersionsError};
use klamm_plan::{
    BrokerStatus, Listener, ListenerBaseline, ListenerFault, Listeners, Subject, Unverified, View,
};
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

/// Limits a whole TLS probe, which may have to load the trusted roots. Each read has a shorter
/// limit.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// A refusal takes one round trip. Behind a firewall, every health check waits for this long.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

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

impl Unlisted {
    fn permanent(id: BrokerId, reason: impl ToString) -> Self {
        let subject = Subject::OtherListeners(id);
        Self {
            item: Unverified::new(Some(id), subject, reason),
            is_transient: false,
        }
    }

    fn transient(id: BrokerId, reason: impl ToString) -> Self {
        Self {
            is_transient: true,
            ..Self::permanent(id, reason)
        }
    }
}

/// Probes all `brokers` at once.
pub(crate) async fn probe_brokers(
    admin: &Admin,
    view: &View,
    brokers: BTreeSet<BrokerId>,
    baseline: &ListenerBaseline,
) -> BTreeMap<BrokerId, Result<Listeners, Unlisted>> {
    let mut probes = JoinSet::new();
    for id in brokers {
        let probe = probe(admin, view, id, baseline.of(id));
        probes.spawn(async move { (id, probe.await) });
    }

    probes.join_all().await.into_iter().collect()
}

/// Probes each advertised listener of a broker. The one that `admin` uses is probed only if its
/// address differs from that in the `baseline`.
fn probe(
    admin: &Admin,
    view: &View,
    id: BrokerId,
    baseline: Option<&Listeners>,
) -> impl Future<Output = Result<Listeners, Unlisted>> + use<> {
    let limit = evidence_timeout(admin);
    let admin = forwarder(admin);

    let advertised = view.cluster.addresses.get(&id);
    let has_moved = baseline.is_some_and(|listeners| {
        listeners
            .values()
            .all(|old| Some(&old.address) != advertised)
    });
    let address = advertised.and_then(|address| address.parse::<ServerAddress>().ok());
    let is_responding = view.status(id) == Some(BrokerStatus::Responding);

    async move {
        let Some(address) = address.filter(|_| is_responding) else {
            return Err(Unlisted::permanent(id, "it does not respond"));
        };
        let client = admin.client.pinned_to(address.clone());
        let broker = Admin { client };
        let listeners = read_listeners(&broker, id, &address).await?;

        let mut probes = JoinSet::new();
        for (name, mut listener) in listeners {
            let broker = broker.clone();
            let address = address.clone();

            probes.spawn(async move {
                if !listener.is_in_use {
                    let result = connect(&broker, &listener, limit).await;
                    record(&mut listener, result);
                } else if has_moved && is_shared(&broker, id, &address).await {
                    let detail = "some connections lead to another broker".to_owned();
                    listener.faults.insert(ListenerFault::SharedAddress, detail);
                }
                (name, listener)
            });
        }

        Ok(probes.join_all().await.into_iter().collect())
    }
}

/// Reads the listeners for clients from the configuration of the broker at `address`.
async fn read_listeners(
    broker: &Admin,
    id: BrokerId,
    address: &ServerAddress,
) -> Result<Listeners, Unlisted> {
    let options = DescribeConfigsOptions {
        keys: Some(KEYS.map(Into::into).into()),
        ..Default::default()
    };
    let own = [ConfigResource::broker(id)];
    let mut results = broker
        .describe_configs(&own, &options)
        .await
        .map_err(|error| Unlisted::transient(id, error))?;

    let configs = results.remove(&own[0]).transpose().map_err(|error| {
        let reason = format!("DescribeConfigs failed: {error}");

        // The connection leads to another broker, but the next one may not.
        if error.code == ErrorCode::INVALID_REQUEST {
            Unlisted::transient(id, reason)
        } else {
            Unlisted::permanent(id, reason)
        }
    })?;

    let value = |key: &str| configs.as_ref()?.get(key)?.value.as_deref();
    let listeners = parse(KEYS.map(|key| value(key).unwrap_or_default()), address);
    if listeners.is_empty() {
        return Err(Unlisted::permanent(id, "its configuration lists none"));
    }
    Ok(listeners)
}

/// Probes a controller's endpoint, whose security protocol DescribeQuorum does not report. To this
/// probe, SASL_SSL looks like SSL.
pub(super) async fn probe_voter(admin: &Admin, address: &ServerAddress) -> Listener {
    let limit = evidence_timeout(admin);
    let mut listener = Listener::default();
    listener.address = address.to_string();
    listener.protocol = "PLAINTEXT".to_owned();

    let result = match negotiate(admin, address, limit).await {
        Ok((connection, versions)) if versions.apis.contains_key(&ApiKey::VOTE) => {
            let requires_sasl = connection
                .check_sasl_is_not_required(&versions, Instant::now() + limit)
                .await
                .is_err_and(|error| matches!(error.cause, Cause::Security(_)));
            if requires_sasl {
                listener.protocol = "SASL_PLAINTEXT".to_owned();
            }
            Ok(None)
        }
        Ok(_) => {
            listener.has_no_controller = true;
            Err("the server there is not a controller".to_owned())
        }
        // A TLS listener sends an alert in response to plaintext, or closes the connection.
        Err(VersionsError::Net(NetError {
            cause: cause @ (Cause::Frame(_) | Cause::Closed { .. }),
            ..
        })) => {
            listener.protocol = "SSL".to_owned();
            handshake(admin, address.clone(), limit)
                .await
                .map(Some)
                .map_err(|error| format!("{cause}; with TLS: {error}"))
        }
        Err(error) => {
            listener.has_no_controller = matches!(
                &error,
                VersionsError::Net(error) if matches!(error.cause, Cause::Refused)
            );
            Err(describe(error))
        }
    };

    record(&mut listener, result);
    listener
}

/// Only opens a connection to a controller listener. Unlike [`probe_voter`], this makes a secured
/// controller log no failed authentication, so a scheduled check can repeat it.
pub(super) async fn probe_port(admin: &Admin, address: &ServerAddress) -> Listener {
    let mut listener = Listener::default();
    listener.address = address.to_string();

    let connector = admin.client.pool().unsecured();
    let result = match timeout(PORT_TIMEOUT, connector.connect(address)).await {
        Ok(Ok(_)) => Ok(None),
        Ok(Err(cause)) => {
            listener.has_no_controller = matches!(cause, Cause::Refused);
            Err(cause.to_string())
        }
        Err(_) => Err("the connection timed out".to_owned()),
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

    let mut listeners = Listeners::new();
    for entry in entries.split(',') {
        let Some((name, address)) = entry.trim().split_once("://") else {
            continue;
        };
        let is_this_listener = |other: &str| other.trim().eq_ignore_ascii_case(name);
        if controllers.split(',').any(is_this_listener) {
            continue;
        }

        // A listener that the map lacks is named after its protocol.
        let protocol = protocols
            .split(',')
            .filter_map(|mapping| mapping.split_once(':'))
            .find(|&(listener, _)| is_this_listener(listener))
            .map_or(name, |(_, protocol)| protocol);

        let mut listener = Listener::default();
        listener.protocol = protocol.trim().to_uppercase();
        listener.address = match address.strip_prefix(':').map(str::parse) {
            // The broker advertises its own host name.
            Some(Ok(port)) => ServerAddress::new(own.host(), port).to_string(),
            _ => address.to_owned(),
        };
        listener.is_in_use = listener.address == own.to_string();
        listeners.insert(name.to_uppercase(), listener);
    }

    // The addresses differ if the port is 0, or if a proxy rewrites the metadata.
    if listeners.len() == 1 {
        for listener in listeners.values_mut() {
            listener.is_in_use = true;
        }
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
    if !versions.apis.contains_key(&ApiKey::METADATA) {
        return Err("the server there is not a broker".to_owned());
    }
    Ok(None)
}

async fn negotiate(
    admin: &Admin,
    address: &ServerAddress,
    limit: Duration,
) -> Result<(Connection, ServerVersions), VersionsError> {
    let connector = admin.client.pool().unsecured();
    let options = Default::default();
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
    let mut stream = timeout(limit, connector.connect(&address))
        .await
        .map_err(|_| "the connection timed out".to_owned())?
        .map_err(|cause| cause.to_string())?;

    // The inspection blocks, so it runs on its own thread, and a task relays its bytes.
    let tls = admin.client.pool().tls().cloned();
    let (near, far) = duplex(16 * 1024);
    let inspect = move || TlsClient::inspect(tls.as_ref(), address.host(), BlockingStream(far));
    let inspection = spawn_blocking(inspect);

    // The relay ends with this future, and the blocked thread with the relay.
    let mut relay = JoinSet::new();
    relay.spawn(async move {
        // The limit starts at the first byte, because loading the trusted roots can be slow.
        let mut near = BufReader::new(near);
        near.fill_buf().await?;
        timeout(limit, copy_bidirectional(&mut near, &mut stream)).await?
    });

    let joined = timeout(PROBE_TIMEOUT, inspection)
        .await
        .map_err(|_| "the probe timed out".to_owned())?;
    let report = joined.map_err(|error| error.to_string())?;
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

/// Records the faults that the `result` of a connection to `listener` shows.
fn record(listener: &mut Listener, result: Result<Option<CertificateReport>, String>) {
    let faults = &mut listener.faults;
    let report = match result {
        Ok(Some(report)) => report,
        Ok(None) => return,
        Err(error) => {
            faults.insert(ListenerFault::Unreachable, error);
            return;
        }
    };

    if !report.matches_host {
        let detail = "its certificate is not valid for this host";
        faults.insert(ListenerFault::WrongHost, detail.to_owned());
    }
    if !report.is_current {
        let detail = "its certificate has expired, or is not valid yet";
        faults.insert(ListenerFault::Expired, detail.to_owned());
    }
    if !report.is_trusted {
        let issuer = &report.issuer;
        let detail = format!("klamm does not trust its new certificate, issued by {issuer}");
        faults.insert(ListenerFault::Untrusted, detail);
    }

    listener.is_self_signed = report.is_self_signed;
    listener.issuer = Some(report.issuer);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_resolved_as_kafka_does() {
        let probed = |advertised, bound| -> Vec<String> {
            let values = [advertised, bound, "in:PLAINTEXT, OUT:sasl_ssl", "CTL"];
            parse(values, &ServerAddress::new("k", 1))
                .into_iter()
                .filter(|(_, listener)| !listener.is_in_use)
                .map(|(name, listener)| {
                    format!("{name} {} {}", listener.protocol, listener.address)
                })
                .collect()
        };

        let bound = "IN://:1, out://:2,CTL://:3";
        assert_eq!(probed("", bound), ["OUT SASL_SSL k:2"]);
        assert_eq!(probed("IN://k:1,SSL://[::1]:4", bound), ["SSL SSL [::1]:4"]);
        assert_eq!(probed("", "IN://k:0,ctl://k:3"), [""; 0]);
    }
}

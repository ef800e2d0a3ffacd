//! Verifies that each advertised address leads to its own broker. With `localhost` on every host,
//! a port forward or a load balancer, one broker would otherwise respond for several.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use klamm_plan::{BrokerState, Subject, Unverified, View};
use klamm_protocol::{BrokerId, ErrorCode};

use super::brokers::Brokers;
use super::liveness::{Failure, diagnose};
use super::settings::Settings;
use crate::leadership::read::profile::read_setting;
use crate::raw::Peer;
use crate::{
    Admin, ConfigResource, DescribeConfigsOptions, ReplicaOffsetKind, ServerAddress, TopicPartition,
};

/// The result of [`verify`].
#[derive(Default)]
pub(super) struct Identities {
    /// The brokers whose responses do not count.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    pub(super) unverified: Vec<Unverified>,
    pub(super) has_failed_request: bool,
    /// The configuration that the brokers returned as their proof.
    pub(super) settings: BTreeMap<BrokerId, Settings>,
    pub(super) connections: VerifiedConnections,
}

impl Identities {
    /// Records each verified broker's settings in `view`.
    pub(super) fn apply_settings(&self, view: &mut View) {
        for (id, broker) in &mut view.brokers {
            if let Some(settings) = self.settings.get(id) {
                settings.apply_to(broker);
            }
        }
    }
}

/// The connections on which the brokers have proven their identities.
#[derive(Default)]
pub(super) struct VerifiedConnections(Vec<(ServerAddress, Weak<Peer>)>);

impl VerifiedConnections {
    fn add(&mut self, admin: &Admin, address: &ServerAddress) {
        let peer = admin.client.pool().working(address);
        let peer = peer.as_ref().map_or_else(Weak::new, Arc::downgrade);
        self.0.push((address.clone(), peer));
    }

    /// Whether requests now use another connection, for which the proof does not hold.
    pub(super) fn is_any_replaced(&self, admin: &Admin) -> bool {
        self.0.iter().any(|(address, verified)| {
            let current = admin.client.pool().working(address);
            current.is_some_and(|peer| !Arc::downgrade(&peer).ptr_eq(verified))
        })
    }
}

/// Whether a connection leads to the expected broker.
pub(crate) enum Identity {
    Verified { settings: Settings },
    OtherBroker,
    NoResponse(String),
    Unknown(String),
}

/// Asks every broker that responds to prove its identity.
pub(super) async fn verify(admin: &Admin, view: &View) -> Identities {
    let led = led_partitions(admin, view);
    let brokers = Brokers::including_stale(admin, view);
    let requests = brokers.spawn(|id, broker| identify(broker, id, led.get(&id).cloned()));
    let responses: BTreeMap<_, _> = requests.join_all().await.into_iter().collect();

    let addresses = &view.cluster.addresses;
    let mut identities = Identities::default();
    let mut failures = BTreeMap::new();

    for (id, identity) in responses {
        let address = &addresses[&id];
        let is_shared = addresses.values().filter(|&other| other == address).count() > 1;
        identities.has_failed_request |= matches!(identity, Identity::NoResponse(_));

        match identity {
            Identity::Verified { settings } => {
                identities.settings.insert(id, settings);
                identities.connections.add(admin, &brokers.addresses[&id]);
            }
            Identity::OtherBroker => {
                let reason = format!("its address, {address}, leads to another broker");
                failures.insert(id, Failure::misdirected(reason));
            }
            // One connection reaches only one of these brokers, so none counts without a proof.
            Identity::NoResponse(_) | Identity::Unknown(_) if is_shared => {
                let reason = format!("several brokers advertise its address, {address}");
                failures.insert(id, Failure::misdirected(reason));
            }
            Identity::NoResponse(reason) | Identity::Unknown(reason) => {
                let subject = Subject::Identity(id, address.to_string());
                identities
                    .unverified
                    .push(Unverified::new(Some(id), subject, reason));
            }
        }
    }

    // The address may lead to the right broker later, but an open connection never will.
    let is_misdirected = |id| failures.contains_key(&id) || view.brokers[&id].is_misdirected;
    let misdirected = Brokers::of(admin, &view.cluster, is_misdirected);
    for address in misdirected.addresses.values() {
        admin.client.pool().disconnect(address);
    }

    identities.faults = diagnose(&brokers, failures).await;
    identities
}

/// Returns one partition of each leader that [may receive ListOffsets](Brokers::responding).
fn led_partitions(admin: &Admin, view: &View) -> BTreeMap<BrokerId, TopicPartition> {
    let mut led = BTreeMap::new();
    for (name, _, partition) in view.cluster.partitions() {
        if let Some(leader) = partition.leader {
            led.entry(leader)
                .or_insert_with(|| TopicPartition::new(name.clone(), partition.index));
        }
    }

    let responding = Brokers::responding(admin, view).addresses;
    led.retain(|id, _| responding.contains_key(id));
    led
}

/// Returns the brokers whose `process.roles` shows that they are not controllers.
pub(super) async fn dedicated_brokers(brokers: &Brokers<'_>) -> BTreeSet<BrokerId> {
    let roles = brokers.spawn(|id, broker| async move {
        let roles = read_setting(&broker, id, "process.roles").await;
        roles.ok().flatten()
    });

    roles
        .join_all()
        .await
        .into_iter()
        .filter(|(_, roles)| roles.as_deref().map(str::trim) == Some("broker"))
        .map(|(id, _)| id)
        .collect()
}

/// Tests whether `broker` is connected to broker `id`, which alone describes its own configuration.
/// For a user without that permission, a request that only the leader of `led` serves is proof too.
pub(crate) async fn identify(broker: Admin, id: BrokerId, led: Option<TopicPartition>) -> Identity {
    let options = DescribeConfigsOptions {
        keys: Some(Settings::KEYS.map(Into::into).to_vec()),
        ..Default::default()
    };
    let own = [ConfigResource::broker(id)];
    let results = match broker.describe_configs(&own, &options).await {
        Ok(results) => results,
        Err(error) => return Identity::NoResponse(Failure::new(&error).reason),
    };

    let error = match results.into_values().next().transpose() {
        Ok(configs) => {
            let settings = Settings(configs.unwrap_or_default());
            return Identity::Verified { settings };
        }
        Err(error) => error,
    };
    let reason = match error.code {
        ErrorCode::INVALID_REQUEST => return Identity::OtherBroker,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "this user lacks DESCRIBE_CONFIGS on the cluster".to_owned()
        }
        _ => error.to_string(),
    };

    if let Some(partition) = led
        && serves_as_leader(&broker, id, partition).await
    {
        let settings = Settings::default();
        return Identity::Verified { settings };
    }
    Identity::Unknown(reason)
}

/// Whether `broker` returns the high watermark of `partition`, as only its leader does.
async fn serves_as_leader(broker: &Admin, id: BrokerId, partition: TopicPartition) -> bool {
    let timeout = broker.deadline(None).total();
    broker
        .replica_offsets(id, &[partition], ReplicaOffsetKind::HighWatermark, timeout)
        .await
        .is_ok_and(|offsets| offsets.values().all(Result::is_ok))
}

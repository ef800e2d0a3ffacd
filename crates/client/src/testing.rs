//! A scripted broker for unit tests.

use std::sync::Arc;

use klamm_net::testing::{FakeNetwork, FakeServer, Reply};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker,
};

use crate::{Admin, ApiKey, Bootstrap, ClientConfig, ServerAddress};

/// Returns broker 1 of a cluster without other brokers or topics, and a client of it.
pub(crate) async fn single_broker() -> (FakeServer, Admin) {
    single_broker_in(&FakeNetwork::new()).await
}

/// Like [`single_broker`], in a network that the test controls.
pub(crate) async fn single_broker_in(network: &FakeNetwork) -> (FakeServer, Admin) {
    let apis = [
        ApiKey::FETCH,
        ApiKey::METADATA,
        ApiKey::LIST_GROUPS,
        ApiKey::OFFSET_FETCH,
    ];
    let server = FakeServer::offering(&apis.map(|api| (api, api.stable_versions())));
    let mut metadata = MetadataResponse {
        cluster_id: Some("test".into()),
        ..Default::default()
    };
    metadata.brokers.push(MetadataResponseBroker {
        node_id: 1,
        host: "broker-1".into(),
        port: 9092,
        ..Default::default()
    });
    server.on(move |_, _: MetadataRequest| Reply::Answer(metadata.clone()));
    let address = ServerAddress::new("broker-1", 9092);
    network.add(&address, &server);
    let config = ClientConfig::new(Bootstrap::Brokers(vec![address]));
    let admin = Admin::connect_with(config, Arc::new(network.clone())).await;
    (
        server,
        admin.expect("the client should connect to the scripted broker"),
    )
}

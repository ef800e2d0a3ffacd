use klamm_metadata::Image;
use klamm_net::TcpConnector;
use klamm_net::testing::{FakeNetwork, FakeServer, Reply};
use klamm_protocol::ApiKey;
use klamm_protocol::data::metadata::RegisterBrokerRecord;
use klamm_protocol::data::metadata::register_broker_record::BrokerEndpoint;
use klamm_protocol::messages::describe_configs::{DescribeConfigsResponse, DescribeConfigsResult};

use super::*;
use crate::EmbeddedCluster;

fn connector(cluster_id: &str, transport: impl Connector) -> BrokerConnector {
    BrokerConnector::new(cluster_id, None, &(Arc::new(transport) as _))
}

#[test]
fn controller_does_not_probe_a_broker_at_an_address_that_another_broker_also_advertises() {
    let mut image = Image::new();
    for (broker_id, fenced, ports) in [
        (1, false, &[1, 9][..]),
        (2, false, &[9]),
        (3, false, &[3]),
        (4, true, &[3]),
    ] {
        let endpoint = |&port: &u16| BrokerEndpoint {
            name: format!("LISTENER{port}").as_str().into(),
            host: "localhost".into(),
            port,
            ..Default::default()
        };
        let registration = RegisterBrokerRecord {
            broker_id,
            fenced,
            end_points: ports.iter().map(endpoint).collect(),
            ..Default::default()
        };
        image.apply(&registration.into()).unwrap();
    }
    let (connector, cluster) = (connector("id", FakeNetwork::new()), image.cluster());
    let addresses = cluster.brokers().map(|it| connector.addresses(it, cluster));
    let own = |port| Ok(vec![ServerAddress::new("localhost", port)]);
    let shared = |text: &str| Err(ProbeFailure::Denied(text.into()));
    let expected = [
        own(1),
        shared("broker 1 advertises localhost:9 too"),
        own(3),
        shared("broker 3 advertises localhost:3 too"),
    ];
    assert_eq!(Vec::from_iter(addresses), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_to_broker_connection_is_rejected_on_a_broker_id_or_cluster_id_mismatch() {
    let cluster = EmbeddedCluster::builder().brokers(1).start().await.unwrap();
    let address = cluster.bootstrap_servers();
    let bootstrap = Bootstrap::Brokers(vec![address.parse().unwrap()]);
    let admin = Admin::connect(ClientConfig::new(bootstrap)).await.unwrap();
    let own_id = admin
        .describe_cluster(Default::default())
        .await
        .unwrap()
        .cluster_id
        .unwrap();
    for (cluster_id, broker, is_accepted) in [
        (&*own_id, 1, true),
        (&*own_id, 2, false),
        ("another", 1, false),
    ] {
        let connector = connector(cluster_id, TcpConnector::default());
        let result = connector.connect(BrokerId(broker), vec![address.parse().unwrap()]);
        let denial = ProbeFailure::Denied(format!("{address} leads to another broker"));
        assert_eq!(result.await.err(), (!is_accepted).then_some(denial));
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn controller_uses_describe_configs_to_verify_the_id_of_a_broker_older_than_kafka_4_4() {
    for (error, denial) in [
        (ErrorCode::NONE, None),
        (ErrorCode::INVALID_REQUEST, Some("another broker")),
        (
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Some("DESCRIBE_CONFIGS"),
        ),
    ] {
        let (server, versions) = (FakeServer::new(), VersionRange::new(1, 4));
        let offers = [ApiKey::METADATA, ApiKey::DESCRIBE_CONFIGS].map(|key| (key, versions));
        server.offer(&offers, versions);
        server.on(move |_, request: DescribeConfigsRequest| {
            assert_eq!(&*request.resources[0].resource_name, "7");
            Reply::Answer(DescribeConfigsResponse {
                results: vec![DescribeConfigsResult {
                    error_code: error.0,
                    ..Default::default()
                }],
                ..Default::default()
            })
        });
        let (network, address) = (FakeNetwork::new(), ServerAddress::new("broker", 1));
        network.add(&address, &server);
        let result = connector("id", network)
            .connect(BrokerId(7), vec![address])
            .await;
        match (result, denial) {
            (Ok(_), None) => {}
            (Err(ProbeFailure::Denied(text)), Some(part)) if text.contains(part) => {}
            (result, _) => {
                panic!("wrong connect result when DescribeConfigs returns {error}: {result:?}")
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn controller_to_broker_connect_timeout_is_reported_as_a_disconnect() {
    let (network, address) = (FakeNetwork::new(), ServerAddress::new("broker", 1));
    network.swallow(&address);
    let (connector, start) = (connector("id", network), Instant::now());
    let result = connector.connect(BrokerId(1), vec![address]);
    assert!(matches!(result.await, Err(ProbeFailure::Disconnected(_))));
    assert_eq!(start.elapsed(), CONNECT_TIMEOUT);
}

//! A broker whose certificate klamm rejects.

use klamm_harness::{Cluster, KeyStores, Program, Role, Spec, binary};

use crate::check;

/// Starts klamm's own nodes, because the diagnosis does not depend on the server.
pub(crate) fn rejected(_: &mut Cluster) {
    let (trusted, foreign) = (KeyStores::create(&[]), KeyStores::create(&[]));
    let config = ["--command-config", &trusted.client_config()];
    let program = || Program::Klamm(binary().to_owned());
    let nodes = Spec::separate(1, 2)
        .controllers(program())
        .broker(1, program())
        .broker(2, program())
        .mutual_tls(&trusted)
        .role_property(Role::Broker, "listener.name.ssl.ssl.client.auth", "none")
        .start_nodes(|nodes| check(nodes, &config)["brokers"][1]["state"] == "responding");
    nodes.stop(2);
    for (key, value) in foreign.properties() {
        nodes.set_property(2, &format!("listener.name.ssl.{key}"), &value);
    }
    nodes.restart(2);
    nodes.wait("a TLS fault", || {
        check(&nodes, &config)["brokers"][1]["state"] == "tls_failed"
    });
    let report = check(&nodes, &config);
    assert_eq!(report["verdict"], "unsafe", "{report}");
    let detail = report["problems"][0]["detail"].as_str().unwrap();
    assert!(detail.contains("certificate"), "{report}");
}

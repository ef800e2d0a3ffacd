//! The risks that precede an outage. Each must end once its step has been followed.

use klamm_harness::{Cluster, KeyStores, Spec};

use crate::check;

const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";

/// A single broker with an old certificate, and with Kafka's default factor for the offsets topic.
pub(crate) fn new_cluster(_: &mut Cluster) {
    let stores = KeyStores::create(&[]);
    stores.reissue(5);
    let cluster = Spec::separate(1, 1)
        .mutual_tls(&stores)
        .property(OFFSETS_FACTOR, "3")
        .start();
    let config = ["--command-config", &stores.client_config()];
    let risks = || {
        let report = check(&cluster, &config);
        assert_eq!(report["verdict"], "safe", "{report}");
        report["risks"].to_string()
    };
    let tool = |name: &str, args: &str| {
        let args: Vec<_> = args.split(' ').chain(config).collect();
        cluster.tool(name, &args)
    };
    let commits_offset = || {
        let args =
            "--group app --topic orders --reset-offsets --to-earliest --execute --timeout 10000";
        tool(GROUPS, args).1.contains("NEW-OFFSET")
    };

    cluster.create_topic("orders", &[&[1]], &[]);
    assert!(!commits_offset());
    assert_eq!(
        cluster.log_contains("INVALID_REPLICATION_FACTOR"),
        Some(101)
    );

    let found = risks();
    assert!(found.contains("of broker 1 expires in 4 days"), "{found}");
    assert!(found.contains("offsets_topic_uncreatable"), "{found}");
    let advice = check(&cluster, &config)["risk_advice"].to_string();
    let lower = format!("set {OFFSETS_FACTOR} to the number of brokers");
    for step in [lower.as_str(), "reload the key store"] {
        assert!(advice.contains(step), "{advice}");
    }

    // Apache Kafka keeps the old certificate until it reloads the key store.
    stores.reissue(20);
    assert!(risks().contains("certificate_expiring"));
    let [_, (key, path), ..] = stores.properties();
    let reload = format!("--alter --broker 1 --add-config listener.name.ssl.{key}={path}");
    let (status, output) = tool("ConfigCommand", &reload);
    assert_eq!(status, 0, "{output}");
    cluster.wait("the new certificate", || {
        !risks().contains("certificate_expiring")
    });

    cluster.stop(1);
    cluster.set_property(1, OFFSETS_FACTOR, "1");
    cluster.restart(1);
    cluster.wait("the broker", || {
        check(&cluster, &config)["verdict"] == "safe"
    });
    assert!(!risks().contains("offsets_topic_uncreatable"));
    cluster.wait("a committed offset", commits_offset);
}

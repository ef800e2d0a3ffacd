//! Two combined klamm nodes and an Apache Kafka broker, with only secured listeners.

use klamm_harness::{Program, free_ports};

use crate::fixture::{APACHE_READY, Fixture, KLAMM_READY, klamm_program};
use crate::listeners::java_round_trip;
use crate::sasl::{ALICE, login};
use crate::tls::{SSL, TRUST, pem};

pub(crate) fn apache_broker_joins_over_mutual_tls(f: &mut Fixture) {
    let settings = "ssl.client.auth=required\nsuper.users=User:CN=server;User:CN=alice";
    replicates_in_both_directions(
        f,
        "SSL",
        settings,
        &[SSL, TRUST, &pem("keystore", "client.pem")],
    );
}

pub(crate) fn apache_broker_joins_over_sasl_ssl(f: &mut Fixture) {
    let package = "org.apache.kafka.common.security";
    let settings = format!(
        "super.users=User:alice
        sasl.mechanism.controller.protocol=SCRAM-SHA-256
        listener.name.controller.sasl.enabled.mechanisms=SCRAM-SHA-256
        listener.name.controller.scram-sha-256.sasl.jaas.config={package}.scram.ScramLoginModule required {ALICE};
        sasl.mechanism.inter.broker.protocol=PLAIN
        sasl.enabled.mechanisms=PLAIN
        listener.name.broker.plain.sasl.jaas.config={package}.plain.PlainLoginModule required {ALICE} user_alice=s3cret;
        connections.max.reauth.ms=5000"
    );
    replicates_in_both_directions(f, "SASL_SSL", &settings, &[TRUST, &login("PLAIN", ALICE)]);
}

fn replicates_in_both_directions(f: &mut Fixture, protocol: &str, settings: &str, client: &[&str]) {
    let addresses = Vec::from_iter(free_ports(5).iter().map(|port| format!("localhost:{port}")));
    let (brokers, controllers) = addresses.split_at(3);
    let common = format!(
        "controller.quorum.voters=0@{},1@{}
        controller.listener.names=CONTROLLER
        inter.broker.listener.name=BROKER
        listener.security.protocol.map=BROKER:{protocol},CONTROLLER:{protocol}
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        broker.session.timeout.ms=120000
        initial.broker.registration.timeout.ms=300000
        log.cleaner.dedupe.buffer.size=2097152
        {settings}\n{TRUST}\n{}",
        controllers[0],
        controllers[1],
        pem("keystore", "server.pem"),
    );
    let mut nodes = [0, 1, 2].map(|id| {
        let name = format!("{protocol}-{id}");
        let config = format!("{common}\nnode.id={id}\nlisteners=BROKER://{}", brokers[id]);
        let (program, roles) = match controllers.get(id) {
            Some(address) => (
                klamm_program(),
                format!(",CONTROLLER://{address}\nprocess.roles=broker,controller"),
            ),
            None => (Program::Apache, "\nprocess.roles=broker".to_owned()),
        };
        f.start_node(id as u32, program, &name, &(config + &roles))
    });
    for (node, line) in nodes
        .iter_mut()
        .zip([KLAMM_READY, KLAMM_READY, APACHE_READY])
    {
        node.wait_for_log(line);
    }

    let file = f.write("admin.properties", &client.join("\n"));
    for (topic, replicas) in [("klamm-leads", "0:1:2"), ("apache-leads", "2:1:0")] {
        // A write is acknowledged only after both followers have fetched it.
        let create = format!(
            "--create --topic {topic} --replica-assignment {replicas} --config min.insync.replicas=3"
        );
        let flags = ["--bootstrap-server", &brokers[2], "--command-config", &file];
        let created = f.peer.tool(
            "TopicCommand",
            &Vec::from_iter(create.split(' ').chain(flags)),
        );
        assert!(matches!(created, Ok((0, _))), "{created:?}");
        java_round_trip(f, topic, &brokers[0], client, 0);
    }
}

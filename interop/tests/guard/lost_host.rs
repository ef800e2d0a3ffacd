//! Client settings for the loss of a broker's host, which takes its guard with it.

use std::time::Duration;

use crate::clients::Client;
use crate::clients::Library::{Franz, Java, Librdkafka};
use crate::faults::Fault;
use crate::sandbox::{as_client, output};
use crate::testbed::{ASSIGNMENT, LOAD, Mode, Testbed, UNREAD};

const FAULT_LIMIT: Duration = Duration::from_secs(40);
const TUNED: &str = "tuned";
const DEFAULT_RETRIES: u32 = 15;
const DEFAULT_SYN_RETRIES: u32 = 6;

pub(crate) fn client_settings(testbed: &mut Testbed) {
    testbed.cluster.admin().create_topic(TUNED, &ASSIGNMENT);
    let tuned = [
        Client::producer(Java, TUNED),
        Client::producer(Librdkafka, UNREAD),
        Client::producer(Franz, UNREAD),
        Client::consumer(Java, TUNED),
        Client::consumer(Librdkafka, TUNED),
        Client::consumer(Franz, TUNED),
    ];
    testbed.set_load(&[&LOAD[..], &tuned.map(|client| client.with(TUNED))].concat());
    let results = [
        (3, 1),
        (3, DEFAULT_SYN_RETRIES),
        (DEFAULT_RETRIES, DEFAULT_SYN_RETRIES),
    ];
    let results = results.map(|(retries, syn_retries)| {
        let mut sysctl = as_client("sysctl");
        sysctl.arg(format!("net.ipv4.tcp_retries2={retries}"));
        sysctl.arg(format!("net.ipv4.tcp_syn_retries={syn_retries}"));
        print!("{}", output(&mut sysctl));
        let mut lagging = Vec::new();
        let outcome = testbed.trial(Mode::Unguarded, |testbed| {
            testbed.inject(Fault::LostHost, &[3]);
            lagging = testbed.wait_for_failover(FAULT_LIMIT);
        });
        (outcome, lagging)
    });
    for (outcome, _) in &results {
        outcome.assert_records_are_safe();
    }
    // The first settings are the recommended ones. The guide names the clients that they may not
    // help.
    let (_, lagging) = &results[0];
    let is_documented = |client: &Client| match client.is_consumer {
        true => client.library == Librdkafka,
        false => client.library == Franz,
    };
    assert!(lagging.iter().all(is_documented), "{lagging:?}");
}

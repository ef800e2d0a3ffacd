//! Copies the brokers' certificates from the TLS handshakes into a view. This sends no request.

use klamm_plan::{Certificate, View};

use super::brokers::Brokers;

pub(super) fn record(brokers: &Brokers<'_>, view: &mut View) {
    let pool = brokers.admin.client.pool();

    for (id, broker) in &mut view.brokers {
        // The address of any other broker may lead to the wrong server.
        let Some(address) = brokers.addresses.get(id) else {
            continue;
        };
        broker.certificates = pool
            .certificates(address)
            .into_iter()
            .map(|sent| Certificate::new(sent.subject, sent.lifetime, sent.remaining))
            .collect();
    }
}

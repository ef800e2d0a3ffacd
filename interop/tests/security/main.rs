//! Runs good and bad client properties files through Apache's `LeaderElectionCommand` and
//! `klamm elect`, and requires the same outcome. Then tests klamm's own listeners with the same
//! files, with other clients, and with Apache Kafka's brokers.

mod fixture;
mod listeners;
mod mixed;
mod msk;
mod sasl;
mod tls;

use std::process::ExitCode;

use klamm_harness::Test;

macro_rules! tests {
    ($($test:path,)*) => { &[$(Test(stringify!($test), $test)),*] };
}

fn main() -> ExitCode {
    let tests = tests![
        tls::trust_stores_load_as_in_java,
        tls::default_roots_apply_only_without_a_trust_store,
        tls::server_certificates_are_verified,
        tls::key_stores_load_as_in_java,
        tls::client_certificate_failures_are_reported,
        tls::versions_and_cipher_suites_are_negotiated,
        tls::controller_is_reached_over_mutual_tls,
        tls::protocol_mismatches_are_reported,
        sasl::passwords,
        sasl::jaas,
        sasl::delegation_tokens,
        sasl::oauth,
        sasl::kerberos,
        sasl::expiring_session_is_renewed_on_its_connection,
        sasl::variables_supply_the_connection_flags,
        sasl::drill_authenticates,
        sasl::library_produces_and_consumes,
        msk::signatures_equal_those_of_amazons_library,
        listeners::tls_files_have_the_same_outcome_on_klamm,
        listeners::sasl_files_have_the_same_outcome_on_klamm,
        listeners::other_clients_produce_and_consume,
        listeners::unauthenticated_requests_have_the_same_outcome,
        mixed::apache_broker_joins_over_mutual_tls,
        mixed::apache_broker_joins_over_sasl_ssl,
    ];
    klamm_harness::run("security", tests, fixture::Fixture::start)
}

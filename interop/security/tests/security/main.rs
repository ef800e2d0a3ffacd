//! Runs good and bad client properties files through Apache's `LeaderElectionCommand` and
//! `klamm elect`, and requires the same outcome.

mod fixture;
mod msk;
mod sasl;
mod tls;

use std::process::ExitCode;

use klamm_suite::Test;

macro_rules! tests {
    ($($test:path,)*) => { &[$(Test(stringify!($test), $test)),*] };
}

fn main() -> ExitCode {
    let tests = tests![
        tls::trust_stores,
        tls::default_roots_apply_only_without_a_trust_store,
        tls::server_certificates,
        tls::key_stores,
        tls::client_certificate_failures,
        tls::versions_and_cipher_suites,
        tls::controller_is_reached_over_mutual_tls,
        tls::protocol_mismatches,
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
    ];
    klamm_suite::run("security", tests, fixture::Fixture::start)
}

//! MSK IAM signatures, with made-up keys and no network.

use std::collections::BTreeSet;
use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use klamm_security::internals::{Credentials, Signer};
use serde_json::Value;

use crate::fixture::{Fixture, SUITE_DIR, run};

const REGION: &str = "eu-west-1";
const HOST: &str = "b-1.example.c2.kafka.eu-west-1.amazonaws.com";
const SESSION_TOKEN: &str = "made/up+session=token";

pub(crate) fn signatures_equal_those_of_amazons_library(_: &mut Fixture) {
    let basic = Credentials {
        key_id: "MADEUPKEY".into(),
        secret: "made/up+secret".into(),
        session_token: None,
    };
    let session = Credentials {
        session_token: Some(SESSION_TOKEN.into()),
        ..basic.clone()
    };
    let classpath =
        std::fs::read_to_string(format!("{SUITE_DIR}/../../java/target/classpath-msk.txt"));
    let output = run(Command::new("java")
        .args([
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-cp",
            &classpath.expect("classpath-msk.txt should exist; run interop/tests/security/prepare"),
        ])
        .args([&format!("{SUITE_DIR}/MskSigner.java"), HOST])
        .envs([
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
            ("AWS_REGION", REGION),
            ("AWS_ACCESS_KEY_ID", &basic.key_id),
            ("AWS_SECRET_ACCESS_KEY", &basic.secret),
            ("AWS_SESSION_TOKEN", SESSION_TOKEN),
        ]));
    let mut lines = output.lines();
    let mut next = |credentials| {
        let (time, signed) = lines
            .next()
            .and_then(|line| line.split_once(' '))
            .expect("MskSigner should print three lines, each with a time and a signed value");
        (
            Signer {
                credentials,
                region: REGION,
                unix_time: time.parse().expect("the signing time should be an integer"),
            },
            signed,
        )
    };
    let json = |text: &str| text.parse::<Value>().expect("the payload should be JSON");
    for credentials in [&basic, &session] {
        let (signer, expected) = next(credentials);
        assert_eq!(json(&signer.msk_payload(HOST)), json(expected));
    }
    let (signer, expected) = next(&session);
    assert_eq!(url_parts(&signer.msk_token()), url_parts(expected));
}

/// The origin and the signed parameters of a bearer token.
fn url_parts(token: &str) -> BTreeSet<String> {
    let url = BASE64_URL_SAFE_NO_PAD
        .decode(token)
        .expect("the token should be URL-safe base64");
    String::from_utf8_lossy(&url)
        .split(['?', '&'])
        .filter(|part| !part.starts_with("User-Agent="))
        .map(|part| part.trim_end_matches('/').to_owned())
        .collect()
}

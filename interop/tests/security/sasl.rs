//! SASL mechanisms and JAAS.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use klamm_client::{ClientBuilder, ProducerRecord, SeekTo, TopicPartition};
use klamm_harness::Process;
use serde_json::json;

use crate::fixture::{APACHE_TIMES_OUT, Fixture, run};
use crate::tls::TRUST;

pub(crate) const ALICE: &str = "username=alice password=\"s3cret\"";
pub(crate) const WITHOUT_TLS: &str = "security.protocol=SASL_PLAINTEXT";
const KERBEROS_SERVICE: &str = "sasl.kerberos.service.name=kafka";

/// The SASL_SSL properties for a mechanism and its JAAS options.
pub(crate) fn login(mechanism: &str, options: &str) -> String {
    let module = match mechanism {
        "PLAIN" => "org.apache.kafka.common.security.plain.PlainLoginModule",
        "OAUTHBEARER" => "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
        "GSSAPI" => "com.sun.security.auth.module.Krb5LoginModule",
        _ => "org.apache.kafka.common.security.scram.ScramLoginModule",
    };
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism={mechanism}\nsasl.jaas.config={module} required {options};"
    )
}

pub(crate) fn passwords(f: &mut Fixture) {
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        f.accepts("SASL", &[TRUST, &login(mechanism, ALICE)]);
        let wrong = login(mechanism, "username=alice password='s3cret?'");
        f.rejects(
            "SASL",
            &[TRUST, &wrong],
            &["rejected the", "password in sasl.jaas.config"],
        );
    }
    f.accepts("SASLTCP", &[&login("SCRAM-SHA-256", ALICE), WITHOUT_TLS]);
    let plain = login("PLAIN", ALICE);
    f.rejects(
        "SASLTCP",
        &[&plain, WITHOUT_TLS],
        &["PLAIN is not enabled", "sasl.mechanism", "SCRAM-SHA-256"],
    );
    f.rejects(
        "TLS",
        &[TRUST, &plain],
        &["does not use SASL", "security.protocol"],
    );
}

pub(crate) fn jaas(f: &mut Fixture) {
    let escaped =
        r#"username="$ConnectionString" /* key */ password="Endpoint=sb://x/;Key=\\"s3cret\\"""#;
    f.accepts("SASL", &[TRUST, &login("PLAIN", escaped)]);
    let plain = login("PLAIN", ALICE);
    f.accepts("SASL", &[TRUST, &plain, "sasl.mechanism=SCRAM-SHA-512"]);
    f.rejects(
        "SASL",
        &[TRUST, plain.trim_end_matches(';')],
        &["sasl.jaas.config", "final ';'"],
    );
    f.rejects(
        "SASL",
        &[TRUST, &plain.replace("org.apache", "com.example")],
        &["unsupported login module com.example"],
    );
    f.rejects(
        "SASL",
        &[
            TRUST,
            &plain,
            "sasl.login.callback.handler.class=com.example.Login",
        ],
        &["com.example.Login"],
    );

    f.write("secrets", "password=s3cret");
    let provider = "config.providers=file\nconfig.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    f.accepts(
        "SASL",
        &[
            TRUST,
            provider,
            &plain.replace("s3cret", "${file:DIR/secrets:password}"),
        ],
    );
    f.rejects(
        "SASL",
        &[
            TRUST,
            provider,
            &plain.replace("s3cret", "${file:DIR/missing:password}"),
        ],
        &["cannot be resolved"],
    );

    let (without_jaas, module) = plain
        .split_once("sasl.jaas.config=")
        .expect("the properties should contain sasl.jaas.config");
    f.rejects(
        "SASL",
        &[TRUST, without_jaas],
        &["sasl.jaas.config", "KAFKA_OPTS"],
    );
    let file = f.write(
        "jaas.conf",
        &format!("// A comment.\nKafkaClient {{\n  {module}\n}};"),
    );
    f.set_java_property("java.security.auth.login.config", &file);
    f.accepts("SASL", &[TRUST, without_jaas]);
}

pub(crate) fn delegation_tokens(f: &mut Fixture) {
    let servers = format!("bootstrap.servers={}", f.address("SASL"));
    let [.., file] = f.flags("SASL", &[TRUST, &servers, &login("PLAIN", ALICE)]);
    let token = f.java("create_delegation_token", json!({ "file": file }));
    f.accepts(
        "SASL",
        &[
            TRUST,
            &login("SCRAM-SHA-256", &format!("{token} tokenauth=true")),
        ],
    );
    f.rejects(
        "SASL",
        &[TRUST, &login("SCRAM-SHA-256", &token)],
        &["rejected the"],
    );
}

pub(crate) fn oauth(f: &mut Fixture) {
    let file = |url: &str, options: &str| {
        format!(
            "{TRUST}\n{}\nsasl.oauthbearer.token.endpoint.url={url}\nsasl.login.callback.handler.class=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
            login("OAUTHBEARER", options)
        )
    };
    let url = f.token_url.clone();
    let trust = "ssl.truststore.location='DIR/trust.jks'";
    let client = "clientId='app' clientSecret='s3cret' scope='a b'";
    let good = file(
        &url,
        &format!("{client} {trust} extension_logicalCluster='lkc-1'"),
    );
    f.accepts("SASL", &[&good]);
    f.accepts(
        "SASL",
        &[
            &file(&url, trust),
            "sasl.oauthbearer.client.credentials.client.id=app",
            "sasl.oauthbearer.client.credentials.client.secret=s3cret",
            "sasl.oauthbearer.scope=a b",
        ],
    );
    f.accepts("SASL", &[&file("file:DIR/good.jwt", "")]);
    f.accepts(
        "SASLTCP",
        &[
            &login("OAUTHBEARER", "unsecuredLoginStringClaim_sub=alice"),
            WITHOUT_TLS,
        ],
    );

    let one_attempt = "sasl.login.retry.backoff.max.ms=100";
    f.rejects(
        "SASL",
        &[&good.replace("s3cret", "s3cret?"), one_attempt],
        &["HTTP 401 (invalid_client)", "client secret"],
    );
    f.rejects(
        "SASL",
        &[&file(&url, client), one_attempt],
        &["not trusted", "sasl.jaas.config"],
    );
    f.rejects(
        "SASL",
        &[&file("file:DIR/foreign.jwt", "")],
        &["rejected the bearer token (invalid_token)"],
    );

    // Strimzi's handler is not on the class path of Apache's tool.
    let strimzi = "sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
    let grant = format!(
        "oauth.token.endpoint.uri='{url}' oauth.{trust} oauth.client.id=app oauth.client.secret=s3cret oauth.scope='a b'"
    );
    for options in [&grant, "oauth.access.token.location='DIR/good.jwt'"] {
        f.klamm_accepts("SASL", &[TRUST, strimzi, &login("OAUTHBEARER", options)]);
    }
}

pub(crate) fn kerberos(f: &mut Fixture) {
    let keytab = login(
        "GSSAPI",
        "useKeyTab=true storeKey=true keyTab='DIR/alice.keytab' principal='alice@KLAMM.TEST'",
    );
    let cache = login(
        "GSSAPI",
        "useTicketCache=true ticketCache='DIR/tickets' serviceName=kafka",
    );
    f.accepts(
        "SASL",
        &[
            TRUST,
            &keytab.replace("sasl.mechanism=GSSAPI", ""),
            KERBEROS_SERVICE,
        ],
    );
    f.accepts("SASL", &[TRUST, &cache]);
    f.rejects(
        "SASL",
        &[TRUST, &keytab],
        &["sasl.kerberos.service.name", "required"],
    );
    f.rejects(
        "SASL",
        &[
            TRUST,
            &keytab,
            "sasl.kerberos.service.name=other",
            APACHE_TIMES_OUT,
        ],
        &["not found in Kerberos database"],
    );
    f.rejects(
        "SASL",
        &[
            TRUST,
            &keytab.replace("alice.keytab", "stale.keytab"),
            KERBEROS_SERVICE,
        ],
        &["no Kerberos ticket", "keyTab"],
    );
    f.rejects(
        "SASL",
        &[TRUST, &cache.replace("DIR/tickets", "DIR/missing")],
        &["no Kerberos ticket", "kinit"],
    );

    // The default cache, and a realm that only the krb5.conf in KAFKA_OPTS defines.
    let other_realm = f.write(
        "other.conf",
        &f.read("krb5.conf").replace("KLAMM.TEST", "OTHER.TEST"),
    );
    for login in [keytab, login("GSSAPI", "useTicketCache=true")] {
        let flags = f.flags("SASL", &[TRUST, &login, KERBEROS_SERVICE]);
        run(f
            .klamm("leaders")
            .args(flags)
            .env("KRB5_CONFIG", &other_realm)
            .env("KRB5_KDC_PROFILE", &other_realm));
    }
}

pub(crate) fn expiring_session_is_renewed_on_its_connection(f: &mut Fixture) {
    let flags = f.flags("SASLTCP", &[&login("SCRAM-SHA-256", ALICE), WITHOUT_TLS]);
    let watch = f
        .klamm("leaders")
        .args(flags)
        .args(["--watch=1", "--verbose"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let mut watch = Process(watch.expect("klamm should start"));
    let trace = BufReader::new(watch.0.stderr.take().expect("stderr should be piped"));
    let mut logins = 0;
    for line in trace.lines().map_while(Result::ok).take(100) {
        logins = if line.contains(" connected ") {
            0
        } else {
            logins + u32::from(line.contains(" authenticated "))
        };
        if logins == 3 {
            return;
        }
    }
    panic!("no connection re-authenticated twice");
}

pub(crate) fn variables_supply_the_connection_flags(f: &mut Fixture) {
    let [_, server, _, file] = f.flags("SASL", &[TRUST, &login("PLAIN", ALICE)]);
    let variables = [
        ("KLAMM_BOOTSTRAP_SERVER", &server),
        ("KLAMM_COMMAND_CONFIG", &file),
    ];
    run(f.klamm("leaders").envs(variables));
    // A drill never takes its cluster from the environment.
    let drill = f
        .klamm("drill")
        .envs(variables)
        .args(["--command-config", &file, "--duration", "1s"])
        .output();
    assert_eq!(drill.expect("klamm should start").status.code(), Some(2));
}

/// A drill needs two brokers, which it can count only after authenticating.
pub(crate) fn drill_authenticates(f: &mut Fixture) {
    let flags = f.flags("SASL", &[TRUST, &login("PLAIN", ALICE)]);
    let output = f
        .klamm("drill")
        .args(flags)
        .args(["--duration", "1s", "--verbose"])
        .output()
        .expect("klamm should start");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        stderr.contains(" authenticated ") && stderr.contains("1 broker"),
        "{stderr}"
    );
}

pub(crate) fn library_produces_and_consumes(f: &mut Fixture) {
    let servers = format!("bootstrap.servers={}", f.address("SASLTCP"));
    let [.., file] = f.flags(
        "SASLTCP",
        &[&servers, &login("SCRAM-SHA-256", ALICE), WITHOUT_TLS],
    );
    let round_trip = async {
        let builder = ClientBuilder::from_file(file)?;
        let producer = builder.producer(Default::default()).await?;
        producer
            .send(ProducerRecord::new("t").value("hello"))
            .await?
            .await?;

        let partition = TopicPartition::new("t", 0);
        let mut consumer = builder.consumer(Default::default()).await?;
        consumer.assign([partition.clone()]);
        consumer.seek(&partition, SeekTo::Beginning)?;
        let fetched = consumer.poll(Duration::from_secs(120)).await?;
        let record = fetched[0]
            .records()
            .next()
            .expect("the fetch should return a record")?;
        assert_eq!(record.value(), Some(&b"hello"[..]));
        Ok::<_, Box<dyn std::error::Error>>(())
    };
    let runtime = tokio::runtime::Runtime::new().expect("the Tokio runtime should start");
    runtime
        .block_on(round_trip)
        .expect("producing and consuming should succeed");
}

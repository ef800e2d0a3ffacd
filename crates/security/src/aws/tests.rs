//! Every endpoint here is a loopback mock, and every key is made up.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;
use crate::environment::Environment;

const STS: &str = "<R><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey></R>";
const JSON: &str = r#"{"AccessKeyId":"JSON","SecretAccessKey":"s","Token":"t"}"#;
const PROFILES: &str = r#"
[profile static]
aws_access_key_id = STATIC # comment
aws_secret_access_key = s
[profile role]
role_arn = arn:role
source_profile = static
[profile process]
credential_process = echo '{"AccessKeyId":"PROCESS","SecretAccessKey":"s"}'
[profile cycle]
role_arn = arn:role
source_profile = cycle
[profile sso]
sso_session = x
"#;

/// Serves one request per step. A request that lacks the step's fragment gets HTTP 403.
fn mock(steps: &'static [(&str, &str)]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for (fragment, body) in steps {
            let (stream, _) = listener.accept()?;
            let (mut reader, mut request) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut request)? > 2 {}
            let length = request
                .lines()
                .find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
            reader
                .take(length.unwrap_or(0))
                .read_to_string(&mut request)?;
            let (status, body) = if request.contains(fragment) {
                (200, *body)
            } else {
                (403, "<Code>AccessDenied</Code>")
            };
            write!(&stream, "HTTP/1.1 {status} X\r\n\r\n{body}")?;
        }
        std::io::Result::Ok(())
    });
    url
}

/// Returns the key ID that is found, or the error.
fn resolve(
    jaas: &[(&str, &str)],
    variables: &[(&str, &str)],
    steps: &'static [(&str, &str)],
) -> String {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, PROFILES).expect("writable");
    let (url, path) = (mock(steps), file.path().to_str().expect("Unicode"));
    let mocks = [
        ("AWS_CONFIG_FILE", path),
        ("AWS_ENDPOINT_URL", &url),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url),
    ];
    let env = Environment::for_test(&[&mocks, variables].concat());
    let provider = Provider::new(&jaas.iter().copied().collect(), &env).expect("valid");
    provider
        .credentials("eu-west-1")
        .map_or_else(|error| error.to_string(), |key| key.key_id)
}

const KEY: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s")];

#[test]
fn each_source_supplies_credentials() {
    assert_eq!(resolve(&[], KEY, &[]), "ENV");
    assert_eq!(resolve(&[("awsProfileName", "static")], KEY, &[]), "STATIC");
    assert_eq!(resolve(&[], &[("AWS_PROFILE", "process")], &[]), "PROCESS");
    assert_eq!(
        resolve(
            &[],
            &[("AWS_PROFILE", "role")],
            &[("Credential=STATIC%2F", STS)]
        ),
        "ROLE"
    );
    assert_eq!(
        resolve(
            &[("awsRoleArn", "arn:x")],
            KEY,
            &[("?Action=AssumeRole&RoleArn=arn%3Ax&", STS)]
        ),
        "ROLE"
    );

    let token = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&token, "jwt\n").expect("writable");
    let token = token.path().to_str().expect("Unicode");
    let web_identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
        ("AWS_ROLE_ARN", "arn:x"),
    ];
    assert_eq!(
        resolve(&[], &web_identity, &[("WebIdentityToken=jwt", STS)]),
        "ROLE"
    );

    let agent = mock(&[("Authorization: jwt\r\n", JSON)]);
    let container = [
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent),
    ];
    assert_eq!(resolve(&[], &container, &[]), "JSON");

    let metadata = &[
        ("PUT /latest/api/token ", "session"),
        ("token: session", "ops"),
        ("/security-credentials/ops ", JSON),
    ];
    assert_eq!(
        resolve(&[], &[("AWS_EC2_METADATA_DISABLED", "false")], metadata),
        "JSON"
    );
}

#[test]
fn failed_source_does_not_fall_back_to_another_identity() {
    for (profile, expected) in [
        ("missing", "has no credentials"),
        ("cycle", "forms a cycle"),
        ("sso", "sso_session is not supported"),
        ("role", "HTTP 403 AccessDenied"),
    ] {
        let error = resolve(
            &[("awsProfileName", profile)],
            KEY,
            &[("never matches", "")],
        );
        assert!(error.contains(expected), "{error}");
    }
    assert!(resolve(&[], &[], &[]).contains("instance metadata: disabled"));
}

#[test]
fn region_comes_from_the_host_name_first() {
    let env = Environment::for_test(&[("AWS_REGION", "us-east-1")]);
    let provider = Provider::new(&Default::default(), &env).expect("valid");
    for (host, region) in [
        ("b-1.x.c2.kafka.cn-north-1.amazonaws.com.cn", "cn-north-1"),
        ("kafka.test", "us-east-1"),
    ] {
        assert_eq!(provider.region(host).as_deref(), Ok(region));
    }
}

#[test]
fn timestamps_follow_the_gregorian_calendar() {
    assert_eq!(signer::timestamp(0), "19700101T000000Z");
    assert_eq!(signer::timestamp(1_709_251_199), "20240229T235959Z");
    assert_eq!(signer::timestamp(4_107_542_400), "21000301T000000Z");
}

#[test]
fn endless_credential_process_output_is_an_error() {
    let error = super::provider::run_process("yes").err().expect("an error");
    assert!(error.contains("larger than 8 MiB"), "{error}");
}

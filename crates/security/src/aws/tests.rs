//! Every endpoint here is a loopback mock, and every key is made up.

use super::*;
use crate::environment::Environment;
use crate::http::tests::serve;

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
[profile mfa]
role_arn = arn:role
mfa_serial = arn:mfa
aws_access_key_id = MFA
aws_secret_access_key = s
[profile container]
role_arn = arn:role
credential_source = EcsContainer
[profile environment]
role_arn = arn:role
credential_source = Environment
"#;

/// Serves one request per step. A request that lacks the step's fragment gets HTTP 403.
fn mock(steps: &'static [(&str, &str)]) -> String {
    let mut steps = steps.iter();
    let respond = move |request: &str| match steps.next() {
        Some((fragment, body)) if request.contains(fragment) => format!("200 X\r\n\r\n{body}"),
        _ => "403 X\r\n\r\n<Code>AccessDenied</Code>".to_owned(),
    };
    serve(respond).0
}

/// Returns the key ID that is found, or the error.
fn resolve(
    jaas: &[(&str, &str)],
    variables: &[(&str, &str)],
    steps: &'static [(&str, &str)],
) -> String {
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    std::fs::write(&file, PROFILES).expect("failed to write the AWS config file");
    let (url, path) = (
        mock(steps),
        file.path()
            .to_str()
            .expect("AWS config file path should be UTF-8"),
    );
    let mocks = [
        ("AWS_CONFIG_FILE", path),
        ("AWS_ENDPOINT_URL", &url),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url),
    ];
    let env = Environment::for_test(&[&mocks, variables].concat());
    let provider = Provider::new(&jaas.iter().copied().collect(), &env)
        .expect("AWS provider config should be valid");
    provider
        .credentials("eu-west-1")
        .map_or_else(|error| error.to_string(), |key| key.key_id)
}

const KEY: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s")];

#[test]
fn aws_credentials_are_resolved_from_every_supported_source() {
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

    let token = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    std::fs::write(&token, "jwt\n").expect("failed to write the web identity token file");
    let token = token
        .path()
        .to_str()
        .expect("web identity token file path should be UTF-8");
    let web_identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
        ("AWS_ROLE_ARN", "arn:x"),
    ];
    assert_eq!(
        resolve(&[], &web_identity, &[("WebIdentityToken=jwt", STS)]),
        "ROLE"
    );

    let agent = mock(&[("authorization: jwt\r\n", JSON)]);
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
fn failed_aws_credential_source_does_not_fall_back_to_another_identity() {
    for (profile, expected) in [
        ("missing", "has no credentials"),
        ("cycle", "forms a cycle"),
        ("sso", "sso_session is not supported"),
        ("sso", "remove awsProfileName"),
        ("container", "credential_source requires"),
        ("role", "HTTP 403 AccessDenied"),
    ] {
        let error = resolve(
            &[("awsProfileName", profile)],
            KEY,
            &[("never matches", "")],
        );
        assert!(
            error.contains(expected),
            "error must explain why the AWS profile failed: {error}"
        );
    }
    assert!(resolve(&[], &[], &[]).contains("instance metadata: disabled"));
}

/// A home directory with the given files.
fn home(files: &[(&str, &str)]) -> tempfile::TempDir {
    let home = tempfile::tempdir().expect("failed to create a temporary directory");
    std::fs::create_dir(home.path().join(".aws")).expect("failed to create the .aws directory");
    for (name, text) in files {
        std::fs::write(home.path().join(name), text)
            .expect("failed to write an AWS profile file in the temporary home directory");
    }
    home
}

fn section(header: &str, key_id: &str) -> String {
    format!("[{header}]\naws_access_key_id={key_id}\t# comment\naws_secret_access_key=s\n")
}

#[test]
fn aws_profile_files_are_located_and_parsed_as_in_the_java_sdk() {
    let credentials = section("reader", "READER") + &section("profile reader", "PREFIXED");
    let config = section("profile default", "DEFAULT")
        + "s3 =\n  aws_access_key_id = NESTED\n"
        + &section("default", "BARE")
        + "[reader]\nrole_arn=arn:admin\nsource_profile=default\n";
    let home = home(&[
        (".aws/credentials", &credentials),
        (".aws/config", &config),
        ("other", &section("default", "OTHER")),
    ]);
    let base = [
        (
            "HOME",
            home.path()
                .to_str()
                .expect("home directory path should be UTF-8"),
        ),
        ("AWS_CONFIG_FILE", ""),
    ];
    for (variable, expected) in [
        (("AWS_PROFILE", ""), "DEFAULT"),
        (("AWS_PROFILE", "reader"), "READER"),
        (("AWS_SHARED_CREDENTIALS_FILE", "~/other"), "OTHER"),
        (
            ("KAFKA_OPTS", "-Daws.sharedCredentialsFile=~/other"),
            "OTHER",
        ),
        (("JAVA_TOOL_OPTIONS", "-Daws.configFile=~/other"), "OTHER"),
    ] {
        assert_eq!(
            resolve(&[], &[base[0], base[1], variable], &[]),
            expected,
            "wrong AWS access key ID with {variable:?}"
        );
    }
}

#[test]
fn system_properties_select_the_same_aws_identity_as_in_java() {
    let home = home(&[("token", "jwt")]);
    let options = format!(
        "-Daws.roleArn=arn:pod -Daws.webIdentityTokenFile={}/token",
        home.path().display()
    );
    let variables = [("KAFKA_OPTS", &*options), ("AWS_ROLE_ARN", "arn:other")];
    assert_eq!(
        resolve(&[], &variables, &[("RoleArn=arn%3Apod&", STS)]),
        "ROLE"
    );

    let agent = mock(&[("authorization: t\r\n", JSON)]);
    let options =
        format!("-Daws.containerCredentialsFullUri={agent} -Daws.containerAuthorizationToken=t");
    assert_eq!(resolve(&[], &[("KAFKA_OPTS", &options)], &[]), "JSON");

    let both = [
        KEY[0],
        KEY[1],
        (
            "KAFKA_OPTS",
            "-Daws.accessKeyId=JVM -Daws.secretAccessKey=s",
        ),
    ];
    assert_eq!(resolve(&[], &both, &[]), "ENV");
    assert_eq!(
        resolve(
            &[("awsRoleArn", "arn:x")],
            &both,
            &[("Credential=JVM%2F", STS)]
        ),
        "ROLE"
    );
}

#[test]
fn aws_profile_role_arn_is_ignored_without_a_source_profile_or_credential_source() {
    let profile = |name| [("awsProfileName", name)];
    assert_eq!(resolve(&profile("mfa"), &[], &[]), "MFA");
    assert_eq!(
        resolve(&profile("environment"), KEY, &[("Credential=ENV%2F", STS)]),
        "ROLE"
    );
    let agent = mock(&[("GET / ", JSON)]);
    let container = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*agent)];
    assert_eq!(
        resolve(
            &profile("container"),
            &container,
            &[("Credential=JSON%2F", STS)]
        ),
        "ROLE"
    );
}

#[test]
fn aws_region_in_the_broker_host_name_overrides_the_aws_region_variable() {
    let env = Environment::for_test(&[("AWS_REGION", "us-east-1")]);
    let provider =
        Provider::new(&Default::default(), &env).expect("AWS provider config should be valid");
    for (host, is_bearer, region) in [
        (
            "b-1.x.c2.kafka.cn-north-1.amazonaws.com.cn",
            false,
            "cn-north-1",
        ),
        (
            "b-1.eu-west-1.c2.kafka.eu-north-9.amazonaws.com",
            true,
            "eu-north-9",
        ),
        ("kafka-eu-west-1.corp.test", false, "eu-west-1"),
        ("kafka-eu-west-1.corp.test", true, "us-east-1"),
        ("kafka-us-west-3.corp.test", false, "us-east-1"),
        ("kafka.test", false, "us-east-1"),
    ] {
        assert_eq!(
            provider.region(host, is_bearer).as_deref(),
            Ok(region),
            "wrong AWS region for broker host {host}"
        );
    }
}

#[test]
fn region_of_the_active_aws_profile_takes_precedence_over_fallback_regions() {
    let home = home(&[(
        ".aws/config",
        "[default]\nregion=a\n[profile jaas]\nregion=b",
    )]);
    let home = (
        "HOME",
        home.path()
            .to_str()
            .expect("home directory path should be UTF-8"),
    );
    let (other, fallback) = (("AWS_PROFILE", "other"), ("AWS_DEFAULT_REGION", "c"));
    for (variables, expected) in [([home, fallback], "a"), ([home, other], "b")] {
        let region = region::configured(Some("jaas"), &Environment::for_test(&variables));
        assert_eq!(region, Ok(Some(expected.to_owned())));
    }
}

#[test]
fn sigv4_timestamps_handle_leap_years() {
    assert_eq!(signer::timestamp(0), "19700101T000000Z");
    assert_eq!(signer::timestamp(1_709_251_199), "20240229T235959Z");
    assert_eq!(signer::timestamp(4_107_542_400), "21000301T000000Z");
}

#[test]
fn endless_credential_process_output_is_an_error() {
    let error = super::provider::run_process("yes")
        .err()
        .expect("endless credential_process output should be rejected");
    assert!(
        error.contains("exceeds the limit of 8 MiB"),
        "expected a size limit error, got {error}"
    );
}

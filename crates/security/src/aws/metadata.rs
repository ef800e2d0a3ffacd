//! The credentials of the container or the EC2 instance in which this process runs.
//!
//! These endpoints identify the caller by its address, so they are never reached through a proxy.

use std::net::IpAddr;
use std::time::Duration;

use super::settings::Setting;
use super::{Credentials, profiles};
use crate::SecurityError::{self, Login};
use crate::environment::Environment;
use crate::files;
use crate::http::{Endpoint, Response};
use crate::options::Options;

const FIELDS: [&str; 3] = ["AccessKeyId", "SecretAccessKey", "Token"];

const CONTAINER_HOST: Setting = Setting(
    "aws.containerServiceEndpoint",
    "AWS_CONTAINER_SERVICE_ENDPOINT",
);
const CONTAINER_PATH: Setting = Setting(
    "aws.containerCredentialsPath",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
);
const CONTAINER_URL: Setting = Setting(
    "aws.containerCredentialsFullUri",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
);
const CONTAINER_TOKEN: Setting = Setting(
    "aws.containerAuthorizationToken",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
);
const CONTAINER_TOKEN_FILE: Setting = Setting(
    "aws.containerAuthorizationTokenFile",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
);
const INSTANCE_DISABLED: Setting = Setting("aws.disableEc2Metadata", "AWS_EC2_METADATA_DISABLED");
const INSTANCE_URL: Setting = Setting(
    "aws.ec2MetadataServiceEndpoint",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
);

/// Fetches credentials from the endpoint of ECS task roles and EKS Pod Identity. Returns `None`
/// outside of such a container.
pub(super) fn container(env: &Environment) -> Result<Option<Credentials>, SecurityError> {
    const AGENTS: [&str; 4] = [
        "169.254.170.2",
        "169.254.170.23",
        "fd00:ec2::23",
        "localhost",
    ];
    let agent = CONTAINER_HOST.value(env).unwrap_or("http://169.254.170.2");
    let relative = CONTAINER_PATH
        .value(env)
        .map(|path| format!("{agent}{path}"));
    let Some(url) = relative.as_deref().or(CONTAINER_URL.value(env)) else {
        return Ok(None);
    };
    let endpoint = endpoint(url, env)?;
    let host = endpoint.url().host.as_str();
    let is_local = AGENTS.contains(&host) || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if !is_local && !endpoint.url().is_https {
        return Err(Login(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI must use HTTPS or name the local agent".into(),
        ));
    }
    let token = CONTAINER_TOKEN_FILE.value(env).map(files::read_text);
    let token = token.transpose().map_err(Login)?;
    let token = token.as_deref().or(CONTAINER_TOKEN.value(env));
    let header = token.map(|token| ("Authorization", token));
    let Response { status, body } = endpoint.send("GET", "", header.as_slice(), "")?;
    Credentials::from_json(&body, FIELDS)
        .map(Some)
        .ok_or_else(|| {
            Login(format!(
                "the container credentials endpoint returned HTTP {status} and no credentials"
            ))
        })
}

/// Fetches the credentials of the EC2 instance's role through IMDSv2.
pub(super) fn instance(env: &Environment) -> Result<Credentials, SecurityError> {
    const ROLES: &str = "latest/meta-data/iam/security-credentials/";
    let not_found = |reason: &str| {
        Login(format!(
            "found no AWS credentials (instance metadata: {reason}); set awsProfileName in \
             sasl.jaas.config, AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        ))
    };
    let disabled = INSTANCE_DISABLED.value(env);
    if disabled.is_some_and(|value| !value.eq_ignore_ascii_case("false")) {
        return Err(not_found("disabled"));
    }
    let profile = profiles::load_selected(env)?;
    let url = INSTANCE_URL
        .value(env)
        .or(profile.get("ec2_metadata_service_endpoint"));
    let mut service = endpoint(url.unwrap_or("http://169.254.169.254"), env)?;
    // Outside EC2 the address does not respond.
    service.connect_timeout = Duration::from_secs(1);
    let fetch = |method, path: &str, header: (&str, &str)| match service.send(
        method,
        path,
        &[header],
        "",
    ) {
        Ok(Response { status: 200, body }) => Ok(String::from_utf8_lossy(&body).trim().to_owned()),
        Ok(Response { status, .. }) => Err(not_found(&format!("HTTP {status}"))),
        Err(error) => Err(not_found(&error.to_string())),
    };
    let lifetime = ("X-aws-ec2-metadata-token-ttl-seconds", "60");
    let token = fetch("PUT", "latest/api/token", lifetime)?;
    let session = ("X-aws-ec2-metadata-token", token.as_str());
    let role = fetch("GET", ROLES, session)?;
    let json = fetch("GET", &format!("{ROLES}{role}"), session)?;
    Credentials::from_json(json.as_bytes(), FIELDS).ok_or_else(|| not_found("malformed response"))
}

fn endpoint(url: &str, env: &Environment) -> Result<Endpoint, SecurityError> {
    Endpoint::direct(url, &Options::default(), env)
        .map_err(|reason| Login(format!("invalid AWS metadata endpoint: {reason}")))
}

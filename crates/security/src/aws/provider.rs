//! Finds AWS credentials.
//!
//! A source that is not configured is skipped. A source that is configured and fails is an error:
//! falling through to the next one would run the command under another identity.

use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Credentials, Signer, profiles};
use crate::SecurityError::{self, Login};
use crate::environment::Environment;
use crate::error::Invalid;
use crate::files;
use crate::http::{Endpoint, Response, encode_form};
use crate::json::Fields;
use crate::options::Options;
use crate::sasl::unix_time;

/// The default AWS role session name. The name is part of the principal, which must not change on
/// re-authentication, so it is a constant. The Java library uses the same name, so IAM policies
/// that match that name also apply to klamm.
const DEFAULT_SESSION_NAME: &str = "aws-msk-iam-auth";
const MAX_PROFILE_CHAIN: usize = 8;
const SESSION_FIELDS: [&str; 3] = ["AccessKeyId", "SecretAccessKey", "SessionToken"];
const METADATA_FIELDS: [&str; 3] = ["AccessKeyId", "SecretAccessKey", "Token"];

pub(crate) struct Provider {
    env: Environment,
    profile: Option<String>,
    role: Option<Role>,
    /// The AWS access key from the JAAS options, if any. It is used to assume the IAM role in
    /// `role`.
    role_key: Option<Credentials>,
    sts_region: Option<String>,
}

struct Role {
    arn: String,
    session_name: String,
    external_id: Option<String>,
}

impl Role {
    fn new(
        arn: Option<&str>,
        session_name: Option<&str>,
        external_id: Option<String>,
    ) -> Option<Self> {
        Some(Self {
            arn: arn?.to_owned(),
            session_name: session_name.unwrap_or(DEFAULT_SESSION_NAME).to_owned(),
            external_id,
        })
    }
}

/// The credentials used to assume an AWS IAM role: an access key or a web identity token.
enum Caller<'a> {
    Key(&'a Credentials),
    WebIdentity { token_file: &'a str },
}

impl Provider {
    pub(crate) fn new(jaas: &Options, env: &Environment) -> Result<Self, Invalid> {
        let mut provider = Self {
            env: env.clone(),
            profile: jaas.owned("awsProfileName"),
            role: None,
            role_key: None,
            sts_region: jaas.owned("awsStsRegion"),
        };
        // In the Java library too, a profile takes precedence over a role.
        if provider.profile.is_none()
            && let arn @ Some(_) = jaas.get("awsRoleArn")
        {
            provider.role = Role::new(
                arn,
                jaas.get("awsRoleSessionName"),
                jaas.owned("awsRoleExternalId"),
            );
            if jaas.get("awsRoleAccessKeyId").is_some() {
                jaas.require("awsRoleSecretAccessKey")?;
            }
            let names = [
                "awsRoleAccessKeyId",
                "awsRoleSecretAccessKey",
                "awsRoleSessionToken",
            ];
            provider.role_key = Credentials::read(names, |name| jaas.get(name));
        }
        if !jaas.flag("awsAddDefaultProviders", true)?
            && provider.profile.is_none()
            && provider.role.is_none()
        {
            return Err(Invalid::new(
                "awsAddDefaultProviders",
                "false requires awsProfileName or awsRoleArn",
            ));
        }
        Ok(provider)
    }

    /// Determines the AWS region of a broker. The sources are, in order: the broker's host name,
    /// `KAFKA_OPTS`, the environment and the AWS profile.
    pub(crate) fn region(&self, host: &str) -> Result<String, SecurityError> {
        let in_host = host
            .rsplit_once(".amazonaws.com")
            .and_then(|(prefix, _)| prefix.rsplit('.').next());
        let region = in_host
            .filter(|label| label.matches('-').count() >= 2)
            .or(self.env.java_property("aws.region"))
            .or(self.env.variable("AWS_REGION"))
            .or(self.env.variable("AWS_DEFAULT_REGION"));
        match region {
            Some(region) => Ok(region.to_owned()),
            None => profiles::load(self.named_profile().unwrap_or("default"), &self.env)?
                .owned("region")
                .ok_or_else(|| {
                    Login(format!(
                        "the host name {host} contains no AWS region; set AWS_REGION"
                    ))
                }),
        }
    }

    pub(crate) fn credentials(&self, region: &str) -> Result<Credentials, SecurityError> {
        let key = match (&self.profile, &self.role_key) {
            (Some(name), _) => self.required_profile(name, region, 0)?,
            (None, Some(key)) => key.clone(),
            (None, None) => self.default_chain(region)?,
        };
        match &self.role {
            Some(role) => self.assume(role, &Caller::Key(&key), region),
            None => Ok(key),
        }
    }

    fn named_profile(&self) -> Option<&str> {
        self.profile
            .as_deref()
            .or(self.env.java_property("aws.profile"))
            .or(self.env.variable("AWS_PROFILE"))
    }

    fn default_chain(&self, region: &str) -> Result<Credentials, SecurityError> {
        let env = &self.env;
        let variables = [
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
        ];
        let properties = ["aws.accessKeyId", "aws.secretAccessKey", "aws.sessionToken"];
        let key = Credentials::read(variables, |name| env.variable(name))
            .or_else(|| Credentials::read(properties, |name| env.java_property(name)));
        if let Some(key) = key {
            tracing::debug!("using AWS credentials from the environment");
            return Ok(key);
        }
        if let Some(token_file) = env.variable("AWS_WEB_IDENTITY_TOKEN_FILE")
            && let Some(role) = Role::new(
                env.variable("AWS_ROLE_ARN"),
                env.variable("AWS_ROLE_SESSION_NAME"),
                None,
            )
        {
            return self.assume(&role, &Caller::WebIdentity { token_file }, region);
        }
        if let Some(name) = self.named_profile() {
            return self.required_profile(name, region, 0);
        }
        if let Some(key) = self.profile("default", region, 0)? {
            return Ok(key);
        }
        self.container()?.map_or_else(|| self.instance(), Ok)
    }

    fn required_profile(
        &self,
        name: &str,
        region: &str,
        depth: usize,
    ) -> Result<Credentials, SecurityError> {
        self.profile(name, region, depth)?.ok_or_else(|| {
            Login(format!(
                "AWS profile {name} has no credentials; check awsProfileName and AWS_PROFILE"
            ))
        })
    }

    fn profile(
        &self,
        name: &str,
        region: &str,
        depth: usize,
    ) -> Result<Option<Credentials>, SecurityError> {
        tracing::debug!(profile = name, "reading the AWS profile");
        let invalid = |reason: &str| Login(format!("AWS profile {name}: {reason}"));
        let profile = profiles::load(name, &self.env)?;
        let key = Credentials::read(
            [
                "aws_access_key_id",
                "aws_secret_access_key",
                "aws_session_token",
            ],
            |name| profile.get(name),
        );
        let advice = "is not supported; export the keys with `aws configure export-credentials`";
        profile
            .reject(
                &[
                    "sso_session",
                    "sso_start_url",
                    "login_session",
                    "mfa_serial",
                    "credential_source",
                ],
                advice,
            )
            .map_err(|Invalid { key, message }| invalid(&format!("{key} {message}")))?;

        let Some(role) = Role::new(
            profile.get("role_arn"),
            profile.get("role_session_name"),
            profile.owned("external_id"),
        ) else {
            return match profile.get("credential_process") {
                Some(command) => run_process(command)
                    .map(Some)
                    .map_err(|reason| invalid(&reason)),
                None => Ok(key),
            };
        };
        if let Some(token_file) = profile.get("web_identity_token_file") {
            return self
                .assume(&role, &Caller::WebIdentity { token_file }, region)
                .map(Some);
        }
        let key = match (profile.get("source_profile"), key) {
            (Some(source), Some(key)) if source == name => key,
            (Some(source), _) if depth < MAX_PROFILE_CHAIN => {
                self.required_profile(source, region, depth + 1)?
            }
            _ => return Err(invalid("source_profile is missing or forms a cycle")),
        };
        self.assume(&role, &Caller::Key(&key), region).map(Some)
    }

    fn assume(
        &self,
        role: &Role,
        caller: &Caller<'_>,
        region: &str,
    ) -> Result<Credentials, SecurityError> {
        let region = self.sts_region.as_deref().unwrap_or(region);
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        let regional = format!("https://sts.{region}.amazonaws.com{suffix}");
        let custom = self
            .env
            .variable("AWS_ENDPOINT_URL_STS")
            .or(self.env.variable("AWS_ENDPOINT_URL"));
        let sts = self.endpoint(custom.unwrap_or(&regional))?;

        let mut parameters = vec![
            ("Version", "2011-06-15"),
            ("RoleArn", &role.arn),
            ("RoleSessionName", &role.session_name),
        ];
        let response = match caller {
            Caller::Key(credentials) => {
                parameters.push(("Action", "AssumeRole"));
                parameters.extend(role.external_id.as_deref().map(|id| ("ExternalId", id)));
                let signer = Signer {
                    credentials,
                    region,
                    unix_time: unix_time(),
                };
                let query = signer.presign("sts", &sts.authority, &parameters, encode_form);
                sts.send("GET", &format!("?{query}"), &[], "")?
            }
            Caller::WebIdentity { token_file } => {
                let token = files::read_text(token_file).map_err(Login)?;
                parameters.extend([
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("WebIdentityToken", &token),
                ]);
                sts.send("POST", "", &[], &encode_form(&parameters))?
            }
        };
        // These elements occur once, and contain no characters that XML escapes.
        let xml = String::from_utf8_lossy(&response.body);
        let element = |name: &str| {
            Some(
                xml.split_once(&format!("<{name}>"))?
                    .1
                    .split_once('<')?
                    .0
                    .trim(),
            )
        };
        Credentials::read(SESSION_FIELDS, element).ok_or_else(|| {
            let (arn, status) = (&role.arn, response.status);
            let code = element("Code").unwrap_or_default().escape_debug();
            Login(format!("failed to assume {arn}: STS returned HTTP {status} {code}; check the role's trust policy"))
        })
    }

    /// Fetches credentials from the container endpoint of ECS task roles and EKS Pod Identity.
    fn container(&self) -> Result<Option<Credentials>, SecurityError> {
        const AGENTS: [&str; 4] = [
            "169.254.170.2",
            "169.254.170.23",
            "fd00:ec2::23",
            "localhost",
        ];
        let env = &self.env;
        let relative = env
            .variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("http://{}{path}", AGENTS[0]));
        let Some(url) = relative
            .as_deref()
            .or(env.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
        else {
            return Ok(None);
        };
        let endpoint = self.endpoint(url)?;
        let is_local = AGENTS.contains(&&*endpoint.host)
            || endpoint
                .host
                .parse()
                .is_ok_and(|ip: IpAddr| ip.is_loopback());
        if !is_local && !url.starts_with("https:") {
            return Err(Login(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI must use HTTPS or name the local agent".into(),
            ));
        }
        let token = env
            .variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
            .map(files::read_text)
            .transpose()
            .map_err(Login)?;
        let token = token
            .as_deref()
            .or(env.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
        let header = token.map(|token| ("Authorization", token));
        let Response { status, body } = endpoint.send("GET", "", header.as_slice(), "")?;
        from_json(&body, METADATA_FIELDS).map(Some).ok_or_else(|| {
            Login(format!(
                "the container credentials endpoint returned HTTP {status} and no credentials"
            ))
        })
    }

    /// Fetches the credentials of the EC2 instance's role through IMDSv2.
    fn instance(&self) -> Result<Credentials, SecurityError> {
        const ROLES: &str = "latest/meta-data/iam/security-credentials/";
        let not_found = |reason: &str| {
            Login(format!(
                "found no AWS credentials (instance metadata: {reason}); set awsProfileName in sasl.jaas.config, \
                 AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            ))
        };
        let disabled = self
            .env
            .java_property("aws.disableEc2Metadata")
            .or(self.env.variable("AWS_EC2_METADATA_DISABLED"));
        if disabled.is_some_and(|value| !value.eq_ignore_ascii_case("false")) {
            return Err(not_found("disabled"));
        }
        let url = self.env.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        let mut service = self.endpoint(url.unwrap_or("http://169.254.169.254"))?;
        // Outside EC2 the address does not respond.
        service.connect_timeout = Duration::from_secs(1);
        let fetch = |method, path: &str, header: (&str, &str)| match service.send(
            method,
            path,
            &[header],
            "",
        ) {
            Ok(Response { status: 200, body }) => {
                Ok(String::from_utf8_lossy(&body).trim().to_owned())
            }
            Ok(Response { status, .. }) => Err(not_found(&format!("HTTP {status}"))),
            Err(error) => Err(not_found(&error.to_string())),
        };
        let token = fetch(
            "PUT",
            "latest/api/token",
            ("X-aws-ec2-metadata-token-ttl-seconds", "60"),
        )?;
        let session = ("X-aws-ec2-metadata-token", token.as_str());
        let role = fetch("GET", ROLES, session)?;
        let json = fetch("GET", &format!("{ROLES}{role}"), session)?;
        from_json(json.as_bytes(), METADATA_FIELDS).ok_or_else(|| not_found("malformed response"))
    }

    fn endpoint(&self, url: &str) -> Result<Endpoint, SecurityError> {
        Endpoint::new(url, &Options::default(), &self.env)
            .map_err(|reason| Login(format!("invalid AWS endpoint: {reason}")))
    }
}

pub(super) fn run_process(command: &str) -> Result<Credentials, String> {
    let failed = |error| format!("failed to run credential_process: {error}");
    let mut child = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(failed)?;
    let output = files::read_to_end(child.stdout.take().expect("stdout is piped"));
    if output.is_err() {
        let _ = child.kill();
    }
    let status = child.wait().map_err(failed)?;
    let output = output
        .map_err(|error| format!("failed to read the output of credential_process: {error}"))?;
    from_json(&output, SESSION_FIELDS)
        .filter(|_| status.success())
        .ok_or_else(|| format!("credential_process returned no credentials ({status})"))
}

fn from_json(bytes: &[u8], fields: [&str; 3]) -> Option<Credentials> {
    let json = Fields::parse(bytes);
    Credentials::read(fields, |name| json.string(name))
}

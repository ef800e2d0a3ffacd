//! Finds AWS credentials, in the order of Amazon's `aws-msk-iam-auth` library.
//!
//! A source that is not configured is skipped. A source that is configured and fails is an error:
//! falling through to the next one would run the command under another identity.

use std::process::{Command, Stdio};

use super::settings::{PROFILE, Setting};
use super::{Credentials, Signer, metadata, profiles, region};
use crate::SecurityError::{self, Login};
use crate::environment::Environment;
use crate::error::Invalid;
use crate::files;
use crate::http::{Endpoint, encode_form};
use crate::options::Options;
use crate::sasl::unix_time;

/// The default AWS role session name. The name is part of the principal, which must not change on
/// re-authentication, so it is a constant. The Java library uses the same name, so IAM policies
/// that match that name also apply to klamm.
const DEFAULT_SESSION_NAME: &str = "aws-msk-iam-auth";
const MAX_PROFILE_CHAIN: usize = 8;
const SESSION_FIELDS: [&str; 3] = ["AccessKeyId", "SecretAccessKey", "SessionToken"];

const ACCESS_KEY: [Setting; 3] = [
    Setting("aws.accessKeyId", "AWS_ACCESS_KEY_ID"),
    Setting("aws.secretAccessKey", "AWS_SECRET_ACCESS_KEY"),
    Setting("aws.sessionToken", "AWS_SESSION_TOKEN"),
];
const TOKEN_FILE: Setting = Setting("aws.webIdentityTokenFile", "AWS_WEB_IDENTITY_TOKEN_FILE");
const ROLE_ARN: Setting = Setting("aws.roleArn", "AWS_ROLE_ARN");
const SESSION_NAME: Setting = Setting("aws.roleSessionName", "AWS_ROLE_SESSION_NAME");
const STS_URL: Setting = Setting("aws.endpointUrlSts", "AWS_ENDPOINT_URL_STS");
const SERVICE_URL: Setting = Setting("aws.endpointUrl", "AWS_ENDPOINT_URL");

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

    /// Determines the AWS region of a broker, from its host name or else the configuration.
    ///
    /// For a bearer token, the Java library uses only the configuration. That therefore takes
    /// precedence over a custom host name, which may mention a region by chance.
    pub(crate) fn region(&self, host: &str, is_bearer: bool) -> Result<String, SecurityError> {
        let custom = region::in_host(host);
        if let Some(region) = region::of_aws_host(host).or(custom.clone().filter(|_| !is_bearer)) {
            return Ok(region);
        }
        let configured = region::configured(self.profile.as_deref(), &self.env)?;
        configured.or(custom).ok_or_else(|| {
            Login(format!(
                "the host name {host} contains no AWS region; set AWS_REGION"
            ))
        })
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

    fn key_in_variables(&self) -> Option<Credentials> {
        Credentials::read(ACCESS_KEY, |setting| setting.variable(&self.env))
    }

    fn key_in_properties(&self) -> Option<Credentials> {
        Credentials::read(ACCESS_KEY, |setting| setting.property(&self.env))
    }

    fn default_chain(&self, region: &str) -> Result<Credentials, SecurityError> {
        let env = &self.env;
        // The library prefers variables, but assumes a role with the SDK's chain, which does not.
        let key = match self.role {
            None => self.key_in_variables().or(self.key_in_properties()),
            Some(_) => self.key_in_properties().or(self.key_in_variables()),
        };
        if let Some(key) = key {
            tracing::debug!("using AWS credentials from the environment");
            return Ok(key);
        }
        if let Some(token_file) = TOKEN_FILE.value(env)
            && let Some(role) = Role::new(ROLE_ARN.value(env), SESSION_NAME.value(env), None)
        {
            return self.assume(&role, &Caller::WebIdentity { token_file }, region);
        }
        if let Some(name) = PROFILE.value(env) {
            return self.required_profile(name, region, 0);
        }
        if let Some(key) = self.profile("default", region, 0)? {
            return Ok(key);
        }
        metadata::container(env)?.map_or_else(|| metadata::instance(env), Ok)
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
        let role = Role::new(
            profile.get("role_arn"),
            profile.get("role_session_name"),
            profile.owned("external_id"),
        );
        let assume = |role: &Role, caller: &Caller<'_>| self.assume(role, caller, region).map(Some);
        if let (Some(role), Some(token_file)) = (&role, profile.get("web_identity_token_file")) {
            return assume(role, &Caller::WebIdentity { token_file });
        }
        self.reject_login(name, &profile, &["sso_session", "sso_start_url"])?;
        // Without a source, `role_arn` has no effect. `mfa_serial` never has one.
        if let Some(role) = &role {
            let source = match (
                profile.get("source_profile"),
                profile.get("credential_source"),
            ) {
                (Some(_), Some(_)) => {
                    return Err(invalid(
                        "only one of source_profile and credential_source may be set",
                    ));
                }
                (Some(source), None) if source == name && key.is_some() => key.clone(),
                (Some(_), None) if depth == MAX_PROFILE_CHAIN => {
                    return Err(invalid("source_profile forms a cycle"));
                }
                (Some(source), None) => Some(self.required_profile(source, region, depth + 1)?),
                (None, Some(source)) => Some(self.credential_source(name, source)?),
                (None, None) => None,
            };
            if let Some(source) = source {
                return assume(role, &Caller::Key(&source));
            }
        }
        self.reject_login(name, &profile, &["login_session"])?;
        match profile.get("credential_process") {
            Some(command) => run_process(command)
                .map(Some)
                .map_err(|reason| invalid(&reason)),
            None => Ok(key),
        }
    }

    /// Fails if the profile has one of `keys`, which select an interactive login.
    fn reject_login(
        &self,
        name: &str,
        profile: &Options,
        keys: &[&str],
    ) -> Result<(), SecurityError> {
        let Some(key) = keys.iter().find(|key| profile.get(key).is_some()) else {
            return Ok(());
        };
        // A profile in the JAAS options takes precedence over exported keys.
        let (selected, removal) = match &self.profile {
            Some(selected) => (
                &**selected,
                ", and remove awsProfileName from sasl.jaas.config",
            ),
            None => (PROFILE.value(&self.env).unwrap_or("default"), ""),
        };
        Err(Login(format!(
            "AWS profile {name}: {key} is not supported; export the keys that \
             `aws configure export-credentials --profile {selected} --format env` prints{removal}"
        )))
    }

    fn credential_source(&self, profile: &str, source: &str) -> Result<Credentials, SecurityError> {
        let invalid = |reason| Login(format!("AWS profile {profile}: credential_source {reason}"));
        match &*source.to_ascii_lowercase() {
            "environment" => self
                .key_in_properties()
                .or(self.key_in_variables())
                .ok_or_else(|| invalid("requires AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")),
            "ecscontainer" => metadata::container(&self.env)?.ok_or_else(|| {
                invalid("requires AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or its FULL_URI form")
            }),
            "ec2instancemetadata" => metadata::instance(&self.env),
            _ => Err(invalid(
                "must be Environment, EcsContainer or Ec2InstanceMetadata",
            )),
        }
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
        let custom = STS_URL.value(&self.env).or(SERVICE_URL.value(&self.env));
        let sts = Endpoint::new(custom.unwrap_or(&regional), &Options::default(), &self.env)
            .map_err(|reason| Login(format!("invalid STS endpoint: {reason}")))?;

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
                let query = signer.presign("sts", &sts.url().authority, &parameters, encode_form);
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
            Login(format!(
                "failed to assume {arn}: STS returned HTTP {status} {code}; check the role's trust \
                 policy"
            ))
        })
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
    Credentials::from_json(&output, SESSION_FIELDS)
        .filter(|_| status.success())
        .ok_or_else(|| format!("credential_process returned no credentials ({status})"))
}

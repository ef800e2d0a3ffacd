//! Finds the AWS region of a broker.

use super::profiles;
use super::settings::Setting;
use crate::SecurityError;
use crate::environment::Environment;

const REGION: Setting = Setting("aws.region", "AWS_REGION");

/// The regions of the AWS SDK for Java 2.51. A pattern would also match names such as
/// `kafka-us-west-3`, in which the number is a broker id.
const KNOWN_REGIONS: &str = "\
    af-south-1 ap-east-1 ap-east-2 ap-northeast-1 ap-northeast-2 ap-northeast-3 ap-south-1 \
    ap-south-2 ap-southeast-1 ap-southeast-2 ap-southeast-3 ap-southeast-4 ap-southeast-5 \
    ap-southeast-6 ap-southeast-7 ca-central-1 ca-west-1 cn-north-1 cn-northwest-1 eu-central-1 \
    eu-central-2 eu-isoe-west-1 eu-north-1 eu-south-1 eu-south-2 eu-west-1 eu-west-2 eu-west-3 \
    eusc-de-east-1 il-central-1 me-central-1 me-south-1 mx-central-1 sa-east-1 us-east-1 \
    us-east-2 us-gov-east-1 us-gov-west-1 us-iso-east-1 us-iso-west-1 us-isob-east-1 \
    us-isob-west-1 us-isof-east-1 us-isof-south-1 us-west-1 us-west-2";

/// The region in a host name that AWS assigned. It is the label before the domain, because the
/// labels further left contain the cluster's name.
pub(super) fn of_aws_host(host: &str) -> Option<String> {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let domains = [
        ".amazonaws.com",
        ".amazonaws.com.cn",
        ".amazonaws.eu",
        ".api.aws",
    ];
    let labels = domains
        .iter()
        .find_map(|domain| host.strip_suffix(domain))?;
    let label = labels.rsplit('.').next()?;
    let is_region =
        label.matches('-').count() >= 2 && label.ends_with(|c: char| c.is_ascii_digit());
    is_region.then(|| label.to_owned())
}

/// The last known region that any host name contains.
pub(super) fn in_host(host: &str) -> Option<String> {
    let regions = KNOWN_REGIONS.split(' ');
    let found = regions.filter_map(|region| Some((host.rfind(region)?, region)));
    found.max().map(|(_, region)| region.to_owned())
}

/// The configured region. The Java library reads neither `AWS_DEFAULT_REGION` nor the region of
/// `jaas_profile`, so these come last.
pub(super) fn configured(
    jaas_profile: Option<&str>,
    env: &Environment,
) -> Result<Option<String>, SecurityError> {
    if let Some(region) = REGION.value(env) {
        return Ok(Some(region.to_owned()));
    }
    let selected = profiles::load_selected(env)?;
    let region = selected
        .get("region")
        .or(env.variable("AWS_DEFAULT_REGION"));
    match (region, jaas_profile) {
        (None, Some(name)) => Ok(profiles::load(name, env)?.owned("region")),
        _ => Ok(region.map(str::to_owned)),
    }
}

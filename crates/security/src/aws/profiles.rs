//! The shared AWS files `~/.aws/config` and `~/.aws/credentials`.

use std::path::Path;

use super::settings::{PROFILE, Setting};
use crate::environment::Environment;
use crate::options::Options;
use crate::{SecurityError, files};

const CONFIG_FILE: Setting = Setting("aws.configFile", "AWS_CONFIG_FILE");
const CREDENTIALS_FILE: Setting =
    Setting("aws.sharedCredentialsFile", "AWS_SHARED_CREDENTIALS_FILE");

/// Loads the settings of an AWS profile, which are empty if the profile does not exist. The
/// credentials file takes precedence over the config file.
pub(super) fn load(name: &str, env: &Environment) -> Result<Options, SecurityError> {
    let config = read(CONFIG_FILE.value(env).unwrap_or("~/.aws/config"), env)?;
    let credentials = read(
        CREDENTIALS_FILE.value(env).unwrap_or("~/.aws/credentials"),
        env,
    )?;

    // Only the config file has the prefix `profile`, and only `default` may omit it there.
    let mut settings = section(&config, |header| {
        header.split_whitespace().eq(["profile", name])
    });
    if name == "default" && settings.is_none() {
        settings = section(&config, |header| header == name);
    }
    let overrides = section(&credentials, |header| header == name);
    Ok(settings.into_iter().chain(overrides).flatten().collect())
}

/// Loads the profile that the environment selects.
pub(super) fn load_selected(env: &Environment) -> Result<Options, SecurityError> {
    load(PROFILE.value(env).unwrap_or("default"), env)
}

/// Reads a file without its comments. The path may start with `~/`. A missing file is empty.
fn read(path: &str, env: &Environment) -> Result<String, SecurityError> {
    let home = env.variable("HOME").or(env.java_property("user.home"));
    let path = match (path.strip_prefix("~/"), home) {
        (Some(rest), Some(home)) => format!("{home}/{rest}"),
        _ => path.to_owned(),
    };
    if !Path::new(&path).exists() {
        return Ok(String::new());
    }

    let commented = files::read_commented(&path).map_err(SecurityError::Login)?;
    let lines: Vec<_> = commented.lines().map(without_comment).collect();
    let text = lines.join("\n");
    klamm_config::require_decoded(&text)
        .map_err(|error| SecurityError::Login(files::unreadable(&path, error)))?;
    Ok(text)
}

/// The settings in the sections whose header `is_wanted`, or `None` if there is no such section.
fn section(text: &str, is_wanted: impl Fn(&str) -> bool) -> Option<Vec<(&str, &str)>> {
    let mut settings = None;
    let mut is_selected = false;
    let mut last_indent = usize::MAX;
    for line in text.lines() {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        // A deeper line belongs to the setting above it, such as the `region` below `s3 =`.
        if indent > last_indent {
            continue;
        }
        if let Some((header, _)) = content.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_selected = is_wanted(header.trim());
            last_indent = usize::MAX;
            if is_selected {
                settings.get_or_insert_with(Vec::new);
            }
        } else if let Some((key, value)) = content.split_once('=') {
            last_indent = indent;
            if is_selected && let Some(settings) = &mut settings {
                settings.push((key.trim(), value.trim()));
            }
        }
    }
    settings
}

fn without_comment(line: &str) -> &str {
    if line.trim_start().starts_with(['#', ';']) {
        return "";
    }
    let starts = [" #", " ;", "\t#", "\t;"].map(|start| line.find(start));
    &line[..starts.into_iter().flatten().min().unwrap_or(line.len())]
}

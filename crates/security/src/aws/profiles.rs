//! The shared AWS files `~/.aws/config` and `~/.aws/credentials`.

use std::path::Path;

use crate::environment::Environment;
use crate::options::Options;
use crate::{SecurityError, files};

/// Loads the settings of an AWS profile, which are empty if the profile does not exist. The
/// credentials file takes precedence over the config file.
pub(super) fn load(name: &str, env: &Environment) -> Result<Options, SecurityError> {
    let mut settings = Vec::new();
    for (variable, file) in [
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ] {
        let default = env
            .variable("HOME")
            .map(|home| format!("{home}/.aws/{file}"));
        let Some(path) = env
            .variable(variable)
            .or(default.as_deref())
            .filter(|path| Path::new(path).exists())
        else {
            continue;
        };
        let mut is_selected = false;
        for line in files::read_text(path)
            .map_err(SecurityError::Login)?
            .lines()
        {
            if let Some((section, _)) = line
                .trim()
                .strip_prefix('[')
                .and_then(|rest| rest.split_once(']'))
            {
                is_selected = section.trim().trim_start_matches("profile ").trim() == name;
            } else if is_selected && let Some((key, value)) = line.split_once('=') {
                let comment = [" #", " ;"]
                    .iter()
                    .filter_map(|start| value.find(start))
                    .min();
                let value = &value[..comment.unwrap_or(value.len())];
                settings.push((key.trim().to_owned(), value.trim().to_owned()));
            }
        }
    }
    Ok(settings.into_iter().collect())
}

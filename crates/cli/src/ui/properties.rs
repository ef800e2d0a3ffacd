//! Properties files named on the command line.

use std::path::Path;

use klamm_client::properties::{LoadError, Properties, load_client, load_with_overrides};

use crate::ui::errors::Problem;

/// Loads the properties file given with `flag`, and resolves its config providers.
pub(crate) fn read(path: &Path, flag: &str) -> Result<Properties, Problem> {
    read_with_overrides(path, flag, &[])
}

/// Like [`read`], with entries that take precedence over the file's.
pub(crate) fn read_with_overrides(
    path: &Path,
    flag: &str,
    overrides: &[(String, String)],
) -> Result<Properties, Problem> {
    load_with_overrides(path, overrides).map_err(|error| problem(path, flag, error))
}

/// Like [`read`], for a client's file, which may be written for librdkafka.
pub(crate) fn read_client(path: &Path, flag: &str) -> Result<Properties, Problem> {
    load_client(path).map_err(|error| problem(path, flag, error))
}

fn problem(path: &Path, flag: &str, error: LoadError) -> Problem {
    let name = path.display();
    match error {
        LoadError::Read { cause, .. } if cause.kind() == std::io::ErrorKind::InvalidData => {
            Problem::misuse(format!("{name} cannot be read"))
                .because(cause.to_string())
                .next(format!("give {flag} a properties file in UTF-8"))
        }
        LoadError::Read { cause, .. } => Problem::misuse(format!("{name} cannot be read"))
            .because(cause.to_string())
            .next(format!("check the path given with {flag}")),
        LoadError::LibrdkafkaSyntax { .. } => {
            Problem::misuse(format!("{name} is not a valid file for librdkafka"))
                .because(error.to_string())
                .next("write each setting as KEY=VALUE on one line, as for kcat")
        }
        error => Problem::misuse(format!("{name} is not a valid properties file"))
            .because(error.to_string())
            .next("correct that line; the format is that of java.util.Properties"),
    }
}

/// Parses a `KEY=VALUE` argument.
pub(crate) fn parse_entry(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().into(), value.into())),
        _ => Err("expected KEY=VALUE".into()),
    }
}

//! Kafka's built-in config providers, which resolve `${provider:[path:]key}` in values.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use regex_lite::Regex;

use crate::properties::Properties;
use crate::table::split_joined_secret;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The maximum total number of bytes that config providers may substitute into one configuration.
const MAX_SUBSTITUTED_BYTES: usize = 16 << 20;

/// The config providers' access to the environment and the file system.
pub trait Lookup {
    /// Returns an environment variable, or `None` if it is unset or not Unicode.
    fn variable(&self, name: &str) -> Option<String>;

    /// Reads a text file.
    fn read(&self, path: &Path) -> io::Result<String>;

    /// Returns the absolute path with `..` and symbolic links resolved.
    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf>;
}

/// The outcome of resolving the references in one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Resolution {
    Resolved {
        /// The original value, with its `${...}` references. Messages show it instead of the
        /// resolved value, which may be secret.
        template: String,
    },
    Failed(String),
}

impl Properties {
    /// Resolves `${provider:...}` references, using the providers listed in `config.providers`.
    /// Returns a resolved copy, which omits the keys that declare the providers.
    ///
    /// As in Kafka, substituted text is not resolved again, and a reference to an unlisted provider
    /// is literal text.
    ///
    /// A value that fails to resolve is left as written. Validation with a
    /// [`KeyTable`](crate::KeyTable) reports the failure as an error if the table defines the key,
    /// and otherwise as a warning. A tool therefore needs no access to secrets that it never uses.
    #[must_use]
    pub fn resolve(&self, lookup: &dyn Lookup) -> Self {
        let Some(names) = self.get(PROVIDERS) else {
            return self.clone();
        };
        let mut resolver = Resolver {
            properties: self,
            names: split_list(&names.value).collect(),
            lookup,
            substituted_bytes: 0,
        };
        let mut resolved = self.filtered(|_| false);
        for entry in self.effective() {
            if resolver.is_declaration(&entry.key) {
                continue;
            }
            let mut entry = entry.clone();
            if let Some(resolution) = resolver.substitute(&mut entry.value) {
                resolved.resolutions.insert(entry.key.clone(), resolution);
            }
            resolved.entries.push(entry);
        }
        resolved
    }

    /// The value of `key` before its config provider references were substituted, or `None` if
    /// nothing was substituted.
    pub fn template(&self, key: &str) -> Option<&str> {
        match self.resolutions.get(key)? {
            Resolution::Resolved { template } => Some(template),
            Resolution::Failed(_) => None,
        }
    }

    /// The error, if a config provider reference in the value of `key` failed to resolve.
    pub fn resolution_error(&self, key: &str) -> Option<&str> {
        match self.resolutions.get(key)? {
            Resolution::Resolved { .. } => None,
            Resolution::Failed(cause) => Some(cause),
        }
    }

    /// Redacts a `message` that may quote the value of `key`. Secret text is replaced with
    /// `[hidden]`.
    ///
    /// If a config provider supplied any part of the value, the whole value is secret. A missing
    /// line break can also join a secret property, such as a password, onto the value. That secret
    /// is hidden too.
    ///
    /// Matching is word by word and ignores case, because a parser's error may quote only part of a
    /// value or change its case.
    pub fn redact(&self, key: &str, message: &str) -> String {
        let value = self.get(key).map_or("", |entry| &entry.value);
        let secret = match (self.template(key), split_joined_secret(value)) {
            (Some(_), _) => value,
            (None, Some((_, secret))) => secret,
            (None, None) => return message.to_owned(),
        };
        let is_separator = |c: char| !c.is_alphanumeric();
        let secret = format!("{secret} {secret:?}").to_lowercase();
        let words: BTreeSet<_> = secret.split(is_separator).collect();
        let mut redacted = String::new();
        for piece in message.split_inclusive(is_separator) {
            let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
            let hide = !word.is_empty() && words.contains(word.to_lowercase().as_str());
            redacted.push_str(if hide { "[hidden]" } else { word });
            redacted.push_str(separator);
        }
        redacted
    }
}

struct Resolver<'a> {
    properties: &'a Properties,
    names: Vec<&'a str>,
    lookup: &'a dyn Lookup,
    substituted_bytes: usize,
}

impl Resolver<'_> {
    /// Whether `key` declares or configures a config provider. Returns false for a misspelled
    /// provider parameter, so that it is later reported as an unknown key.
    fn is_declaration(&self, key: &str) -> bool {
        let Some(rest) = key.strip_prefix("config.providers.") else {
            return key == PROVIDERS;
        };
        [".class", ".param.allowed.paths", ".param.allowlist.pattern"]
            .iter()
            .filter_map(|suffix| rest.strip_suffix(suffix))
            .any(|name| self.names.contains(&name))
    }

    fn setting(&self, provider: &str, name: &str) -> Option<&str> {
        let entry = self
            .properties
            .get(&format!("{PROVIDERS}.{provider}.{name}"))?;
        Some(entry.value.trim())
    }

    /// Replaces the references in `value`. Returns `None` if there are none.
    fn substitute(&mut self, value: &mut String) -> Option<Resolution> {
        let mut result = String::new();
        let mut has_references = false;
        for piece in value.split_inclusive('}') {
            if let Some((literal, reference)) = piece.split_once("${")
                && let Some(reference) = reference.strip_suffix('}')
                && let Some((provider, rest)) = reference.split_once(':')
                && self.names.contains(&provider)
            {
                let (path, key) = rest.split_once(':').unwrap_or(("", rest));
                match self.fetch(provider, path, key) {
                    Ok(text) => result.extend([literal, &text]),
                    Err(cause) => return Some(Resolution::Failed(cause)),
                }
                has_references = true;
            } else {
                result.push_str(piece);
            }
        }
        has_references.then(|| Resolution::Resolved {
            template: std::mem::replace(value, result),
        })
    }

    fn fetch(&mut self, provider: &str, path: &str, key: &str) -> Result<String, String> {
        if self.substituted_bytes > MAX_SUBSTITUTED_BYTES {
            let limit = MAX_SUBSTITUTED_BYTES >> 20;
            return Err(format!("config providers supplied more than {limit} MiB"));
        }
        let class = self
            .setting(provider, "class")
            .ok_or_else(|| format!("{PROVIDERS}.{provider}.class is not set"))?;
        let text = match class.strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => self.variable(provider, path, key),
            Some("FileConfigProvider") => self.file_entry(provider, path, key),
            Some("DirectoryConfigProvider") => self.directory_entry(provider, path, key),
            _ => Err(format!(
                "provider class {class} is not supported; use {PACKAGE}EnvVarConfigProvider, \
                 FileConfigProvider or DirectoryConfigProvider"
            )),
        }?;
        self.substituted_bytes += text.len();
        Ok(text)
    }

    fn variable(&self, provider: &str, path: &str, name: &str) -> Result<String, String> {
        if !path.is_empty() {
            return Err(format!(
                "the reference must have the form ${{{provider}:NAME}}"
            ));
        }
        if let Some(pattern) = self.setting(provider, "param.allowlist.pattern") {
            let allowlist = Regex::new(&format!("^(?:{pattern})$"))
                .map_err(|error| format!("invalid allowlist.pattern: {error}"))?;
            if !allowlist.is_match(name) {
                return Err(format!(
                    "{name} does not match the provider's allowlist.pattern"
                ));
            }
        }
        self.lookup
            .variable(name)
            .ok_or_else(|| format!("environment variable {name} is not set"))
    }

    fn file_entry(&self, provider: &str, path: &str, key: &str) -> Result<String, String> {
        let text = self.read(&self.allowed_path(provider, path)?)?;
        let file = Properties::parse(path, &text).map_err(|error| error.to_string())?;
        let entry = file
            .get(key)
            .ok_or_else(|| format!("{path} has no key {key}"))?;
        Ok(entry.value.clone())
    }

    fn directory_entry(&self, provider: &str, path: &str, name: &str) -> Result<String, String> {
        if Path::new(name).file_name() != Some(name.as_ref()) {
            return Err(format!("{name:?} must be a file name without a directory"));
        }

        let file = self.allowed_path(provider, path)?.join(name);
        let text = self.read(&file)?;
        crate::require_decoded(&text)
            .map_err(|error| format!("failed to read {}: {error}", file.display()))?;
        Ok(text)
    }

    /// Checks a path against the provider's `allowed.paths`, and returns the path to open.
    fn allowed_path(&self, provider: &str, path: &str) -> Result<PathBuf, String> {
        if path.is_empty() {
            return Err(format!(
                "the reference must have the form ${{{provider}:PATH:KEY}}"
            ));
        }
        let roots = self.setting(provider, "param.allowed.paths");
        let Some(roots) = roots.filter(|roots| !roots.is_empty()) else {
            return Ok(path.into());
        };
        let canonicalize = |path: &str| {
            self.lookup
                .canonicalize(Path::new(path))
                .map_err(|error| format!("failed to access {path}: {error}"))
        };
        let canonical = canonicalize(path)?;
        for root in split_list(roots) {
            if !Path::new(root).is_absolute() {
                return Err(format!("{root} in allowed.paths must be absolute"));
            }
            if canonical.starts_with(canonicalize(root)?) {
                return Ok(canonical);
            }
        }
        Err(format!("{path} is outside the provider's allowed.paths"))
    }

    fn read(&self, path: &Path) -> Result<String, String> {
        self.lookup
            .read(path)
            .map_err(|error| format!("failed to read {}: {error}", path.display()))
    }
}

fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests;

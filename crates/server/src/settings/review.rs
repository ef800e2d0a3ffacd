//! Validates a controller's file with the start-up code, but continues after errors.

use klamm_config::{ConfigError, Problem, Properties, Warning};
use klamm_security::server::SecurityReader;

use super::listeners::PROTOCOL_MAP;
use super::security::CONTROLLER_MECHANISM;
use super::{Checked, ControllerSettings, NodeSecurity, NodeSettings, controller_config, keys};

/// The keys that determine a node's listeners.
const LISTENER_KEYS: [&str; 4] = [
    "process.roles",
    "listeners",
    "controller.listener.names",
    PROTOCOL_MAP,
];

/// Everything that can be learned from a controller's file, valid or not.
pub(crate) struct Review {
    /// Defaults or placeholders stand in for invalid values; see [`Self::is_valid`].
    pub(crate) settings: ControllerSettings,
    /// `None` if the listeners or their TLS and SASL settings are invalid.
    pub(crate) security: Option<NodeSecurity>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) warnings: Vec<Warning>,
}

impl Review {
    pub(crate) fn new(properties: &Properties) -> Self {
        let mut reading = keys::KEYS.begin(properties);
        let checked = Checked::parse(&mut reading);
        let values = reading.values().clone();
        let config = controller_config(&checked.node, &values, properties);
        let mut review = Self {
            settings: ControllerSettings::new(checked, config, &values),
            security: None,
            problems: problems(reading.finish()),
            warnings: values.warnings().to_vec(),
        };
        if review.has_listeners() {
            review.load_security(properties);
        }
        if review.security.is_none() {
            // Only the security loader knows which of these keys have an effect.
            let warnings = &mut review.warnings;
            warnings.retain(|warning| !SecurityReader::reads_key(&warning.key));
        }
        review
    }

    /// Whether none of these keys has an error.
    pub(crate) fn is_valid(&self, keys: &[&str]) -> bool {
        self.problems.iter().all(|it| !keys.contains(&&*it.key))
    }

    pub(crate) fn has_listeners(&self) -> bool {
        self.is_valid(&LISTENER_KEYS) && !self.settings.node.controller_listeners.is_empty()
    }

    /// The loader stops at its first error. The built-in implementation can replace a refused Java
    /// class, so loading is repeated without such keys. It cannot do without any other key, because
    /// the errors that follow would be misleading.
    fn load_security(&mut self, properties: &Properties) {
        let mut usable = properties.filtered(|entry| self.is_valid(&[&entry.key]));
        loop {
            let node = &self.settings.node;
            let mut found = match NodeSecurity::load(&usable, node, None, &mut self.warnings) {
                Ok(security) => {
                    self.security = Some(security);
                    return;
                }
                error => problems(error),
            };
            found.extend(listener_problems(&usable, node));
            let is_refused_class =
                |key: &str| is_plugin_key(key) && found.iter().any(|problem| problem.key == key);
            let can_continue = usable.effective().any(|it| is_refused_class(&it.key));
            usable = usable.filtered(|entry| !is_refused_class(&entry.key));
            for problem in found {
                if !self.problems.contains(&problem) {
                    self.problems.push(problem);
                }
            }
            if !can_continue {
                return;
            }
        }
    }
}

/// Whether a key names Java classes.
pub(crate) fn is_plugin_key(key: &str) -> bool {
    let suffixes = [".class", ".class.name", ".reporters", "security.providers"];
    suffixes.iter().any(|suffix| key.ends_with(suffix))
}

/// Loads each listener by itself, and its SASL settings apart from its TLS settings.
fn listener_problems(properties: &Properties, node: &NodeSettings) -> Vec<Problem> {
    let mut reader = SecurityReader::new(properties);
    let mut found = Vec::new();
    for (index, listener) in node.controller_listeners.iter().enumerate() {
        let (name, protocol) = (&listener.name, listener.security_protocol.name());
        let without_tls = (protocol == "SASL_SSL").then_some("SASL_PLAINTEXT");
        for protocol in [protocol].into_iter().chain(without_tls) {
            found.extend(problems(reader.listener(name, protocol)));
            if index == 0 {
                found.extend(problems(reader.outgoing(
                    name,
                    protocol,
                    CONTROLLER_MECHANISM,
                )));
            }
        }
    }
    found
}

fn problems<T>(result: Result<T, ConfigError>) -> Vec<Problem> {
    match result {
        Ok(_) => Vec::new(),
        Err(ConfigError::Problems(problems)) => problems,
        Err(ConfigError::Syntax(error)) => vec![Problem {
            file: error.file,
            line: Some(error.line),
            key: "syntax".to_owned(),
            value: None,
            what: error.kind.to_string(),
        }],
    }
}

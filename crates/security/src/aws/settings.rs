//! The settings of the AWS SDK for Java, each of which is a system property or a variable.

use crate::environment::Environment;

/// The system property and the environment variable of a setting.
#[derive(Clone, Copy)]
pub(super) struct Setting(pub(super) &'static str, pub(super) &'static str);

pub(super) const PROFILE: Setting = Setting("aws.profile", "AWS_PROFILE");

impl Setting {
    /// The value of the system property, or else of the variable.
    pub(super) fn value(self, env: &Environment) -> Option<&str> {
        self.property(env).or(self.variable(env))
    }

    pub(super) fn property(self, env: &Environment) -> Option<&str> {
        trimmed(env.java_property(self.0))
    }

    pub(super) fn variable(self, env: &Environment) -> Option<&str> {
        trimmed(env.variable(self.1))
    }
}

fn trimmed(value: Option<&str>) -> Option<&str> {
    value.map(str::trim).filter(|value| !value.is_empty())
}

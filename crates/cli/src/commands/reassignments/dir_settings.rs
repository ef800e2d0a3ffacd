//! The settings of a broker that name its directories.

use std::collections::BTreeMap;
use std::path::Path;

use klamm_client::{Admin, ConfigResource, DescribeConfigsOptions};
use klamm_plan::BrokerId;

const ROLES: &str = "process.roles";
const METADATA_DIR: &str = "metadata.log.dir";
const LOG_DIRS: &str = "log.dirs";
const LOG_DIR: &str = "log.dir";

/// The settings that have a value.
pub(super) struct DirSettings(BTreeMap<&'static str, String>);

impl DirSettings {
    /// Fails with the cause.
    pub(super) async fn read(admin: &Admin, id: BrokerId) -> Result<Self, String> {
        let keys = [ROLES, METADATA_DIR, LOG_DIRS, LOG_DIR];
        let options = DescribeConfigsOptions {
            keys: Some(keys.map(Into::into).into()),
            ..Default::default()
        };
        let node = [ConfigResource::broker(id)];
        let described = admin.describe_configs(&node, &options).await;
        let described = described.map_err(|error| error.to_string())?;
        let configs = described[&node[0]].as_ref().map_err(ToString::to_string)?;

        let values = keys.into_iter().filter_map(|key| {
            let value = configs.get(key)?.value.as_deref()?.trim();
            (!value.is_empty()).then(|| (key, value.to_owned()))
        });
        Ok(Self(values.collect()))
    }

    /// Returns the directory of the node's metadata log, if it is also a controller.
    /// DescribeLogDirs omits that log. Any other broker can fetch it again.
    pub(super) fn quorum_directory(&self) -> Result<Option<&str>, String> {
        if !self
            .get(ROLES)
            .is_some_and(|roles| roles.contains("controller"))
        {
            return Ok(None);
        }

        match self.get(METADATA_DIR).or_else(|| self.log_dirs().next()) {
            Some(path) if path.starts_with('/') => Ok(Some(path)),
            _ => Err("its settings have no absolute path for that log".to_owned()),
        }
    }

    /// Whether `metadata.log.dir` names this directory, or one in it. That is unknown for a
    /// relative path.
    pub(super) fn is_metadata_log_dir(&self, path: &str) -> Option<bool> {
        match self.get(METADATA_DIR).map(Path::new) {
            Some(dir) => dir.is_absolute().then(|| dir.starts_with(path)),
            None => Some(false),
        }
    }

    /// Whether a cordon can name the directory that the broker reports as `path`. Kafka accepts
    /// only the spelling of `log.dirs`, but enforces only the reported one (KAFKA-20901).
    pub(super) fn can_cordon(&self, path: &str) -> bool {
        self.log_dirs().any(|dir| dir == path)
    }

    fn log_dirs(&self) -> impl Iterator<Item = &str> {
        let list = self.get(LOG_DIRS).or_else(|| self.get(LOG_DIR));
        list.into_iter()
            .flat_map(|list| list.split(','))
            .map(str::trim)
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(roles: &str, metadata_dir: Option<&str>) -> DirSettings {
        let mut values = vec![
            (ROLES, roles),
            (LOG_DIRS, "/a, /b, /c/, d"),
            (LOG_DIR, "/tmp/kafka-logs"),
        ];
        values.extend(metadata_dir.map(|path| (METADATA_DIR, path)));
        DirSettings(
            values
                .into_iter()
                .map(|(key, value)| (key, value.into()))
                .collect(),
        )
    }

    #[test]
    fn only_a_controller_has_a_directory_that_must_stay() {
        const BOTH: &str = "broker,controller";
        assert_eq!(settings("broker", Some("/b")).quorum_directory(), Ok(None));
        assert_eq!(settings(BOTH, None).quorum_directory(), Ok(Some("/a")));
        assert_eq!(
            settings(BOTH, Some("/b")).quorum_directory(),
            Ok(Some("/b"))
        );
        assert!(settings(BOTH, Some("relative")).quorum_directory().is_err());
    }

    #[test]
    fn metadata_log_dir_is_compared_as_a_path() {
        for (metadata_dir, expected) in [
            (Some("/b/"), Some(true)),
            (Some("/bb"), Some(false)),
            (Some("b"), None),
            (None, Some(false)),
        ] {
            assert_eq!(
                settings("broker", metadata_dir).is_metadata_log_dir("/b"),
                expected
            );
        }
    }

    #[test]
    fn cordon_needs_the_spelling_of_log_dirs() {
        let settings = settings("broker", None);
        let results = ["/b", "/c", "/srv/d"].map(|path| settings.can_cordon(path));
        assert_eq!(results, [true, false, false]);
    }
}

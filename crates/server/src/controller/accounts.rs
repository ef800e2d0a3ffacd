//! The SCRAM accounts of a controller's listeners.
//!
//! Controllers need credentials to authenticate each other and elect a leader. The credentials are
//! in the metadata log, which is normally replayed only after a leader has committed it. To break
//! this cycle, a controller starts with the credentials in its local log. A new cluster starts with
//! the credentials that `klamm format` wrote.

use klamm_metadata::{Image, Record, ScramCredentials};
use klamm_protocol::Offset;

use super::{Controller, Readiness};
use crate::quorum::{Store, StoreError};
use crate::rpc::{Account, AccountQuery};

/// The SCRAM users that were on disk at startup.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartupUsers {
    users: ScramCredentials,
    log_end: Offset,
}

impl StartupUsers {
    pub(crate) fn load(store: &Store) -> Result<Self, StoreError> {
        let log_end = store.log().end();
        let loaded = store.load(log_end)?;
        let users = match loaded.loader.image() {
            image if is_bootstrapped(image) => image.scram_credentials().clone(),
            _ => bootstrap_users(store.bootstrap()?),
        };
        Ok(Self { users, log_end })
    }
}

fn bootstrap_users(records: Vec<Record>) -> ScramCredentials {
    let mut image = Image::default();
    for record in records {
        // The first active controller reports invalid bootstrap records.
        let _ = image.apply(&record);
    }
    image.scram_credentials().clone()
}

fn is_bootstrapped(image: &Image) -> bool {
    image.features().metadata_version().is_some()
}

impl Controller {
    pub(super) fn account(&self, query: &AccountQuery) -> Option<Account> {
        let startup = &self.node.startup_users;
        // Truncation can leave the log shorter than it was at startup.
        let has_replayed = self.end() >= startup.log_end
            || matches!(self.readiness(), Readiness::Active | Readiness::Following);
        match has_replayed && is_bootstrapped(self.image()) {
            true => query.find(self.image(), &self.node.settings.tokens.config),
            false => query.find_user(&startup.users),
        }
    }
}

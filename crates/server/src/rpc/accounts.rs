//! Finds the user or delegation token of a SCRAM login in the metadata.

use base64::prelude::{BASE64_STANDARD, Engine};
use klamm_controller::DelegationTokenConfig;
use klamm_metadata::{Image, ScramCredentials, ScramMechanism};
use klamm_security::server::{ClientFirst, Credential, ScramHash};

/// The identity that a SCRAM client claims.
#[derive(Debug)]
pub(crate) struct AccountQuery {
    mechanism: ScramMechanism,
    name: String,
    is_token: bool,
}

/// The user credential or delegation token against which a SCRAM login is verified.
pub(crate) enum Account {
    User(Credential),
    Token {
        /// The principal that the client acts as.
        owner: String,
        password: String,
        expiry_ms: i64,
    },
}

impl AccountQuery {
    pub(super) fn new(hash: ScramHash, first: &ClientFirst) -> Self {
        Self {
            mechanism: match hash {
                ScramHash::Sha256 => ScramMechanism::Sha256,
                ScramHash::Sha512 => ScramMechanism::Sha512,
            },
            name: first.username.clone(),
            is_token: first.is_token,
        }
    }

    pub(crate) fn find(&self, image: &Image, tokens: &DelegationTokenConfig) -> Option<Account> {
        if !self.is_token {
            return self.find_user(image.scram_credentials());
        }
        let token = image.delegation_tokens().by_id(&self.name)?;
        Some(Account::Token {
            owner: token.owner.to_string(),
            password: BASE64_STANDARD.encode(tokens.hmac(&self.name)?),
            expiry_ms: token.expiration_timestamp_ms.min(token.max_timestamp_ms),
        })
    }

    pub(crate) fn find_user(&self, users: &ScramCredentials) -> Option<Account> {
        let stored = users
            .of(self.mechanism, &self.name)
            .filter(|_| !self.is_token)?;
        Some(Account::User(Credential {
            salt: stored.salt.to_vec(),
            iterations: stored.iterations.try_into().ok()?,
            stored_key: stored.stored_key.to_vec(),
            server_key: stored.server_key.to_vec(),
        }))
    }
}

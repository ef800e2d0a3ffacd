//! AWS credentials and request signing, as far as Amazon MSK needs them.

mod metadata;
mod profiles;
mod provider;
mod region;
mod settings;
mod signer;

pub(crate) use provider::Provider;
pub use signer::Signer;

/// An AWS access key.
#[derive(Clone)]
pub struct Credentials {
    /// The access key ID.
    pub key_id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of temporary credentials.
    pub session_token: Option<String>,
}

impl Credentials {
    /// Reads credentials from a key-value source, such as the environment. The first argument names
    /// the entries that hold the key ID, the secret and the session token. `lookup` returns an
    /// entry's value. Returns `None` if the key ID or the secret is missing.
    fn read<'a, Name>(
        [key_id, secret, token]: [Name; 3],
        lookup: impl Fn(Name) -> Option<&'a str>,
    ) -> Option<Self> {
        Some(Self {
            key_id: lookup(key_id)?.to_owned(),
            secret: lookup(secret)?.to_owned(),
            session_token: lookup(token).map(str::to_owned),
        })
    }

    fn from_json(bytes: &[u8], fields: [&str; 3]) -> Option<Self> {
        let json: serde_json::Value = serde_json::from_slice(bytes).ok()?;
        Self::read(fields, |name| json.get(name)?.as_str())
    }
}

#[cfg(test)]
mod tests;

//! Replica identity.

use std::fmt;

use klamm_protocol::{BrokerId, Uuid};

/// A replica of the metadata partition: a node and its metadata directory (KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// The node id.
    pub id: BrokerId,
    /// The id of the metadata log directory; `None` if it is unknown, as with static voters.
    pub directory: Option<Uuid>,
}

impl ReplicaKey {
    /// Creates a key from wire values. A zero directory id means unknown.
    pub fn new(id: BrokerId, directory: Uuid) -> Self {
        Self {
            id,
            directory: (!directory.is_zero()).then_some(directory),
        }
    }

    /// The directory id, or the zero UUID, which means unknown on the wire.
    pub fn directory_or_zero(self) -> Uuid {
        self.directory.unwrap_or(Uuid::ZERO)
    }

    /// Whether this key matches `replica`. If this key has no directory id, only the node ids are
    /// compared.
    pub fn stands_for(self, replica: Self) -> bool {
        self.id == replica.id && (self.directory.is_none() || self.directory == replica.directory)
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.directory {
            Some(directory) => write!(f, "{}@{directory}", self.id),
            None => write!(f, "{}", self.id),
        }
    }
}

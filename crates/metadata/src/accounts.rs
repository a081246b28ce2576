//! The accounts of users, with which they log in, and what they may use.

use dohle_protocol::records::metadata::DelegationTokenRecord;
use dohle_quotas::QuotaTable;
use rpds::RedBlackTreeMapSync;

/// A SCRAM credential: what a server needs to verify a password without knowing it.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt, which makes equal passwords look different.
    pub salt: Vec<u8>,
    /// The key that verifies the client.
    pub stored_key: Vec<u8>,
    /// The key that proves to the client that the server knows the credential.
    pub server_key: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: i32,
}

/// The keys appear in no log.
impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// The entity that a quota concerns: types such as `user` and `client-id`, each with a name, or `None` for the default.
pub type QuotaEntity = Vec<(String, Option<String>)>;

/// Users, quotas and delegation tokens. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Accounts {
    /// The SCRAM credentials, by user name and Kafka's code of the mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    pub(crate) credentials: RedBlackTreeMapSync<(String, i8), ScramCredential>,
    /// The limits of each entity, by property.
    pub(crate) quotas: RedBlackTreeMapSync<QuotaEntity, RedBlackTreeMapSync<String, f64>>,
    /// An index of `quotas`.
    pub(crate) quota_table: QuotaTable,
    /// The delegation tokens, by id.
    pub(crate) tokens: RedBlackTreeMapSync<String, DelegationTokenRecord>,
}

impl Accounts {
    /// The SCRAM credential of a user. `mechanism` is Kafka's code: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    #[must_use]
    pub fn credential(&self, user: &str, mechanism: i8) -> Option<&ScramCredential> {
        self.credentials.get(&(user.to_owned(), mechanism))
    }

    /// All SCRAM credentials with their users and mechanisms, ordered by user.
    pub fn credentials(&self) -> impl Iterator<Item = (&str, i8, &ScramCredential)> {
        self.credentials
            .iter()
            .map(|((user, mechanism), credential)| (user.as_str(), *mechanism, credential))
    }

    /// The quotas of each entity, by property.
    pub fn quotas(
        &self,
    ) -> impl Iterator<Item = (&QuotaEntity, impl Iterator<Item = (&str, f64)>)> {
        self.quotas.iter().map(|(entity, limits)| {
            (
                entity,
                limits.iter().map(|(key, value)| (key.as_str(), *value)),
            )
        })
    }

    /// One limit of an entity, whose parts must be ordered by type.
    #[must_use]
    pub fn quota(&self, entity: &QuotaEntity, key: &str) -> Option<f64> {
        self.quotas.get(entity)?.get(key).copied()
    }

    /// The quotas as they apply to clients.
    #[must_use]
    pub fn quota_table(&self) -> &QuotaTable {
        &self.quota_table
    }

    /// The delegation token with this id.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<&DelegationTokenRecord> {
        self.tokens.get(id)
    }

    /// The delegation tokens, ordered by id.
    pub fn tokens(&self) -> impl Iterator<Item = &DelegationTokenRecord> {
        self.tokens.values()
    }
}

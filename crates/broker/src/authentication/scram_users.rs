//! The credentials against which a node checks logins with SCRAM.

use dohle_protocol::records::metadata::{DelegationTokenRecord, UserScramCredentialRecord};
use dohle_security::scram::{ScramHash, ScramKeys};

use super::mechanisms::ScramCredentials;
use crate::metadata::newest::NewestMetadata;

/// The number of credentials among which a decoy chooses its model. Every login reads them.
const MODELS_MAX: usize = 32;

/// The users of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ScramUsers {
    metadata: NewestMetadata,
    cluster_id: String,
    /// The users in `bootstrap.checkpoint`, with Kafka's code of their mechanism.
    bootstrap_users: Vec<(String, i8, ScramKeys)>,
}

fn keys(salt: &[u8], iterations: i32, stored_key: &[u8], server_key: &[u8]) -> ScramKeys {
    let iterations = u32::try_from(iterations).unwrap_or(0);
    ScramKeys {
        salt: salt.to_vec(),
        iterations,
        stored_key: stored_key.to_vec(),
        server_key: server_key.to_vec(),
    }
}

impl ScramUsers {
    /// Creates the view of the users. `bootstrap_users` count until this node has metadata: controllers need each other
    /// to write the first.
    pub(crate) fn new(
        metadata: &NewestMetadata,
        cluster_id: &str,
        bootstrap_users: &[UserScramCredentialRecord],
    ) -> Self {
        let bootstrap_user = |it: &UserScramCredentialRecord| {
            (
                it.name.clone(),
                it.mechanism,
                keys(&it.salt, it.iterations, &it.stored_key, &it.server_key),
            )
        };

        let bootstrap_users = bootstrap_users.iter().map(bootstrap_user).collect();
        Self {
            metadata: metadata.clone(),
            cluster_id: cluster_id.to_owned(),
            bootstrap_users,
        }
    }
}

impl ScramCredentials for ScramUsers {
    /// All nodes know the id of their cluster, and a client learns it only after its login.
    fn secret(&self) -> &[u8] {
        self.cluster_id.as_bytes()
    }

    fn find(&self, user: &str, hash: ScramHash) -> Option<ScramKeys> {
        let image = self.metadata.image();
        if image.is_empty() {
            let bootstrap_user = self
                .bootstrap_users
                .iter()
                .find(|(name, code, _)| name == user && *code == hash.code());
            return bootstrap_user.map(|(.., keys)| keys.clone());
        }

        let stored = image.accounts().credential(user, hash.code())?;
        Some(keys(
            &stored.salt,
            stored.iterations,
            &stored.stored_key,
            &stored.server_key,
        ))
    }

    fn token(&self, id: &str) -> Option<DelegationTokenRecord> {
        self.metadata.image().accounts().token(id).cloned()
    }

    fn decoy(&self, user: &str, hash: ScramHash) -> ScramKeys {
        let image = self.metadata.image();
        let models = image
            .accounts()
            .credentials()
            .take(MODELS_MAX)
            .filter(|(_, code, _)| *code == hash.code());
        let models: Vec<_> = models
            .map(|(.., it)| (&it.salt[..], it.iterations.unsigned_abs()))
            .collect();
        ScramKeys::decoy(hash, self.secret(), user, &models)
    }
}

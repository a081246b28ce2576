//! Logins with delegation tokens: SCRAM with the id of a token as the name. The client then acts as the token's owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_protocol::records::metadata::DelegationTokenRecord;
use dohle_seams::WallClock;
use dohle_security::Principal;
use dohle_security::delegation_tokens::{SecretKey, parse_principal, valid_until_ms};
use dohle_security::scram::{ScramError, ScramHash, ScramKeys, ScramServer};
use parking_lot::Mutex;

/// The number of tokens whose keys are kept, which takes about 4 MB.
const KEYS_MAX: usize = 10_000;

/// The longest session. Java's clients count the time of a session in nanoseconds, which overflow for a token without
/// an end.
const SESSION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Finds a token in the current metadata by its id.
type FindToken<'a> = &'a dyn Fn(&str) -> Option<DelegationTokenRecord>;

/// Checks the logins with delegation tokens for one SCRAM mechanism.
pub(super) struct TokenLogins {
    hash: ScramHash,
    secret: SecretKey,
    clock: Arc<dyn WallClock>,
    /// The derived keys, by token id. Deriving keys takes milliseconds, and all workers of a job log in with the same
    /// token.
    keys: Mutex<BTreeMap<String, ScramKeys>>,
}

/// The keys appear in no log.
impl std::fmt::Debug for TokenLogins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenLogins").finish_non_exhaustive()
    }
}

/// A complete login.
pub(super) struct TokenLogin {
    pub(super) owner: Principal,
    /// The time until the token expires.
    pub(super) lifetime: Duration,
    /// The last message for the client.
    pub(super) signature: Vec<u8>,
}

impl TokenLogins {
    /// Creates the checker, or returns `None` if tokens are disabled.
    pub(super) fn new(
        hash: ScramHash,
        config: &ServerConfig,
        clock: &Arc<dyn WallClock>,
    ) -> Option<Self> {
        let secret = SecretKey::new(config.delegation_token_secret_key()?);
        Some(Self {
            hash,
            secret,
            clock: Arc::clone(clock),
            keys: Mutex::default(),
        })
    }

    /// Reads the client's first message, and returns the exchange and the challenge. An unknown id gets a challenge,
    /// too.
    pub(super) fn begin(
        &self,
        message: &[u8],
        nonce: &str,
        find: FindToken<'_>,
    ) -> Result<(ScramServer, Vec<u8>), ScramError> {
        let keys_of = |id: &str| {
            Some(find(id).map_or_else(|| self.secret.decoy(id, self.hash), |_| self.keys_of(id)))
        };
        ScramServer::begin(self.hash, message, nonce, &[], keys_of)
    }

    /// Reads the client's proof. The token must be valid now, because the client decides when it sends this message.
    pub(super) fn finish(
        &self,
        server: ScramServer,
        message: &[u8],
        find: FindToken<'_>,
    ) -> Result<TokenLogin, ScramError> {
        let (token_id, signature) = server.finish(message)?;
        let token = find(&token_id).ok_or(ScramError::InvalidCredentials)?;
        let left_ms = valid_until_ms(&token).saturating_sub(self.clock.now_ms());

        // Clients interpret a lifetime of 0 as a session without an end.
        if left_ms <= 0 {
            tracing::info!(
                token_id,
                owner = token.owner,
                "refusing a delegation token that has expired"
            );
            return Err(ScramError::InvalidCredentials);
        }

        // As in Kafka, the client is a user, whatever kind of principal the owner is.
        let owner = parse_principal(&token.owner).ok_or(ScramError::InvalidCredentials)?;
        let lifetime = Duration::from_millis(left_ms.unsigned_abs()).min(SESSION_MAX);
        Ok(TokenLogin {
            owner: Principal::new(Principal::USER, owner.name()),
            lifetime,
            signature,
        })
    }

    fn keys_of(&self, token_id: &str) -> ScramKeys {
        if let Some(keys) = self.keys.lock().get(token_id) {
            return keys.clone();
        }

        let keys = self.secret.scram_keys(token_id, self.hash);
        let mut known = self.keys.lock();

        // Dropping single entries by their order would keep those of removed tokens forever.
        if known.len() >= KEYS_MAX {
            known.clear();
        }

        known.insert(token_id.to_owned(), keys.clone());
        keys
    }
}

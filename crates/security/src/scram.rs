//! SCRAM (RFC 5802) with SHA-256 and SHA-512, for servers and clients, as Kafka speaks it.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac, pbkdf2};

use crate::SaslMechanism;
use crate::secrets::are_equal;

/// The fewest iterations that a server accepts, as in Kafka.
pub const ITERATIONS_MIN: u32 = 4096;
/// The most iterations of a credential that a cluster stores, as in Kafka.
pub const ITERATIONS_MAX: u32 = 16_384;
/// The most iterations that a client accepts: a server could otherwise keep it busy.
const CLIENT_ITERATIONS_MAX: u32 = 1_000_000;
/// The part of the first message before the name: no channel binding.
const GS2_HEADER: &str = "n,";
/// Kafka's extension of the first message, with which a client says that its name is the id of a delegation token.
const TOKEN_EXTENSION: &str = "tokenauth=true";

/// Why an exchange fails. The peer learns less.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// A message does not have the form that the standard prescribes.
    #[error("malformed SCRAM message: {0}")]
    Malformed(&'static str),
    /// The user is unknown, or the password is wrong.
    #[error("invalid credentials")]
    InvalidCredentials,
    /// The server does not know the credential of this client.
    #[error("the server does not know the credentials: {0}")]
    UntrustedServer(String),
}

/// The hash function of a mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramHash {
    /// `SCRAM-SHA-256`
    Sha256,
    /// `SCRAM-SHA-512`
    Sha512,
}

/// What a server stores instead of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramKeys {
    /// The salt, which makes equal passwords look different.
    pub salt: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: u32,
    /// The key that verifies the client.
    pub stored_key: Vec<u8>,
    /// The key that proves to the client that the server knows its credential.
    pub server_key: Vec<u8>,
}

/// The keys appear in no log.
impl std::fmt::Debug for ScramKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramKeys")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl ScramHash {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The name of the mechanism.
    #[must_use]
    pub fn mechanism(self) -> &'static str {
        SaslMechanism::Scram(self).name()
    }

    /// Returns the hash function of the mechanism with this name, or `None` if that is no SCRAM mechanism.
    #[must_use]
    pub fn from_mechanism(name: &str) -> Option<Self> {
        SaslMechanism::from_name(name)?.scram_hash()
    }

    /// Returns the hash function of the mechanism with this [code](Self::code), or `None` if there is none.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.code() == code)
    }

    /// Kafka's code of the mechanism in requests and records.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub(crate) fn hmac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };

        hmac::sign(&hmac::Key::new(algorithm, key), text)
            .as_ref()
            .to_vec()
    }

    fn hash(self, text: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, text).as_ref().to_vec()
    }

    /// The password, hashed `iterations` times.
    #[must_use]
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, size) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let mut salted = vec![0; size];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(
            algorithm,
            iterations,
            salt,
            password.as_bytes(),
            &mut salted,
        );

        salted
    }

    /// The keys for a salted password.
    #[must_use]
    pub fn keys(self, salted_password: &[u8], salt: &[u8], iterations: u32) -> ScramKeys {
        ScramKeys {
            salt: salt.to_vec(),
            iterations,
            stored_key: self.hash(&self.hmac(salted_password, b"Client Key")),
            server_key: self.hmac(salted_password, b"Server Key"),
        }
    }

    /// Whether the keys are those of an empty password, salted or not. This takes as long as salting a password.
    #[must_use]
    pub fn has_empty_password(self, keys: &ScramKeys) -> bool {
        let ScramKeys {
            salt,
            iterations,
            stored_key,
            ..
        } = keys;

        [Vec::new(), self.salted_password("", salt, *iterations)]
            .iter()
            .any(|salted| self.keys(salted, salt, *iterations).stored_key == *stored_key)
    }
}

/// The attributes of a message, such as `r=nonce`, in their order.
fn attributes(text: &str) -> impl Iterator<Item = (char, &str)> {
    text.split(',').filter_map(|attribute| {
        let (name, value) = attribute.split_once('=')?;
        let mut name = name.chars();
        match (name.next(), name.next()) {
            (Some(letter), None) => Some((letter, value)),
            _ => None,
        }
    })
}

fn attribute(text: &str, wanted: char) -> Option<&str> {
    attributes(text)
        .find(|(name, _)| *name == wanted)
        .map(|(_, value)| value)
}

fn text_of(message: &[u8]) -> Result<&str, ScramError> {
    std::str::from_utf8(message).map_err(|_| ScramError::Malformed("it is not text"))
}

/// Whether a client's first message names a delegation token instead of a user.
#[must_use]
pub fn names_delegation_token(first_message: &[u8]) -> bool {
    first_message
        .split(|byte| *byte == b',')
        .any(|part| part.eq_ignore_ascii_case(TOKEN_EXTENSION.as_bytes()))
}

/// A server's side of one exchange.
pub struct ScramServer {
    hash: ScramHash,
    /// The user, once the first message has named it. `keys` are made up if it is unknown.
    user: String,
    is_known: bool,
    keys: ScramKeys,
    nonce: String,
    /// The first messages of both sides, which the proofs cover.
    signed: String,
}

impl std::fmt::Debug for ScramServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramServer")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl ScramServer {
    /// Reads the client's first message. Returns the exchange and the response. A user without keys gets a
    /// [decoy](ScramKeys::decoy) made with `secret`.
    ///
    /// # Errors
    /// If the message is malformed, or names another user to act for.
    pub fn begin(
        hash: ScramHash,
        message: &[u8],
        server_nonce: &str,
        secret: &[u8],
        keys_of: impl FnOnce(&str) -> Option<ScramKeys>,
    ) -> Result<(Self, Vec<u8>), ScramError> {
        let text = text_of(message)?;
        let rest = text
            .strip_prefix(GS2_HEADER)
            .ok_or(ScramError::Malformed("channel binding is not supported"))?;
        let (authorization_id, bare) = rest
            .split_once(',')
            .ok_or(ScramError::Malformed("the name is missing"))?;
        let user = attribute(bare, 'n').ok_or(ScramError::Malformed("the name is missing"))?;
        let user = user.replace("=2C", ",").replace("=3D", "=");

        let client_nonce = attribute(bare, 'r')
            .filter(|nonce| !nonce.is_empty())
            .ok_or(ScramError::Malformed("the nonce is missing"))?;

        let acts_for = authorization_id.strip_prefix("a=").unwrap_or_default();
        if !acts_for.is_empty() && acts_for.replace("=2C", ",").replace("=3D", "=") != user {
            return Err(ScramError::Malformed(
                "the client wants to act for another user",
            ));
        }

        let known = keys_of(&user).filter(|keys| keys.iterations >= ITERATIONS_MIN);
        let is_known = known.is_some();
        let keys = known.unwrap_or_else(|| ScramKeys::decoy(hash, secret, &user, &[]));
        let nonce = format!("{client_nonce}{server_nonce}");
        let response = format!(
            "r={nonce},s={},i={}",
            BASE64.encode(&keys.salt),
            keys.iterations
        );
        let signed = format!("{bare},{response}");

        Ok((
            Self {
                hash,
                user,
                is_known,
                keys,
                nonce,
                signed,
            },
            response.into_bytes(),
        ))
    }

    /// The keys against which the client's proof will be checked.
    #[must_use]
    pub fn keys(&self) -> &ScramKeys {
        &self.keys
    }

    /// Reads the client's proof. Returns the name of the user and the response.
    ///
    /// # Errors
    /// If the proof is wrong, the user is unknown, or the message is malformed.
    pub fn finish(self, message: &[u8]) -> Result<(String, Vec<u8>), ScramError> {
        let text = text_of(message)?;
        let (bare, proof) = text
            .rsplit_once(",p=")
            .ok_or(ScramError::Malformed("the proof is missing"))?;
        if attribute(bare, 'r') != Some(&self.nonce) {
            return Err(ScramError::Malformed("the nonce is another one"));
        }

        let proof = BASE64
            .decode(proof)
            .map_err(|_| ScramError::Malformed("the proof is not in base64"))?;
        let signed = format!("{},{bare}", self.signed);
        let signature = self.hash.hmac(&self.keys.stored_key, signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(ScramError::InvalidCredentials);
        }

        let client_key: Vec<u8> = proof
            .iter()
            .zip(&signature)
            .map(|(proof, signature)| proof ^ signature)
            .collect();
        let found = self.hash.hash(&client_key);
        if !self.is_known || !are_equal(&found, &self.keys.stored_key) {
            return Err(ScramError::InvalidCredentials);
        }

        let response = format!(
            "v={}",
            BASE64.encode(self.hash.hmac(&self.keys.server_key, signed.as_bytes()))
        );
        Ok((self.user, response.into_bytes()))
    }
}

/// A client's side of one exchange.
pub struct ScramClient {
    hash: ScramHash,
    password: String,
    nonce: String,
    /// The first message without its header.
    bare: String,
    /// The server's proof, once it is known.
    expected: Vec<u8>,
}

impl std::fmt::Debug for ScramClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramClient").finish_non_exhaustive()
    }
}

impl ScramClient {
    /// Returns the exchange and the first message.
    #[must_use]
    pub fn begin(hash: ScramHash, user: &str, password: &str, nonce: &str) -> (Self, Vec<u8>) {
        Self::with_extensions(hash, user, password, nonce, "")
    }

    /// Like [`begin`](Self::begin), with the id and the password of a delegation token.
    #[must_use]
    pub fn begin_with_token(
        hash: ScramHash,
        token_id: &str,
        password: &str,
        nonce: &str,
    ) -> (Self, Vec<u8>) {
        Self::with_extensions(
            hash,
            token_id,
            password,
            nonce,
            &format!(",{TOKEN_EXTENSION}"),
        )
    }

    fn with_extensions(
        hash: ScramHash,
        user: &str,
        password: &str,
        nonce: &str,
        extensions: &str,
    ) -> (Self, Vec<u8>) {
        let bare = format!(
            "n={},r={nonce}{extensions}",
            user.replace('=', "=3D").replace(',', "=2C")
        );
        let message = format!("{GS2_HEADER},{bare}").into_bytes();

        let client = Self {
            hash,
            password: password.to_owned(),
            nonce: nonce.to_owned(),
            bare,
            expected: Vec::new(),
        };

        (client, message)
    }

    /// Answers the server's first message with the proof.
    ///
    /// # Errors
    /// If the message is malformed.
    pub fn prove(&mut self, message: &[u8]) -> Result<Vec<u8>, ScramError> {
        let text = text_of(message)?;
        let nonce = attribute(text, 'r').filter(|nonce| nonce.starts_with(&self.nonce));
        let nonce = nonce.ok_or(ScramError::Malformed("the nonce is another one"))?;
        let salt = attribute(text, 's').and_then(|salt| BASE64.decode(salt).ok());
        let salt = salt.ok_or(ScramError::Malformed("the salt is missing"))?;
        let iterations = attribute(text, 'i').and_then(|count| count.parse().ok());
        let iterations = iterations
            .filter(|count| (ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(count))
            .ok_or(ScramError::Malformed(
                "the number of iterations is not acceptable",
            ))?;
        let salted = self.hash.salted_password(&self.password, &salt, iterations);

        let client_key = self.hash.hmac(&salted, b"Client Key");
        let last = format!("c={},r={nonce}", BASE64.encode(format!("{GS2_HEADER},")));
        let signed = format!("{},{text},{last}", self.bare);
        let signature = self
            .hash
            .hmac(&self.hash.hash(&client_key), signed.as_bytes());
        self.expected = self
            .hash
            .hmac(&self.hash.hmac(&salted, b"Server Key"), signed.as_bytes());

        let proof: Vec<u8> = client_key
            .iter()
            .zip(&signature)
            .map(|(key, signature)| key ^ signature)
            .collect();
        Ok(format!("{last},p={}", BASE64.encode(proof)).into_bytes())
    }

    /// Checks the server's last message.
    ///
    /// # Errors
    /// If the server does not know the credential.
    pub fn verify(&self, message: &[u8]) -> Result<(), ScramError> {
        let text = text_of(message)?;
        let found = attribute(text, 'v')
            .and_then(|proof| BASE64.decode(proof).ok())
            .unwrap_or_default();
        if self.expected.is_empty() || !are_equal(&found, &self.expected) {
            return Err(ScramError::UntrustedServer(
                attribute(text, 'e').unwrap_or("wrong signature").to_owned(),
            ));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exchange(
        hash: ScramHash,
        user: &str,
        password: &str,
        typed: &str,
    ) -> Result<String, ScramError> {
        let salt = b"salt of at least 16 bytes";
        let keys = hash.keys(
            &hash.salted_password(password, salt, ITERATIONS_MIN),
            salt,
            ITERATIONS_MIN,
        );

        let (mut client, first) = ScramClient::begin(hash, user, typed, "client-nonce");
        let keys_of = |name: &str| (name == "a=b,c").then_some(keys);
        let (server, challenge) =
            ScramServer::begin(hash, &first, "server-nonce", b"secret", keys_of)?;
        let (user, last) = server.finish(&client.prove(&challenge)?)?;
        client.verify(&last)?;

        Ok(user)
    }

    #[test]
    fn right_password_is_accepted_and_others_are_not() {
        for hash in ScramHash::ALL {
            assert_eq!(
                exchange(hash, "a=b,c", "pässword", "pässword"),
                Ok("a=b,c".to_owned())
            );
            assert_eq!(
                exchange(hash, "a=b,c", "password", "Password"),
                Err(ScramError::InvalidCredentials)
            );
            assert_eq!(
                exchange(hash, "unknown", "password", "password"),
                Err(ScramError::InvalidCredentials)
            );
        }
    }

    #[test]
    fn only_the_extension_names_a_delegation_token() {
        let (_, first) =
            ScramClient::begin_with_token(ScramHash::Sha256, "id", "password", "nonce");
        assert_eq!(first, b"n,,n=id,r=nonce,tokenauth=true");
        assert!(
            names_delegation_token(&first)
                && names_delegation_token(b"n,,n=id,r=x,a=b,tokenauth=TRUE")
        );

        let (_, of_user) =
            ScramClient::begin(ScramHash::Sha256, "a,tokenauth=true", "password", "nonce");
        assert!(
            !names_delegation_token(&of_user)
                && !names_delegation_token(b"n,,n=id,r=x,tokenauth=false")
        );
    }

    #[test]
    fn keys_of_empty_passwords_are_recognized() {
        for hash in ScramHash::ALL {
            let salted = |password| hash.salted_password(password, b"salt", ITERATIONS_MIN);
            let is_empty = |salted: &[u8]| {
                hash.has_empty_password(&hash.keys(salted, b"salt", ITERATIONS_MIN))
            };
            assert!(is_empty(&salted("")) && is_empty(b""));
            assert!(!is_empty(&salted(" ")));
        }
    }

    /// The example of RFC 7677.
    #[test]
    fn messages_are_those_of_the_standard() {
        let (mut client, first) =
            ScramClient::begin(ScramHash::Sha256, "user", "pencil", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");

        let challenge = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let proof = client.prove(challenge).unwrap();
        let expected = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(String::from_utf8(proof).unwrap(), expected);

        client
            .verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
            .unwrap();
        assert!(client.verify(b"e=invalid-proof").is_err());
    }

    #[test]
    fn unknown_user_looks_like_a_known_one() {
        let begin = |user: &str, nonce: &str| {
            let (_, first) = ScramClient::begin(ScramHash::Sha512, user, "x", nonce);
            let (_, challenge) =
                ScramServer::begin(ScramHash::Sha512, &first, "n", b"secret", |_| None).unwrap();
            let text = String::from_utf8(challenge).unwrap();
            attribute(&text, 's').unwrap().to_owned()
        };

        assert_eq!(begin("alice", "1"), begin("alice", "2"));
        assert_ne!(begin("alice", "1"), begin("bob", "1"));
    }

    #[test]
    fn decoy_accepts_no_password() {
        let hash = ScramHash::Sha256;
        let (mut client, first) = ScramClient::begin(hash, "alice", "", "nonce");
        let decoy = |user: &str| Some(ScramKeys::decoy(hash, b"secret", user, &[]));
        let (server, challenge) = ScramServer::begin(hash, &first, "n", b"secret", decoy).unwrap();
        assert_eq!(
            server.finish(&client.prove(&challenge).unwrap()),
            Err(ScramError::InvalidCredentials)
        );
    }

    #[test]
    fn malformed_messages_are_refused() {
        let begin = |message: &[u8]| {
            ScramServer::begin(ScramHash::Sha256, message, "n", b"s", |_| None).is_ok()
        };
        assert!(begin(b"n,,n=a,r=x") && begin(b"n,a=a,n=a,r=x"));

        for message in [
            &b""[..],
            b"y,,n=a,r=x",
            b"n,a=b,n=a,r=x",
            b"n,,r=x",
            b"n,,n=a",
            b"n,,n=a,r=",
            b"\xff",
        ] {
            assert!(!begin(message), "{message:?}");
        }
    }
}

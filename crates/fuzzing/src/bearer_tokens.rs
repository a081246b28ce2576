//! The message of a login with OAuth, the header and claims of its token, and the keys of the issuer.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use dohle_network::{ByteStream, Connect};
use dohle_oauth::{OAuthContext, Settings, Validator};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_security::jaas::parse_module;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

const FOLDER: &str = "/etc";
const KEYS_FILE: &str = "/etc/keys";
/// Stands for the token in a message.
const TOKEN: &str = "TOKEN";
const ISSUER: u8 = 1;
const STRANGER: u8 = 2;

/// A network that reaches nothing, because the keys are in a file.
#[derive(Debug)]
struct NoNetwork;

impl Connect for NoNetwork {
    fn connect(
        &self,
        _: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send + '_>> {
        Box::pin(std::future::ready(Err(
            io::ErrorKind::NetworkUnreachable.into()
        )))
    }
}

fn key(owner: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[owner; 32]).expect("every seed of 32 bytes is a key")
}

fn validator(keys: &[u8]) -> Validator {
    let oauth = OAuthContext {
        network: Arc::new(NoNetwork),
        environment: world(1, SimulatedDisk::new(1)),
    };
    let disk = &oauth.environment.disk;
    let saved = disk
        .create_directories(Path::new(FOLDER))
        .and_then(|()| disk.replace_file(Path::new(KEYS_FILE), keys));
    saved.expect("the disk has no faults");

    let property = |name: &str| match name {
        "sasl.server.callback.handler.class" => Some(
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"
                .to_owned(),
        ),
        "sasl.oauthbearer.jwks.endpoint.url" => Some(format!("file:{KEYS_FILE}")),
        "sasl.oauthbearer.expected.audience" => Some("kafka".to_owned()),
        "sasl.oauthbearer.allow.unverified.issuer" => Some("true".to_owned()),
        _ => None,
    };

    let module = parse_module("OAuthBearerLoginModule required;").expect("the module is valid");
    Validator::start(
        &Settings {
            property: &property,
            module: &module,
        },
        &oauth,
    )
    .expect("the settings are valid")
}

/// Whether the token is accepted with the signature of the issuer, and with that of a stranger. The lines of `data` are
/// header, claims, message and keys.
fn verdicts(data: &[u8]) -> [bool; 2] {
    let mut lines = data.splitn(4, |byte| *byte == b'\n');
    let [header, claims, message, keys] = [(); 4].map(|()| lines.next().unwrap_or_default());
    let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();

    runtime.expect("a single-threaded runtime").block_on(async {
        let is_accepted = async |owner| {
            let token = format!(
                "{signed}.{}",
                BASE64.encode(key(owner).sign(signed.as_bytes()))
            );
            let message = String::from_utf8_lossy(message).replace(TOKEN, &token);

            // A validator that has read its keys would wait before it reads them again.
            let verdict = validator(keys).validate(message.as_bytes()).await;
            verdict
                .inspect(|bearer| assert!(!bearer.user.is_empty() && !bearer.lifetime.is_zero()))
                .is_ok()
        };

        [is_accepted(ISSUER).await, is_accepted(STRANGER).await]
    })
}

/// Runs the target.
pub fn run(data: &[u8]) {
    let [_, of_stranger] = verdicts(data);
    assert!(
        !of_stranger,
        "a token with the signature of a stranger is accepted"
    );
}

/// A valid token, and one for each other kind of key.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let own = BASE64.encode(key(ISSUER).public_key());
    let number = BASE64.encode([0xC1; 32]);
    let keys = format!(
        r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"1","x":"{own}"}},{{"kty":"RSA","use":"sig","n":"{number}","e":"AQAB"}},
        {{"kty":"EC","crv":"P-256","alg":"ES256","x":"{number}","y":"AQ"}}]}}"#
    );

    let claims = r#"{"sub":"alice","iat":1,"nbf":1.5,"exp":1e11,"aud":["kafka"],"scope":"a b"}"#;
    let message = format!("n,a=alice,\u{1}auth=Bearer {TOKEN}\u{1}a=b\u{1}\u{1}");
    let headers = [
        r#"{"alg":"EdDSA","kid":"1"}"#,
        r#"{"alg":"RS256"}"#,
        r#"{"alg":"ES256"}"#,
        r#"{"alg":"none"}"#,
    ];

    headers
        .map(|header| [header, claims, &message, &keys].join("\n").into_bytes())
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_seed_is_a_valid_login() {
        let found: Vec<[bool; 2]> = seeds().iter().map(|seed| verdicts(seed)).collect();
        assert_eq!(found, [[true, false], [false; 2], [false; 2], [false; 2]]);
    }
}

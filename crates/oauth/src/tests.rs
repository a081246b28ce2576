//! Logins with keys and tokens in simulated files, and with a service that never answers. The integration tests have
//! real services.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dohle_network::{ByteStream, Connect};
use dohle_seams::Backoff;
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_security::jaas::parse_module;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::*;
use crate::jwt::encode;
use crate::refreshed::RefreshedValue;
use crate::settings::PACKAGE;

const SIGNED: &str = "server.callback.handler.class=@OAuthBearerValidatorCallbackHandler";
const UNSIGNED: &str = "server.callback.handler.class=@internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
const WAIVERS: [&str; 2] = [
    "oauthbearer.allow.unverified.issuer=true",
    "oauthbearer.allow.unverified.audience=TRUE",
];
const KEYS_IN_FILE: &str = "oauthbearer.jwks.endpoint.url=file:///etc/the%20keys";

#[derive(Debug)]
struct Silence;

impl Connect for Silence {
    fn resolve<'a>(
        &'a self,
        _: &'a str,
        port: u16,
    ) -> Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'a>> {
        Box::pin(std::future::ready(Ok(vec![SocketAddr::from((
            [127, 0, 0, 1],
            port,
        ))])))
    }

    fn connect(
        &self,
        _: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send + '_>> {
        Box::pin(std::future::pending())
    }
}

/// `lines` are properties without `sasl.`, and with `@` for Kafka's package.
pub(crate) fn with_settings<T>(
    lines: &[&str],
    options: &str,
    read: impl FnOnce(&Settings<'_>) -> T,
) -> T {
    let property = |name: &str| {
        let value = lines.iter().find_map(|line| {
            line.strip_prefix(name.strip_prefix("sasl.")?)?
                .strip_prefix('=')
        });
        value.map(|value| value.replace('@', PACKAGE))
    };

    read(&Settings {
        property: &property,
        module: &parse_module(&format!("Module required {options};")).unwrap(),
    })
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

impl OAuthContext {
    pub(crate) fn with_key(number: u8) -> Self {
        let oauth = Self {
            network: Arc::new(Silence),
            environment: world(1, SimulatedDisk::new(1)),
        };
        oauth
            .environment
            .disk
            .create_directories(Path::new("/etc"))
            .unwrap();
        oauth.publish(number);

        oauth
    }

    /// As an editor on Windows would.
    pub(crate) fn save(&self, path: &str, text: &str) {
        self.environment
            .disk
            .replace_file(Path::new(path), format!("\u{feff}{text}\r\n").as_bytes())
            .unwrap();
    }

    fn publish(&self, number: u8) {
        let public = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(key(number).public_key())});
        self.save(
            "/etc/the keys",
            &json!({"keys": [{"kty": "oct", "k": "AA"}, public]}).to_string(),
        );
    }

    fn validator(&self, lines: &[&str]) -> Result<Validator, String> {
        with_settings(&[lines, &WAIVERS].concat(), "", |settings| {
            Validator::start(settings, self)
        })
        .map_err(|error| error.to_string())
    }

    /// A token of alice for 100 seconds, with changed claims. Numbers are seconds from now.
    fn token(&self, number: u8, header: &Value, changes: &Value) -> String {
        let mut claims = json!({"sub": "alice", "iat": 0, "exp": 100});
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());

        for time in claims
            .as_object_mut()
            .unwrap()
            .values_mut()
            .filter(|value| value.is_number())
        {
            *time =
                (time.as_f64().unwrap() + self.environment.clock.now_ms() as f64 / 1000.0).into();
        }

        let signed = format!(
            "{}.{}",
            encode(header.to_string()),
            encode(claims.to_string())
        );
        format!("{signed}.{}", encode(key(number).sign(signed.as_bytes())))
    }

    fn login(&self, number: u8, changes: &Value) -> Vec<u8> {
        sasl::encode(&self.token(number, &json!({"alg": "EdDSA"}), changes), &[])
    }
}

async fn verdict(validator: &Validator, message: &[u8]) -> String {
    match validator.validate(message).await {
        Ok(ValidatedToken { user, lifetime }) => {
            format!("{user} for {:.0} s", lifetime.as_secs_f64())
        }
        Err(ValidationError::Invalid { reason, .. }) => format!("invalid: {reason}"),
        Err(ValidationError::KeysUnavailable(reason)) => format!("undecided: {reason}"),
    }
}

#[tokio::test(start_paused = true)]
async fn claims_decide_about_the_user_and_the_session() {
    let oauth = OAuthContext::with_key(1);
    for (setting, changes, expected) in [
        ("", json!({}), "alice for 100 s"),
        ("", json!({"exp": -10, "nbf": 20}), "alice for 20 s"),
        ("", json!({"exp": 1e300}), "alice for 315360000 s"),
        ("", json!({"exp": -31}), "has expired"),
        ("clock.skew.seconds=0", json!({"exp": -1}), "has expired"),
        ("", json!({"exp": "never"}), "no claim exp"),
        ("", json!({"iat": null}), "no claim iat"),
        ("", json!({"nbf": 31}), "not valid yet"),
        ("", json!({"sub": " "}), "has no name"),
        ("sub.claim.name=mail", json!({"mail": "bob"}), "bob for"),
        ("", json!({"aud": "other", "iss": "them"}), "alice for"),
        ("expected.audience=a", json!({"aud": "other"}), "claim aud"),
        (
            "expected.audience=a, b",
            json!({"aud": ["other", "b"]}),
            "alice for",
        ),
        ("expected.audience=a", json!({}), "claim aud"),
        ("expected.issuer=us", json!({"iss": "us"}), "alice for"),
        ("expected.issuer=us", json!({"iss": "them"}), "claim iss"),
    ] {
        let validator = oauth
            .validator(&[SIGNED, KEYS_IN_FILE, &format!("oauthbearer.{setting}")])
            .unwrap();
        let found = verdict(&validator, &oauth.login(1, &changes)).await;
        assert!(found.contains(expected), "{setting} {changes}: {found}");
    }
}

#[tokio::test(start_paused = true)]
async fn issuer_and_audience_must_be_expected_or_waived() {
    const ISSUER: &str = "oauthbearer.expected.issuer=us";
    const AUDIENCE: &str = "oauthbearer.expected.audience=kafka";

    let oauth = OAuthContext::with_key(1);
    for (lines, missing) in [
        (&[][..], &["issuer", "audience"][..]),
        (&[ISSUER], &["audience"]),
        (&[ISSUER, "oauthbearer.expected.audience= ,"], &["audience"]),
        (&[WAIVERS[1]], &["issuer"]),
        (&[ISSUER, WAIVERS[1]], &[]),
        (&[ISSUER, AUDIENCE], &[]),
    ] {
        let lines = [lines, &[SIGNED, KEYS_IN_FILE]].concat();
        let checked = with_settings(&lines, "", Validator::check_rules).err();
        let started =
            with_settings(&lines, "", |settings| Validator::start(settings, &oauth)).err();

        for refusal in [checked, started] {
            let refusal = refusal.map(|error| error.to_string()).unwrap_or_default();
            for claim in ["issuer", "audience"] {
                let names_ways_out = refusal.contains(&format!("expected.{claim}"))
                    && refusal.contains(&format!("allow.unverified.{claim}=true"));
                assert_eq!(
                    names_ways_out,
                    missing.contains(&claim),
                    "{lines:?}: {refusal}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_intact_token_of_the_issuer_passes() {
    let oauth = OAuthContext::with_key(1);
    let validator = oauth.validator(&[SIGNED, KEYS_IN_FILE]).unwrap();
    let lasting = json!({"exp": 1e6});
    let headers = ["none", "HS256", "ES256"]
        .map(|name| json!({"alg": name}))
        .into_iter();
    let headers = headers.chain([
        json!({"alg": "EdDSA", "crit": ["x"]}),
        json!({"alg": "EdDSA", "kid": "other"}),
    ]);
    let mut forged: Vec<_> = headers
        .map(|header| sasl::encode(&oauth.token(1, &header, &lasting), &[]))
        .collect();

    let valid = oauth.login(1, &lasting);
    forged.extend([oauth.login(2, &lasting), [b"n,a=bob", &valid[2..]].concat()]);
    forged.extend((0..valid.len() - 1).map(|size| valid[..size].to_vec()));

    for position in ("n,,.auth=Bearer ".len()..valid.len() - 2)
        .cycle()
        .take(3000)
    {
        let mut changed = valid.clone();
        changed[position] ^= 1 + oauth.environment.randomness.below(127) as u8;
        forged.push(changed);
    }

    for message in forged {
        assert!(
            verdict(&validator, &message).await.starts_with("invalid"),
            "{}",
            message.escape_ascii()
        );
    }

    assert!(
        validator
            .validate(&[b"n,a=alice", &valid[2..]].concat())
            .await
            .is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_key_counts_at_once_and_known_ones_outlast_a_failure() {
    let oauth = OAuthContext::with_key(1);
    let validator = oauth.validator(&[SIGNED, KEYS_IN_FILE]).unwrap();
    let with_key = async |number| verdict(&validator, &oauth.login(number, &json!({}))).await;
    assert!(with_key(1).await.starts_with("alice"));

    oauth.publish(2);
    assert!(with_key(2).await.starts_with("alice") && with_key(1).await.starts_with("invalid"));

    oauth.save("/etc/the keys", "{");
    sleep(Duration::from_secs(60)).await;
    assert!(
        with_key(3).await.starts_with(
            "undecided: cannot get the keys from /etc/the keys: the keys are not JSON"
        )
    );
    assert!(with_key(2).await.starts_with("alice"));

    oauth.publish(3);
    sleep(Duration::from_secs(11)).await;
    assert!(with_key(2).await.starts_with("invalid"));
}

#[tokio::test(start_paused = true)]
async fn a_login_waits_five_seconds_for_a_silent_service() {
    let oauth = OAuthContext::with_key(1);
    let started = Instant::now();
    let validator = oauth
        .validator(&[
            SIGNED,
            "oauthbearer.jwks.endpoint.url=http://localhost/keys",
        ])
        .unwrap();

    assert!(
        verdict(&validator, &oauth.login(1, &json!({})))
            .await
            .starts_with("undecided")
    );
    assert_eq!(started.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn requests_cause_one_fetch_a_second_at_most() {
    static FETCHES: AtomicUsize = AtomicUsize::new(0);

    let fetch = async || {
        Ok((
            FETCHES.fetch_add(1, Ordering::Relaxed),
            Duration::from_secs(3600),
        ))
    };

    let backoff = Backoff::new(Duration::ZERO, Duration::ZERO);
    let refreshed = RefreshedValue::start(&tokio::runtime::Handle::current(), backoff, fetch);
    for _ in 0..350 {
        refreshed.request();
        sleep(Duration::from_millis(10)).await;
    }

    assert_eq!(FETCHES.load(Ordering::Relaxed), 4);
}

#[tokio::test(start_paused = true)]
async fn unsigned_tokens_need_their_handler_and_are_renewed() {
    let oauth = OAuthContext::with_key(1);
    assert!(
        oauth
            .validator(&[KEYS_IN_FILE])
            .unwrap_err()
            .contains("handler.class is missing")
    );
    assert!(
        oauth
            .validator(&[SIGNED])
            .unwrap_err()
            .contains("jwks.endpoint.url is missing")
    );
    assert!(
        oauth
            .validator(&[
                SIGNED,
                KEYS_IN_FILE,
                "oauthbearer.jwt.validator.class=@ClientJwtValidator"
            ])
            .is_err()
    );

    let options =
        r#"unsecuredLoginStringClaim_sub="bob" unsecuredLoginListClaim_scope="|read|write""#;
    let source = with_settings(&[], options, TokenSource::new).unwrap();
    for (lines, scope, expected) in [
        (&[UNSIGNED][..], "write", "bob for"),
        (&[UNSIGNED], "delete", "invalid: the token lacks the scope"),
        (&[SIGNED, KEYS_IN_FILE], "write", "invalid: the algorithm"),
    ] {
        let options = format!("unsecuredValidatorRequiredScope={scope}");
        let validator = with_settings(&[lines, &WAIVERS].concat(), &options, |settings| {
            Validator::start(settings, &oauth)
        })
        .unwrap();
        let found = verdict(&validator, &source.message(&oauth).await.unwrap()).await;
        assert!(found.starts_with(expected), "{found}");

        sleep(Duration::from_secs(5000)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_is_used_until_it_expires_if_there_is_no_newer_one() {
    let oauth = OAuthContext::with_key(1);
    let lines = [
        "login.callback.handler.class=@OAuthBearerLoginCallbackHandler",
        "oauthbearer.token.endpoint.url=file:/etc/token",
    ];
    let source = with_settings(&lines, "", TokenSource::new).unwrap();
    let expected = oauth.login(1, &json!({}));
    oauth.save("/etc/token", sasl::decode(&expected).unwrap().0);

    for _ in 0..2 {
        assert_eq!(source.message(&oauth).await.unwrap(), expected);
        oauth.save("/etc/token", "nonsense");
        sleep(Duration::from_secs(99)).await;
    }

    assert!(
        source
            .message(&oauth)
            .await
            .unwrap_err()
            .to_string()
            .contains("is no JWT")
    );
}

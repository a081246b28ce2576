//! The requests of clients that have assertions. The integration tests have a provider that verifies them.

use std::collections::BTreeMap;

use rcgen::KeyPair;
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde_json::json;

use crate::grant::Grant;
use crate::jwt::Jwt;
use crate::tests::with_settings;
use crate::{OAuthContext, Settings, SettingsError};

type NewGrant = fn(&Settings<'_>) -> Result<Grant, SettingsError>;

const KEY: &str = "private.key.file=/etc/key";
const ES256: &str = "algorithm=es256";
const ISSUER: &str = "claim.iss=app";

/// The fields of a request, or the error. `lines` are properties without `sasl.oauthbearer.assertion.`.
async fn form(
    oauth: &OAuthContext,
    new: NewGrant,
    lines: &[&str],
) -> Result<BTreeMap<String, String>, String> {
    let lines: Vec<String> = lines
        .iter()
        .map(|line| format!("oauthbearer.assertion.{line}"))
        .collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let grant = with_settings(&lines, "clientId=app scope=\"a b\"", new)
        .map_err(|error| error.to_string())?;
    let form = grant
        .form(&oauth.environment)
        .await
        .map_err(|error| error.to_string())?;
    assert_eq!(form.authorization, None);

    Ok(form_urlencoded::parse(form.body.as_bytes())
        .into_owned()
        .collect())
}

/// Replaces the client's key.
fn new_key(oauth: &OAuthContext) -> KeyPair {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    oauth.save("/etc/key", &key.serialize_pem());
    key
}

#[tokio::test(start_paused = true)]
async fn each_request_has_a_new_assertion_from_the_current_files() {
    let oauth = OAuthContext::with_key(1);
    let template = json!({"header": {"kid": "k1", "alg": "none"}, "payload": {"sub": "b", "exp": 1, "roles": ["r"]}});
    oauth.save("/etc/template", &template.to_string());

    let lines = [
        KEY,
        ES256,
        ISSUER,
        "claim.sub=a",
        "claim.jti.include=true",
        "template.file=/etc/template",
    ];

    let mut ids = Vec::new();
    for _ in 0..2 {
        let key = new_key(&oauth);
        let fields = form(&oauth, Grant::jwt_bearer, &lines).await.unwrap();
        assert_eq!(
            fields["grant_type"],
            "urn:ietf:params:oauth:grant-type:jwt-bearer"
        );

        let mut assertion = Jwt::parse(&fields["assertion"]).unwrap();
        let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.public_key_raw());
        public
            .verify(assertion.signed.as_bytes(), &assertion.signature)
            .unwrap();
        assert_eq!(
            assertion.header,
            json!({"alg": "ES256", "typ": "JWT", "kid": "k1"})
        );

        ids.push(
            assertion
                .claims
                .as_object_mut()
                .unwrap()
                .remove("jti")
                .unwrap(),
        );

        let now = oauth.environment.clock.now_ms() / 1000;
        let claims = json!({"iss": "app", "sub": "b", "roles": ["r"], "iat": now, "nbf": now - 60, "exp": now + 300});
        assert_eq!(assertion.claims, claims);
    }

    assert_ne!(ids[0], ids[1]);
}

#[tokio::test(start_paused = true)]
async fn assertion_in_a_file_takes_the_place_of_the_secret_and_of_the_key() {
    let oauth = OAuthContext::with_key(1);
    oauth.save("/etc/assertion", "e30.e30.c2ln");

    let fields = form(
        &oauth,
        Grant::client_credentials,
        &["file=/etc/assertion", KEY, ISSUER],
    )
    .await
    .unwrap();

    let expected = [
        ("client_assertion", "e30.e30.c2ln"),
        (
            "client_assertion_type",
            "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
        ),
        ("client_id", "app"),
        ("grant_type", "client_credentials"),
        ("scope", "a b"),
    ];

    assert_eq!(
        fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect::<Vec<_>>(),
        expected
    );
}

#[tokio::test(start_paused = true)]
async fn key_needs_no_lines_around_its_base64() {
    let oauth = OAuthContext::with_key(1);
    let key = new_key(&oauth);
    let pem = key.serialize_pem();
    oauth.save(
        "/etc/key",
        &pem.lines()
            .filter(|line| !line.starts_with('-'))
            .collect::<Vec<_>>()
            .join("\r\n"),
    );

    let fields = form(&oauth, Grant::jwt_bearer, &[KEY, ES256])
        .await
        .unwrap();
    let assertion = Jwt::parse(&fields["assertion"]).unwrap();
    let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.public_key_raw());
    assert!(
        public
            .verify(assertion.signed.as_bytes(), &assertion.signature)
            .is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_named() {
    let oauth = OAuthContext::with_key(1);
    new_key(&oauth);
    oauth.save(
        "/etc/p384",
        &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384)
            .unwrap()
            .serialize_pem(),
    );

    oauth.save("/etc/claims", r#"{"sub": "app"}"#);

    for (lines, words) in [
        (&[ISSUER][..], "there is no assertion"),
        (&[KEY], "claim.iss is missing"),
        (&[ISSUER, KEY], "/etc/key: RS256 needs an RSA key"),
        (
            &[ISSUER, ES256, "private.key.file=/etc/p384"],
            "curve P-256",
        ),
        (&[ISSUER, "private.key.file=/etc/claims"], "no private key"),
        (&[ISSUER, "private.key.file=/etc/none"], "with /etc/none: "),
        (
            &[ISSUER, KEY, "algorithm=HS256"],
            "algorithm has the invalid value HS256",
        ),
        (
            &[ISSUER, KEY, "claim.exp.seconds=86401"],
            "invalid value 86401",
        ),
        (&[ISSUER, KEY, "claim.jti.include=yes"], "invalid value yes"),
        (
            &[ISSUER, KEY, ES256, "template.file=/etc/claims"],
            "its field \"sub\"",
        ),
        (
            &[ISSUER, KEY, ES256, "template.file=/etc/key"],
            "no JSON object",
        ),
        (&["file=/etc/key"], "/etc/key: the text is no JWT"),
    ] {
        let error = form(&oauth, Grant::client_credentials, lines)
            .await
            .unwrap_err();
        assert!(error.contains(words), "{lines:?}: {error}");
    }
}

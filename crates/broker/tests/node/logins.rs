//! A broker with a listener on which clients log in.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use dohle_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use dohle_security::login::{Account, Exchange};
use dohle_security::scram::{ITERATIONS_MIN, ScramHash};
use tokio::time::sleep;

use crate::clients_and_traffic::describe_clients;
use crate::simulation::{Client, World, simulate};

const PLAIN: Option<ScramHash> = None;
const SHA_256: Option<ScramHash> = Some(ScramHash::Sha256);
const SHA_512: Option<ScramHash> = Some(ScramHash::Sha512);
const SESSION: Duration = Duration::from_secs(2);

/// Adds the listener SECURED. Its settings of SCRAM name the account `admin`, and those of PLAIN the users `admin` and
/// `alice`.
fn secure(world: &mut World, password_of_admin: &str) {
    let scram =
        format!("ScramLoginModule required username=\"admin\" password=\"{password_of_admin}\";");
    world.configure(&format!(
        "listeners=PLAINTEXT://localhost:9092,SECURED://localhost:9094\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n\
         connections.max.reauth.ms={}\n\
         listener.name.secured.plain.sasl.jaas.config=PlainLoginModule required user_admin=\"{password_of_admin}\" \
         user_alice=\"secret\";\n\
         listener.name.secured.scram-sha-256.sasl.jaas.config={scram}\n\
         listener.name.secured.scram-sha-512.sasl.jaas.config={scram}\n",
        SESSION.as_millis()
    ));
}

fn connect(world: &World) -> Client {
    Client::new(world.network.connect("SECURED").unwrap())
}

/// Chooses the mechanism.
async fn begin(
    client: &mut Client,
    hash: Option<ScramHash>,
    user: &str,
    password: &str,
) -> Exchange {
    let account = Account {
        hash,
        user: user.to_owned(),
        password: password.to_owned(),
    };
    let request = SaslHandshakeRequest {
        mechanism: account.mechanism().to_owned(),
    };
    let response: SaslHandshakeResponse = client
        .call(ApiKey::SaslHandshake, 1, &request)
        .await
        .unwrap();
    assert_eq!(response.error_code, 0);

    account.begin("nonce")
}

/// Sends one token. Returns the rest of the login, if any, or the message of the refusal.
async fn step(client: &mut Client, exchange: Exchange) -> Result<Option<Exchange>, String> {
    let request = SaslAuthenticateRequest {
        auth_bytes: exchange.token().into(),
    };
    let response: SaslAuthenticateResponse = client
        .call(ApiKey::SaslAuthenticate, 2, &request)
        .await
        .unwrap();
    match response.error_code {
        0 => Ok(exchange.advance(&response.auth_bytes).unwrap()),
        _ => Err(response.error_message.unwrap()),
    }
}

async fn finish(client: &mut Client, mut exchange: Exchange) -> Result<(), String> {
    while let Some(next) = step(client, exchange).await? {
        exchange = next;
    }
    Ok(())
}

async fn log_in(
    world: &World,
    hash: Option<ScramHash>,
    user: &str,
    password: &str,
) -> Result<Client, String> {
    let mut client = connect(world);
    let exchange = begin(&mut client, hash, user, password).await;
    finish(&mut client, exchange).await.map(|()| client)
}

/// Sets the password of a user for SCRAM-SHA-512, or removes it.
async fn set_password(world: &World, user: &str, password: Option<&str>) -> io::Result<()> {
    let name = user.to_owned();
    let hash = ScramHash::Sha512;
    let salt = Bytes::from_static(b"salt");
    let mut request = AlterUserScramCredentialsRequest::default();

    match password {
        None => request.deletions.push(ScramCredentialDeletion {
            name,
            mechanism: hash.code(),
        }),
        Some(password) => request.upsertions.push(ScramCredentialUpsertion {
            name,
            mechanism: hash.code(),
            iterations: i32::try_from(ITERATIONS_MIN).unwrap(),
            salted_password: hash.salted_password(password, &salt, ITERATIONS_MIN).into(),
            salt,
        }),
    }

    let response: AlterUserScramCredentialsResponse = world
        .connect()
        .call(ApiKey::AlterUserScramCredentials, 0, &request)
        .await?;
    assert_eq!(response.results[0].error_code, 0, "{response:?}");

    Ok(())
}

#[test]
fn password_in_the_metadata_replaces_that_in_the_settings_for_both_mechanisms() {
    simulate(1, |mut world: World| async move {
        secure(&mut world, "first");

        let node = world.start().await;

        for hash in [SHA_256, SHA_512] {
            assert!(
                log_in(&world, hash, "admin", "first").await.is_ok(),
                "{hash:?}"
            );
        }

        set_password(&world, "admin", Some("second")).await.unwrap();

        for hash in [SHA_256, SHA_512] {
            assert!(
                log_in(&world, hash, "admin", "first").await.is_err(),
                "{hash:?}"
            );
        }

        assert!(log_in(&world, SHA_512, "admin", "second").await.is_ok());

        node.shutdown().await;
    });
}

#[test]
fn login_fails_if_its_password_is_replaced_or_removed_before_the_proof() {
    simulate(2, |mut world: World| async move {
        secure(&mut world, "first");

        let node = world.start().await;

        for next in [Some("second"), None] {
            set_password(&world, "bob", Some("first")).await.unwrap();

            let mut client = connect(&world);
            let exchange = begin(&mut client, SHA_512, "bob", "first").await;
            let proof = step(&mut client, exchange).await.unwrap().unwrap();
            set_password(&world, "bob", next).await.unwrap();
            assert!(finish(&mut client, proof).await.is_err(), "{next:?}");
        }

        node.shutdown().await;
    });
}

#[test]
fn empty_password_in_the_settings_lets_nobody_in() {
    simulate(3, |mut world: World| async move {
        secure(&mut world, "");

        let node = world.start().await;
        let refusal = log_in(&world, PLAIN, "admin", "").await.err();
        assert_eq!(
            refusal.as_deref(),
            Some("Authentication failed: password not specified")
        );

        for hash in [SHA_256, SHA_512] {
            assert!(log_in(&world, hash, "admin", "").await.is_err(), "{hash:?}");
        }

        assert!(log_in(&world, PLAIN, "alice", "secret").await.is_ok());

        node.shutdown().await;
    });
}

#[test]
fn empty_password_in_the_metadata_lets_nobody_in() {
    simulate(5, |mut world: World| async move {
        secure(&mut world, "first");

        let node = world.start().await;

        for (password, is_accepted) in [("secret", true), ("", false), ("another", true)] {
            set_password(&world, "bob", Some(password)).await.unwrap();

            for attempt in 1..=2 {
                let login = log_in(&world, SHA_512, "bob", password).await;
                assert_eq!(
                    login.is_ok(),
                    is_accepted,
                    "{password:?}, attempt {attempt}"
                );
            }
        }

        node.shutdown().await;
    });
}

#[test]
fn only_a_complete_renewal_prolongs_a_session() {
    simulate(4, |mut world: World| async move {
        secure(&mut world, "first");

        let node = world.start().await;
        let mut client = log_in(&world, PLAIN, "alice", "secret").await.unwrap();

        // An idle client renews its session after the end.
        sleep(SESSION).await;
        let exchange = begin(&mut client, PLAIN, "alice", "secret").await;
        finish(&mut client, exchange).await.unwrap();
        assert!(client.metadata().await.is_ok());

        begin(&mut client, PLAIN, "alice", "secret").await;
        assert!(client.metadata().await.is_ok(), "the session still lasts");

        sleep(SESSION).await;
        assert!(client.metadata().await.is_err());

        node.shutdown().await;
    });
}

#[test]
fn clients_are_listed_with_their_principals_and_failed_logins_with_their_reasons() {
    simulate(1, |mut world: World| async move {
        secure(&mut world, "first");

        let _node = world.start().await;

        for _ in 0..2 {
            assert!(log_in(&world, PLAIN, "alice", "wrong").await.is_err());
        }

        assert!(connect(&world).metadata().await.is_err());

        let described =
            describe_clients(&mut log_in(&world, PLAIN, "alice", "secret").await.unwrap()).await;
        assert_eq!(
            described
                .clients
                .iter()
                .map(|client| &client.principal)
                .collect::<Vec<_>>(),
            ["User:alice"]
        );

        let failed: Vec<_> = described
            .failed_logins
            .iter()
            .map(|it| (&*it.listener, &*it.reason, it.count))
            .collect();
        let expected = [
            (
                "SECURED",
                "Authentication failed: Invalid username or password",
                2,
            ),
            (
                "SECURED",
                "not authenticated: a request before the login is complete",
                1,
            ),
        ];

        assert_eq!(failed, expected);
    });
}

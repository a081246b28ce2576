//! A broker on which clients create delegation tokens and log in with them.

use std::time::Duration;

use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::create_delegation_token_request::CreatableRenewers;
use dohle_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use dohle_protocol::messages::{
    CreateAclsRequest, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use dohle_protocol::{ErrorCode, Request};
use dohle_security::delegation_tokens::password;
use dohle_security::login::{Account, Exchange};
use dohle_security::scram::ScramHash;
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::simulation::{Client, World, simulate};

type Token = CreateDelegationTokenResponse;

const ENABLED: &str = "delegation.token.secret.key=secret";

/// Adds the listener SECURED, on which the password of each user is its name. Tokens last for 10 seconds.
fn secure(world: &mut World, more: &str) {
    world.configure(&format!(
        "listeners=PLAINTEXT://localhost:9092,SECURED://localhost:9094\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n\
         listener.name.secured.plain.sasl.jaas.config=PlainLoginModule required user_alice=alice user_bob=bob user_carol=carol;\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS\n\
         delegation.token.expiry.time.ms=10000\ndelegation.token.expiry.check.interval.ms=60000\n{more}\n"
    ));
}

async fn call<Q: Request>(client: &mut Client, request: &Q) -> Q::Response {
    client.call(Q::KEY, Q::MAX_VERSION, request).await.unwrap()
}

/// Returns the lifetime of the session in milliseconds, or `None` if the login is refused.
async fn authenticate(
    client: &mut Client,
    account: &Account,
    mut exchange: Exchange,
) -> Option<i64> {
    assert_eq!(
        call(
            client,
            &SaslHandshakeRequest {
                mechanism: account.mechanism().to_owned()
            }
        )
        .await
        .error_code,
        0
    );

    loop {
        let response = call(
            client,
            &SaslAuthenticateRequest {
                auth_bytes: exchange.token().into(),
            },
        )
        .await;

        if response.error_code != 0 {
            return None;
        }

        match exchange.advance(&response.auth_bytes).unwrap() {
            Some(next) => exchange = next,
            None => return Some(response.session_lifetime_ms),
        }
    }
}

fn connect(world: &World) -> Client {
    Client::new(world.network.connect("SECURED").unwrap())
}

async fn user(world: &World, name: &str) -> Client {
    let mut client = connect(world);
    let account = Account {
        hash: None,
        user: name.into(),
        password: name.into(),
    };
    authenticate(&mut client, &account, account.begin(""))
        .await
        .unwrap();

    client
}

fn account_of(token: &Token, hash: ScramHash) -> Account {
    Account {
        hash: Some(hash),
        user: token.token_id.clone(),
        password: password(&token.hmac),
    }
}

async fn log_in(client: &mut Client, token: &Token) -> Option<i64> {
    let account = account_of(token, ScramHash::Sha256);
    authenticate(client, &account, account.begin_with_token("nonce")).await
}

async fn create(client: &mut Client, owner: Option<&str>, renewers: &[&str]) -> Token {
    let renewer = |name: &&str| CreatableRenewers {
        principal_type: "User".into(),
        principal_name: (*name).into(),
    };
    let request = CreateDelegationTokenRequest {
        owner_principal_type: owner.map(|_| "User".to_owned()),
        owner_principal_name: owner.map(str::to_owned),
        renewers: renewers.iter().map(renewer).collect(),
        max_lifetime_ms: -1,
    };

    call(client, &request).await
}

async fn renew(client: &mut Client, token: &Token) -> i16 {
    call(
        client,
        &RenewDelegationTokenRequest {
            hmac: token.hmac.clone(),
            renew_period_ms: -1,
        },
    )
    .await
    .error_code
}

async fn remove(client: &mut Client, token: &Token) -> i16 {
    call(
        client,
        &ExpireDelegationTokenRequest {
            hmac: token.hmac.clone(),
            expiry_time_period_ms: -1,
        },
    )
    .await
    .error_code
}

/// The error codes of all four APIs.
async fn errors(client: &mut Client, token: &Token) -> [i16; 4] {
    let described = call(client, &DescribeDelegationTokenRequest { owners: None })
        .await
        .error_code;
    [
        described,
        create(client, None, &[]).await.error_code,
        renew(client, token).await,
        remove(client, token).await,
    ]
}

/// The owners of the tokens that a client sees, in order.
async fn visible(client: &mut Client, asked: Option<&[&str]>) -> Vec<String> {
    let owner = |name: &&str| DescribeDelegationTokenOwner {
        principal_type: "User".into(),
        principal_name: (*name).into(),
    };
    let request = DescribeDelegationTokenRequest {
        owners: asked.map(|names| names.iter().map(owner).collect()),
    };
    let response = call(client, &request).await;
    assert_eq!(response.error_code, 0);

    let mut owners: Vec<String> = response
        .tokens
        .into_iter()
        .map(|token| token.principal_name)
        .collect();
    owners.sort();

    owners
}

async fn allow(
    world: &World,
    user: &str,
    operation: Operation,
    resource: ResourceType,
    name: &str,
) {
    let creation = AclCreation {
        resource_type: resource.code(),
        resource_name: name.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
    };

    let response = call(
        &mut world.connect(),
        &CreateAclsRequest {
            creations: vec![creation],
        },
    )
    .await;

    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}

#[test]
fn holder_of_a_token_has_the_rights_of_its_owner_but_cannot_manage_tokens() {
    simulate(1, |mut world: World| async move {
        secure(&mut world, ENABLED);

        let node = world.start().await;

        for topic in ["orders", "payments"] {
            world.connect().create_topic(topic, 1, &[]).await.unwrap();
        }

        allow(
            &world,
            "alice",
            Operation::Describe,
            ResourceType::Topic,
            "orders",
        )
        .await;

        let token = create(&mut user(&world, "alice").await, None, &[]).await;
        let not_allowed = [ErrorCode::DelegationTokenRequestNotAllowed.code(); 4];
        for hash in ScramHash::ALL {
            let mut holder = connect(&world);
            let account = account_of(&token, hash);
            assert!(
                authenticate(&mut holder, &account, account.begin_with_token("nonce"))
                    .await
                    .is_some()
            );

            let topics = holder.metadata().await.unwrap().topics;
            assert_eq!(
                topics
                    .into_iter()
                    .filter_map(|topic| topic.name)
                    .collect::<Vec<_>>(),
                ["orders"]
            );
            assert_eq!(errors(&mut holder, &token).await, not_allowed);

            // Without the extension, the id is the name of an unknown user.
            assert_eq!(
                authenticate(&mut connect(&world), &account, account.begin("nonce")).await,
                None
            );
        }

        assert_eq!(errors(&mut world.connect(), &token).await, not_allowed);

        let mistyped = Token {
            hmac: token.hmac.slice(1..),
            ..token
        };
        assert_eq!(log_in(&mut connect(&world), &mistyped).await, None);

        node.shutdown().await;
    });
}

#[test]
fn session_ends_with_its_token_unless_that_is_renewed() {
    simulate(2, |mut world: World| async move {
        secure(&mut world, ENABLED);

        let node = world.start().await;
        let mut alice = user(&world, "alice").await;
        let mut holder = connect(&world);
        let token = create(&mut alice, None, &[]).await;
        sleep(Duration::from_secs(6)).await;
        assert!((3000..=4000).contains(&log_in(&mut holder, &token).await.unwrap()));
        assert_eq!(renew(&mut alice, &token).await, 0);
        assert!((9000..=10_000).contains(&log_in(&mut holder, &token).await.unwrap()));

        sleep(Duration::from_secs(8)).await;
        assert!(holder.metadata().await.is_ok());

        sleep(Duration::from_secs(3)).await;
        assert!(holder.metadata().await.is_err());
        assert_eq!(visible(&mut alice, None).await, ["alice"]);
        assert_eq!(
            log_in(&mut connect(&world), &token).await,
            None,
            "it has expired, although it is still stored"
        );

        sleep(Duration::from_secs(60)).await;
        assert!(visible(&mut alice, None).await.is_empty());

        let token = create(&mut alice, None, &[]).await;
        assert!(log_in(&mut connect(&world), &token).await.is_some());
        assert_eq!(remove(&mut alice, &token).await, 0);
        assert_eq!(log_in(&mut connect(&world), &token).await, None);

        node.shutdown().await;
    });
}

#[test]
fn tokens_of_other_users_need_acls() {
    simulate(3, |mut world: World| async move {
        secure(&mut world, ENABLED);

        let node = world.start().await;
        let mut alice = user(&world, "alice").await;
        let mut bob = user(&world, "bob").await;
        let mut carol = user(&world, "carol").await;
        let denied = ErrorCode::DelegationTokenAuthorizationFailed.code();
        assert_eq!(
            create(&mut alice, Some("dave"), &[]).await.error_code,
            denied
        );

        allow(
            &world,
            "alice",
            Operation::CreateTokens,
            ResourceType::User,
            "User:dave",
        )
        .await;

        assert_eq!(create(&mut alice, Some("dave"), &[]).await.error_code, 0);
        assert_eq!(
            create(&mut alice, Some("bob"), &[]).await.error_code,
            denied
        );

        let own = create(&mut alice, Some("alice"), &["bob"]).await;

        assert_eq!(visible(&mut alice, None).await, ["alice", "dave"]);
        assert_eq!(visible(&mut alice, Some(&["bob"])).await, ["alice"]);
        assert!(visible(&mut alice, Some(&[])).await.is_empty());
        assert_eq!(visible(&mut bob, None).await, ["alice"]);
        assert!(
            visible(&mut carol, Some(&["alice", "dave"]))
                .await
                .is_empty()
        );

        allow(
            &world,
            "carol",
            Operation::DescribeTokens,
            ResourceType::User,
            "User:dave",
        )
        .await;

        assert_eq!(visible(&mut carol, None).await, ["dave"]);

        allow(
            &world,
            "carol",
            Operation::Describe,
            ResourceType::DelegationToken,
            &own.token_id,
        )
        .await;

        assert_eq!(visible(&mut carol, None).await, ["alice", "dave"]);

        node.shutdown().await;
    });
}

#[test]
fn token_outlasts_a_restart_but_not_its_secret() {
    simulate(4, |mut world: World| async move {
        secure(&mut world, ENABLED);

        let node = world.start().await;
        let token = create(&mut user(&world, "alice").await, None, &[]).await;
        node.shutdown().await;

        for (setting, error) in [
            (
                "delegation.token.secret.key=another",
                ErrorCode::DelegationTokenNotFound,
            ),
            (
                "delegation.token.secret.key=",
                ErrorCode::DelegationTokenAuthDisabled,
            ),
            (ENABLED, ErrorCode::None),
        ] {
            secure(&mut world, setting);

            let node = world.start().await;
            assert_eq!(
                log_in(&mut connect(&world), &token).await.is_some(),
                error == ErrorCode::None,
                "{setting}"
            );
            assert_eq!(
                renew(&mut user(&world, "alice").await, &token).await,
                error.code(),
                "{setting}"
            );

            node.shutdown().await;
        }
    });
}

//! Logins while the only broker is frozen: it takes connections, and never answers.

use std::net::{Ipv4Addr, TcpListener};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use tokio::task::LocalSet;
use tokio::time::advance;

use super::*;

const PEER: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

async fn with_frozen_broker(test: impl AsyncFnOnce(Rc<Access>)) {
    let broker = TcpListener::bind((PEER, 0)).unwrap();
    let mut properties = Properties::default();
    properties.set(
        "bootstrap.servers",
        &broker.local_addr().unwrap().to_string(),
    );

    properties.set("security.protocol", "SASL_PLAINTEXT");
    properties.set_account(Account {
        hash: None,
        user: "registry".to_owned(),
        password: "secret".to_owned(),
    });

    let cluster = Cluster::new(&properties, CLIENT_ID, |_| {}).unwrap();
    LocalSet::new()
        .run_until(test(Rc::new(Access::new(
            properties,
            cluster,
            true,
            Anonymous::None,
        ))))
        .await;
}

fn basic(account: &str) -> String {
    format!("Basic {}", STANDARD.encode(account))
}

/// As if the brokers had just accepted the credentials.
fn accept(access: &Access, header: &str, mechanism: SaslMechanism) {
    let now = Instant::now();
    let expiry_ms = Credentials::parse(header.as_bytes()).unwrap().expiry_ms();
    let login = Login {
        mechanism,
        accepted: now,
        tried: now,
        expiry_ms,
    };

    access
        .slot(digest(header.as_bytes()))
        .verdict
        .set(Verdict::Accepted(login));
}

/// `None` if the caller hangs up first.
async fn outcome(access: &Rc<Access>, header: &str, patience_ms: u64) -> Option<Result<(), Code>> {
    let authenticated = access.authenticate(PEER, Some(header.as_bytes()));
    let result = timeout(Duration::from_millis(patience_ms), authenticated)
        .await
        .ok()?;
    Some(result.map(drop).map_err(|error| error.code))
}

#[tokio::test(start_paused = true)]
async fn abandoned_logins_are_no_wrong_passwords() {
    with_frozen_broker(async |access| {
        for _ in 0..20 {
            let outcome = outcome(&access, &basic("alice:right"), 500).await;
            assert!(
                matches!(outcome, None | Some(Err(Code::StoreTimedOut))),
                "{outcome:?}"
            );
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn hanging_up_does_not_get_around_the_limit_on_guesses() {
    with_frozen_broker(async |access| {
        for guess in 0..5 {
            assert_eq!(
                outcome(&access, &basic(&format!("alice:{guess}")), 10).await,
                None
            );
        }

        assert_eq!(
            outcome(&access, &basic("alice:5"), 10).await,
            Some(Err(Code::TooManyRequests))
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn known_callers_wait_for_a_second_at_most() {
    with_frozen_broker(async |access| {
        let headers: Vec<_> = (0..3 * CONCURRENT_LOGINS_MAX)
            .map(|user| basic(&format!("{user}:right")))
            .collect();
        headers
            .iter()
            .for_each(|header| accept(&access, header, SaslMechanism::Plain));
        advance(LOGIN_LIFETIME).await;

        let call = |header: String| {
            let access = Rc::clone(&access);
            spawn_local(async move { outcome(&access, &header, 1100).await })
        };
        for caller in headers.into_iter().map(call).collect::<Vec<_>>() {
            assert_eq!(caller.await.unwrap(), Some(Ok(())));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn expired_token_reads_only_if_the_brokers_still_accept_it() {
    with_frozen_broker(async |access| {
        for (seconds_left, expected) in [(3600, Ok(())), (-1, Err(Code::StoreTimedOut))] {
            let claims = format!(
                r#"{{"sub":"alice","exp":{}.5}}"#,
                LiveClock.now_ms() / 1000 + seconds_left - 1
            );
            let header = format!("Bearer e30.{}.", URL_SAFE_NO_PAD.encode(claims));
            accept(&access, &header, SaslMechanism::OAuthBearer);
            assert_eq!(outcome(&access, &header, 60_000).await, Some(expected));
        }
    })
    .await;
}

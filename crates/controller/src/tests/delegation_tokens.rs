//! Who may change a delegation token, and for how long it lasts.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dohle_config::{ServerConfig, Settings};
use dohle_metadata::features::{METADATA_VERSION, METADATA_VERSION_LEVEL, READABLE_RECORDS};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_delegation_token_request::CreatableRenewers;
use dohle_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};
use dohle_seams::WallClock;
use dohle_security::{ClientIdentity, Principal};

use super::cluster::{Cluster, registration};
use super::credential_changes::check;
use crate::Requester;

/// A clock that stands at the time that a test sets.
#[derive(Debug, Default)]
pub(super) struct ManualClock(AtomicI64);

impl WallClock for ManualClock {
    fn now_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

const SETTINGS: &str = "delegation.token.secret.key=s\ndelegation.token.expiry.time.ms=100\ndelegation.token.max.lifetime.ms=250";

struct Fixture {
    cluster: Cluster,
    clock: Arc<ManualClock>,
}

fn user(name: &str) -> Requester {
    let principal = Principal::new(Principal::USER, name);
    let address = Ipv4Addr::LOCALHOST.into();
    let client = ClientIdentity {
        principal,
        address,
        client_id: None,
        knows_quota_errors: true,
    };

    Requester::Client {
        client,
        is_forwarded: true,
    }
}

fn checked<T>(error_code: i16, value: T) -> Result<T, ErrorCode> {
    if error_code == 0 {
        Ok(value)
    } else {
        Err(ErrorCode::from_code(error_code).unwrap())
    }
}

/// A request of a token for alice, which bob may renew.
fn request(max_lifetime_ms: i64) -> CreateDelegationTokenRequest {
    CreateDelegationTokenRequest {
        owner_principal_type: Some("User".to_owned()),
        owner_principal_name: Some("alice".to_owned()),
        renewers: vec![CreatableRenewers {
            principal_type: "User".to_owned(),
            principal_name: "bob".to_owned(),
        }],
        max_lifetime_ms,
    }
}

impl Fixture {
    fn new(lines: &str, metadata_version: i16) -> Self {
        let mut settings = Settings::built_in();
        lines
            .lines()
            .for_each(|line| settings.set_override(line).unwrap());

        let configure =
            |config: &mut ServerConfig| *config = ServerConfig::resolve(&settings).unwrap().0;
        let mut cluster =
            Cluster::with_features(&[(METADATA_VERSION, metadata_version)], 1, configure);
        let clock = Arc::new(ManualClock::default());
        cluster.settings.clock = Arc::clone(&clock) as Arc<dyn WallClock>;
        cluster.fail_over();

        Self { cluster, clock }
    }

    fn at(&mut self, now_ms: i64) -> &mut Self {
        self.clock.0.store(now_ms, Ordering::Relaxed);
        self
    }

    fn create(
        &mut self,
        request: &CreateDelegationTokenRequest,
    ) -> Result<CreateDelegationTokenResponse, ErrorCode> {
        let response = self
            .cluster
            .controller
            .create_token(request, &user("scheduler"));
        assert_eq!(
            self.cluster.commit().len(),
            usize::from(response.error_code == 0)
        );

        checked(response.error_code, response)
    }

    fn renew(
        &mut self,
        name: &str,
        token: &CreateDelegationTokenResponse,
        period: i64,
    ) -> Result<i64, ErrorCode> {
        let request = RenewDelegationTokenRequest {
            hmac: token.hmac.clone(),
            renew_period_ms: period,
        };
        let response = self.cluster.controller.renew_token(&request, &user(name));
        self.cluster.commit();

        checked(response.error_code, response.expiry_timestamp_ms)
    }

    fn expire(
        &mut self,
        name: &str,
        token: &CreateDelegationTokenResponse,
        period: i64,
    ) -> Result<i64, ErrorCode> {
        let request = ExpireDelegationTokenRequest {
            hmac: token.hmac.clone(),
            expiry_time_period_ms: period,
        };
        let response = self.cluster.controller.expire_token(&request, &user(name));
        self.cluster.commit();

        checked(response.error_code, response.expiry_timestamp_ms)
    }

    fn remaining_after_removal(&mut self) -> Vec<String> {
        self.cluster.controller.remove_expired_tokens();
        self.cluster.commit();
        self.cluster
            .committed
            .accounts()
            .tokens()
            .map(|token| token.token_id.clone())
            .collect()
    }
}

#[test]
fn renewals_end_at_the_maximum_lifetime() {
    let mut fixture = Fixture::new(SETTINGS, METADATA_VERSION_LEVEL);
    for (asked, expected) in [
        (40, (40, 40)),
        (200, (100, 200)),
        (i64::MAX, (100, 250)),
        (0, (100, 250)),
    ] {
        let token = fixture.create(&request(asked)).unwrap();
        assert_eq!(
            (token.expiry_timestamp_ms, token.max_timestamp_ms),
            expected,
            "{asked}"
        );
    }

    let token = fixture.create(&request(-1)).unwrap();
    assert_eq!(fixture.at(50).renew("alice", &token, 30), Ok(80));
    assert_eq!(fixture.at(80).renew("alice", &token, i64::MAX), Ok(180));
    assert_eq!(fixture.at(170).renew("alice", &token, -1), Ok(250));
    assert_eq!(fixture.expire("alice", &token, i64::MAX), Ok(250));
    assert_eq!(
        fixture.at(251).renew("alice", &token, -1),
        Err(ErrorCode::DelegationTokenExpired)
    );
    assert_eq!(
        fixture.expire("alice", &token, 10),
        Err(ErrorCode::DelegationTokenExpired)
    );
}

#[test]
fn only_the_owner_and_the_renewers_change_a_token_also_under_another_leader() {
    let mut fixture = Fixture::new(SETTINGS, METADATA_VERSION_LEVEL);
    let token = fixture.create(&request(-1)).unwrap();
    assert_eq!(
        (
            &*token.principal_name,
            &*token.token_requester_principal_name
        ),
        ("alice", "scheduler")
    );

    fixture.cluster.fail_over();

    for stranger in ["scheduler", "carol"] {
        assert_eq!(
            fixture.renew(stranger, &token, -1),
            Err(ErrorCode::DelegationTokenOwnerMismatch)
        );
        assert_eq!(
            fixture.expire(stranger, &token, -1),
            Err(ErrorCode::DelegationTokenOwnerMismatch)
        );
    }

    assert_eq!(fixture.at(10).renew("bob", &token, -1), Ok(110));
    assert_eq!(fixture.expire("bob", &token, -1), Ok(10));
    assert_eq!(
        fixture.renew("alice", &token, -1),
        Err(ErrorCode::DelegationTokenNotFound)
    );
}

#[test]
fn only_expired_tokens_are_removed() {
    let mut fixture = Fixture::new(SETTINGS, METADATA_VERSION_LEVEL);
    let [short, long] = [40, -1].map(|lifetime| fixture.create(&request(lifetime)).unwrap());
    assert_eq!(fixture.at(40).remaining_after_removal().len(), 2);
    assert!(fixture.at(41).cluster.controller.has_expired_tokens());
    assert_eq!(fixture.remaining_after_removal(), [long.token_id]);
    assert!(!fixture.cluster.controller.has_expired_tokens());
    assert_eq!(
        fixture.renew("alice", &short, -1),
        Err(ErrorCode::DelegationTokenNotFound)
    );
}

#[test]
fn no_token_is_created_that_a_node_could_not_use() {
    let refusal = |settings, level| {
        Fixture::new(settings, level)
            .create(&request(-1))
            .unwrap_err()
    };
    assert_eq!(
        refusal("", METADATA_VERSION_LEVEL),
        ErrorCode::DelegationTokenAuthDisabled
    );
    assert_eq!(
        refusal("delegation.token.secret.key=", METADATA_VERSION_LEVEL),
        ErrorCode::DelegationTokenAuthDisabled
    );
    assert_eq!(refusal(SETTINGS, 13), ErrorCode::UnsupportedVersion);

    let mut fixture = Fixture::new(SETTINGS, METADATA_VERSION_LEVEL);
    let mut of_group = request(-1);
    let mut for_group = request(-1);
    of_group.owner_principal_type = Some("Group".to_owned());
    for_group.renewers[0].principal_type = "Group".to_owned();

    for request in [of_group, for_group] {
        assert_eq!(
            fixture.create(&request),
            Err(ErrorCode::InvalidPrincipalType)
        );
    }

    let crowded = CreateDelegationTokenRequest {
        renewers: vec![request(-1).renewers.remove(0); 4000],
        ..request(-1)
    };
    assert_eq!(fixture.create(&crowded), Err(ErrorCode::InvalidRequest));

    let mut earlier_release = registration(1, 1);
    earlier_release
        .features
        .retain(|feature| feature.name != READABLE_RECORDS.0);
    fixture.cluster.register(&earlier_release).unwrap();
    assert_eq!(
        fixture.create(&request(-1)),
        Err(ErrorCode::UnsupportedVersion)
    );
}

#[test]
fn tokens_go_with_the_last_credential_of_their_owner_or_requester() {
    for (name, tokens_left) in [("alice", 0), ("scheduler", 0), ("bob", 1)] {
        let mut fixture = Fixture::new(SETTINGS, METADATA_VERSION_LEVEL);
        fixture.create(&request(-1)).unwrap();

        let cluster = &mut fixture.cluster;
        let count = |cluster: &Cluster| cluster.committed.accounts().tokens().count();
        let success = [(name, ErrorCode::None, "")];
        check(cluster, &[], &[(name, 1, 4096)], &success);
        check(cluster, &[], &[(name, 2, 4096)], &success);

        check(cluster, &[(name, 1)], &[], &success);
        assert_eq!(count(cluster), 1, "{name} can still log in");

        check(cluster, &[(name, 2)], &[], &success);
        assert_eq!(count(cluster), tokens_left, "{name}");
    }
}

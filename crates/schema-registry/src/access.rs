//! Who a caller is, and what they may change. The brokers decide both: the registry logs in as the caller, and asks
//! for the caller's rights.

mod credentials;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::admin::operation_name;
use dohle_client::{Admin, ClientError, Cluster, Properties, Route};
use dohle_http::server::{LOGIN_LIFETIME, LoginAttempts};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{DescribeClusterRequest, MetadataRequest};
use dohle_seams::WallClock as _;
use dohle_seams::live::LiveClock;
use dohle_security::login::Account;
use dohle_security::{Operation, SaslMechanism};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use self::credentials::Credentials;
use crate::api::Right;
use crate::content::{Digest, digest};
use crate::error::{ApiError, Code};
use crate::server::CLIENT_ID;
use crate::settings::Anonymous;

/// For how long a login permits reading while no broker answers.
const LOGIN_LIFETIME_IN_OUTAGE: Duration = Duration::from_hours(24);
/// For how long a known caller waits for the brokers to confirm the login. The check goes on after that.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);
/// For how long refused credentials are refused without asking again.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(2);
/// The most logins at a time; further ones wait. Logins under way count as failures, so they must stay below the limit
/// for an address.
const CONCURRENT_LOGINS_MAX: usize = 16;
const LOCKOUT: Duration = Duration::from_secs(60);
const LOGINS_MAX: usize = 10_000;
/// The brokers are away if the registry itself cannot log in within this time.
const PATIENCE: Duration = Duration::from_secs(3);
/// The longest wait for a refusal. Brokers may delay a refusal (`connection.failed.authentication.delay.ms`). Silence
/// towards one caller counts as one.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(30);

/// Whose rights count.
pub(crate) enum Caller {
    /// A caller without credentials.
    Anonymous,
    /// The brokers have accepted these credentials with this mechanism.
    User(Credentials, SaslMechanism, Rc<Slot>),
}

impl Caller {
    /// The name of the caller, for the log.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Anonymous => "ANONYMOUS".to_owned(),
            Self::User(Credentials::Password { user, .. }, ..) => user.clone(),
            Self::User(token, ..) => token.subject().unwrap_or_else(|| "(token)".to_owned()),
        }
    }
}

/// What the brokers have said about some credentials.
#[derive(Clone, Copy, Default)]
enum Verdict {
    #[default]
    Unknown,
    Accepted(Login),
    Refused(Instant),
}

#[derive(Clone, Copy)]
struct Login {
    mechanism: SaslMechanism,
    accepted: Instant,
    /// The last attempt, which may have found no broker.
    tried: Instant,
    /// When a token expires, in milliseconds since the epoch.
    expiry_ms: Option<i64>,
}

/// What is known of some credentials.
#[derive(Default)]
pub(crate) struct Slot {
    verdict: Cell<Verdict>,
    /// Requests with the same credentials share one question to the brokers.
    asking: Arc<Mutex<()>>,
}

impl Slot {
    /// The login that goes on while no broker answers. Only the brokers can say whether an expired token still counts.
    fn known_login(&self) -> Option<Login> {
        let Verdict::Accepted(login) = self.verdict.get() else {
            return None;
        };

        let has_expired = login
            .expiry_ms
            .is_some_and(|time| time <= LiveClock.now_ms());
        (!has_expired && login.accepted.elapsed() < LOGIN_LIFETIME_IN_OUTAGE).then_some(login)
    }

    /// The outcome of a recent login, or `None` if the brokers must be asked.
    fn recent_outcome(&self) -> Option<Result<SaslMechanism, ApiError>> {
        if matches!(self.verdict.get(), Verdict::Refused(time) if time.elapsed() < REFUSAL_LIFETIME)
        {
            return Some(Err(refused_login()));
        }

        self.known_login()
            .filter(|login| login.tried.elapsed() < LOGIN_LIFETIME)
            .map(|login| Ok(login.mechanism))
    }

    fn refuse(&self) -> ApiError {
        self.verdict.set(Verdict::Refused(Instant::now()));
        refused_login()
    }
}

pub(crate) struct Access {
    /// The properties of the registry's own client. A caller's credentials replace its login.
    properties: Properties,
    own_cluster: Cluster,
    has_logins: bool,
    anonymous: Anonymous,
    attempts: RefCell<LoginAttempts>,
    turns: Arc<Semaphore>,
    /// When a guess at a user's password from an address was last turned away.
    lockouts: RefCell<HashMap<(IpAddr, String), Instant>>,
    /// The logins, by the digest of the header, so that no password is kept.
    logins: RefCell<HashMap<Digest, Rc<Slot>>>,
}

impl Access {
    pub(crate) fn new(
        properties: Properties,
        own_cluster: Cluster,
        has_logins: bool,
        anonymous: Anonymous,
    ) -> Self {
        Self {
            properties,
            own_cluster,
            has_logins,
            anonymous,
            attempts: RefCell::default(),
            turns: Arc::new(Semaphore::new(CONCURRENT_LOGINS_MAX)),
            lockouts: RefCell::default(),
            logins: RefCell::default(),
        }
    }

    /// Lets a caller in, who may then read everything. `header` is the value of `Authorization`.
    pub(crate) async fn authenticate(
        self: &Rc<Self>,
        peer: IpAddr,
        header: Option<&[u8]>,
    ) -> Result<Caller, ApiError> {
        let header = match header {
            Some(header) if self.has_logins => header,
            _ if self.anonymous == Anonymous::None => return Err(no_credentials()),
            _ => return Ok(Caller::Anonymous),
        };

        let credentials = Credentials::parse(header).ok_or_else(no_credentials)?;
        // A lockout also refuses the right password, or the difference would reveal it.
        let lockout = self
            .lockouts
            .borrow()
            .get(&(peer, credentials.guessed_name()))
            .copied();

        if lockout.is_some_and(|time| time.elapsed() < LOCKOUT) {
            return Err(too_many_logins());
        }

        let slot = self.slot(digest(header));
        let check = || Rc::clone(self).check(peer, credentials.clone(), Rc::clone(&slot));
        let mechanism = match (slot.recent_outcome(), slot.known_login()) {
            (Some(outcome), _) => outcome?,
            (None, Some(known)) => match timeout(CONFIRMATION_WAIT, spawn_local(check())).await {
                Ok(checked) => checked.expect("a check does not panic")?,
                Err(_) => known.mechanism,
            },
            (None, None) => check().await?,
        };

        Ok(Caller::User(credentials, mechanism, slot))
    }

    /// Asks the brokers when it is its turn, unless another request has done so meanwhile.
    async fn check(
        self: Rc<Self>,
        peer: IpAddr,
        credentials: Credentials,
        slot: Rc<Slot>,
    ) -> Result<SaslMechanism, ApiError> {
        let asking = Arc::clone(&slot.asking).lock_owned().await;

        if let Some(outcome) = slot.recent_outcome() {
            return outcome;
        }

        let turn = Arc::clone(&self.turns).acquire_owned().await;

        // Only new credentials can be a guess. An application that repeats its old password causes no lockout.
        let guess =
            matches!(slot.verdict.get(), Verdict::Unknown).then(|| credentials.guessed_name());
        if let Some(name) = &guess {
            self.admit(peer, name)?;
        }

        // It goes on if the caller hangs up, so that only the brokers' answer decides whether it counts as a failure.
        let login = spawn_local(async move {
            let _held = (asking, turn);
            let outcome = self.log_in(&credentials, &slot).await;

            match guess {
                // The name is left out, because people type passwords into the wrong field.
                Some(_) if matches!(slot.verdict.get(), Verdict::Refused(_)) => {
                    tracing::info!(%peer, "a login to the schema registry has failed");
                }
                Some(name) => self.attempts.borrow_mut().succeeded(peer, &name),
                None => {}
            }

            outcome
        });

        login.await.expect("a login does not panic")
    }

    /// Counts a guess, or locks the user out at that address.
    fn admit(&self, peer: IpAddr, name: &str) -> Result<(), ApiError> {
        if self.attempts.borrow_mut().admit(Instant::now(), peer, name) {
            return Ok(());
        }

        let mut lockouts = self.lockouts.borrow_mut();
        if lockouts.len() >= LOGINS_MAX {
            lockouts.retain(|_, time| time.elapsed() < LOCKOUT);
        }

        if lockouts.len() < LOGINS_MAX {
            lockouts.insert((peer, name.to_owned()), Instant::now());
        }

        Err(too_many_logins())
    }

    fn slot(&self, key: Digest) -> Rc<Slot> {
        let mut logins = self.logins.borrow_mut();
        // Failures go first, then logins that have expired, and then all that are not in use.
        for age_max in [LOGIN_LIFETIME_IN_OUTAGE, LOGIN_LIFETIME, Duration::ZERO] {
            if logins.len() >= LOGINS_MAX {
                let is_young = |login: Login| login.accepted.elapsed() < age_max;
                logins.retain(|_, slot| {
                    Rc::strong_count(slot) > 1 || slot.known_login().is_some_and(is_young)
                });
            }
        }

        Rc::clone(logins.entry(key).or_default())
    }

    /// Asks the brokers, and keeps their verdict. While none answers, a known login goes on.
    async fn log_in(
        &self,
        credentials: &Credentials,
        slot: &Slot,
    ) -> Result<SaslMechanism, ApiError> {
        let mechanisms = slot.known_login().map_or_else(
            || self.mechanisms(credentials),
            |known| vec![known.mechanism],
        );
        for mechanism in mechanisms {
            let cluster = self.cluster_of(credentials, mechanism)?;
            let began = Instant::now();
            let opened = async {
                match open(&cluster, PATIENCE).await {
                    Err(error) if error.is_temporary() => open(&cluster, REFUSAL_DELAY_MAX).await,
                    other => other,
                }
            };

            let failure = tokio::select! {
                biased;
                opened = opened => match opened {
                    Err(error) if is_refused_login(&error) => continue,
                    // An outage would have shown by now.
                    Err(error) if error.is_temporary() && began.elapsed() > 3 * PATIENCE => continue,
                    other => other.err(),
                },
                error = self.outage() => Some(error),
            };

            let now = Instant::now();
            let login = match (failure, slot.known_login()) {
                (None, _) => Login {
                    mechanism,
                    accepted: now,
                    tried: now,
                    expiry_ms: credentials.expiry_ms(),
                },
                (Some(error), Some(known)) if error.is_temporary() => Login {
                    tried: now,
                    ..known
                },
                (Some(error), _) => {
                    return Err(
                        Code::StoreTimedOut.because(format!("No broker checks the login: {error}"))
                    );
                }
            };

            slot.verdict.set(Verdict::Accepted(login));
            return Ok(login.mechanism);
        }

        Err(slot.refuse())
    }

    /// Returns once the registry itself cannot log in. Most logins of callers end before the first attempt.
    async fn outage(&self) -> ClientError {
        loop {
            sleep(CONFIRMATION_WAIT).await;
            if let Err(error) = open(&self.own_cluster, PATIENCE).await {
                return error;
            }
        }
    }

    /// The mechanisms to try. HTTP does not name the mechanism of a password, so the registry tries its own one first,
    /// and then the others.
    fn mechanisms(&self, credentials: &Credentials) -> Vec<SaslMechanism> {
        if matches!(credentials, Credentials::Token(_)) {
            return vec![SaslMechanism::OAuthBearer];
        }

        let has_password =
            |it: &SaslMechanism| *it == SaslMechanism::Plain || it.scram_hash().is_some();
        let mut mechanisms: Vec<_> = SaslMechanism::ALL
            .into_iter()
            .filter(has_password)
            .collect();
        mechanisms.sort_by_key(|it| self.properties.get("sasl.mechanism") != Some(it.name()));

        mechanisms
    }

    /// A client that logs in as the caller. The credentials never become the text of a property, where they could name
    /// a file or end a JAAS option.
    fn cluster_of(
        &self,
        credentials: &Credentials,
        mechanism: SaslMechanism,
    ) -> Result<Cluster, ApiError> {
        let mut properties = self.properties.clone();

        match credentials.clone() {
            Credentials::Password { user, password } => {
                properties.set_account(Account {
                    hash: mechanism.scram_hash(),
                    user,
                    password,
                });
            }
            Credentials::Token(token) => properties
                .set_bearer_token(&token)
                .map_err(|_| refused_login())?,
        }

        let cluster = Cluster::new(&properties, CLIENT_ID, |_| {})
            .map_err(|error| Code::StoreFailed.because(error.message()))?;

        // The bootstrap broker may be down, or cut off with accounts and rights that have been removed since.
        cluster.learn_from(&self.own_cluster);
        Ok(cluster)
    }

    /// Refuses a change unless the brokers say now that the caller has the right.
    pub(crate) async fn authorize(&self, caller: &Caller, right: &Right) -> Result<(), ApiError> {
        let cluster = match caller {
            Caller::User(credentials, mechanism, _) => self.cluster_of(credentials, *mechanism)?,
            Caller::Anonymous if self.anonymous == Anonymous::Write => self.own_cluster.clone(),
            Caller::Anonymous if self.anonymous == Anonymous::WriteWithoutAcls => {
                if !Admin::new(self.own_cluster.clone())
                    .has_authorizer()
                    .await?
                {
                    return Ok(());
                }

                return Err(Code::Forbidden.because(
                    "The cluster has ACLs, and callers of this registry cannot log in. Let it connect with SASL, or \
                     set registry.anonymous.access=write, which gives every caller the rights of User:ANONYMOUS.",
                ));
            }
            Caller::Anonymous if self.has_logins => return Err(no_credentials()),
            Caller::Anonymous => {
                return Err(
                    Code::Forbidden.because("registry.anonymous.access permits no changes.")
                );
            }
        };

        let (operation, resource) = match right {
            Right::Topic(operation, topic) => (*operation, format!("the topic {topic}")),
            Right::Cluster => (Operation::AlterConfigs, "the cluster".to_owned()),
        };
        let operations = match (
            authorized_operations(&cluster.operation("authorize"), right).await,
            caller,
        ) {
            (Err(error), Caller::User(.., slot)) if is_refused_login(&error) => {
                return Err(slot.refuse());
            }
            (other, _) => other?,
        };

        if operations & (1 << operation.code()) != 0 {
            return Ok(());
        }

        let operation = operation_name(operation);
        tracing::info!(
            user = caller.name(),
            operation,
            resource,
            "the schema registry has denied a change"
        );

        // Brokers report the rights only to callers with Describe.
        Err(Code::Forbidden.because(format!(
            "This change needs the rights Describe and {operation} on {resource}."
        )))
    }
}

/// Logs in at any broker.
async fn open(cluster: &Cluster, patience: Duration) -> Result<(), ClientError> {
    cluster
        .operation_within("authenticate", patience)
        .open(Route::Any)
        .await
        .map(drop)
}

/// The bits of the operations that the client may do. Brokers also report them for a topic that does not exist.
async fn authorized_operations(cluster: &Cluster, right: &Right) -> Result<i32, ClientError> {
    match right {
        Right::Topic(_, topic) => {
            let request = MetadataRequest {
                topics: Some(vec![MetadataRequestTopic {
                    name: Some(topic.clone()),
                    ..Default::default()
                }]),
                allow_auto_topic_creation: false,
                include_topic_authorized_operations: true,
                ..Default::default()
            };

            let topics = cluster.call(Route::Any, &request).await?.topics;
            let described = topics
                .first()
                .filter(|it| it.error_code != ErrorCode::TopicAuthorizationFailed.code());
            Ok(described.map_or(0, |it| it.topic_authorized_operations))
        }
        Right::Cluster => {
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                ..Default::default()
            };
            let described = cluster.call(Route::Any, &request).await?;
            ClientError::check(described.error_code, described.error_message.as_deref())?;

            Ok(described.cluster_authorized_operations)
        }
    }
}

fn is_refused_login(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::SaslAuthenticationFailed | ErrorCode::UnsupportedSaslMechanism)
    )
}

fn no_credentials() -> ApiError {
    Code::Unauthorized.because(
        "Log in with the user and password of a Kafka account (Basic), or with its token (Bearer).",
    )
}

fn too_many_logins() -> ApiError {
    Code::TooManyRequests.because("Too many logins have failed. Wait for a minute.")
}

fn refused_login() -> ApiError {
    Code::Unauthorized.because("The brokers refuse these credentials.")
}

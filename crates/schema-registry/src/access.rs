//! Who a caller is, and what they may change. The brokers decide both: the registry logs in as the caller, and asks
//! for the caller's rights.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_client::admin::operation_name;
use dohle_client::{Admin, ClientError, Cluster, Properties, Route};
use dohle_http::server::LoginAttempts;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{DescribeClusterRequest, MetadataRequest};
use dohle_security::login::Account;
use dohle_security::{Operation, SaslMechanism};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use crate::api::Right;
use crate::content::{Digest, digest};
use crate::error::{ApiError, Code};
use crate::server::CLIENT_ID;
use crate::settings::Anonymous;

/// For how long a login permits reading, before the brokers are asked again. Each change logs in anew.
const LOGIN_LIFETIME: Duration = Duration::from_secs(60);
/// For how long it does while no broker answers.
const LOGIN_LIFETIME_IN_OUTAGE: Duration = Duration::from_hours(24);
/// For how long refused credentials are refused without asking again.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(2);
/// Further logins wait. Those under way count as failures, so they must stay below the limit for an address.
const CONCURRENT_LOGINS_MAX: usize = 16;
const LOCKOUT: Duration = Duration::from_secs(60);
const LOGINS_MAX: usize = 10_000;
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

impl Credentials {
    /// The name under which its failures are counted. It is short, whatever the caller has sent.
    fn guessed_name(&self) -> String {
        match self {
            Self::Password { user, .. } => STANDARD.encode(digest(user.as_bytes())),
            // Many applications may have tokens, which nobody can guess.
            Self::Token(token) => STANDARD.encode(digest(token.as_bytes())),
        }
    }
}

/// Whose rights count.
pub(crate) enum Caller {
    /// Without credentials.
    Anonymous,
    /// The brokers have accepted these credentials with this mechanism.
    User(Credentials, SaslMechanism),
}

impl Caller {
    /// For the log.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Anonymous => "ANONYMOUS",
            Self::User(Credentials::Password { user, .. }, _) => user,
            Self::User(Credentials::Token(_), _) => "(token)",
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
}

pub(crate) struct Access {
    /// Those of the registry's own client. A caller's credentials replace its login.
    properties: Properties,
    own_cluster: Cluster,
    has_logins: bool,
    anonymous: Anonymous,
    attempts: RefCell<LoginAttempts>,
    turns: Semaphore,
    /// When a guess at a user's password from an address was last turned away.
    lockouts: RefCell<HashMap<(IpAddr, String), Instant>>,
    /// By the digest of the header, so that no password is kept. Requests with the same one wait for each other.
    logins: RefCell<HashMap<Digest, Rc<Mutex<Verdict>>>>,
}

impl Access {
    pub(crate) fn new(properties: Properties, own_cluster: Cluster, has_logins: bool, anonymous: Anonymous) -> Self {
        Self {
            properties,
            own_cluster,
            has_logins,
            anonymous,
            attempts: RefCell::default(),
            turns: Semaphore::new(CONCURRENT_LOGINS_MAX),
            lockouts: RefCell::default(),
            logins: RefCell::default(),
        }
    }

    /// Lets a caller in, who may then read everything. `header` is the value of `Authorization`.
    pub(crate) async fn authenticate(&self, peer: IpAddr, header: Option<&[u8]>) -> Result<Caller, ApiError> {
        let Some(header) = header.filter(|_| self.has_logins) else {
            return if self.anonymous == Anonymous::None { Err(no_credentials()) } else { Ok(Caller::Anonymous) };
        };
        let credentials = credentials(header).ok_or_else(no_credentials)?;
        // Also the right password, or the difference would tell it from the wrong ones.
        let lockout = self.lockouts.borrow().get(&(peer, credentials.guessed_name())).copied();
        if lockout.is_some_and(|time| time.elapsed() < LOCKOUT) {
            return Err(too_many_logins());
        }
        let slot = self.slot(digest(header));
        let mut verdict = slot.lock().await;
        let known = match *verdict {
            Verdict::Accepted(login) if login.tried.elapsed() < LOGIN_LIFETIME => {
                return Ok(Caller::User(credentials, login.mechanism));
            }
            Verdict::Refused(time) if time.elapsed() < REFUSAL_LIFETIME => return Err(refused_login()),
            Verdict::Accepted(login) => Some(login).filter(|it| it.accepted.elapsed() < LOGIN_LIFETIME_IN_OUTAGE),
            Verdict::Refused(_) | Verdict::Unknown => None,
        };
        let _turn = self.turns.acquire().await;
        // Only new credentials can be a guess. An application that repeats its old password locks nobody out.
        let guess = matches!(*verdict, Verdict::Unknown).then(|| credentials.guessed_name());
        if guess.as_ref().is_some_and(|name| !self.attempts.borrow_mut().admit(Instant::now(), peer, name)) {
            let mut lockouts = self.lockouts.borrow_mut();
            if lockouts.len() >= LOGINS_MAX {
                lockouts.retain(|_, time| time.elapsed() < LOCKOUT);
            }
            if lockouts.len() < LOGINS_MAX {
                lockouts.insert((peer, credentials.guessed_name()), Instant::now());
            }
            return Err(too_many_logins());
        }
        let result = self.log_in(&credentials, known).await;
        if let Ok(None) = result {
            *verdict = Verdict::Refused(Instant::now());
            // The name is left out, because people type passwords into the wrong field.
            guess.inspect(|_| tracing::info!(%peer, "a login to the schema registry has failed"));
            return Err(refused_login());
        }
        guess.inspect(|name| self.attempts.borrow_mut().succeeded(peer, name));
        let login = result?.ok_or_else(refused_login)?;
        *verdict = Verdict::Accepted(login);
        Ok(Caller::User(credentials, login.mechanism))
    }

    fn slot(&self, key: Digest) -> Rc<Mutex<Verdict>> {
        let mut logins = self.logins.borrow_mut();
        // Failures go first, then logins that have expired, and then all.
        for age_max in [LOGIN_LIFETIME_IN_OUTAGE, LOGIN_LIFETIME, Duration::ZERO] {
            if logins.len() >= LOGINS_MAX {
                let is_kept =
                    |it: Verdict| matches!(it, Verdict::Accepted(login) if login.accepted.elapsed() < age_max);
                logins.retain(|_, slot| slot.try_lock().map_or(true, |verdict| is_kept(*verdict)));
            }
        }
        Rc::clone(logins.entry(key).or_default())
    }

    /// `None` if the brokers refuse the credentials. While none answers, a `known` login goes on.
    async fn log_in(&self, credentials: &Credentials, known: Option<Login>) -> Result<Option<Login>, ApiError> {
        let mechanisms = known.map_or_else(|| self.mechanisms(credentials), |known| vec![known.mechanism]);
        for mechanism in mechanisms {
            let cluster = self.cluster_of(credentials, mechanism)?;
            let opened = cluster.operation_within("authenticate", PATIENCE).open(Route::Any).await;
            let now = Instant::now();
            return match (opened, known) {
                (Ok(_), _) => Ok(Some(Login { mechanism, accepted: now, tried: now })),
                (Err(error), _) if is_refused_login(&error) => continue,
                (Err(error), Some(known)) if error.is_temporary() => Ok(Some(Login { tried: now, ..known })),
                (Err(error), _) => Err(Code::StoreTimedOut.because(format!("No broker checks the login: {error}"))),
            };
        }
        Ok(None)
    }

    /// HTTP does not name the mechanism of a password, so the registry tries its own one first, and then the others.
    fn mechanisms(&self, credentials: &Credentials) -> Vec<SaslMechanism> {
        if matches!(credentials, Credentials::Token(_)) {
            return vec![SaslMechanism::OAuthBearer];
        }
        let has_password = |it: &SaslMechanism| *it == SaslMechanism::Plain || it.scram_hash().is_some();
        let mut mechanisms: Vec<_> = SaslMechanism::ALL.into_iter().filter(has_password).collect();
        mechanisms.sort_by_key(|it| self.properties.get("sasl.mechanism") != Some(it.name()));
        mechanisms
    }

    /// The credentials never become the text of a property, where they could name a file or end a JAAS option.
    fn cluster_of(&self, credentials: &Credentials, mechanism: SaslMechanism) -> Result<Cluster, ApiError> {
        let mut properties = self.properties.clone();
        match credentials.clone() {
            Credentials::Password { user, password } => {
                properties.set_account(Account { hash: mechanism.scram_hash(), user, password });
            }
            Credentials::Token(token) => properties.set_bearer_token(&token).map_err(|_| refused_login())?,
        }
        Cluster::new(&properties, CLIENT_ID, |_| {}).map_err(|error| Code::StoreFailed.because(error.message()))
    }

    /// Refuses a change unless the brokers say now that the caller has the right.
    pub(crate) async fn authorize(&self, caller: &Caller, right: &Right) -> Result<(), ApiError> {
        let cluster = match caller {
            Caller::User(credentials, mechanism) => self.cluster_of(credentials, *mechanism)?,
            Caller::Anonymous if self.anonymous == Anonymous::Write => self.own_cluster.clone(),
            Caller::Anonymous if self.anonymous == Anonymous::WriteWithoutAcls => {
                if !Admin::new(self.own_cluster.clone()).has_authorizer().await? {
                    return Ok(());
                }
                return Err(Code::Forbidden.because(
                    "The cluster has ACLs, and callers of this registry cannot log in. Let it connect with SASL, or \
                     set registry.anonymous.access=write, which gives every caller the rights of User:ANONYMOUS.",
                ));
            }
            Caller::Anonymous if self.has_logins => return Err(no_credentials()),
            Caller::Anonymous => return Err(Code::Forbidden.because("registry.anonymous.access permits no changes.")),
        };
        let (operation, resource) = match right {
            Right::Topic(operation, topic) => (*operation, format!("the topic {topic}")),
            Right::Cluster => (Operation::AlterConfigs, "the cluster".to_owned()),
        };
        let operations = match authorized_operations(&cluster.operation("authorize"), right).await {
            Err(error) if is_refused_login(&error) && matches!(caller, Caller::User(..)) => return Err(refused_login()),
            other => other?,
        };
        if operations & (1 << operation.code()) != 0 {
            return Ok(());
        }
        let operation = operation_name(operation);
        tracing::info!(user = caller.name(), operation, resource, "the schema registry has denied a change");
        // Brokers tell the rights only to those with Describe.
        Err(Code::Forbidden.because(format!("This change needs the rights Describe and {operation} on {resource}.")))
    }
}

/// The bits of the operations that the client may do. Brokers also tell them for a topic that does not exist.
async fn authorized_operations(cluster: &Cluster, right: &Right) -> Result<i32, ClientError> {
    match right {
        Right::Topic(_, topic) => {
            let request = MetadataRequest {
                topics: Some(vec![MetadataRequestTopic { name: Some(topic.clone()), ..Default::default() }]),
                allow_auto_topic_creation: false,
                include_topic_authorized_operations: true,
                ..Default::default()
            };
            let topics = cluster.call(Route::Any, &request).await?.topics;
            let described = topics.first().filter(|it| it.error_code != ErrorCode::TopicAuthorizationFailed.code());
            Ok(described.map_or(0, |it| it.topic_authorized_operations))
        }
        Right::Cluster => {
            let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
            let described = cluster.call(Route::Any, &request).await?;
            ClientError::check(described.error_code, described.error_message.as_deref())?;
            Ok(described.cluster_authorized_operations)
        }
    }
}

fn credentials(header: &[u8]) -> Option<Credentials> {
    let (scheme, rest) = str::from_utf8(header).ok()?.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("Bearer") {
        return Some(Credentials::Token(rest.trim().to_owned()));
    }
    let decoded = STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
    // PLAIN separates its fields with NUL.
    let (user, password) = str::from_utf8(&decoded).ok().filter(|text| !text.contains('\0'))?.split_once(':')?;
    Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() })
}

fn is_refused_login(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::SaslAuthenticationFailed | ErrorCode::UnsupportedSaslMechanism))
}

fn no_credentials() -> ApiError {
    Code::Unauthorized
        .because("Log in with the user and password of a Kafka account (Basic), or with its token (Bearer).")
}

fn too_many_logins() -> ApiError {
    Code::TooManyRequests.because("Too many logins have failed. Wait for a minute.")
}

fn refused_login() -> ApiError {
    Code::Unauthorized.because("The brokers refuse these credentials.")
}

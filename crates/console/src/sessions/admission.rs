//! How a visitor becomes a viewer, and as whom a viewer connects to the cluster.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use dohle_client::{Cluster, Properties, PropertyError};
use dohle_security::SaslMechanism;
use dohle_security::login::Account;

use super::secret::Secret;
use super::viewer::{CLIENT_ID, Viewer};
use crate::http::PageError;

/// The limits of a viewer's client in milliseconds, unless the operator's properties have others. No viewer waits a
/// minute for a page.
const TIMEOUTS: [(&str, &str); 3] = [
    ("default.api.timeout.ms", "10000"),
    ("request.timeout.ms", "10000"),
    ("socket.connection.setup.timeout.ms", "5000"),
];

/// As whom the console connects to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// Anonymously: the properties contain no credentials, and the listener asks for none.
    Anonymous,
    /// With the properties of the operator who has started the console. Visitors need the start token.
    Operator,
    /// Each viewer logs in with one of these mechanisms. The list is not empty.
    Viewer(Vec<SaslMechanism>),
}

/// How the console reaches its cluster. Nothing that a browser sends changes it.
#[derive(Clone)]
pub struct ClusterAccess {
    properties: Properties,
    identity: Identity,
    command_config: Option<String>,
}

impl ClusterAccess {
    /// Creates the access. `properties` are those of a client, with their references resolved. `command_config` is the
    /// file that the commands on the pages name, if the cluster needs one.
    #[must_use]
    pub fn new(
        mut properties: Properties,
        identity: Identity,
        command_config: Option<String>,
    ) -> Self {
        TIMEOUTS
            .iter()
            .for_each(|(name, value)| properties.set_default(name, value));
        Self {
            properties,
            identity,
            command_config,
        }
    }

    pub(crate) fn bootstrap_servers(&self) -> &str {
        self.properties.get("bootstrap.servers").unwrap_or_default()
    }

    pub(crate) fn command_config(&self) -> Option<&str> {
        self.command_config.as_deref()
    }

    /// A viewer who connects with the console's own properties.
    pub(crate) fn viewer(&self) -> Result<Viewer, PropertyError> {
        Viewer::new(None, self.properties.clone())
    }

    /// A viewer whose credentials a broker has just accepted.
    ///
    /// # Errors
    /// If it refuses them, or none answers.
    pub(crate) async fn log_in(&self, credentials: Credentials) -> Result<Viewer, PageError> {
        let authorization = credentials.authorization();
        let viewer = Viewer::new(Some(credentials.user()), self.properties_with(credentials)?)?;
        viewer.log_in().await?;

        Ok(viewer.with_authorization(authorization))
    }

    /// The client's properties with a visitor's credentials. The credentials never become the text of a property, where
    /// they could name a file or end a JAAS option.
    fn properties_with(&self, credentials: Credentials) -> Result<Properties, PageError> {
        let mut properties = self.properties.clone();

        match credentials {
            // PLAIN separates its fields with this character.
            Credentials::Password(account)
                if account.user.contains('\0') || account.password.contains('\0') =>
            {
                return Err(PageError::invalid(
                    "A user name or a password cannot contain the character NUL.",
                ));
            }
            Credentials::Password(account) => properties.set_account(account),
            Credentials::Token(token) => {
                properties
                    .set_bearer_token(&token)
                    .map_err(|_| PageError::invalid("This is not a bearer token."))?;
            }
        }

        Ok(properties)
    }

    /// Finds the mistakes in the properties at the start, and logs the warnings about them. Returns a client that has
    /// not connected.
    pub(crate) fn check(&self) -> Result<Cluster, PropertyError> {
        let mut properties = self.properties.clone();

        if matches!(self.identity, Identity::Viewer(_)) {
            properties.set_account(Account {
                hash: None,
                user: String::new(),
                password: String::new(),
            });
        }

        Cluster::new(&properties, CLIENT_ID, |text| tracing::warn!("{text}"))
    }
}

/// Leaves out the properties, which may contain passwords.
impl std::fmt::Debug for ClusterAccess {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ClusterAccess")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// What a visitor has entered to log in to the cluster.
pub(crate) enum Credentials {
    Password(Account),
    /// A token for OAUTHBEARER.
    Token(String),
}

impl Credentials {
    /// The credentials as the value of the header `Authorization`.
    fn authorization(&self) -> String {
        match self {
            Self::Password(it) => format!(
                "Basic {}",
                STANDARD.encode(format!("{}:{}", it.user, it.password))
            ),
            Self::Token(token) => format!("Bearer {token}"),
        }
    }

    /// The name to show. The name in a token is its claim `sub`, which only the broker verifies.
    pub(crate) fn user(&self) -> String {
        let subject = |token: &str| {
            let claims = URL_SAFE_NO_PAD
                .decode(token.split('.').nth(1)?.trim_end_matches('='))
                .ok()?;
            Some(
                serde_json::from_slice::<serde_json::Value>(&claims)
                    .ok()?
                    .get("sub")?
                    .as_str()?
                    .to_owned(),
            )
        };

        match self {
            Self::Password(account) => account.user.clone(),
            Self::Token(token) => subject(token).unwrap_or_else(|| "(token)".to_owned()),
        }
    }
}

/// What a visitor needs to see pages.
#[derive(Debug)]
pub(crate) enum Admission {
    /// Nothing. Only this machine reaches the console, and its users could connect to the cluster just as well.
    Open(Arc<Viewer>),
    /// The token in the address that the console has printed.
    StartToken(Secret),
    /// A login to the cluster with one of these mechanisms.
    Login(Vec<SaslMechanism>),
}

impl Admission {
    /// Decides what visitors need. `is_exposed` says whether other machines can reach the console.
    ///
    /// # Errors
    /// If the client's properties cannot be used.
    pub(crate) fn new(cluster: &ClusterAccess, is_exposed: bool) -> Result<Self, PropertyError> {
        Ok(match &cluster.identity {
            Identity::Anonymous if !is_exposed => Self::Open(Arc::new(cluster.viewer()?)),
            Identity::Anonymous | Identity::Operator => Self::StartToken(Secret::random()),
            Identity::Viewer(mechanisms) => Self::Login(mechanisms.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access() -> ClusterAccess {
        let lines = "bootstrap.servers=broker.invalid:1\nsecurity.protocol=SASL_PLAINTEXT\nconfig.providers=file";
        let properties = Properties::from_file(lines.as_bytes()).unwrap();
        ClusterAccess::new(
            properties,
            Identity::Viewer(vec![SaslMechanism::Plain]),
            None,
        )
    }

    fn password(user: &str, password: &str) -> Credentials {
        Credentials::Password(Account {
            hash: None,
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }

    #[test]
    fn credentials_never_become_properties() {
        let access = access();
        for credentials in [
            password("a\" password=\"b", "${file:/nonexistent:key}"),
            Credentials::Token("a.b.c".into()),
        ] {
            let properties = access.properties_with(credentials).unwrap();
            assert!(properties.iter().eq(access.properties.iter()));
        }
    }

    #[test]
    fn credentials_cannot_add_fields_to_the_login() {
        assert!(access().properties_with(password("a\0b", "c")).is_err());
        assert!(
            access()
                .properties_with(Credentials::Token("a.b.c\u{1}user=admin".into()))
                .is_err()
        );
    }

    #[test]
    fn token_is_shown_by_its_subject() {
        let token = format!("e30.{}.", URL_SAFE_NO_PAD.encode(r#"{"sub":"alice"}"#));
        assert_eq!(Credentials::Token(token).user(), "alice");
        assert_eq!(Credentials::Token("opaque".into()).user(), "(token)");
    }
}

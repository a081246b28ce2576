//! The account with which this node logs in at others.

use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_kerberos::Initiator;
use dohle_network::{Credentials, LoginError};
use dohle_oauth::{OAuthContext, TokenSource};
use dohle_seams::Randomness;
use dohle_security::SaslMechanism;
use dohle_security::login::{Account, Exchange};
use futures_util::future::BoxFuture;

use crate::settings::sasl::{
    SaslConfigError, login_module, with_kerberos_settings, with_oauth_settings,
};

/// The account of this node.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    credential: Credential,
    oauth: OAuthContext,
}

#[derive(Clone, Debug)]
enum Credential {
    Password(Account),
    Token(Arc<TokenSource>),
    Kerberos(Arc<Initiator>),
}

/// The account of this node on one connection.
#[derive(Debug)]
struct ConnectionLogin {
    login: Login,
    /// The other node's host, for which a Kerberos ticket is issued.
    host: String,
}

impl Login {
    /// The account that `property`, such as `sasl.mechanism.inter.broker.protocol`, selects on a listener.
    ///
    /// # Errors
    /// If the settings name no account, or a mechanism that is not supported.
    pub(crate) fn new(
        config: &ServerConfig,
        listener: &str,
        property: &str,
        oauth: &OAuthContext,
    ) -> Result<Self, SaslConfigError> {
        let mechanism = config.value(property).text().unwrap_or_default();
        let Some(supported) = SaslMechanism::from_name(&mechanism) else {
            let names = SaslMechanism::SUPPORTED;
            return Err(SaslConfigError(format!(
                "{property}={mechanism} is not supported: set it to {names}"
            )));
        };

        if supported == SaslMechanism::OAuthBearer {
            let source = with_oauth_settings(config, listener, TokenSource::new)?;
            return Ok(Self {
                credential: Credential::Token(Arc::new(source)),
                oauth: oauth.clone(),
            });
        }

        if supported == SaslMechanism::Gssapi {
            let initiator = with_kerberos_settings(config, listener, property, Initiator::new)?;
            return Ok(Self {
                credential: Credential::Kerberos(Arc::new(initiator)),
                oauth: oauth.clone(),
            });
        }

        let module = login_module(config, listener, &mechanism)?;
        if supported.scram_hash().is_some() && module.has_delegation_token() {
            return Err(SaslConfigError(format!(
                "listener {listener}: the login settings of {mechanism} have tokenauth=true, but a node cannot log in with a \
                 delegation token"
            )));
        }

        let (user, password) = module.login().ok_or_else(|| {
            SaslConfigError(format!(
                "listener {listener}: the login settings of {mechanism} have no username and password, with which \
                                this node logs in at others"
            ))
        })?;

        let account = Account {
            hash: supported.scram_hash(),
            user: user.to_owned(),
            password: password.to_owned(),
        };

        Ok(Self {
            credential: Credential::Password(account),
            oauth: oauth.clone(),
        })
    }

    /// The credentials of a connection to `host`.
    pub(crate) fn at(&self, host: &str) -> Arc<dyn Credentials> {
        Arc::new(ConnectionLogin {
            login: self.clone(),
            host: host.to_owned(),
        })
    }
}

impl Credentials for ConnectionLogin {
    fn mechanism(&self) -> &'static str {
        match &self.login.credential {
            Credential::Password(account) => account.mechanism(),
            Credential::Token(_) => dohle_oauth::MECHANISM,
            Credential::Kerberos(_) => dohle_kerberos::MECHANISM,
        }
    }

    fn begin(&self) -> BoxFuture<'_, Result<Exchange, LoginError>> {
        let Login { credential, oauth } = &self.login;
        Box::pin(async move {
            let exchange = match credential {
                Credential::Password(account) => {
                    Ok(account.begin(&nonce(&*oauth.environment.randomness)))
                }
                Credential::Token(source) => source
                    .message(oauth)
                    .await
                    .map(Exchange::of_bearer)
                    .map_err(|error| error.to_string()),
                Credential::Kerberos(initiator) => initiator
                    .begin(&self.host, &oauth.environment)
                    .await
                    .map_err(|error| error.to_string()),
            };

            // A node tries again after every kind of failure.
            exchange.map_err(LoginError::Failed)
        })
    }

    fn on_refusal(&self) {
        match &self.login.credential {
            Credential::Password(_) => {}
            Credential::Token(source) => source.refused(),
            Credential::Kerberos(initiator) => initiator.on_refusal(),
        }
    }
}

/// A random text for one exchange of SCRAM, on either of its sides.
pub(crate) fn nonce(randomness: &dyn Randomness) -> String {
    let mut bytes = [0; 18];
    randomness.fill(&mut bytes);
    hex::encode(bytes)
}

//! The account with which this node logs in at others.

use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_network::Credentials;
use dohle_oauth::{OAuthContext, TokenSource};
use dohle_security::SaslMechanism;
use dohle_security::login::{Account, Exchange};
use futures_util::future::BoxFuture;

use crate::authentication::{SaslConfigError, login_module, nonce, with_oauth_settings};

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
            return Err(SaslConfigError(format!("{property}={mechanism} is not supported: set it to {names}")));
        };
        if supported == SaslMechanism::OAuthBearer {
            let source = with_oauth_settings(config, listener, TokenSource::new)?;
            return Ok(Self { credential: Credential::Token(Arc::new(source)), oauth: oauth.clone() });
        }
        let module = login_module(config, listener, &mechanism)?;
        let (user, password) = module.login().ok_or_else(|| {
            SaslConfigError(format!(
                "listener {listener}: the login settings of {mechanism} have no username and password, with which \
                                this node logs in at others"
            ))
        })?;
        let account = Account { hash: supported.scram_hash(), user: user.to_owned(), password: password.to_owned() };
        Ok(Self { credential: Credential::Password(account), oauth: oauth.clone() })
    }
}

impl Credentials for Login {
    fn mechanism(&self) -> &'static str {
        match &self.credential {
            Credential::Password(account) => account.mechanism(),
            Credential::Token(_) => dohle_oauth::MECHANISM,
        }
    }

    fn begin(&self) -> BoxFuture<'_, Result<Exchange, String>> {
        Box::pin(async move {
            match &self.credential {
                Credential::Password(account) => Ok(account.begin(&nonce(&*self.oauth.environment.randomness))),
                Credential::Token(source) => {
                    source.message(&self.oauth).await.map(Exchange::of_bearer).map_err(|error| error.to_string())
                }
            }
        })
    }

    fn on_refusal(&self) {
        if let Credential::Token(source) = &self.credential {
            source.refused();
        }
    }
}

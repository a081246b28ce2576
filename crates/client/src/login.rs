//! The account of a client, and the errors of its login.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_config::ReferenceSource;
use dohle_kerberos::{InitiateError, Initiator};
use dohle_network::{Credentials, LoginError};
use dohle_oauth::{Settings, TokenSource};
use dohle_protocol::ErrorCode;
use dohle_seams::Environment;
use dohle_security::SaslMechanism;
use dohle_security::jaas::{LoginModule, parse_module};
use dohle_security::login::{Account, Exchange};
use dohle_security::scram::ScramHash;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use crate::credentials::nonce;
use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};
use crate::{bearer, jaas_file};

const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
pub(crate) const TOKEN_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const TOKEN_MODULE: &str = "OAuthBearerLoginModule";
/// Java classes that replace how a client logs in.
const CLASSES: [&str; 2] = ["sasl.client.callback.handler.class", "sasl.login.class"];
/// Appears in errors instead of a value with a password, as in Java.
const HIDDEN: &str = "[hidden]";

/// A user, with the way to prove it.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    Password(Account),
    Token(Arc<TokenSource>),
    FixedToken(BearerToken),
    /// The user is the id of the token, and the password its HMAC.
    DelegationToken(Account),
    Kerberos(Arc<Initiator>),
}

/// The account of a client on one connection.
#[derive(Debug)]
struct ConnectionLogin {
    login: Login,
    /// The node's host, for which a Kerberos ticket is issued.
    host: String,
}

/// An access token that a person has supplied.
#[derive(Clone)]
pub(crate) struct BearerToken(String);

impl BearerToken {
    /// Wraps a token. `None` unless the text has the form of RFC 6750. Other characters could add fields to the message
    /// of the login.
    pub(crate) fn new(text: &str) -> Option<Self> {
        let is_valid = !text.is_empty()
            && text
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-._~+/=".contains(it));
        is_valid.then(|| Self(text.to_owned()))
    }
}

impl std::fmt::Debug for BearerToken {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(HIDDEN)
    }
}

impl Login {
    /// Reads the `sasl.*` properties, and the JAAS file of the `machine` if they have no account.
    ///
    /// # Errors
    /// If they name no user, or need something that this release does not support. No error contains a password.
    pub(crate) fn new(
        properties: &Properties,
        machine: &dyn ReferenceSource,
    ) -> Result<Self, PropertyError> {
        properties.refuse_classes(&CLASSES)?;

        if let Some(login) = properties.login() {
            return Ok(login.clone());
        }

        // Java's default.
        let mechanism = properties
            .text(MECHANISM)
            .unwrap_or(dohle_kerberos::MECHANISM);
        let supported = SaslMechanism::from_name(mechanism);
        if supported == Some(SaslMechanism::OAuthBearer) {
            return Self::with_token(properties, machine);
        }

        properties.refuse_classes(&["sasl.login.callback.handler.class"])?;

        let hash = supported.and_then(SaslMechanism::scram_hash);

        if supported == Some(SaslMechanism::Gssapi) {
            return Self::with_kerberos(properties, machine);
        }
        if supported.is_none() {
            let instead = format!("set it to {}", SaslMechanism::SUPPORTED);
            return Err(PropertyError::not_supported(MECHANISM, mechanism, &instead));
        }

        let own = if hash.is_some() {
            "scram.ScramLoginModule"
        } else {
            "plain.PlainLoginModule"
        };
        let line = format!(
            "org.apache.kafka.common.security.{own} required username=\"USER\" password=\"PASSWORD\";"
        );
        let Some(module) = login_module(properties, machine, &|module| {
            check(module, hash, &line).is_ok()
        })?
        else {
            return Err(PropertyError::value(
                JAAS,
                "null",
                &format!("there is no account to log in with; write {line}"),
            ));
        };

        check(&module, hash, &line)?;

        let Some((user, password)) = module.login() else {
            return Err(PropertyError::value(
                JAAS,
                HIDDEN,
                "username or password is missing",
            ));
        };

        let account = Account {
            hash,
            user: user.to_owned(),
            password: password.to_owned(),
        };

        Ok(if module.has_delegation_token() {
            Self::DelegationToken(account)
        } else {
            Self::Password(account)
        })
    }

    /// The credentials of a connection to `host`.
    pub(crate) fn at(&self, host: &str) -> Arc<dyn Credentials> {
        Arc::new(ConnectionLogin {
            login: self.clone(),
            host: host.to_owned(),
        })
    }

    fn with_kerberos(
        properties: &Properties,
        machine: &dyn ReferenceSource,
    ) -> Result<Self, PropertyError> {
        let fits = |module: &LoginModule| module.kind() == dohle_kerberos::LOGIN_MODULE;
        let refusal =
            |reason: &str| PropertyError::value(MECHANISM, dohle_kerberos::MECHANISM, reason);
        let Some(module) = login_module(properties, machine, &fits)?.filter(fits) else {
            let line = "com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;";
            return Err(refusal(&match properties.text(MECHANISM) {
                None => format!(
                    "it is the default: set {MECHANISM}={}. For Kerberos, write {JAAS}={line}",
                    SaslMechanism::SUPPORTED
                ),
                Some(_) => format!("there is no login module for Kerberos; write {JAAS}={line}"),
            }));
        };

        let property = |name: &str| properties.get(name).map(str::to_owned);
        let initiator = Initiator::new(&dohle_kerberos::Settings {
            property: &property,
            module: &module,
        });

        initiator
            .map(|initiator| Self::Kerberos(Arc::new(initiator)))
            .map_err(|error| refusal(&error.to_string()))
    }

    fn with_token(
        properties: &Properties,
        machine: &dyn ReferenceSource,
    ) -> Result<Self, PropertyError> {
        // The source of the tokens would mistake a mistyped value for `false`.
        properties.flag("sasl.oauthbearer.header.urlencode", false)?;

        // The module has nothing to add if the properties name the client.
        let empty = || LoginModule {
            class: TOKEN_MODULE.to_owned(),
            options: BTreeMap::new(),
        };
        let module = match login_module(properties, machine, &|module| {
            module.kind() == TOKEN_MODULE
        }) {
            // A file for a broker beside the tool has no section for clients.
            Err(PropertyError::JaasFile(_)) if properties.text(TOKEN_ENDPOINT).is_some() => empty(),
            found => found?.unwrap_or_else(empty),
        };

        let source = TokenSource::new(&Settings {
            property: &|name| properties.get(name).map(str::to_owned),
            module: &module,
        });

        source
            .map(|source| Self::Token(Arc::new(source)))
            .map_err(|reason| {
                PropertyError::value(MECHANISM, dohle_oauth::MECHANISM, &reason.to_string())
            })
    }
}

impl Credentials for ConnectionLogin {
    fn mechanism(&self) -> &'static str {
        match &self.login {
            Login::Password(account) | Login::DelegationToken(account) => account.mechanism(),
            Login::Token(_) | Login::FixedToken(_) => dohle_oauth::MECHANISM,
            Login::Kerberos(_) => dohle_kerberos::MECHANISM,
        }
    }

    fn begin(&self) -> BoxFuture<'_, Result<Exchange, LoginError>> {
        Box::pin(async move {
            match &self.login {
                Login::Password(account) => Ok(account.begin(&nonce())),
                Login::DelegationToken(account) => Ok(account.begin_with_token(&nonce())),
                Login::Token(source) => bearer::begin(source).await,
                Login::FixedToken(token) => Ok(Exchange::of_bearer(dohle_oauth::encode_token(
                    &token.0,
                    &[],
                ))),
                Login::Kerberos(initiator) => {
                    let environment = Environment::live(Handle::current(), Handle::current());
                    initiator
                        .begin(&self.host, &environment)
                        .await
                        .map_err(|error| match error {
                            InitiateError::Fatal(error) => LoginError::Failed(error.to_string()),
                            InitiateError::Transient(error) => {
                                LoginError::Unavailable(error.to_string())
                            }
                        })
                }
            }
        })
    }

    fn on_refusal(&self) {
        if let Login::Kerberos(initiator) = &self.login {
            initiator.on_refusal();
        }
    }
}

/// The error that the Java client reports for a failed login at `address`.
pub(crate) fn refusal(error: LoginError, address: &str) -> ClientError {
    match error {
        LoginError::Handshake {
            code,
            mechanism,
            enabled,
        } => {
            let message = match ErrorCode::from_code(code) {
                Some(ErrorCode::UnsupportedSaslMechanism) => Some(format!(
                    "Client SASL mechanism '{mechanism}' not enabled in the server, enabled mechanisms are [{}]",
                    enabled.join(", ")
                )),
                Some(ErrorCode::IllegalSaslState) => Some(format!(
                    "{address} expects no SASL: set security.protocol to PLAINTEXT or SSL"
                )),
                _ => None,
            };

            ClientError::refused(code, message.as_deref())
        }
        LoginError::Refused { code, message } => ClientError::refused(code, message.as_deref()),
        LoginError::Failed(reason) => {
            ClientError::refused(ErrorCode::SaslAuthenticationFailed.code(), Some(&reason))
        }
        LoginError::Unavailable(reason) => {
            ClientError::Disconnected(format!("cannot log in at {address} now: {reason}"))
        }
    }
}

/// The module in the properties, or else the one in the JAAS file that `fits` the mechanism.
fn login_module(
    properties: &Properties,
    machine: &dyn ReferenceSource,
    fits: &dyn Fn(&LoginModule) -> bool,
) -> Result<Option<LoginModule>, PropertyError> {
    match properties.text(JAAS) {
        Some(text) => parse_module(text)
            .map(Some)
            .map_err(|reason| PropertyError::value(JAAS, HIDDEN, &reason.to_string())),
        None => jaas_file::module(machine, fits),
    }
}

/// Refuses modules that do not contain the account. The message recommends `line` instead.
fn check(module: &LoginModule, hash: Option<ScramHash>, line: &str) -> Result<(), PropertyError> {
    let refuse = |reason: String| {
        Err(PropertyError::value(
            JAAS,
            HIDDEN,
            &format!("{reason}; write {line}"),
        ))
    };

    match (module.kind(), hash) {
        // Java logs in with PLAIN whichever of the two it is.
        ("ScramLoginModule", _) | ("PlainLoginModule", None) => Ok(()),
        ("PlainLoginModule", Some(hash)) => refuse(format!(
            "PlainLoginModule does not log in with {}",
            hash.mechanism()
        )),
        _ => refuse(format!(
            "the login module {} is not supported",
            module.class
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with or without a JAAS file.
    struct WithFile(Option<&'static str>);

    impl ReferenceSource for WithFile {
        fn file(&self, _: &std::path::Path) -> std::io::Result<Vec<u8>> {
            Ok(self.0.unwrap().into())
        }

        fn variable(&self, _: &str) -> Option<String> {
            self.0
                .map(|_| "-Djava.security.auth.login.config=/jaas.conf -Dsecret=s3".to_owned())
        }
    }

    fn login_with(lines: &str, file: Option<&'static str>) -> Result<Login, PropertyError> {
        Login::new(
            &Properties::from_file(lines.as_bytes()).unwrap().resolved(),
            &WithFile(file),
        )
    }

    fn login(lines: &str) -> Result<Login, PropertyError> {
        login_with(lines, None)
    }

    #[test]
    fn jaas_file_has_the_account_unless_the_properties_do() {
        let account = |lines: &str, file| match login_with(
            &format!("sasl.mechanism=PLAIN\n{lines}"),
            Some(file),
        ) {
            Ok(Login::Password(account)) => format!("{}:{}", account.user, account.password),
            other => other.unwrap_err().message(),
        };

        let file =
            "KafkaClient { a.PlainLoginModule required username='file' password='${secret}'; };";
        assert_eq!(account("", file), "file:s3");

        let two = "KafkaClient { a.Krb5LoginModule optional; a.PlainLoginModule required username=second password=p; };";
        assert_eq!(account("", two), "second:p");
        assert_eq!(
            account(
                "sasl.login.class=org.apache.kafka.common.security.authenticator.DefaultLogin",
                file
            ),
            "file:s3"
        );
        assert_eq!(
            account(
                "sasl.jaas.config=a.PlainLoginModule required username=own password=p;",
                file
            ),
            "own:p"
        );
        assert_eq!(
            account("", "KafkaServer { a.PlainLoginModule required; };"),
            "/jaas.conf, which KAFKA_OPTS names: Could not find a 'KafkaClient' entry in the JAAS configuration"
        );
    }

    #[test]
    fn any_text_of_an_escaping_provider_is_only_a_password() {
        let settings = [
            ("config.providers", "jaas"),
            (
                "config.providers.jaas.class",
                "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
            ),
            ("config.providers.jaas.param.escape", "jaas"),
        ];

        let providers =
            dohle_config::Providers::new(settings.into_iter(), &WithFile(None)).unwrap();
        let line = r#"a.PlainLoginModule required user_a="${jaas:/s:a}" user_b='${jaas:/s:b}';"#;
        for password in [
            "x\" user_c=\"y",
            "x' user_c='y",
            "x\\",
            "\\n\\101\\\"",
            "x\r\n;// /*\n",
            "${jaas:/s:a} ü",
        ] {
            let text = providers
                .resolve("sasl.jaas.config", line, &WithFile(Some(password)))
                .unwrap()
                .unwrap();
            let expected = ["user_a", "user_b"].map(|name| (name.to_owned(), password.to_owned()));
            assert_eq!(
                parse_module(&text).unwrap().options,
                BTreeMap::from(expected)
            );
            assert!(!text.contains("${"), "a node would warn of {text}");
        }
    }

    #[test]
    fn account_comes_from_the_login_module() {
        for (mechanism, module, hash) in [
            ("PLAIN", "plain.PlainLoginModule", None),
            ("PLAIN", "scram.ScramLoginModule", None),
            (
                "SCRAM-SHA-256",
                "scram.ScramLoginModule",
                Some(ScramHash::Sha256),
            ),
            (
                "SCRAM-SHA-512",
                "scram.ScramLoginModule",
                Some(ScramHash::Sha512),
            ),
        ] {
            let module = format!(
                "org.apache.kafka.common.security.{module} required \\\n  username=\"a\" password=\"b;\";"
            );
            let Login::Password(login) = login(&format!(
                "sasl.mechanism={mechanism}\nsasl.jaas.config={module}"
            ))
            .unwrap() else {
                panic!("{mechanism} has a password")
            };

            assert_eq!(
                (login.hash, login.user.as_str(), login.password.as_str()),
                (hash, "a", "b;")
            );
            assert!(!format!("{login:?}").contains("b;"), "{login:?}");
        }
    }

    #[test]
    fn login_is_repeated_only_if_a_ticket_may_still_come() {
        let waiting = refusal(LoginError::Unavailable("no KDC".to_owned()), "host:1");
        assert!(
            waiting.is_transient() && waiting.message().ends_with("no KDC"),
            "{waiting}"
        );
        assert!(!refusal(LoginError::Failed("no KDC".to_owned()), "host:1").is_transient());
    }

    #[test]
    fn unsupported_ways_are_refused_by_name() {
        const ACCOUNT: &str = "required username=a password=s3cret";

        for (lines, words) in [
            (
                format!("sasl.jaas.config=x.PlainLoginModule {ACCOUNT};"),
                "it is the default: set sasl.mechanism=SCRAM",
            ),
            (
                "sasl.mechanism=GSSAPI".to_owned(),
                "there is no login module for Kerberos",
            ),
            (
                "sasl.jaas.config=x.Krb5LoginModule required;".to_owned(),
                "needs useTicketCache=true, or useKeyTab",
            ),
            (
                "sasl.mechanism=NTLM".to_owned(),
                "sasl.mechanism=NTLM is not supported",
            ),
            (
                "sasl.mechanism=OAUTHBEARER".to_owned(),
                "there is no token to log in with",
            ),
            (
                "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.header.urlencode=yes".to_owned(),
                "either true or false",
            ),
            (
                "sasl.client.callback.handler.class=x.Y".to_owned(),
                "sasl.client.callback.handler.class=x.Y is not",
            ),
            (
                "sasl.mechanism=PLAIN\nsasl.login.callback.handler.class=x.Y".to_owned(),
                "sasl.login.callback.handler.class=x.Y is not",
            ),
            (
                "sasl.mechanism=PLAIN".to_owned(),
                "plain.PlainLoginModule required username=\"USER\"",
            ),
            (
                format!("sasl.mechanism=PLAIN\nsasl.jaas.config=x.Y {ACCOUNT};"),
                "login module x.Y is not supported",
            ),
            (
                format!("sasl.mechanism=PLAIN\nsasl.jaas.config=x.Y {ACCOUNT}"),
                "not terminated by semi-colon",
            ),
            (
                format!(
                    "sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=x.PlainLoginModule {ACCOUNT};"
                ),
                "PlainLoginModule does not log in with SCRAM-SHA-256",
            ),
            (
                "sasl.mechanism=PLAIN\nsasl.jaas.config=x.PlainLoginModule required username=a;"
                    .to_owned(),
                "username or password is missing",
            ),
        ] {
            let refused = login(&lines).unwrap_err().to_string();
            assert!(
                refused.contains(words) && !refused.contains("s3cret"),
                "{lines}: {refused}"
            );
        }
    }
}

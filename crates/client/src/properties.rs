//! Properties of the Java client, from files and command lines.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use dohle_config::properties_file::{self, Entry};
use dohle_config::{Providers, ReferenceError, ReferenceSource};
use dohle_security::login::Account;

use crate::catalog::ClientKind;
use crate::cluster::Endpoint;
use crate::login::{BearerToken, Login};

/// Why properties cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertyError {
    /// The file is not one of properties.
    #[error("{0}")]
    Syntax(String),
    /// A value is not valid.
    #[error(
        "org.apache.kafka.common.config.ConfigException: Invalid value {value} for configuration {name}: {reason}"
    )]
    Value {
        /// The name of the property.
        name: String,
        /// The value of the property.
        value: String,
        /// What is wrong with the value.
        reason: String,
    },
    /// Properties contradict each other.
    #[error("org.apache.kafka.common.config.ConfigException: {0}")]
    Conflict(&'static str),
    /// A provider cannot be used, or a reference leads nowhere.
    #[error("org.apache.kafka.common.config.ConfigException: {0}")]
    Reference(ReferenceError),
    /// An address is not `HOST:PORT`.
    #[error("org.apache.kafka.common.config.ConfigException: Invalid url in {name}: {address}")]
    Address {
        /// The name of the property.
        name: String,
        /// The address.
        address: String,
    },
    /// This release cannot do what the property asks for.
    #[error("{name}={value} is not supported: {instead}")]
    NotSupported {
        /// The name of the property.
        name: String,
        /// The value of the property.
        value: String,
        /// What the user can do.
        instead: String,
    },
    /// These properties of a consumer are not allowed in a share consumer.
    #[error(
        "org.apache.kafka.common.config.ConfigException: {0} cannot be set when using a share group."
    )]
    NotInShareGroup(String),
    /// The JAAS file cannot be used.
    #[error("org.apache.kafka.common.KafkaException: {0}")]
    JaasFile(String),
    /// The settings of TLS, or the stores that they name, cannot be used.
    #[error("org.apache.kafka.common.KafkaException: {0}")]
    Tls(String),
}

impl PropertyError {
    pub(crate) fn value(name: &str, value: &str, reason: &str) -> Self {
        Self::Value {
            name: name.to_owned(),
            value: value.to_owned(),
            reason: reason.to_owned(),
        }
    }

    pub(crate) fn not_supported(name: &str, value: &str, instead: &str) -> Self {
        Self::NotSupported {
            name: name.to_owned(),
            value: value.to_owned(),
            instead: instead.to_owned(),
        }
    }

    /// The message without the name of the exception.
    #[must_use]
    pub fn message(&self) -> String {
        let text = self.to_string();
        let prefixes = [
            "org.apache.kafka.common.config.ConfigException: ",
            "org.apache.kafka.common.KafkaException: ",
        ];

        prefixes
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix))
            .unwrap_or(&text)
            .to_owned()
    }
}

/// The longest period that a property can set: ten years.
const PERIOD_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The properties for which the Java client takes 64 bits. An error names the type.
const LONG: [&str; 8] = [
    "buffer.memory",
    "connections.max.idle.ms",
    "linger.ms",
    "max.block.ms",
    "metadata.max.age.ms",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "socket.connection.setup.timeout.ms",
];

const SECURITY_PACKAGE: &str = "org.apache.kafka.common.security.";
/// The classes in that package that the Java client uses unless a property names another one.
const DEFAULT_CLASSES: [&str; 6] = [
    "authenticator.AbstractLogin$DefaultLoginCallbackHandler",
    "authenticator.DefaultLogin",
    "authenticator.SaslClientCallbackHandler",
    "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
    "oauthbearer.internals.OAuthBearerRefreshingLogin",
    "ssl.DefaultSslEngineFactory",
];

/// Client properties by name. Later values win. A client warns of those that it does not use.
#[derive(Clone, Debug, Default)]
pub struct Properties {
    values: BTreeMap<String, String>,
    /// For each property that comes from a file, its line.
    lines: BTreeMap<String, usize>,
    /// Likely mistakes in the file, by the name of their property.
    slips: BTreeMap<String, String>,
    /// The reason why a reference could not be resolved.
    unresolved: Option<ReferenceError>,
    /// Credentials that replace those in the `sasl.*` properties.
    login: Option<Login>,
}

#[cfg(test)]
thread_local! {
    /// The names that this thread has looked up.
    pub(crate) static ASKED: std::cell::RefCell<std::collections::BTreeSet<String>> = std::cell::RefCell::default();
}

/// The files and variables of the user.
pub(crate) struct Machine;

impl ReferenceSource for Machine {
    #[expect(
        clippy::disallowed_methods,
        reason = "a tool reads files that its user names"
    )]
    fn file(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

impl Properties {
    /// Reads the bytes of a `.properties` file. As in Java, blanks at the end of a value belong to it.
    ///
    /// # Errors
    /// [`PropertyError::Syntax`]
    pub fn from_file(bytes: &[u8]) -> Result<Self, PropertyError> {
        let mut properties = Self::default();
        for (entry, slip) in properties_file::parse_file(bytes)
            .map_err(|error| PropertyError::Syntax(error.to_string()))?
        {
            let Entry {
                line,
                key,
                value,
                is_malformed,
                ..
            } = entry;

            if is_malformed {
                let text =
                    format!("line {line}: Malformed \\uxxxx encoding. Write a backslash twice.");
                return Err(PropertyError::Syntax(text));
            }

            let name = key.trim();
            let earlier = if properties.get(name) == Some(&value) {
                None
            } else {
                properties.lines.get(name)
            };
            let slip =
                slip.or(earlier.map(|earlier| format!("it replaces the value on line {earlier}")));
            properties.set(name, &value);
            properties.lines.insert(name.to_owned(), line);

            let subject = if is_plain_entry(name, &value) {
                format!(", {name}")
            } else {
                String::new()
            };
            properties.slips.extend(slip.map(|slip| {
                (
                    name.to_owned(),
                    format!("Properties file, line {line}{subject}: {slip}"),
                )
            }));
        }

        Ok(properties)
    }

    /// A line for each likely mistake in the file, such as quotes around a value. Java takes such values as they are,
    /// and so does this client. No line contains a secret.
    pub fn slips(&self) -> impl Iterator<Item = &String> {
        self.slips.values()
    }

    /// All names with their values, in the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// How a message refers to a property. In a file, a strange name or one without a value may be the rest of a key or
    /// password from the line before.
    pub(crate) fn shown_name(&self, name: &str) -> String {
        match self.lines.get(name) {
            Some(line) if !is_plain_entry(name, &self.values[name]) => {
                format!("the one on line {line}")
            }
            _ => name.to_owned(),
        }
    }

    /// The properties of a client's file as they take effect: with the values that references such as
    /// `${file:PATH:KEY}` lead to (`config.providers`), and without blanks around them, which are invisible in a
    /// file. [`Self::bootstrap`] reports a reference that leads nowhere, so no connection uses it.
    #[must_use]
    pub fn resolved(mut self) -> Self {
        self.unresolved = self.resolve_references().err();
        self.values
            .values_mut()
            .for_each(|value| *value = value.trim().to_owned());
        self
    }

    fn resolve_references(&mut self) -> Result<(), ReferenceError> {
        let providers = Providers::new(
            self.values
                .iter()
                .map(|(name, value)| (name.as_str(), value.trim())),
            &Machine,
        )?;

        for (name, value) in &mut self.values {
            if let Some(resolved) = providers.resolve(name, value, &Machine)? {
                *value = resolved;
            }
        }

        Ok(())
    }

    /// Sets a property.
    pub fn set(&mut self, name: &str, value: &str) {
        self.values.insert(name.to_owned(), value.to_owned());
        self.slips.remove(name);
        self.lines.remove(name);
    }

    /// Sets a property unless it has a value.
    pub fn set_default(&mut self, name: &str, value: &str) {
        self.values
            .entry(name.to_owned())
            .or_insert_with(|| value.to_owned());
    }

    /// Logs in with this account, whatever the `sasl.*` properties say. The name and the password may be any text: they
    /// are never parsed or resolved. `security.protocol` must still ask for SASL.
    pub fn set_account(&mut self, account: Account) {
        self.login = Some(Login::Password(account));
    }

    /// Like [`set_account`](Self::set_account), for OAUTHBEARER with a token that is never renewed.
    ///
    /// # Errors
    /// If the text has characters that no bearer token has (RFC 6750).
    pub fn set_bearer_token(&mut self, token: &str) -> Result<(), PropertyError> {
        let token = BearerToken::new(token)
            .ok_or(PropertyError::Conflict("the text is not a bearer token"))?;
        self.login = Some(Login::FixedToken(token));
        Ok(())
    }

    /// The credentials that replace those in the `sasl.*` properties.
    pub(crate) fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    /// Adds the properties of `other`, whose values win.
    pub fn extend(&mut self, other: Self) {
        self.slips
            .retain(|name, _| !other.values.contains_key(name));
        self.slips.extend(other.slips);
        self.lines.extend(other.lines);
        self.values.extend(other.values);
        self.unresolved = self.unresolved.take().or(other.unresolved);
        self.login = other.login.or(self.login.take());
    }

    /// The value of a property.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        #[cfg(test)]
        ASKED.with_borrow_mut(|asked| asked.insert(name.to_owned()));
        self.values.get(name).map(String::as_str)
    }

    /// The value of a property that is a number, or `default`.
    ///
    /// # Errors
    /// [`PropertyError::Value`] if it is not a number of this type.
    pub fn number<T: std::str::FromStr>(&self, name: &str, default: T) -> Result<T, PropertyError> {
        let Some(value) = self.get(name) else {
            return Ok(default);
        };

        value
            .trim()
            .parse()
            .map_err(|_| match value.trim().parse() {
                Ok(i32::MIN..0) => PropertyError::value(name, value, "Value must be at least 0"),
                _ if LONG.contains(&name) => {
                    PropertyError::value(name, value, "Not a number of type LONG")
                }
                _ => PropertyError::value(name, value, "Not a number of type INT"),
            })
    }

    /// Like [`number`](Self::number), for an `INT` with a lower bound.
    pub(crate) fn number_from(
        &self,
        name: &str,
        min: i32,
        default: i32,
    ) -> Result<i32, PropertyError> {
        match self.number(name, default)? {
            low if low < min => Err(PropertyError::value(
                name,
                &low.to_string(),
                &format!("Value must be at least {min}"),
            )),
            number => Ok(number),
        }
    }

    /// The value of a property in milliseconds, or `default`.
    ///
    /// # Errors
    /// [`PropertyError::Value`] if it is not a number, or negative.
    pub fn milliseconds(&self, name: &str, default: u64) -> Result<Duration, PropertyError> {
        // `Long.MAX_VALUE` is a common way to say never, and a point in time cannot be that far away.
        self.number(name, default)
            .map(|milliseconds| Duration::from_millis(milliseconds).min(PERIOD_MAX))
    }

    /// The value of a property that is `true` or `false` in any case, or `default`.
    ///
    /// # Errors
    /// [`PropertyError::Value`] if it is neither.
    pub fn flag(&self, name: &str, default: bool) -> Result<bool, PropertyError> {
        let Some(value) = self.get(name) else {
            return Ok(default);
        };

        let parsed = value.trim().to_ascii_lowercase().parse();
        parsed.map_err(|_| {
            PropertyError::value(name, value, "Expected value to be either true or false")
        })
    }

    /// The value of a property, unless it is empty.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Refuses properties that name Java classes, which must not be ignored. Those that Java uses by default for TLS
    /// and SASL pass.
    ///
    /// # Errors
    /// [`PropertyError::NotSupported`]
    pub(crate) fn refuse_classes(&self, names: &[&str]) -> Result<(), PropertyError> {
        let is_default = |class: &str| {
            class
                .strip_prefix(SECURITY_PACKAGE)
                .is_some_and(|it| DEFAULT_CLASSES.contains(&it))
        };

        let mut classes = names
            .iter()
            .filter_map(|name| Some((name, self.text(name)?)));
        let Some((name, class)) = classes.find(|(_, class)| !is_default(class)) else {
            return Ok(());
        };

        Err(PropertyError::not_supported(
            name,
            class,
            "Java classes need Kafka's own tools",
        ))
    }

    /// The addresses in `bootstrap.servers` or `bootstrap.controllers`, whichever is set. The controllers count only
    /// for an administrative client, and those of a file only if no brokers are named, so that the command line
    /// wins. Blocks if `client.dns.lookup` asks for their canonical names.
    ///
    /// # Errors
    /// [`PropertyError::Value`] if there is none, or one is not `HOST:PORT`. [`PropertyError::Reference`] for any
    /// property.
    pub fn bootstrap(
        &self,
        kind: ClientKind,
    ) -> Result<(Endpoint, Vec<(String, u16)>), PropertyError> {
        if let Some(reason) = &self.unresolved {
            return Err(PropertyError::Reference(reason.clone()));
        }

        let servers = "bootstrap.servers";
        let controllers = "bootstrap.controllers";
        let is_replaced = self.text(servers).is_some() && self.lines.contains_key(controllers);
        let (endpoint, name) = match kind {
            ClientKind::Admin if self.get(controllers).is_some() && !is_replaced => {
                (Endpoint::Controller, controllers)
            }
            _ => (Endpoint::Broker, servers),
        };

        let value = self.get(name).unwrap_or_default();
        let names_of: fn(&str) -> Vec<String> = match self.text("client.dns.lookup").map(str::trim)
        {
            None | Some("use_all_dns_ips") => |host| vec![host.to_owned()],
            Some("resolve_canonical_bootstrap_servers_only") => dohle_kerberos::canonical_names,
            Some(other) => {
                let reason = "String must be one of: use_all_dns_ips, resolve_canonical_bootstrap_servers_only";
                return Err(PropertyError::value("client.dns.lookup", other, reason));
            }
        };

        let mut addresses = Vec::new();
        for address in value
            .split(',')
            .map(str::trim)
            .filter(|address| !address.is_empty())
        {
            // People copy the listener as a whole.
            let plain = address.split_once("://").map_or(address, |(_, rest)| rest);
            let parsed = plain
                .rsplit_once(':')
                .and_then(|(host, port)| Some((host, port.parse().ok()?)));
            let Some((host, port)) = parsed.filter(|(host, _)| !host.is_empty()) else {
                return Err(PropertyError::Address {
                    name: name.to_owned(),
                    address: address.to_owned(),
                });
            };

            addresses.extend(
                names_of(host.trim_matches(['[', ']']))
                    .into_iter()
                    .map(|name| (name, port)),
            );
        }

        if addresses.is_empty() {
            let reason = "No resolvable bootstrap urls given".to_owned();
            Err(PropertyError::Value {
                name: name.to_owned(),
                value: value.to_owned(),
                reason,
            })
        } else {
            Ok((endpoint, addresses))
        }
    }
}

/// Whether a line has the form of a property: words of letters and digits with dots or underscores between them, and a
/// value that is more than the padding of Base64.
fn is_plain_entry(name: &str, value: &str) -> bool {
    !value.trim().trim_matches('=').is_empty()
        && name.contains(['.', '_'])
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-'))
}

impl IntoIterator for Properties {
    type Item = (String, String);
    type IntoIter = std::collections::btree_map::IntoIter<String, String>;

    fn into_iter(self) -> Self::IntoIter {
        self.values.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let bootstrap = |value| {
            let mut properties = Properties::default();
            properties.set("bootstrap.servers", value);
            properties
                .bootstrap(ClientKind::Admin)
                .map(|(_, addresses)| addresses)
        };

        let expected = vec![("a".to_owned(), 1), ("::1".to_owned(), 2)];
        assert_eq!(bootstrap("a:1, [::1]:2,").unwrap(), expected);
        assert_eq!(bootstrap("PLAINTEXT://a:1,[::1]:2").unwrap(), expected);

        for wrong in ["", "a", "a:b", ":1", "a:70000"] {
            bootstrap(wrong).unwrap_err();
        }
    }

    #[test]
    fn bootstrap_addresses_get_their_canonical_names_on_request() {
        let host = |lookup: &str| {
            let text = format!("bootstrap.servers=127.0.0.1:1\nclient.dns.lookup={lookup}");
            Properties::from_file(text.as_bytes())
                .unwrap()
                .bootstrap(ClientKind::Admin)
                .map(|mut it| it.1.remove(0).0)
        };

        assert_eq!(host("use_all_dns_ips").unwrap(), "127.0.0.1");
        assert!(
            host("resolve_canonical_bootstrap_servers_only")
                .unwrap()
                .starts_with("localhost")
        );
        assert!(
            host("default")
                .unwrap_err()
                .to_string()
                .contains("String must be one of")
        );
    }

    #[test]
    fn address_of_the_command_line_wins_over_both_kinds_in_a_file() {
        let host = |kind, option| {
            let mut properties =
                Properties::from_file(b"bootstrap.servers=b:1\nbootstrap.controllers=c:1").unwrap();
            properties.set(option, "option:1");
            properties
                .bootstrap(kind)
                .map(|(endpoint, mut addresses)| (endpoint, addresses.remove(0).0))
                .unwrap()
        };

        assert_eq!(
            host(ClientKind::Admin, "bootstrap.servers"),
            (Endpoint::Broker, "option".to_owned())
        );
        assert_eq!(
            host(ClientKind::Admin, "bootstrap.controllers"),
            (Endpoint::Controller, "option".to_owned())
        );
        assert_eq!(
            host(ClientKind::Producer, "bootstrap.controllers"),
            (Endpoint::Broker, "b".to_owned())
        );
    }

    #[test]
    fn files_are_javas() {
        let file = b"\xef\xbb\xbf# comment\r\nclient.id = x \r\nrequest.timeout.ms:5000\r\n";
        let properties = Properties::from_file(file).unwrap();
        assert_eq!(properties.get("client.id"), Some("x "));

        let properties = properties.resolved();
        assert_eq!(properties.get("client.id"), Some("x"));
        assert_eq!(
            properties.milliseconds("request.timeout.ms", 1).unwrap(),
            Duration::from_secs(5)
        );
    }

    #[test]
    fn likely_mistakes_are_named_with_their_lines_but_without_secrets() {
        for (line, words) in [
            (
                &b"security.protocol=\"SSL\""[..],
                "security.protocol: the quotes are part of the value",
            ),
            (
                "ssl.key.password=\u{201c}s3cret\u{201d}".as_bytes(),
                "the quotes are part of the value",
            ),
            (b"ssl.key.password=\x93s3cret\x94", "U+0093"),
            (
                "ssl.key.password=s3cret\u{e9}".as_bytes(),
                "read as Latin-1",
            ),
            (
                b"ssl.truststore.location=C:\\kafka\\t.jks",
                "write \\\\ for a backslash",
            ),
            (
                b"sasl.jaas.config=a.B required \\ \r\n password=s3cret;",
                "blanks follow the backslash",
            ),
            (
                b"client.id=me # my laptop",
                "a comment needs a line of its own",
            ),
            (b"first.one=2", "it replaces the value on line 1"),
        ] {
            let properties = Properties::from_file(&[b"first.one=1\r\n", line].concat()).unwrap();
            let slips: Vec<_> = properties.slips().collect();
            let [slip] = slips[..] else {
                panic!("{words}: {slips:?}")
            };

            assert!(
                slip.contains("line 2") && slip.contains(words) && !slip.contains("s3cret"),
                "{slip}"
            );
        }
    }

    #[test]
    fn invisible_characters_around_names_and_values_do_not_count() {
        for file in [
            "\u{a0}client.id=x\u{a0}".as_bytes(),
            b"\xa0client.id=x\xa0",
            b"client.id = x \t\r",
        ] {
            assert_eq!(
                Properties::from_file(file)
                    .unwrap()
                    .resolved()
                    .get("client.id"),
                Some("x"),
                "{file:?}"
            );
        }
    }

    #[test]
    fn files_from_windows_are_read_or_the_mistake_is_named() {
        let file: Vec<u8> = "\u{feff}security.protocol=SSL\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(
            Properties::from_file(&file)
                .unwrap()
                .get("security.protocol"),
            Some("SSL")
        );

        let refused = Properties::from_file(b"a=1\nssl.truststore.location=C:\\users\\me")
            .unwrap_err()
            .to_string();
        assert!(refused.starts_with("line 2: Malformed"), "{refused}");
    }
}

//! Every property of the Java clients of Kafka 4.3, and what it does here.
//!
//! `properties.tsv` has a column for each kind of client:
//!
//! | Cell | Meaning |
//! | --- | --- |
//! | `used` | It works. |
//! | `ignored` | It has no effect, and a warning names it. |
//! | `=VALUE` | This client behaves as with this value. A warning names any other. |
//! | `refused` | It is an error, because data or security depend on it. |
//! | `-` | Java's client of this kind does not have it either. It passes, so that one file can serve all tools. |

use dohle_config::property::{Scope, properties as node_properties};

use crate::properties::Properties;
use crate::security::protocol;

const TABLE: &str = include_str!("../properties.tsv");
/// The beginnings of names that the user continues: the settings of providers, and those of a node's listeners.
const PREFIXES: [&str; 2] = ["config.providers.", "listener.name."];

/// The properties of a consumer that only concern its group.
const OF_GROUPS: [&str; 10] = [
    "auto.commit.interval.ms",
    "enable.auto.commit",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "max.poll.interval.ms",
    "partition.assignment.strategy",
    "session.timeout.ms",
];

/// Which of Java's clients a tool stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// A client for administrative requests.
    Admin,
    /// A producer.
    Producer,
    /// A consumer.
    Consumer,
}

/// The name of each property, and its cell for this kind of client.
fn column(kind: ClientKind) -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.lines().skip(1).filter_map(move |row| {
        Some((
            row.split('\t').next()?,
            row.split('\t').nth(1 + kind as usize)?,
        ))
    })
}

fn is_property_of_nodes(name: &str) -> bool {
    [Scope::Broker, Scope::Authorizer, Scope::Dohle]
        .into_iter()
        .any(|scope| node_properties().find(scope, name).is_some())
}

fn is_for_tls(name: &str) -> bool {
    name.starts_with("ssl.") || name == "security.providers"
}

/// The only mechanism that uses a property. Every mechanism checks the classes of its login.
fn mechanism_of(name: &str) -> Option<&'static str> {
    if name.starts_with("sasl.oauthbearer.")
        || name.starts_with("sasl.login.") && !name.ends_with(".class")
    {
        return Some(dohle_oauth::MECHANISM);
    }

    name.starts_with("sasl.kerberos.")
        .then_some(dohle_kerberos::MECHANISM)
}

/// Whether a property belongs to assertions, but the client sends its secret, or an assertion that another program has
/// signed.
fn is_unused_for_assertions(name: &str, properties: &Properties) -> bool {
    const PREFIX: &str = "sasl.oauthbearer.assertion.";

    let Some(own) = name.strip_prefix(PREFIX) else {
        return false;
    };

    let has = |own: &str| properties.text(&format!("{PREFIX}{own}")).is_some();
    let is_grant = properties
        .text("sasl.oauthbearer.jwt.retriever.class")
        .is_some_and(|class| class.contains("JwtBearer"));

    if has("file") {
        own != "file"
    } else {
        !has("claim.iss") && !is_grant
    }
}

/// A line that names the properties which have no effect in a consumer without a group, if there are any.
#[must_use]
pub fn warning_without_group(properties: &Properties) -> Option<String> {
    // Such a consumer does follow `enable.auto.commit=false`.
    let unused = properties.iter().filter(|(name, value)| {
        OF_GROUPS.contains(name) && !value.is_empty() && !value.eq_ignore_ascii_case("false")
    });
    let names: Vec<&str> = unused.map(|(name, _)| name).collect();

    (!names.is_empty()).then(|| {
        format!(
            "These properties have no effect without a group: {}",
            names.join(", ")
        )
    })
}

/// Lines about the properties that will not have the effect that their user expects. No line contains a secret.
pub(crate) fn warnings(kind: ClientKind, properties: &Properties) -> Vec<String> {
    // An unknown protocol is an error of its own.
    let (has_tls, has_login) = protocol(properties).unwrap_or((true, true));
    let mechanism = properties
        .text("sasl.mechanism")
        .unwrap_or(dohle_kerberos::MECHANISM);

    let [
        mut unknown,
        mut ignored,
        mut unprotected,
        mut of_others,
        mut of_assertions,
    ] = [const { Vec::new() }; 5];

    for (name, value) in properties.iter() {
        let cell = column(kind)
            .find(|(known, _)| *known == name)
            .map(|(_, cell)| cell);
        match cell {
            // Some tools take the file of a node.
            None if is_property_of_nodes(name) => {}
            None if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => {}
            None => unknown.push(properties.shown_name(name)),
            Some("-") => {}
            Some(_) if value.trim().is_empty() => {}
            Some(_) if is_for_tls(name) && !has_tls || name.starts_with("sasl.") && !has_login => {
                unprotected.push(name.to_owned());
            }
            Some("used") if mechanism_of(name).is_some_and(|only| only != mechanism) => {
                of_others.push(name.to_owned())
            }
            Some("used") if is_unused_for_assertions(name, properties) => {
                of_assertions.push(name.to_owned())
            }
            Some("ignored") => ignored.push(name.to_owned()),
            Some(cell)
                if cell
                    .strip_prefix('=')
                    .is_some_and(|only| !only.eq_ignore_ascii_case(value.trim())) =>
            {
                ignored.push(name.to_owned());
            }
            Some(_) => {}
        }
    }

    let in_use = properties.get("security.protocol").unwrap_or("PLAINTEXT");
    let lists = [
        ("Unknown properties have no effect".to_owned(), unknown),
        (
            "These properties have no effect in this tool".to_owned(),
            ignored,
        ),
        (
            format!("These properties have no effect with security.protocol={in_use}"),
            unprotected,
        ),
        (
            format!("These properties have no effect with sasl.mechanism={mechanism}"),
            of_others,
        ),
        (
            "These properties have no effect with assertion.file, or without assertion.claim.iss"
                .to_owned(),
            of_assertions,
        ),
    ];

    let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
    properties
        .slips()
        .cloned()
        .chain(lists.map(|(words, names)| format!("{words}: {}", names.join(", "))))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::properties::ASKED;
    use crate::{Cluster, Consumer, Producer, PropertyError, Subscription};

    const KINDS: [ClientKind; 3] = [
        ClientKind::Admin,
        ClientKind::Producer,
        ClientKind::Consumer,
    ];
    const PLAIN: &str =
        "sasl.mechanism=PLAIN\nsasl.jaas.config=a.PlainLoginModule required username=a password=b;";

    fn file(lines: &str) -> Properties {
        Properties::from_file(format!("{lines}\nbootstrap.servers=localhost:9092").as_bytes())
            .unwrap()
            .resolved()
    }

    /// Prepares a client, which connects only when it is used.
    fn prepare(kind: ClientKind, lines: &str) -> Result<(), PropertyError> {
        let properties = file(lines);
        let topic = Subscription::Topic("t".to_owned());

        match kind {
            ClientKind::Admin => Cluster::new(&properties, "test", |_| {}).map(drop),
            ClientKind::Producer => Producer::new(&properties, "test", "t", |_| {}).map(drop),
            ClientKind::Consumer => {
                Consumer::new(&properties, "test", topic, Some("g"), None, |_| {}).map(drop)
            }
        }
    }

    #[test]
    fn clients_read_the_properties_that_count_as_used_and_none_that_count_as_ignored() {
        let token = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
                     sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
                     sasl.oauthbearer.token.endpoint.url=http://localhost/token\n\
                     sasl.oauthbearer.client.credentials.client.id=a\nsasl.oauthbearer.client.credentials.client.secret=b";
        let stores = "security.protocol=SSL\nssl.keystore.location=/missing\nssl.truststore.location=/missing";
        let texts = "security.protocol=SSL\nssl.keystore.certificate.chain=c\nssl.keystore.key=k\nssl.truststore.certificates=t";

        // The last property that Kerberos reads is invalid, so that its library is not loaded.
        let kerberos = "security.protocol=SASL_PLAINTEXT\nsasl.jaas.config=a.Krb5LoginModule required useTicketCache=true;\n\
                        sasl.kerberos.service.name=kafka\nsasl.kerberos.min.time.before.relogin=-1";
        for kind in KINDS {
            ASKED.take();

            for lines in ["", "group.protocol=consumer", token] {
                prepare(kind, lines).unwrap();
            }

            for lines in [stores, texts] {
                prepare(kind, lines).unwrap_err();
            }

            let refused = prepare(kind, kerberos).unwrap_err().to_string();
            assert!(
                refused.contains("sasl.kerberos.min.time.before.relogin=-1 is not a number"),
                "{refused}"
            );

            let mut asked: BTreeSet<String> = ASKED.take();
            // The tools pass the group to the consumer, and providers are found by going through all properties.
            asked.extend(["group.id", "config.providers"].map(str::to_owned));

            let is_wrong = |(name, cell): &(&str, &str)| {
                *cell != "-" && asked.contains(*name) != matches!(*cell, "used" | "refused")
            };
            assert_eq!(
                column(kind).filter(is_wrong).collect::<Vec<_>>(),
                [],
                "{kind:?}"
            );

            let unlisted: Vec<_> = asked
                .iter()
                .filter(|name| column(kind).all(|(known, _)| known != *name))
                .collect();
            assert!(unlisted.is_empty(), "{unlisted:?}");
        }
    }

    #[test]
    fn refused_properties_are_named_in_the_error() {
        for kind in KINDS {
            for (name, _) in column(kind).filter(|(_, cell)| *cell == "refused") {
                let protocol = match name {
                    "interceptor.classes" => "PLAINTEXT",
                    _ => "SASL_SSL",
                };
                let error = prepare(
                    kind,
                    &format!("security.protocol={protocol}\n{PLAIN}\n{name}=x.Y"),
                )
                .unwrap_err();
                assert!(
                    error
                        .to_string()
                        .starts_with(&format!("{name}=x.Y is not supported")),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn values_that_java_refuses_are_refused() {
        for (kind, name, value) in [
            (ClientKind::Consumer, "heartbeat.interval.ms", 45_000),
            (ClientKind::Consumer, "max.poll.records", 0),
            (ClientKind::Consumer, "max.partition.fetch.bytes", -1),
            (
                ClientKind::Producer,
                "max.in.flight.requests.per.connection",
                0,
            ),
        ] {
            let error = prepare(kind, &format!("{name}={value}")).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
        }
    }

    #[test]
    fn properties_without_an_effect_are_named() {
        let lines = "retries=3\nacks=all\nclient.dns.lookup=use_all_dns_ips\nenable.metrics.push=true\nlog.dirs=/data\n\
                     security.protocl=SSL\nssl.truststore.location=t.jks";
        let expected = [
            "Unknown properties have no effect: security.protocl",
            "These properties have no effect in this tool: enable.metrics.push, retries",
            "These properties have no effect with security.protocol=PLAINTEXT: ssl.truststore.location",
        ];
        assert_eq!(warnings(ClientKind::Admin, &file(lines)), expected);
        assert_eq!(
            warnings(
                ClientKind::Producer,
                &file("retries=3\nacks=all\ngroup.id=g")
            ),
            [""; 0]
        );
    }

    #[test]
    fn properties_of_another_mechanism_or_protocol_are_named() {
        let lines = "security.protocol=SASL_PLAINTEXT\nsasl.oauthbearer.scope=a\nsasl.login.read.timeout.ms=1";
        assert_eq!(
            warnings(
                ClientKind::Admin,
                &file(&format!("{lines}\nsasl.mechanism=OAUTHBEARER"))
            ),
            [""; 0]
        );

        let expected = [
            "These properties have no effect with security.protocol=SASL_PLAINTEXT: security.providers",
            "These properties have no effect with sasl.mechanism=PLAIN: sasl.login.read.timeout.ms, sasl.oauthbearer.scope",
        ];
        assert_eq!(
            warnings(
                ClientKind::Admin,
                &file(&format!("{lines}\n{PLAIN}\nsecurity.providers=x.Y"))
            ),
            expected
        );

        let lines = "security.protocol=SASL_SSL\nsasl.kerberos.service.name=kafka\nsasl.oauthbearer.scope=a";
        for (choice, expected) in [
            ("", "GSSAPI: sasl.oauthbearer.scope"),
            (
                "sasl.mechanism=OAUTHBEARER",
                "OAUTHBEARER: sasl.kerberos.service.name",
            ),
        ] {
            let expected = [format!(
                "These properties have no effect with sasl.mechanism={expected}"
            )];
            assert_eq!(
                warnings(ClientKind::Admin, &file(&format!("{lines}\n{choice}"))),
                expected
            );
        }
    }

    #[test]
    fn key_that_signs_no_assertion_is_named() {
        let lines = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.assertion.private.key.file=k";
        for (more, count) in [
            ("assertion.claim.iss=a", 0),
            ("scope=a", 1),
            ("assertion.file=f", 1),
        ] {
            let shown = warnings(
                ClientKind::Admin,
                &file(&format!("{lines}\nsasl.oauthbearer.{more}")),
            );
            assert_eq!(
                shown
                    .iter()
                    .filter(|line| line.ends_with("private.key.file"))
                    .count(),
                count,
                "{more}"
            );
        }
    }

    #[test]
    fn piece_of_a_secret_on_a_line_of_its_own_is_not_shown() {
        for secret in [
            "MIIEvQIBADANBg+kqhki/G9w0",
            "Summer_2024",
            "eyJhbGci.eyJzdWIi.c2ln",
            "c2Vj_mV0cw==",
        ] {
            let shown = warnings(
                ClientKind::Admin,
                &file(&format!("# a backslash is missing\n{secret}")),
            );
            assert_eq!(
                shown,
                ["Unknown properties have no effect: the one on line 2"]
            );
        }
    }
}

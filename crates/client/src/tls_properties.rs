//! The `ssl.*` properties of the Java client.

use std::path::Path;

use dohle_config::ReferenceSource;
use dohle_security::jaas::JavaOptions;
use dohle_tls::{ClientTls, TlsError, TlsOptions};

use crate::properties::{Properties, PropertyError};

const TLS_1_2: &str = "TLSv1.2";
/// The values of `ssl.protocol` that set no limit.
const ANY_VERSION: [&str; 4] = ["TLSv1.3", "TLS", "SSL", "Default"];
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
/// Java classes that replace how keys and certificates are handled.
const CLASSES: [&str; 2] = ["ssl.engine.factory.class", "security.providers"];

/// Prepares TLS connections. Reads the stores. `report` receives a line for each setting that has no effect.
///
/// # Errors
/// If a property or a store cannot be used.
pub(crate) fn client(
    properties: &Properties,
    machine: &dyn ReferenceSource,
    report: &dyn Fn(&str),
) -> Result<ClientTls, PropertyError> {
    let mut options = options(&with_trust_of_jvm(properties, machine, report))?;
    warnings(properties).iter().for_each(|text| report(text));

    loop {
        match ClientTls::renewing(options.clone()) {
            // Lists for Java often end with old suites. An empty list would allow all.
            Err(TlsError::CipherSuite(name, _))
                if options.cipher_suites.iter().any(|other| *other != name) =>
            {
                report(&format!(
                    "{name} in ssl.cipher.suites has no effect: it is not supported"
                ));
                options.cipher_suites.retain(|other| *other != name);
            }
            prepared => return prepared.map_err(|error| PropertyError::Tls(error.to_string())),
        }
    }
}

fn warnings(properties: &Properties) -> Vec<String> {
    let has = |name: &str| properties.text(name).is_some();
    let passwords = [
        ("ssl.key.password", has_keys(properties), "a key"),
        (
            "ssl.keystore.password",
            has("ssl.keystore.location"),
            "ssl.keystore.location",
        ),
        (
            "ssl.truststore.password",
            has("ssl.truststore.location"),
            "ssl.truststore.location",
        ),
    ];

    let unused = passwords
        .into_iter()
        .filter(|(name, is_used, _)| has(name) && !is_used);
    let is_known = |value: &&str| {
        ANY_VERSION
            .iter()
            .chain([&TLS_1_2])
            .any(|known| known.eq_ignore_ascii_case(value))
    };

    let version = properties
        .text("ssl.protocol")
        .filter(|value| !is_known(value));
    unused
        .map(|(name, _, missing)| format!("{name} has no effect without {missing}"))
        .chain(
            version
                .map(|value| format!("ssl.protocol={value} has no effect: use TLSv1.2 or TLSv1.3")),
        )
        .collect()
}

/// Whether the properties name a certificate of the client.
pub(crate) fn has_keys(properties: &Properties) -> bool {
    ["ssl.keystore.location", "ssl.keystore.certificate.chain"]
        .iter()
        .any(|name| properties.text(name).is_some())
}

fn has_trust(properties: &Properties) -> bool {
    ["ssl.truststore.location", "ssl.truststore.certificates"]
        .iter()
        .any(|name| properties.text(name).is_some())
}

/// Adds the trust store that `KAFKA_OPTS` gives the JVM, which a Java client uses unless it has one of its own.
fn with_trust_of_jvm(
    properties: &Properties,
    machine: &dyn ReferenceSource,
    report: &dyn Fn(&str),
) -> Properties {
    let mut properties = properties.clone();
    let java_options = machine.variable("KAFKA_OPTS").unwrap_or_default();
    let option = |name| {
        JavaOptions(&java_options)
            .property(name)
            .map(|value| value.trim_matches(['"', '\'']))
    };
    let Some(path) = option("javax.net.ssl.trustStore") else {
        return properties;
    };
    if has_trust(&properties) {
        return properties;
    }

    // Such options often name a file of a JVM that is not installed here.
    if let Err(error) = machine.file(Path::new(path)) {
        report(&format!(
            "The trust store {path}, which KAFKA_OPTS names, has no effect: {error}"
        ));
        return properties;
    }

    properties.set("ssl.truststore.location", path);
    properties.set(
        "ssl.truststore.password",
        option("javax.net.ssl.trustStorePassword").unwrap_or_default(),
    );

    properties
}

fn options(properties: &Properties) -> Result<TlsOptions, PropertyError> {
    properties.refuse_classes(&CLASSES)?;

    if let Some(other) = properties
        .text(HOST_CHECK)
        .filter(|name| !name.eq_ignore_ascii_case("https"))
    {
        let instead = "use https, or nothing if the certificate need not name the host";
        return Err(PropertyError::not_supported(HOST_CHECK, other, instead));
    }

    check_stores(properties)?;

    let mut options = TlsOptions::of_client(&|name| properties.get(name))
        .map_err(|error| PropertyError::Tls(error.to_string()))?;

    // As in Java, this value is the highest version, whichever are enabled.
    if properties
        .get("ssl.protocol")
        .is_some_and(|value| value.eq_ignore_ascii_case(TLS_1_2))
    {
        if !options.protocols.is_empty()
            && !options.protocols.iter().any(|protocol| protocol == TLS_1_2)
        {
            return Err(PropertyError::Conflict(
                "ssl.protocol=TLSv1.2 allows none of ssl.enabled.protocols",
            ));
        }

        options.protocols = vec![TLS_1_2.to_owned()];
    }

    Ok(options)
}

/// Refuses stores that would be passed over: the client would then trust others than its user thinks, or show no
/// certificate.
fn check_stores(properties: &Properties) -> Result<(), PropertyError> {
    for store in ["ssl.keystore", "ssl.truststore"] {
        let name = format!("{store}.type");
        let is_file = |kind: &&str| {
            ["JKS", "PKCS12", "PEM"]
                .iter()
                .any(|known| known.eq_ignore_ascii_case(kind))
        };

        // A file is recognised by its content. Other types, such as PKCS11, need none.
        if let Some(kind) = properties.text(&name).filter(|kind| !is_file(kind))
            && properties.text(&format!("{store}.location")).is_none()
        {
            return Err(PropertyError::not_supported(
                &name,
                kind,
                "use a store in PEM, PKCS12 or JKS format",
            ));
        }
    }

    let has = |name: &str| properties.text(name).is_some();
    let conflict = if has("ssl.keystore.key") && !has("ssl.keystore.certificate.chain") {
        "ssl.keystore.key is set, but ssl.keystore.certificate.chain is not"
    } else if has("ssl.keystore.location") && has("ssl.keystore.certificate.chain") {
        "ssl.keystore.location and ssl.keystore.certificate.chain are both set: remove one of the two"
    } else if has("ssl.truststore.location") && has("ssl.truststore.certificates") {
        "ssl.truststore.location and ssl.truststore.certificates are both set: remove one of the two"
    } else if has("ssl.truststore.password") && !has_trust(properties) {
        "ssl.truststore.password is set, but ssl.truststore.location is not"
    } else {
        return Ok(());
    };

    Err(PropertyError::Conflict(conflict))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::path::PathBuf;

    use dohle_tls::Store;

    use super::*;
    use crate::properties::Machine;

    fn file(lines: &str) -> Properties {
        Properties::from_file(lines.as_bytes()).unwrap().resolved()
    }

    fn read(lines: &str) -> Result<TlsOptions, PropertyError> {
        options(&file(lines))
    }

    /// Prepares a client that trusts a certificate, and returns its warnings.
    fn reported(lines: &str) -> Result<Vec<String>, PropertyError> {
        let mut properties = file(lines);
        let reported = RefCell::new(Vec::new());
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        properties.set("ssl.truststore.certificates", &made.cert.pem());
        client(&properties, &Machine, &|text| {
            reported.borrow_mut().push(text.to_owned())
        })?;

        Ok(reported.into_inner())
    }

    #[test]
    fn unsupported_suites_are_named_and_refused_only_if_no_other_is_left() {
        let suites = |names: &str| reported(&format!("ssl.cipher.suites={names}"));
        assert_eq!(
            suites("TLS_RSA_WITH_AES_128_CBC_SHA, TLS_AES_128_GCM_SHA256").unwrap(),
            [
                "TLS_RSA_WITH_AES_128_CBC_SHA in ssl.cipher.suites has no effect: it is not supported"
            ]
        );
        assert!(
            suites("A,B,B")
                .unwrap_err()
                .message()
                .starts_with("unsupported cipher suite: B")
        );
    }

    #[test]
    fn passwords_and_versions_without_an_effect_are_named() {
        for line in [
            "ssl.key.password=a",
            "ssl.keystore.password=a",
            "ssl.truststore.password=a",
            "ssl.protocol=TLS1.2",
        ] {
            let (name, _) = line.split_once('=').unwrap();
            assert!(
                matches!(&reported(line).unwrap()[..], [text] if text.starts_with(name)),
                "{line}"
            );
        }

        assert_eq!(reported("ssl.protocol=TLS").unwrap(), [""; 0]);
    }

    /// A machine whose `KAFKA_OPTS` name this trust store. Only `/jvm.jks` exists.
    struct WithTrustStore(&'static str);

    impl ReferenceSource for WithTrustStore {
        fn file(&self, path: &Path) -> std::io::Result<Vec<u8>> {
            if path == Path::new("/jvm.jks") {
                Ok(Vec::new())
            } else {
                Err(std::io::ErrorKind::NotFound.into())
            }
        }

        fn variable(&self, _: &str) -> Option<String> {
            Some(format!(
                "-Djavax.net.ssl.trustStore={} -Djavax.net.ssl.trustStorePassword='a'",
                self.0
            ))
        }
    }

    #[test]
    fn trust_store_of_the_jvm_counts_unless_the_properties_name_one_or_it_is_missing() {
        for (lines, path, expected, warnings) in [
            ("", "\"/jvm.jks\"", [Some("/jvm.jks"), Some("a")], 0),
            (
                "ssl.truststore.location=/own.jks",
                "/jvm.jks",
                [Some("/own.jks"), None],
                0,
            ),
            ("", "/missing", [None, None], 1),
        ] {
            let reported = RefCell::new(0);
            let properties = with_trust_of_jvm(&file(lines), &WithTrustStore(path), &|_| {
                *reported.borrow_mut() += 1
            });
            let found = ["ssl.truststore.location", "ssl.truststore.password"]
                .map(|name| properties.get(name));
            assert_eq!(
                (found, reported.into_inner()),
                (expected, warnings),
                "{path}"
            );
        }
    }

    #[test]
    fn stores_are_files_or_text() {
        let options = read(
            "ssl.truststore.location=t.jks\nssl.truststore.password=a\nssl.keystore.location=k.p12\n\
             ssl.keystore.password=b\nssl.keystore.type=PKCS12\nssl.key.password=c\n\
             ssl.enabled.protocols=TLSv1.2, TLSv1.3\nssl.cipher.suites=X",
        )
        .unwrap();

        let file = |path: &str, password: &str| {
            Some(Store::File {
                path: PathBuf::from(path),
                password: Some(password.to_owned()),
            })
        };

        assert_eq!(
            (options.trust, options.keys),
            (file("t.jks", "a"), file("k.p12", "b"))
        );
        assert_eq!(
            (options.key_password.as_deref(), options.checks_host_name),
            (Some("c"), true)
        );
        assert_eq!(
            (options.protocols, options.cipher_suites),
            (vec!["TLSv1.2".into(), "TLSv1.3".into()], vec!["X".into()])
        );

        let options = read(
            "ssl.truststore.certificates=t\nssl.keystore.certificate.chain=c\nssl.keystore.key=k",
        )
        .unwrap();
        assert_eq!(
            options.trust,
            Some(Store::Pem {
                certificates: "t".to_owned(),
                key: None
            })
        );
        assert_eq!(
            options.keys,
            Some(Store::Pem {
                certificates: "c".to_owned(),
                key: Some("k".to_owned())
            })
        );
    }

    #[test]
    fn host_name_is_checked_unless_the_property_is_empty() {
        let checks = |line: &str| {
            read(&format!("ssl.truststore.certificates=t\n{line}")).map(|it| it.checks_host_name)
        };
        assert_eq!(checks(""), Ok(true));
        assert_eq!(
            checks("ssl.endpoint.identification.algorithm=HTTPS"),
            Ok(true)
        );
        assert_eq!(checks("ssl.endpoint.identification.algorithm="), Ok(false));

        checks("ssl.endpoint.identification.algorithm=LDAPS").unwrap_err();
    }

    #[test]
    fn protocol_limits_the_enabled_ones() {
        let protocols = |lines: &str| {
            read(&format!("ssl.truststore.certificates=t\n{lines}")).map(|it| it.protocols)
        };
        assert_eq!(
            protocols("ssl.protocol=TLSv1.2"),
            Ok(vec![TLS_1_2.to_owned()])
        );
        assert_eq!(
            protocols("ssl.protocol=tlsv1.2"),
            Ok(vec![TLS_1_2.to_owned()])
        );
        assert_eq!(protocols("ssl.protocol=TLSv1.3"), Ok(Vec::new()));

        protocols("ssl.protocol=TLSv1.2\nssl.enabled.protocols=TLSv1.3").unwrap_err();
    }

    #[test]
    fn stores_that_would_be_passed_over_are_refused() {
        for line in [
            "ssl.truststore.type=Windows-ROOT",
            "ssl.keystore.type=PKCS11",
            "ssl.keystore.key=k",
            "ssl.keystore.location=k.p12\nssl.keystore.certificate.chain=c\nssl.keystore.key=k",
            "ssl.truststore.location=t.jks\nssl.truststore.certificates=t",
            "ssl.truststore.password=a",
        ] {
            let (name, _) = line.split_once('=').unwrap();
            assert!(
                read(line).unwrap_err().message().starts_with(name),
                "{line}"
            );
        }
    }

    #[test]
    fn classes_are_refused_by_name() {
        let refused = read("ssl.engine.factory.class=com.example.Factory")
            .unwrap_err()
            .to_string();
        assert!(
            refused.starts_with("ssl.engine.factory.class=com.example.Factory is not supported"),
            "{refused}"
        );

        reported(
            "ssl.engine.factory.class=org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
        )
        .unwrap();
    }
}

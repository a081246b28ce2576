//! The `ssl.*` properties of the Java client.

use dohle_tls::{ClientTls, TlsOptions};

use crate::properties::{Properties, PropertyError};

const TLS_1_2: &str = "TLSv1.2";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
/// Java classes that replace how keys and certificates are handled.
const CLASSES: [&str; 2] = ["ssl.engine.factory.class", "security.providers"];

/// Prepares TLS connections. Reads the stores.
///
/// # Errors
/// If a property or a store cannot be used.
pub(crate) fn client(properties: &Properties) -> Result<ClientTls, PropertyError> {
    ClientTls::new(&options(properties)?).map_err(|error| PropertyError::Tls(error.to_string()))
}

/// Whether the properties name a certificate of the client.
pub(crate) fn has_keys(properties: &Properties) -> bool {
    ["ssl.keystore.location", "ssl.keystore.certificate.chain"].iter().any(|name| properties.text(name).is_some())
}

fn options(properties: &Properties) -> Result<TlsOptions, PropertyError> {
    properties.refuse_classes(&CLASSES)?;
    if let Some(other) = properties.text(HOST_CHECK).filter(|name| !name.eq_ignore_ascii_case("https")) {
        let instead = "use https, or nothing if the certificate need not name the host";
        return Err(PropertyError::not_supported(HOST_CHECK, other, instead));
    }
    check_stores(properties)?;
    let mut options =
        TlsOptions::of_client(&|name| properties.get(name)).map_err(|error| PropertyError::Tls(error.to_string()))?;
    // As in Java, this value is the highest version, whichever are enabled.
    if properties.get("ssl.protocol") == Some(TLS_1_2) {
        if !options.protocols.is_empty() && !options.protocols.iter().any(|protocol| protocol == TLS_1_2) {
            return Err(PropertyError::Conflict("ssl.protocol=TLSv1.2 allows none of ssl.enabled.protocols"));
        }
        options.protocols = vec![TLS_1_2.to_owned()];
    }
    Ok(options)
}

/// Refuses stores that would be passed over: the client would then trust others than its user thinks, or show no certificate.
fn check_stores(properties: &Properties) -> Result<(), PropertyError> {
    for store in ["ssl.keystore", "ssl.truststore"] {
        let name = format!("{store}.type");
        let is_file = |kind: &&str| ["JKS", "PKCS12", "PEM"].iter().any(|known| known.eq_ignore_ascii_case(kind));
        // A file is recognised by its content. Other types, such as PKCS11, need none.
        if let Some(kind) = properties.text(&name).filter(|kind| !is_file(kind))
            && properties.text(&format!("{store}.location")).is_none()
        {
            return Err(PropertyError::not_supported(&name, kind, "use a store in PEM, PKCS12 or JKS format"));
        }
    }
    if properties.text("ssl.keystore.key").is_some() && properties.text("ssl.keystore.certificate.chain").is_none() {
        return Err(PropertyError::Conflict("ssl.keystore.key is set, but ssl.keystore.certificate.chain is not"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use dohle_tls::Store;

    use super::*;

    fn read(lines: &str) -> Result<TlsOptions, PropertyError> {
        options(&Properties::from_file(lines.as_bytes()).unwrap().resolved())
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
            Some(Store::File { path: PathBuf::from(path), password: Some(password.to_owned()) })
        };
        assert_eq!((options.trust, options.keys), (file("t.jks", "a"), file("k.p12", "b")));
        assert_eq!((options.key_password.as_deref(), options.checks_host_name), (Some("c"), true));
        assert_eq!(
            (options.protocols, options.cipher_suites),
            (vec!["TLSv1.2".into(), "TLSv1.3".into()], vec!["X".into()])
        );
        let options =
            read("ssl.truststore.certificates=t\nssl.keystore.certificate.chain=c\nssl.keystore.key=k").unwrap();
        assert_eq!(options.trust, Some(Store::Pem { certificates: "t".to_owned(), key: None }));
        assert_eq!(options.keys, Some(Store::Pem { certificates: "c".to_owned(), key: Some("k".to_owned()) }));
    }

    #[test]
    fn host_name_is_checked_unless_the_property_is_empty() {
        let checks = |line: &str| read(&format!("ssl.truststore.certificates=t\n{line}")).map(|it| it.checks_host_name);
        assert_eq!(checks(""), Ok(true));
        assert_eq!(checks("ssl.endpoint.identification.algorithm=HTTPS"), Ok(true));
        assert_eq!(checks("ssl.endpoint.identification.algorithm="), Ok(false));
        checks("ssl.endpoint.identification.algorithm=LDAPS").unwrap_err();
    }

    #[test]
    fn protocol_limits_the_enabled_ones() {
        let protocols = |lines: &str| read(&format!("ssl.truststore.certificates=t\n{lines}")).map(|it| it.protocols);
        assert_eq!(protocols("ssl.protocol=TLSv1.2"), Ok(vec![TLS_1_2.to_owned()]));
        assert_eq!(protocols("ssl.protocol=TLSv1.3"), Ok(Vec::new()));
        protocols("ssl.protocol=TLSv1.2\nssl.enabled.protocols=TLSv1.3").unwrap_err();
    }

    #[test]
    fn stores_that_would_be_passed_over_are_refused() {
        for line in ["ssl.truststore.type=Windows-ROOT", "ssl.keystore.type=PKCS11", "ssl.keystore.key=k"] {
            let (name, _) = line.split_once('=').unwrap();
            assert!(read(line).unwrap_err().message().starts_with(name), "{line}");
        }
    }

    #[test]
    fn classes_are_refused_by_name() {
        let refused = read("ssl.engine.factory.class=com.example.Factory").unwrap_err().to_string();
        assert!(refused.starts_with("ssl.engine.factory.class=com.example.Factory is not supported"), "{refused}");
    }
}

//! The `ssl.*` properties of the Java client.

use dohle_tls::{ClientTls, TlsOptions};

use crate::properties::{Properties, PropertyError};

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
    TlsOptions::of_client(&|name| properties.get(name)).map_err(|error| PropertyError::Tls(error.to_string()))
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
    fn classes_are_refused_by_name() {
        let refused = read("ssl.engine.factory.class=com.example.Factory").unwrap_err().to_string();
        assert!(refused.starts_with("ssl.engine.factory.class=com.example.Factory is not supported"), "{refused}");
    }
}

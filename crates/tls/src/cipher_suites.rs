//! The names of protocol versions and cipher suites.

use rustls::crypto::{CryptoProvider, ring};
use rustls::{CipherSuite, SupportedCipherSuite, SupportedProtocolVersion, version};

use crate::error::TlsError;

/// Each suite with Java's name and OpenSSL's, the preferred first.
const NAMES: [(CipherSuite, &str, &str); 9] = [
    (
        CipherSuite::TLS13_AES_256_GCM_SHA384,
        "TLS_AES_256_GCM_SHA384",
        "TLS_AES_256_GCM_SHA384",
    ),
    (
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        "TLS_AES_128_GCM_SHA256",
        "TLS_AES_128_GCM_SHA256",
    ),
    (
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
        "TLS_CHACHA20_POLY1305_SHA256",
        "TLS_CHACHA20_POLY1305_SHA256",
    ),
    (
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        "ECDHE-ECDSA-AES256-GCM-SHA384",
    ),
    (
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        "ECDHE-ECDSA-AES128-GCM-SHA256",
    ),
    (
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        "ECDHE-ECDSA-CHACHA20-POLY1305",
    ),
    (
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        "ECDHE-RSA-AES256-GCM-SHA384",
    ),
    (
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "ECDHE-RSA-AES128-GCM-SHA256",
    ),
    (
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        "ECDHE-RSA-CHACHA20-POLY1305",
    ),
];

#[expect(
    deprecated,
    reason = "Java's clients have no algorithms against quantum computers either, and the alternative takes much longer to compile"
)]
fn cryptography() -> CryptoProvider {
    // The order of Java and OpenSSL. The library begins with P-384, with which a handshake takes several times as long.
    let kx_groups = vec![
        ring::kx_group::X25519,
        ring::kx_group::SECP256R1,
        ring::kx_group::SECP384R1,
    ];

    CryptoProvider {
        kx_groups,
        ..ring::default_provider()
    }
}

/// The cryptography with the given cipher suites in the given order; with all if there are none.
pub(crate) fn provider(names: &[String]) -> Result<CryptoProvider, TlsError> {
    let all = cryptography();

    if names.is_empty() {
        return Ok(all);
    }

    let cipher_suites = names
        .iter()
        .map(|name| suite(&all, name.trim()))
        .collect::<Result<_, _>>()?;

    Ok(CryptoProvider {
        cipher_suites,
        ..all
    })
}

fn suite(provider: &CryptoProvider, name: &str) -> Result<SupportedCipherSuite, TlsError> {
    let known = NAMES
        .iter()
        .find(|(_, java, openssl)| name == *java || name == *openssl);
    let suite = known.and_then(|(wanted, ..)| {
        provider
            .cipher_suites
            .iter()
            .find(|suite| suite.suite() == *wanted)
    });

    suite.copied().ok_or_else(|| {
        let supported: Vec<_> = NAMES.iter().map(|(_, java, _)| *java).collect();
        TlsError::CipherSuite(name.to_owned(), supported.join(", "))
    })
}

/// The protocol versions with the given names; all if there are none. Versions that Java knows but refuses to speak are
/// ignored beside others, because old configurations list them.
pub(crate) fn versions(
    names: &[String],
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    if names.is_empty() {
        return Ok(rustls::ALL_VERSIONS.to_vec());
    }

    let mut versions = Vec::new();
    for name in names {
        match name.trim() {
            "TLSv1.3" => versions.push(&version::TLS13),
            "TLSv1.2" => versions.push(&version::TLS12),
            "TLSv1.1" | "TLSv1" | "SSLv3" | "SSLv2Hello" => {}
            other => return Err(TlsError::Protocol(other.to_owned())),
        }
    }

    if versions.is_empty() {
        Err(TlsError::Protocol(names.join(",")))
    } else {
        Ok(versions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn every_suite_has_a_name() {
        let suites = cryptography().cipher_suites;
        assert_eq!(suites.len(), NAMES.len());

        for (suite, java, openssl) in NAMES {
            for name in [java, openssl] {
                assert_eq!(
                    provider(&names(&[name])).unwrap().cipher_suites[0].suite(),
                    suite
                );
            }
        }
    }

    #[test]
    fn unsafe_suites_are_refused_by_name() {
        for name in [
            "TLS_RSA_WITH_AES_128_CBC_SHA",
            "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA384",
            "AES128-SHA",
            "x",
        ] {
            let error = provider(&names(&["TLS_AES_128_GCM_SHA256", name]))
                .unwrap_err()
                .to_string();
            assert!(error.contains(name), "{error}");
        }
    }

    #[test]
    fn old_versions_are_ignored_beside_others() {
        let count = |list: &[&str]| versions(&names(list)).map(|versions| versions.len()).ok();
        assert_eq!(count(&[]), Some(2));
        assert_eq!(count(&["TLSv1.2", "TLSv1.1", "TLSv1"]), Some(1));
        assert_eq!(count(&["TLSv1.2", "TLSv1.3"]), Some(2));
        assert_eq!(count(&["TLSv1.1"]), None);
        assert_eq!(count(&["TLSv1.2", "TLSv1.4"]), None);
    }
}

//! Certificates and private keys in PEM format.
//!
//! In a configuration file, the lines of a section are often joined by blanks. So line breaks mean nothing here.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use crate::pkcs12;
use crate::store_error::PemError;
use crate::stores::KeyEntry;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// One section, for example a certificate. Everything between sections is ignored.
struct Section<'a> {
    label: &'a str,
    body: &'a str,
}

impl Section<'_> {
    fn bytes(&self) -> Result<Vec<u8>, PemError> {
        if self.body.contains("Proc-Type:") {
            return Err(PemError::OldEncryption);
        }

        let text: String = self.body.split_whitespace().collect();
        STANDARD
            .decode(text)
            .map_err(|error| PemError::MalformedSection(self.label.to_owned(), error.into()))
    }
}

pub(crate) fn is_pem(bytes: &[u8]) -> bool {
    bytes
        .windows(BEGIN.len())
        .any(|window| window == BEGIN.as_bytes())
}

fn sections(text: &str) -> Result<Vec<Section<'_>>, PemError> {
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once(BEGIN) {
        let (label, after) = after
            .split_once(DASHES)
            .ok_or(PemError::UnterminatedLabel)?;
        let end = format!("{DASHES}END {label}{DASHES}");
        let (body, after) = after
            .split_once(&end)
            .ok_or_else(|| PemError::UnterminatedSection(label.to_owned()))?;
        sections.push(Section { label, body });
        rest = after;
    }

    Ok(sections)
}

/// All certificates, in order.
pub(crate) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let sections = sections(text)?;
    let certificates = sections
        .iter()
        .filter(|section| matches!(section.label, "CERTIFICATE" | "X509 CERTIFICATE"));
    let certificates: Vec<_> = certificates
        .map(|section| section.bytes().map(CertificateDer::from))
        .collect::<Result<_, _>>()?;

    if sections
        .iter()
        .any(|section| section.label == "TRUSTED CERTIFICATE")
    {
        if certificates.is_empty() {
            return Err(PemError::TrustSettings);
        }

        tracing::warn!(
            "a PEM store has certificates that are left out, because {}",
            PemError::TrustSettings
        );
    }

    Ok(certificates)
}

/// The private keys, each with all certificates.
pub(crate) fn keys(
    key: &str,
    certificates: &str,
    password: Option<&str>,
) -> Result<Vec<KeyEntry>, PemError> {
    let certificates = self::certificates(certificates)?;
    let mut entries = Vec::new();
    for section in sections(key)? {
        let key = match section.label {
            "PRIVATE KEY" => PrivateKeyDer::from(PrivatePkcs8KeyDer::from(section.bytes()?)),
            "RSA PRIVATE KEY" => PrivateKeyDer::from(PrivatePkcs1KeyDer::from(section.bytes()?)),
            "EC PRIVATE KEY" => PrivateKeyDer::from(PrivateSec1KeyDer::from(section.bytes()?)),
            "ENCRYPTED PRIVATE KEY" => decrypt(&section.bytes()?, password)?,
            _ => continue,
        };

        entries.push(KeyEntry {
            key,
            certificates: certificates.clone(),
        });
    }

    Ok(entries)
}

fn decrypt(bytes: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, PemError> {
    let password = password.ok_or(PemError::NoPassword)?;

    if pkcs12::has_encrypted(bytes) {
        return pkcs12::decrypt_key(bytes, password);
    }

    let encrypted = EncryptedPrivateKeyInfoRef::try_from(bytes)
        .map_err(|error| PemError::MalformedKey(error.into()))?;
    if encrypted.encryption_algorithm.pbes2().is_none() {
        return Err(PemError::OldEncryption);
    }

    let key = encrypted
        .decrypt(password)
        .map_err(|error| PemError::Decryption(error.into()))?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_and_text_between_sections_do_not_matter() {
        let expected = [
            CertificateDer::from(vec![1, 2, 3]),
            CertificateDer::from(vec![4, 5, 6]),
        ];
        for text in [
            "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----\r\nBA\r\nUG\r\n-----END CERTIFICATE-----",
            "-----BEGIN CERTIFICATE----- AQID -----END CERTIFICATE----- -----BEGIN CERTIFICATE-----BAUG-----END CERTIFICATE-----",
            "subject=x\n-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\nkey\n-----BEGIN PRIVATE KEY-----\nAAAA\n\
             -----END PRIVATE KEY-----\n-----BEGIN CERTIFICATE-----\nBAUG\n-----END CERTIFICATE-----\n",
        ] {
            assert_eq!(certificates(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn damage_is_reported() {
        for (text, reason) in [
            (
                "-----BEGIN CERTIFICATE-----\nAQID\n",
                "CERTIFICATE has no end",
            ),
            (
                "-----BEGIN CERTIFICATE-----\nAQI\n-----END CERTIFICATE-----",
                "malformed CERTIFICATE",
            ),
            (
                "-----BEGIN TRUSTED CERTIFICATE-----AQID-----END TRUSTED CERTIFICATE-----",
                "sections TRUSTED CERTIFICATE",
            ),
            ("-----BEGIN ", "a section has no end"),
        ] {
            assert!(
                certificates(text).unwrap_err().to_string().contains(reason),
                "{text}"
            );
        }

        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAQID\n-----END RSA PRIVATE KEY-----";
        assert!(
            keys(old, "", None)
                .unwrap_err()
                .to_string()
                .contains("openssl pkcs8 -topk8")
        );
    }
}

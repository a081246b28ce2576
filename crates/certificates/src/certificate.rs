//! The parts of a certificate that decide whether it can stay.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::{PEMError, X509Error};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Name;

/// Why a PEM file does not yield a certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("damaged PEM text: {0}")]
    Pem(PEMError),
    #[error("damaged certificate: {0}")]
    Der(x509_parser::nom::Err<X509Error>),
    #[error("there is no certificate in it")]
    NoCertificate,
}

/// A certificate, with the parts that are needed.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) der: Vec<u8>,
    /// The public key, without its algorithm.
    pub(crate) public_key: Vec<u8>,
    /// The beginning and the end of the certificate's life, in seconds since 1970.
    pub(crate) life: (i64, i64),
    /// The alternative names for hosts, in their order.
    pub(crate) hosts: Vec<String>,
    /// The encoded names of the certificate's owner and of its issuer.
    pub(crate) subject: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    /// The ids of the certificate's own key and of its issuer's, if it states them.
    pub(crate) key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
    /// Whether the certificate may sign others.
    pub(crate) is_authority: bool,
    /// The most CAs that may be below the certificate.
    pub(crate) path_length: Option<u32>,
    /// Whether the certificate's extended key usage, if it has one, includes both servers and clients.
    pub(crate) is_for_tls: bool,
}

impl Certificate {
    /// Reads all certificates of a PEM file. Other sections are ignored.
    pub(crate) fn all(pem: &[u8]) -> Result<Vec<Self>, ParseError> {
        let mut certificates = Vec::new();
        for section in Pem::iter_from_buffer(pem) {
            let section = section.map_err(ParseError::Pem)?;
            if section.label == "CERTIFICATE" {
                certificates.push(Self::parse(section.contents)?);
            }
        }

        Ok(certificates)
    }

    /// Reads the first certificate of a PEM file.
    pub(crate) fn first(pem: &[u8]) -> Result<Self, ParseError> {
        Self::all(pem)?
            .into_iter()
            .next()
            .ok_or(ParseError::NoCertificate)
    }

    pub(crate) fn parse(der: Vec<u8>) -> Result<Self, ParseError> {
        let (_, parsed) = X509Certificate::from_der(&der).map_err(ParseError::Der)?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names
            .map(|names| names.value.general_names.as_slice())
            .unwrap_or_default();
        let mut key_id = None;
        let mut issuer_key_id = None;

        let mut path_length = None;
        let mut may_sign = true;
        let mut is_for_tls = true;
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(issuer) => {
                    issuer_key_id = issuer.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                ParsedExtension::BasicConstraints(constraints) => {
                    path_length = constraints.path_len_constraint
                }
                ParsedExtension::KeyUsage(usage) => may_sign = usage.key_cert_sign(),
                ParsedExtension::ExtendedKeyUsage(usage) => {
                    is_for_tls = usage.server_auth && usage.client_auth
                }
                _ => {}
            }
        }

        Ok(Self {
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
            life: (
                parsed.validity().not_before.timestamp(),
                parsed.validity().not_after.timestamp(),
            ),
            hosts: names.iter().filter_map(host).collect(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            key_id,
            issuer_key_id,
            // Old roots are of version 1, which cannot say.
            is_authority: may_sign
                && (parsed.is_ca()
                    || parsed.version().0 == 0 && parsed.subject() == parsed.issuer()),
            path_length,
            is_for_tls,
            der,
        })
    }

    /// The certificate as a section of a PEM file.
    pub(crate) fn pem(&self) -> String {
        const LINE_BYTES: usize = 48;

        let lines: String = self
            .der
            .chunks(LINE_BYTES)
            .map(|line| STANDARD.encode(line) + "\n")
            .collect();
        format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
    }

    /// Whether this certificate names another one as its issuer's. The signature is not verified.
    pub(crate) fn refers_to(&self, issuer: &Self) -> bool {
        let ids = self.issuer_key_id.as_ref().zip(issuer.key_id.as_ref());
        readable(&self.issuer).eq_ignore_ascii_case(&readable(&issuer.subject))
            && ids.is_none_or(|(own, its)| own == its)
    }

    /// Whether the key of another certificate has signed this one.
    pub(crate) fn is_signed_by(&self, issuer: &Self) -> bool {
        let (Ok((_, own)), Ok((_, issuer))) = (
            X509Certificate::from_der(&self.der),
            X509Certificate::from_der(&issuer.der),
        ) else {
            return false;
        };

        own.issuer() == issuer.subject() && own.verify_signature(Some(issuer.public_key())).is_ok()
    }

    /// Whether less than a third of the certificate's life is left.
    pub(crate) fn expires_soon(&self, now_s: i64) -> bool {
        let (start, end) = self.life;
        (end - now_s) * 3 < end - start
    }
}

/// An encoded name, for messages.
pub(crate) fn readable(name: &[u8]) -> String {
    X509Name::from_der(name)
        .map(|(_, name)| name.to_string())
        .unwrap_or_default()
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            address
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .ok()
                .map(|address| address.to_string())
        }
        _ => None,
    }
}

/// The day of a time in seconds since 1970, as in 2027-01-31.
pub(crate) fn day(time_s: i64) -> String {
    ASN1Time::from_timestamp(time_s).map_or_else(
        |_| "an unknown day".to_owned(),
        |time| time.to_datetime().date().to_string(),
    )
}

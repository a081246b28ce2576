//! What the extensions of a single certificate permit.

use std::collections::HashSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{KeyUsage, ParsedExtension};
use x509_parser::oid_registry::{self as ids, Oid};
use x509_parser::x509::X509Version;

use super::Violation;

/// The extensions that are enforced. Only these may be critical.
const ENFORCED: [Oid<'static>; 9] = [
    ids::OID_X509_EXT_BASIC_CONSTRAINTS,
    ids::OID_X509_EXT_KEY_USAGE,
    ids::OID_X509_EXT_EXTENDED_KEY_USAGE,
    ids::OID_X509_EXT_SUBJECT_ALT_NAME,
    ids::OID_X509_EXT_NAME_CONSTRAINTS,
    ids::OID_X509_EXT_CERTIFICATE_POLICIES,
    ids::OID_X509_EXT_POLICY_MAPPINGS,
    ids::OID_X509_EXT_POLICY_CONSTRAINTS,
    ids::OID_X509_EXT_INHIBIT_ANY_POLICY,
];

/// The use that a certificate must permit, if it restricts its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server,
    Client,
}

/// Refuses a certificate with a restriction that would otherwise go unnoticed.
pub(super) fn check_understood(certificate: &X509Certificate<'_>) -> Result<(), Violation> {
    let mut seen = HashSet::new();
    for extension in certificate.extensions() {
        let id = &extension.oid;
        if !seen.insert(id) {
            return Err(Violation::RepeatedExtension(id.to_string()));
        }

        let is_enforced = ENFORCED.contains(id);
        if extension.critical && !is_enforced {
            return Err(Violation::UnsupportedCriticalExtension(id.to_string()));
        }

        // Policies only grant, so a certificate gains nothing if they cannot be read.
        let restricts =
            is_enforced && (extension.critical || *id != ids::OID_X509_EXT_CERTIFICATE_POLICIES);
        let content = extension.parsed_extension();
        if restricts && (content.error().is_some() || content.unsupported()) {
            return Err(Violation::MalformedExtension(id.to_string()));
        }
    }

    let has_critical_names = certificate
        .subject_alternative_name()
        .ok()
        .flatten()
        .is_some_and(|names| names.critical);

    if certificate.subject().iter().next().is_none() && !has_critical_names {
        return Err(Violation::NoName);
    }

    Ok(())
}

/// Checks that a peer may use its key in a handshake. All supported cipher suites make it sign.
pub(crate) fn check_end_entity_usage(
    certificate: &X509Certificate<'_>,
    purpose: Purpose,
) -> Result<(), Violation> {
    if !has_key_usage(certificate, KeyUsage::digital_signature) {
        return Err(Violation::NoDigitalSignature);
    }

    check_extended_key_usage(certificate, purpose)?;

    let is_of_other_type =
        certificate
            .extensions()
            .iter()
            .any(|it| match (it.parsed_extension(), purpose) {
                (ParsedExtension::NSCertType(kind), Purpose::Server) => !kind.ssl_server(),
                (ParsedExtension::NSCertType(kind), Purpose::Client) => !kind.ssl_client(),
                _ => it.oid == ids::OID_X509_EXT_CERT_TYPE,
            });

    if is_of_other_type {
        return Err(Violation::OtherNetscapeType);
    }

    Ok(())
}

/// Checks that a certificate may vouch for a peer through a number of further CAs.
pub(super) fn check_authority(
    certificate: &X509Certificate<'_>,
    purpose: Purpose,
    authorities_below: usize,
) -> Result<(), Violation> {
    let constraints = certificate
        .basic_constraints()
        .ok()
        .flatten()
        .map(|extension| extension.value);
    let Some(constraints) =
        constraints.filter(|it| it.ca && certificate.version() == X509Version::V3)
    else {
        return Err(Violation::NoAuthority);
    };

    if !may_sign_certificates(certificate) {
        return Err(Violation::NoKeyCertSign);
    }

    if let Some(limit) = constraints
        .path_len_constraint
        .filter(|limit| authorities_below > *limit as usize)
    {
        return Err(Violation::PathLength(limit));
    }

    check_extended_key_usage(certificate, purpose)
}

pub(super) fn may_sign_certificates(certificate: &X509Certificate<'_>) -> bool {
    has_key_usage(certificate, KeyUsage::key_cert_sign)
}

/// A certificate without the extension has all usages.
fn has_key_usage(certificate: &X509Certificate<'_>, has: fn(&KeyUsage) -> bool) -> bool {
    certificate
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| has(usage.value)))
}

fn check_extended_key_usage(
    certificate: &X509Certificate<'_>,
    purpose: Purpose,
) -> Result<(), Violation> {
    let Some(usage) = certificate
        .extended_key_usage()
        .map_err(|_| Violation::MalformedExtendedKeyUsage)?
    else {
        return Ok(());
    };

    let (is_named, violation) = match purpose {
        Purpose::Server => (usage.value.server_auth, Violation::NotForServers),
        Purpose::Client => (usage.value.client_auth, Violation::NotForClients),
    };
    if is_named || usage.value.any {
        return Ok(());
    }

    Err(violation)
}

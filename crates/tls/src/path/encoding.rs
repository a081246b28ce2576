//! Refuses the malformed certificates that the parser lets pass.

use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::{X509Name, X509Version};

use super::Violation;
use crate::ber::children;

/// Checks that the parser has read all of a peer's certificate, and that its version fits its content.
pub(crate) fn check_encoding(certificate: &X509Certificate<'_>) -> Result<(), Violation> {
    let version = certificate.version();
    if version.0 > X509Version::V3.0
        || (version != X509Version::V3 && !certificate.extensions().is_empty())
    {
        return Err(Violation::WrongVersion);
    }

    let subject = certificate.subject();
    let issuer = certificate.issuer();
    if !is_complete(subject) || !is_complete(issuer) || issuer.iter().next().is_none() {
        return Err(Violation::MalformedName);
    }
    if elements(certificate.as_raw()).is_none_or(|all| all.len() != 3) {
        return Err(Violation::DataAfterSignature);
    }

    Ok(())
}

/// The parser ends a name, or a part of it, at the first element that it cannot read. The rest of `CN=admin`, an empty
/// part and `OU=guests` would then be missing from the principal, although the CA has seen and signed it.
fn is_complete(name: &X509Name<'_>) -> bool {
    // The raw bytes end where the parser has stopped, but their header has the whole length.
    elements(name.as_raw()).is_some_and(|parts| {
        let mut pairs = parts.iter().zip(name.iter_rdn());
        pairs.all(|(part, read)| children(part).is_some_and(|all| all.len() == read.iter().count()))
    })
}

fn elements(sequence: &[u8]) -> Option<Vec<Any<'_>>> {
    children(&Any::from_der(sequence).ok()?.1)
}

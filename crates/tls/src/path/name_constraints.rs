//! The names for which a CA may vouch (RFC 5280, section 4.2.1.10).

use std::mem::discriminant;
use std::net::IpAddr;

use der::Decode;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, NameConstraints, ParsedExtension};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;

use super::violation::{ConstraintsError, Violation};
use crate::distinguished_name::{self, CanonicalName};
use crate::host_name;

/// Which common names count as the name of a host, unless the certificate has an alternative name of that kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommonName {
    /// None. Java ignores the constraints of an anchor, so names of people pass there.
    Ignored,
    /// Addresses, and names that DNS permits, as in Java.
    Strict,
    /// Also names with asterisks or underscores, which a client would accept as the name of this server.
    OfServer,
}

/// Checks the names in a certificate against the constraints of a CA above it, and subtracts the comparisons that this
/// takes.
pub(super) fn check(
    authority: &X509Certificate<'_>,
    certificate: &X509Certificate<'_>,
    rule: CommonName,
    comparisons_left: &mut usize,
) -> Result<(), Violation> {
    let authority_name = || distinguished_name::text(authority.subject());
    let constraints =
        constraints(authority).map_err(|reason| Violation::UnusableNameConstraints {
            authority: authority_name(),
            reason,
        })?;
    let Some(NameConstraints {
        permitted_subtrees,
        excluded_subtrees,
    }) = constraints
    else {
        return Ok(());
    };

    let subject = certificate.subject();
    let alternatives = host_name::alternatives(certificate);

    // An address that is no text stays in the list, where no subtree permits it.
    let emails: Vec<String> = subject
        .iter_email()
        .map(|it| distinguished_name::decoded(it).unwrap_or_default())
        .collect();
    let mut names = alternatives.to_vec();

    if subject.iter().next().is_some() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }

    if alternatives.is_empty() {
        names.extend(emails.iter().map(|email| GeneralName::RFC822Name(email)));
    }

    let common_name = if rule == CommonName::Ignored {
        None
    } else {
        subject.iter_common_name().last()
    };
    let common_name = common_name
        .and_then(distinguished_name::decoded)
        .unwrap_or_default();
    let address = common_name.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let host = match &address {
        Some(address) => Some(GeneralName::IPAddress(address)),
        None if rule == CommonName::Strict && common_name.contains(['*', '_']) => None,
        None => looks_like_host(&common_name).then_some(GeneralName::DNSName(&common_name)),
    };

    names.extend(host.filter(|host| {
        alternatives
            .iter()
            .all(|other| !is_of_same_kind(host, other))
    }));

    let subtrees = permitted_subtrees
        .iter()
        .chain(excluded_subtrees)
        .map(Vec::len)
        .sum();
    *comparisons_left = comparisons_left
        .checked_sub(names.len().saturating_mul(subtrees))
        .ok_or(Violation::TooManyNames)?;

    for name in &names {
        let mut permitted = permitted_subtrees
            .iter()
            .flatten()
            .filter(|it| is_of_same_kind(&it.base, name))
            .peekable();
        let mut excluded = excluded_subtrees
            .iter()
            .flatten()
            .filter(|it| is_of_same_kind(&it.base, name));

        let is_permitted = permitted.peek().is_none()
            || permitted.any(|it| contains(&it.base, name) == Some(true));
        let is_excluded = excluded.any(|it| contains(&it.base, name) != Some(false));
        if !is_permitted || is_excluded || matches!(name, GeneralName::Invalid(..)) {
            return Err(Violation::ForbiddenName {
                name: name.to_string(),
                authority: authority_name(),
            });
        }
    }

    Ok(())
}

/// The constraints of a CA, if it has any.
fn constraints<'a>(
    authority: &'a X509Certificate<'_>,
) -> Result<Option<&'a NameConstraints<'a>>, ConstraintsError> {
    let extension = authority
        .get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS)
        .map_err(|_| ConstraintsError::Malformed)?;
    let Some(extension) = extension else {
        return Ok(None);
    };
    let ParsedExtension::NameConstraints(constraints) = extension.parsed_extension() else {
        return Err(ConstraintsError::Malformed);
    };

    // The parser of certificates skips the distances, and whatever it cannot read. This one does neither.
    let complete = x509_cert::ext::pkix::NameConstraints::from_der(extension.value)
        .map_err(|_| ConstraintsError::Malformed)?;
    let complete: Vec<_> = complete
        .permitted_subtrees
        .iter()
        .chain(&complete.excluded_subtrees)
        .flatten()
        .collect();

    if complete
        .iter()
        .any(|subtree| subtree.minimum != 0 || subtree.maximum.is_some())
    {
        return Err(ConstraintsError::Distances);
    }

    let subtrees = constraints
        .permitted_subtrees
        .iter()
        .chain(&constraints.excluded_subtrees)
        .flatten();

    if subtrees
        .filter(|subtree| !matches!(subtree.base, GeneralName::Invalid(..)))
        .count()
        != complete.len()
    {
        return Err(ConstraintsError::Malformed);
    }

    Ok(Some(constraints))
}

fn looks_like_host(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte))
}

fn is_of_same_kind(first: &GeneralName<'_>, second: &GeneralName<'_>) -> bool {
    match (first, second) {
        (GeneralName::OtherName(first, _), GeneralName::OtherName(second, _)) => first == second,
        _ => discriminant(first) == discriminant(second),
    }
}

/// Whether a subtree contains a name of its kind. `None` if that is true of only a part of what the name stands for, or
/// cannot be determined: such a name is neither permitted nor clear of an exclusion.
fn contains(base: &GeneralName<'_>, name: &GeneralName<'_>) -> Option<bool> {
    match (base, name) {
        (GeneralName::DirectoryName(base), GeneralName::DirectoryName(name)) => {
            CanonicalName::of(name).begins_with(&CanonicalName::of(base))
        }
        // Implementations disagree on whether a dot alone stands for every host or for none.
        (GeneralName::DNSName("."), GeneralName::DNSName(_)) => None,
        (GeneralName::DNSName(base), GeneralName::DNSName(name)) => {
            let base = base.trim_end_matches('.').to_ascii_lowercase();
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            if base.is_empty() || name == base || is_below(&name, &base) {
                Some(true)
            } else if name.contains('*')
                && host_name::may_end_with(&name, base.trim_start_matches('.'))
            {
                None
            } else {
                Some(false)
            }
        }
        (GeneralName::IPAddress(base), GeneralName::IPAddress(address)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            matches!(base.len(), 8 | 32).then(|| {
                address.len() == network.len()
                    && bytes.all(|((address, network), mask)| (address ^ network) & mask == 0)
            })
        }
        (GeneralName::RFC822Name(base), GeneralName::RFC822Name(address)) if base.contains('@') => {
            Some(address.eq_ignore_ascii_case(base))
        }
        (GeneralName::RFC822Name(base), GeneralName::RFC822Name(address)) => {
            contains_host(base, address.rsplit_once('@')?.1)
        }
        (GeneralName::URI(base), GeneralName::URI(uri)) => {
            let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
            contains_host(base, authority.rsplit('@').next()?.split(':').next()?)
        }
        _ => None,
    }
}

/// For mail addresses and URIs, a base is one host, or with a leading dot all hosts below a domain.
fn contains_host(base: &str, host: &str) -> Option<bool> {
    let base = base.trim_end_matches('.').to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    (looks_like_host(&base) && looks_like_host(&host)).then(|| {
        if base.starts_with('.') {
            is_below(&host, &base)
        } else {
            host == base
        }
    })
}

fn is_below(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain.strip_prefix('.').unwrap_or(domain))
        .is_some_and(|labels| labels.ends_with('.'))
}

//! Whether a certificate belongs to a host, by Java's rules.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::distinguished_name;

/// An error if a certificate belongs to other hosts. It contains their names.
pub(crate) fn check(
    certificate: &X509Certificate<'_>,
    host: &ServerName<'_>,
) -> Result<(), Vec<String>> {
    let (is_named, presented) = match host {
        ServerName::IpAddress(address) => {
            let address = IpAddr::from(*address);
            let presented = addresses(certificate);
            (
                presented.contains(&address),
                presented.iter().map(IpAddr::to_string).collect(),
            )
        }
        ServerName::DnsName(name) => {
            let presented = names(certificate);
            (
                presented
                    .iter()
                    .any(|pattern| covers(pattern, name.as_ref())),
                presented,
            )
        }
        _ => (false, Vec::new()),
    };

    if is_named { Ok(()) } else { Err(presented) }
}

/// The host names in a certificate.
pub(crate) fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let mut names: Vec<_> = alternatives(certificate)
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        })
        .collect();

    if names.is_empty() {
        // The most specific one.
        let common_name = certificate.subject().iter_common_name().last();
        names.extend(common_name.and_then(distinguished_name::decoded));
    }

    names
}

/// The IP addresses in a certificate.
pub(crate) fn addresses(certificate: &X509Certificate<'_>) -> Vec<IpAddr> {
    alternatives(certificate)
        .iter()
        .filter_map(address_of)
        .collect()
}

/// The alternative names in a certificate, of all kinds.
pub(crate) fn alternatives<'a>(certificate: &'a X509Certificate<'a>) -> &'a [GeneralName<'a>] {
    let extension = certificate.subject_alternative_name().ok().flatten();
    extension
        .map(|extension| extension.value.general_names.as_slice())
        .unwrap_or_default()
}

fn address_of(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else {
        return None;
    };

    <[u8; 4]>::try_from(*bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
        .ok()
}

/// Whether a name in a certificate covers a host. An asterisk stands for any characters within one label, but not in
/// the last.
pub(crate) fn covers(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let host = host.to_ascii_lowercase();
    let host = host.strip_suffix('.').unwrap_or(&host);

    if pattern
        .rsplit('.')
        .next()
        .is_some_and(|last| last.contains('*'))
    {
        return false;
    }

    let patterns: Vec<_> = pattern.split('.').collect();
    let labels: Vec<_> = host.split('.').collect();
    patterns.len() == labels.len()
        && patterns
            .iter()
            .zip(labels)
            .all(|(pattern, label)| covers_label(pattern, label))
}

/// Whether a name with asterisks covers a domain, or a host below it. Both are in lower case.
pub(crate) fn may_end_with(pattern: &str, domain: &str) -> bool {
    let mut patterns = pattern.rsplit('.');
    domain.rsplit('.').all(|label| {
        patterns
            .next()
            .is_some_and(|pattern| covers_label(pattern, label))
    })
}

fn covers_label(pattern: &str, label: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == label;
    };
    let Some(mut label) = label.strip_prefix(start) else {
        return false;
    };

    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        match label.split_once(part) {
            Some((_, after)) => label = after,
            None => return false,
        }
    }

    label.ends_with(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asterisks_cover_one_label() {
        for (pattern, host, expected) in [
            ("broker.example.com", "Broker.Example.COM", true),
            ("broker.example.com", "broker.example.com.", true),
            ("*.example.com", "broker.example.com", true),
            ("*.example.com", "example.com", false),
            ("*.example.com", "a.b.example.com", false),
            ("b*r-*.example.com", "broker-17.example.com", true),
            ("b*r-*.example.com", "broker.example.com", false),
            ("a*a.example.com", "a.example.com", false),
            ("*", "localhost", false),
            ("example.*", "example.com", false),
            ("", "localhost", false),
        ] {
            assert_eq!(covers(pattern, host), expected, "{pattern} {host}");
        }
    }
}

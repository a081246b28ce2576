//! For how long the certificates in use are valid.

use std::collections::BTreeMap;

use x509_parser::certificate::X509Certificate;

use crate::distinguished_name::{self, CanonicalName};
use crate::options::{Store, TlsOptions};

/// How long before its end a certificate is announced, unless it is short-lived.
const NOTICE_SECONDS: i64 = 14 * 24 * 60 * 60;
/// A short-lived certificate is announced in this part of its life. Certificate managers renew with a third left.
const NOTICE_DIVISOR: i64 = 6;

/// The certificate with which a key store or a trust store stops working. Times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreValidity {
    /// The path of the store, or a description of one that is text in the settings.
    pub store: String,
    /// The distinguished name of the certificate.
    pub subject: String,
    /// The start of the certificate's life.
    pub not_before: i64,
    /// The end of the certificate's life.
    pub not_after: i64,
}

impl StoreValidity {
    /// Whether the certificate has ended.
    #[must_use]
    pub fn has_expired(&self, now: i64) -> bool {
        now > self.not_after
    }

    /// Whether the certificate should have been renewed: less than two weeks are left, and less than a sixth of its
    /// life.
    #[must_use]
    pub fn is_overdue(&self, now: i64) -> bool {
        let life = self.not_after.saturating_sub(self.not_before);
        let notice = NOTICE_SECONDS.min(life / NOTICE_DIVISOR);

        self.not_after.saturating_sub(now) < notice
    }

    fn new(store: &Store, kind: &str, certificate: &X509Certificate<'_>) -> Self {
        let subject = distinguished_name::text(certificate.subject());
        let store = match store {
            Store::File { path, .. } => path.display().to_string(),
            Store::Pem { .. } => format!("the {kind} in the settings with {subject}"),
        };

        Self {
            store,
            subject,
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
        }
    }
}

/// Describes the stores that `options` name. `chains` has the certificates of each key, and `trusted` those of the
/// trust store.
pub(crate) fn of_stores(
    options: &TlsOptions,
    chains: &[Vec<X509Certificate<'_>>],
    trusted: &[X509Certificate<'_>],
) -> Vec<StoreValidity> {
    let end = |certificate: &&X509Certificate<'_>| certificate.validity().not_after.timestamp();

    // A chain ends with its first certificate, and a store with its last chain: peers get one that is valid.
    let ends_of_chains = chains
        .iter()
        .filter_map(|chain| chain.iter().min_by_key(end));
    let of_keys = ends_of_chains.max_by_key(end);

    // A trust store may have many authorities that nobody uses, so the own one counts if it is there.
    let own_issuers: Vec<_> = chains
        .iter()
        .flatten()
        .map(|certificate| CanonicalName::of(certificate.issuer()))
        .collect();
    let of_trust = trusted.iter().max_by_key(|authority| {
        let is_own = own_issuers.contains(&CanonicalName::of(authority.subject()));
        (is_own, end(authority))
    });

    [
        (&options.keys, "key store", of_keys),
        (&options.trust, "trust store", of_trust),
    ]
    .into_iter()
    .filter_map(|(store, kind, last)| Some(StoreValidity::new(store.as_ref()?, kind, last?)))
    .collect()
}

/// Keeps the earliest end of each store, ordered by store. One user of a store may have refused its renewed content.
pub(crate) fn earliest(all: impl Iterator<Item = StoreValidity>) -> Vec<StoreValidity> {
    let mut by_store = BTreeMap::<String, StoreValidity>::new();
    for validity in all {
        let known = by_store.get(&validity.store);
        if known.is_none_or(|known| validity.not_after < known.not_after) {
            by_store.insert(validity.store.clone(), validity);
        }
    }

    by_store.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;

    #[test]
    fn certificate_is_overdue_two_weeks_ahead_or_in_the_last_sixth_of_a_short_life() {
        for (life, left, is_overdue) in [
            (825 * DAY, 15 * DAY, false),
            (825 * DAY, 13 * DAY, true),
            (90 * DAY, 30 * DAY, false),
            (90 * DAY, 13 * DAY, true),
            (DAY, 8 * HOUR, false),
            (DAY, 5 * HOUR, false),
            (DAY, 3 * HOUR, true),
            (DAY, -HOUR, true),
        ] {
            let validity = StoreValidity {
                store: String::new(),
                subject: String::new(),
                not_before: 0,
                not_after: life,
            };

            assert_eq!(
                validity.is_overdue(life - left),
                is_overdue,
                "{life} {left}"
            );
            assert_eq!(validity.has_expired(life - left), left < 0);
        }
    }
}

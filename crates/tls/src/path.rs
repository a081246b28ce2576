//! Finds and validates the certification path from the certificate of a peer to a trusted one (RFC 5280, section 6).
//!
//! The validator of rustls is made for the public web. It refuses much that the CAs of companies issue, such as
//! policies, constraints on directory names and certificates of version 1, and it ignores key usages. These rules are
//! those of Java's PKIX validator. Like OpenSSL, and unlike Java, they also enforce the extended key usage of an
//! intermediate CA and the name constraints of a trusted one. `docs/decisions/certificate-paths.md` lists all
//! differences from both.

mod encoding;
mod extensions;
mod name_constraints;
mod policies;
mod violation;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

pub(crate) use self::encoding::check_encoding;
pub(crate) use self::extensions::{Purpose, check_end_entity_usage};
use self::name_constraints::CommonName;
use self::policies::Policies;
pub(crate) use self::violation::Violation;
use crate::distinguished_name::{self, CanonicalName};
use crate::signatures::{self, SignatureError};
use crate::trust::parse;

/// The most certificates of a peer, as in Java. Further ones are left out of the search.
const CERTIFICATES_MAX: usize = 10;
/// The most issuers that a search tries, and the most signatures that it verifies. Certificates with equal names can be
/// put in millions of orders.
const ISSUERS_MAX: usize = 200;
const SIGNATURES_MAX: usize = 40;
/// The most comparisons of names with name constraints in a search, as in webpki. Two large certificates could ask for
/// millions.
const COMPARISONS_MAX: usize = 250_000;

/// Why there is no valid path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PathError {
    #[error("no certificate of the trust store has signed it")]
    UnknownIssuer,
    #[error("its chain has too many possible issuers")]
    TooManyIssuers,
    #[error("the signature of {subject:?} cannot be verified: {reason}")]
    UnsupportedSignature { subject: String, reason: String },
    #[error("it has expired")]
    Expired(UnixTime),
    #[error("it is not valid yet")]
    NotValidYet(UnixTime),
    #[error("the certificate {subject:?} {reason}")]
    Violation { subject: String, reason: Violation },
}

impl PathError {
    pub(crate) fn violated_by(certificate: &X509Certificate<'_>) -> impl FnOnce(Violation) -> Self {
        |reason| Self::Violation {
            subject: distinguished_name::text(certificate.subject()),
            reason,
        }
    }

    /// Of several paths that fail, the one that got furthest tells the operator most.
    fn progress(&self) -> u8 {
        match self {
            Self::UnknownIssuer => 0,
            Self::TooManyIssuers => 1,
            Self::UnsupportedSignature { .. } => 2,
            Self::Expired(_) | Self::NotValidYet(_) | Self::Violation { .. } => 3,
        }
    }
}

/// A trusted certificate that vouches for others.
#[derive(Debug)]
pub(crate) struct TrustAnchor {
    subject: CanonicalName,
    certificate: CertificateDer<'static>,
}

impl TrustAnchor {
    /// Creates an anchor. `None` if the certificate belongs to a single host, which could otherwise pretend to be any
    /// other. Certificates before version 3 have no extensions with which they could say so.
    pub(crate) fn new(certificate: &CertificateDer<'static>) -> Option<Self> {
        let content = parse(certificate).ok()?;
        let is_authority = (content.version().0 < X509Version::V3.0
            && content.extensions().is_empty())
            || content.is_ca();

        (is_authority && extensions::may_sign_certificates(&content)).then(|| Self {
            subject: CanonicalName::of(content.subject()),
            certificate: certificate.clone(),
        })
    }
}

/// What a path is validated against.
#[derive(Clone, Copy)]
pub(crate) struct PathValidator<'a> {
    pub(crate) anchors: &'a [TrustAnchor],
    pub(crate) algorithms: &'a WebPkiSupportedAlgorithms,
    pub(crate) purpose: Purpose,
    /// Whether a DNS name will be compared with the peer's certificate, which may fall back to its common name.
    pub(crate) expects_dns_name: bool,
    pub(crate) now: UnixTime,
}

/// A certificate that the peer has sent.
struct Candidate<'a> {
    content: X509Certificate<'a>,
    subject: CanonicalName,
    issuer: CanonicalName,
}

impl<'a> Candidate<'a> {
    fn new(content: X509Certificate<'a>) -> Self {
        Self {
            subject: CanonicalName::of(content.subject()),
            issuer: CanonicalName::of(content.issuer()),
            content,
        }
    }

    /// Whether a CA has issued the certificate to itself, usually for a new key.
    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }
}

/// An issuer, by its position among the anchors or the candidates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IssuerIndex {
    Anchor(usize),
    Candidate(usize),
}

/// A depth-first search, because a name can belong to several certificates once a CA has been renewed.
struct Search<'a> {
    validator: PathValidator<'a>,
    /// The certificates that the peer has sent. The first is its own.
    candidates: &'a [Candidate<'a>],
    issuers_left: usize,
    /// The results so far, by issuer and candidate. Many paths have the same pair, and any stranger can make a node
    /// verify it.
    signatures: BTreeMap<(IssuerIndex, usize), Result<(), SignatureError>>,
    comparisons_left: usize,
    error: PathError,
}

impl PathValidator<'_> {
    /// Succeeds if any path is valid. The intermediate certificates may have any order, and may include useless ones.
    pub(crate) fn validate<'a>(
        self,
        end_entity: X509Certificate<'a>,
        intermediates: &'a [CertificateDer<'_>],
    ) -> Result<(), PathError> {
        let intermediates = intermediates
            .iter()
            .take(CERTIFICATES_MAX - 1)
            .filter_map(|other| parse(other).ok());
        let candidates: Vec<_> = [end_entity]
            .into_iter()
            .chain(intermediates)
            .map(Candidate::new)
            .collect();
        let mut search = Search {
            validator: self,
            candidates: &candidates,
            issuers_left: ISSUERS_MAX,
            signatures: BTreeMap::new(),
            comparisons_left: COMPARISONS_MAX,
            error: PathError::UnknownIssuer,
        };

        if search.completes(&[0]) {
            Ok(())
        } else {
            Err(search.error)
        }
    }

    /// Applies all rules but those for signatures. The path begins below the anchor, and ends with the peer's
    /// certificate.
    fn check_rules(
        self,
        anchor: &X509Certificate<'_>,
        path: &[&Candidate<'_>],
        comparisons_left: &mut usize,
    ) -> Result<(), PathError> {
        let mut policies = Policies::new();
        for (position, candidate) in path.iter().enumerate() {
            let certificate = &candidate.content;
            let below = &path[position + 1..];
            let is_end_entity = below.is_empty();
            if is_end_entity {
                self.check_end_entity_validity(certificate)?;
            }

            let mut check = || {
                extensions::check_understood(certificate)?;

                match below.split_last() {
                    None => check_end_entity_usage(certificate, self.purpose)?,
                    Some((_, authorities)) => {
                        check_encoding(certificate)?;
                        self.check_authority_validity(certificate)?;

                        let count = authorities
                            .iter()
                            .filter(|other| !other.is_self_issued())
                            .count();
                        extensions::check_authority(certificate, self.purpose, count)?;
                    }
                }

                if is_end_entity || !candidate.is_self_issued() {
                    let (of_anchor, of_others) = if is_end_entity && self.expects_dns_name {
                        (CommonName::OfServer, CommonName::OfServer)
                    } else {
                        (CommonName::Ignored, CommonName::Strict)
                    };
                    name_constraints::check(anchor, certificate, of_anchor, comparisons_left)?;

                    for issuer in &path[..position] {
                        name_constraints::check(
                            &issuer.content,
                            certificate,
                            of_others,
                            comparisons_left,
                        )?;
                    }
                }

                policies.process(certificate, candidate.is_self_issued(), is_end_entity)
            };

            check().map_err(PathError::violated_by(certificate))?;
        }

        Ok(())
    }

    fn check_end_entity_validity(self, certificate: &X509Certificate<'_>) -> Result<(), PathError> {
        let validity = certificate.validity();
        match (
            unix_time(validity.not_before),
            unix_time(validity.not_after),
        ) {
            (not_before, _) if self.now < not_before => Err(PathError::NotValidYet(not_before)),
            (_, not_after) if self.now > not_after => Err(PathError::Expired(not_after)),
            _ => Ok(()),
        }
    }

    fn check_authority_validity(self, certificate: &X509Certificate<'_>) -> Result<(), Violation> {
        if is_valid_at(certificate, self.now) {
            return Ok(());
        }

        let validity = certificate.validity();
        Err(Violation::AuthorityNotValid {
            not_before: validity.not_before,
            not_after: validity.not_after,
        })
    }
}

impl Search<'_> {
    /// Whether a valid path begins with these candidates, of which each names the next as its issuer.
    fn completes(&mut self, chain: &[usize]) -> bool {
        let candidates = self.candidates;
        let anchors = self.validator.anchors;
        let Some(issuer) = chain.last().map(|last| &candidates[*last].issuer) else {
            return false;
        };

        for anchor in (0..anchors.len()).filter(|anchor| anchors[*anchor].subject == *issuer) {
            match self.check(anchor, chain) {
                Ok(()) => return true,
                Err(error) => self.note(error),
            }
        }

        for next in (0..candidates.len())
            .filter(|next| candidates[*next].subject == *issuer && !chain.contains(next))
        {
            let Some(left) = self.issuers_left.checked_sub(1) else {
                self.note(PathError::TooManyIssuers);
                return false;
            };

            self.issuers_left = left;

            if self.completes(&[chain, &[next]].concat()) {
                return true;
            }
        }

        false
    }

    /// Verifies the signatures from the anchor down, so that no key of a stranger is ever used, and then applies the
    /// other rules.
    fn check(&mut self, anchor_index: usize, chain: &[usize]) -> Result<(), PathError> {
        let candidates = self.candidates;
        let anchors = self.validator.anchors;
        let anchor =
            parse(&anchors[anchor_index].certificate).map_err(|_| PathError::UnknownIssuer)?;
        let mut issuer = (IssuerIndex::Anchor(anchor_index), &anchor);
        for &index in chain.iter().rev() {
            self.verify(issuer, index)?;
            issuer = (IssuerIndex::Candidate(index), &candidates[index].content);
        }

        let path: Vec<_> = chain
            .iter()
            .rev()
            .map(|index| &candidates[*index])
            .collect();

        self.validator
            .check_rules(&anchor, &path, &mut self.comparisons_left)
    }

    /// Checks that an issuer has signed a candidate. Each pair is verified only once.
    fn verify(
        &mut self,
        (issuer_index, issuer): (IssuerIndex, &X509Certificate<'_>),
        candidate: usize,
    ) -> Result<(), PathError> {
        let content = &self.candidates[candidate].content;
        let is_exhausted = self.signatures.len() >= SIGNATURES_MAX;
        let result = match self.signatures.entry((issuer_index, candidate)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if is_exhausted => return Err(PathError::TooManyIssuers),
            Entry::Vacant(new) => new.insert(signatures::verify(
                content,
                issuer,
                self.validator.algorithms,
            )),
        };

        result.clone().map_err(|error| match error {
            SignatureError::Invalid => PathError::UnknownIssuer,
            SignatureError::Unsupported(reason) => PathError::UnsupportedSignature {
                subject: distinguished_name::text(content.subject()),
                reason,
            },
        })
    }

    fn note(&mut self, error: PathError) {
        if error.progress() > self.error.progress() {
            self.error = error;
        }
    }
}

/// Whether a time is within the life of a certificate.
pub(crate) fn is_valid_at(certificate: &X509Certificate<'_>, time: UnixTime) -> bool {
    let validity = certificate.validity();
    (unix_time(validity.not_before)..=unix_time(validity.not_after)).contains(&time)
}

fn unix_time(time: ASN1Time) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(
        u64::try_from(time.timestamp()).unwrap_or(0),
    ))
}

//! The ways in which a certificate can violate the rules for certification paths.

use x509_parser::time::ASN1Time;

/// Why a certificate must not be in a path. The text continues a sentence that begins with the certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Violation {
    #[error("has {0}, which is not supported")]
    UnsupportedKey(String),
    #[error("has expired or is not valid yet: its life is from {not_before} to {not_after}")]
    AuthorityNotValid {
        not_before: ASN1Time,
        not_after: ASN1Time,
    },
    #[error("has an unknown version, or extensions in a version before 3")]
    WrongVersion,
    #[error("has a malformed subject or issuer")]
    MalformedName,
    #[error("has data after its signature")]
    DataAfterSignature,
    #[error("has the extension {0} twice")]
    RepeatedExtension(String),
    #[error("has the critical extension {0}, which is not supported")]
    UnsupportedCriticalExtension(String),
    #[error("has the malformed extension {0}")]
    MalformedExtension(String),
    #[error("has neither a subject nor a critical subjectAltName")]
    NoName,
    #[error("must not be used for TLS: its key usage lacks digitalSignature")]
    NoDigitalSignature,
    #[error("has a Netscape certificate type for another purpose")]
    OtherNetscapeType,
    #[error("must not issue certificates: it is not that of a CA")]
    NoAuthority,
    #[error("must not issue certificates: its key usage lacks keyCertSign")]
    NoKeyCertSign,
    #[error("has more CAs below it than its path length of {0} permits")]
    PathLength(u32),
    #[error("has a malformed extended key usage")]
    MalformedExtendedKeyUsage,
    #[error("is not for servers: its extended key usage lacks serverAuth")]
    NotForServers,
    #[error("is not for clients: its extended key usage lacks clientAuth")]
    NotForClients,
    #[error("is subject to the name constraints of {authority:?}, which {reason}")]
    UnusableNameConstraints {
        authority: String,
        reason: ConstraintsError,
    },
    #[error("has the name {name:?}, which the name constraints of {authority:?} do not permit")]
    ForbiddenName { name: String, authority: String },
    #[error("has too many names to compare with the name constraints of its issuers")]
    TooManyNames,
    #[error("has no certificate policy that its issuers permit, and one of them requires it")]
    NoPermittedPolicy,
    #[error("has critical certificate policies with qualifiers")]
    CriticalPolicyQualifiers,
    #[error("maps anyPolicy, which is not permitted")]
    MapsAnyPolicy,
}

/// Why the name constraints of a CA cannot be applied. The text continues a sentence that begins with them.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConstraintsError {
    #[error("are malformed")]
    Malformed,
    #[error("have a minimum or a maximum")]
    Distances,
}

//! Errors in the content of key and trust stores.

/// The error of a library, whose types are no part of our interface.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why the content of a store cannot be used. The text is meant for the operator, and follows the name of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The file has none of the supported formats.
    #[error("neither a PEM, a PKCS12 nor a JKS store")]
    UnknownFormat,
    /// The file has Java's format for secret keys.
    #[error("the JCEKS format is not supported; convert the store with `keytool -importkeystore`")]
    Jceks,
    /// A key store is empty.
    #[error("there is no private key in it")]
    NoPrivateKey,
    /// A trust store is empty.
    #[error("there is no trusted certificate in it")]
    NoTrustedCertificate,
    /// The digest over a JKS or PKCS12 store does not match.
    #[error("the password is wrong, or the file is damaged")]
    WrongPassword,
    /// A certificate cannot be parsed.
    #[error("a certificate is malformed")]
    MalformedCertificate,
    /// A private key cannot be loaded. The field describes the key in its certificate, if there is one.
    #[error("the private key is damaged, or of a kind that is not supported.{} Supported are RSA with 2048 to 4096 bits, EC on the curves \
         P-256 and P-384, and Ed25519",
        .0.as_ref().map(|kind| format!(" The certificate has {kind}.")).unwrap_or_default())]
    UnsupportedKey(Option<String>),
    /// The public half of a private key cannot be derived.
    #[error("the private key is of an unknown kind")]
    UnknownKey,
    /// No certificate has the public half of a private key.
    #[error("no certificate belongs to the private key")]
    KeyWithoutCertificate,
    /// A JKS store cannot be read.
    #[error(transparent)]
    Jks(#[from] JksError),
    /// A PKCS12 store cannot be read.
    #[error(transparent)]
    Pkcs12(#[from] Pkcs12Error),
    /// PEM text cannot be read.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The system's certificates cannot be read.
    #[error("{0}")]
    System(Cause),
}

/// Why a JKS store cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum JksError {
    /// The file ends within an entry.
    #[error("the file is cut off")]
    Truncated,
    /// The version is neither 1 nor 2.
    #[error("unknown version {0} of the JKS format")]
    UnknownVersion(u32),
    /// An entry is neither a private key nor a certificate.
    #[error("unknown kind {0} of an entry")]
    UnknownEntry(u32),
    /// A certificate is not of X.509.
    #[error("unknown kind of certificate: {0}")]
    UnknownCertificateType(String),
    /// Neither the store nor its keys were given a password.
    #[error("a JKS store with private keys needs a password")]
    NoPassword,
    /// An encrypted key cannot be parsed.
    #[error("a private key is malformed")]
    MalformedKey,
    /// A key is not encrypted with Java's scheme.
    #[error("a private key has unknown protection")]
    UnknownKeyProtection,
    /// The digest over a decrypted key does not match.
    #[error("the password of a private key is wrong")]
    WrongKeyPassword,
}

/// Why a PKCS12 store cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Pkcs12Error {
    /// The store has a password, and none was given.
    #[error("a PKCS12 store needs a password")]
    NoPassword,
    /// A part of the store cannot be decrypted.
    #[error(
        "cannot decrypt the PKCS12 store; the password of the store or of its key may be wrong: {0}"
    )]
    Decryption(Cause),
    /// The store is protected with an unusual algorithm.
    #[error(
        "the encryption or the MAC of the PKCS12 store is not supported; convert it with `keytool -importkeystore`"
    )]
    UnsupportedAlgorithm,
    /// The store cannot be parsed.
    #[error("cannot read the PKCS12 store: {0}")]
    Malformed(Cause),
}

/// Why PEM text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The first line of a section is incomplete.
    #[error("a section has no end")]
    UnterminatedLabel,
    /// The section with this label lacks its last line.
    #[error("{0} has no end")]
    UnterminatedSection(String),
    /// The section with this label is not in base64.
    #[error("malformed {0}: {1}")]
    MalformedSection(String, Cause),
    /// OpenSSL's sections of this kind can restrict or forbid the use of their certificate, so it is not simply
    /// trusted.
    #[error(
        "sections TRUSTED CERTIFICATE are not supported: convert each with `openssl x509 -in old.pem -out new.pem`"
    )]
    TrustSettings,
    /// A key is encrypted neither with PBES2 nor with a scheme of PKCS12.
    #[error(
        "the private key is encrypted in an old format; convert it with `openssl pkcs8 -topk8`"
    )]
    OldEncryption,
    /// A key is encrypted, and no password was given.
    #[error("the private key is encrypted, but no password is set")]
    NoPassword,
    /// An encrypted key cannot be parsed.
    #[error("malformed private key: {0}")]
    MalformedKey(Cause),
    /// A key cannot be decrypted.
    #[error("cannot decrypt the private key; the password may be wrong: {0}")]
    Decryption(Cause),
}

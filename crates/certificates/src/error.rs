//! Errors. Their text is meant for the operator: the cause, and what to do.

use std::io;
use std::path::{Path, PathBuf};

/// Why certificates were not made.
#[derive(Debug, thiserror::Error)]
pub enum CertificatesError {
    /// A file or folder cannot be read.
    #[error("cannot read {}: {error}{}", path.display(), advice(error))]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A file or folder cannot be written.
    #[error("cannot write {}: {error}{}", path.display(), advice(error))]
    Unwritable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A file has a content that cannot be used.
    #[error("{}: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// The problem, and what to do.
        reason: String,
    },
    /// Neither the options nor the folder have a node or a user.
    #[error(
        "there are no nodes yet: name one with --node, for example --node broker-1.example.com,10.0.0.1"
    )]
    NoMembers,
    /// The options give the node with this name two lists of hosts.
    #[error("{0} is named twice, with different addresses: use one --node for all its names")]
    RepeatedNode(String),
    /// A user has the name of a node, which may do anything.
    #[error(
        "{0} cannot be both a node and a user, because they would have the same rights: choose another name"
    )]
    NodeAndUser(String),
    /// Another run is using the folder.
    #[error("another run is using {}: repeat the command when it has ended", .0.display())]
    Busy(PathBuf),
    /// A key or certificate cannot be made.
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// Nodes or clients would refuse the certificate of a node or user.
    #[error(
        "the CA cannot vouch for {name}, whose files were left as they are: {error}. Use another name, or another CA"
    )]
    Refused {
        /// The node or user.
        name: String,
        /// The reason why nodes or clients would refuse the certificate.
        error: dohle_tls::TlsError,
    },
    /// A PKCS12 store cannot be made.
    #[error("cannot make a PKCS12 store: {0}")]
    KeyStore(#[from] p12_keystore::error::Error),
    /// The files are complete, but the report cannot be written.
    #[error("the certificates are complete, but the report cannot be written: {0}")]
    Report(#[source] io::Error),
}

impl CertificatesError {
    pub(crate) fn reading(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Unreadable {
            path: path.to_owned(),
            error,
        }
    }

    pub(crate) fn writing(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Unwritable {
            path: path.to_owned(),
            error,
        }
    }

    pub(crate) fn unusable(path: &Path, reason: impl Into<String>) -> Self {
        Self::Unusable {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            ". Run the command as the owner of the folder, or choose another with --out"
        }
        io::ErrorKind::ReadOnlyFilesystem => ". Choose another folder with --out",
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            ". A file has the name of the folder: choose another with --out"
        }
        io::ErrorKind::IsADirectory => ". A folder has the name of the file: move it away",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ". Free some space and repeat the command"
        }
        _ => "",
    }
}

//! The settings of TLS.

use std::fmt;
use std::path::PathBuf;

/// Where keys or certificates come from.
#[derive(Clone, PartialEq, Eq)]
pub enum Store {
    /// A file in PEM, PKCS12 or JKS format, recognised by its content, whatever `ssl.keystore.type` says. A key store
    /// may also be a folder with the [two PEM files](Self::FILES_IN_FOLDER) of a TLS Secret of Kubernetes.
    File {
        /// The file.
        path: PathBuf,
        /// The password of the store. Certificates in a JKS store can be read without it. In a PEM file it decrypts
        /// the private key.
        password: Option<String>,
    },
    /// PEM text from the configuration itself.
    Pem {
        /// One or more certificates. For a key, its own comes first, followed by those of its issuers.
        certificates: String,
        /// The private key. None in a trust store.
        key: Option<String>,
    },
}

impl Store {
    /// The files with the private key and with its certificates in a key store that is a folder.
    pub const FILES_IN_FOLDER: [&str; 2] = ["tls.key", "tls.crt"];
}

/// Leaves out passwords and keys, because settings are logged.
impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, .. } => f
                .debug_struct("File")
                .field("path", path)
                .finish_non_exhaustive(),
            Self::Pem { certificates, .. } => f
                .debug_struct("Pem")
                .field("certificates", certificates)
                .finish_non_exhaustive(),
        }
    }
}

/// Whether a server wants certificates from its clients, as in `ssl.client.auth`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// The server does not ask for a certificate.
    #[default]
    None,
    /// The server asks for a certificate. Clients without one are accepted, clients with a bad one are not.
    Requested,
    /// Only clients with a good certificate are accepted.
    Required,
}

/// Which names in the certificates of an open listener may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameChanges {
    /// The distinguished names (`ssl.allow.dn.changes`).
    pub distinguished: bool,
    /// The alternative names (`ssl.allow.san.changes`). New ones may always be added.
    pub alternative: bool,
}

impl NameChanges {
    /// All names may change.
    pub const ANY: Self = Self {
        distinguished: true,
        alternative: true,
    };
}

/// The settings of one listener, or of the connections to other nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsOptions {
    /// The private key with its certificates. Servers need one, clients only if the server asks for it.
    pub keys: Option<Store>,
    /// The password of the private key, if it has one of its own.
    pub key_password: Option<String>,
    /// The trusted certificates, which may also sign those of peers. Without them, a server accepts no client
    /// certificates, and a client trusts the system's roots.
    pub trust: Option<Store>,
    /// Whether clients need a certificate. Only servers use this.
    pub client_auth: ClientAuth,
    /// The protocol versions by Kafka's names, `TLSv1.2` and `TLSv1.3`. Older versions are ignored beside one of these,
    /// as Java ignores them. An empty list stands for both.
    pub protocols: Vec<String>,
    /// The cipher suites by Java's or OpenSSL's names. An empty list stands for all that are safe. Unsupported ones
    /// (CBC, static RSA) are an error that names them.
    pub cipher_suites: Vec<String>,
    /// For clients: whether the server's certificate must name the host.
    pub checks_host_name: bool,
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self {
            keys: None,
            key_password: None,
            trust: None,
            client_auth: ClientAuth::None,
            protocols: Vec::new(),
            cipher_suites: Vec::new(),
            checks_host_name: true,
        }
    }
}

/// Leaves out passwords and keys, because settings are logged.
impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsOptions")
            .field("keys", &self.keys)
            .field("trust", &self.trust)
            .field("client_auth", &self.client_auth)
            .field("protocols", &self.protocols)
            .field("cipher_suites", &self.cipher_suites)
            .field("checks_host_name", &self.checks_host_name)
            .finish_non_exhaustive()
    }
}

//! The SASL mechanisms that nodes and clients support.

use crate::scram::ScramHash;

/// A supported SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    /// `PLAIN` (RFC 4616)
    Plain,
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512` (RFC 5802)
    Scram(ScramHash),
    /// `OAUTHBEARER` (RFC 7628)
    OAuthBearer,
    /// `GSSAPI` (RFC 4752), which means Kerberos
    Gssapi,
}

impl SaslMechanism {
    /// All mechanisms, beginning with the one to prefer for passwords.
    pub const ALL: [Self; 5] = [
        Self::Scram(ScramHash::Sha512),
        Self::Scram(ScramHash::Sha256),
        Self::Plain,
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// The names of all mechanisms, for messages about one that is not supported.
    pub const SUPPORTED: &str = "SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER or GSSAPI";

    /// Returns the mechanism with this name, or `None` if it is not supported. As in Kafka, the case matters.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }

    /// The name in settings and in SaslHandshake.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(ScramHash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(ScramHash::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// Whether the credentials are a password or a token, which a person can enter in a form.
    #[must_use]
    pub fn has_text_credentials(&self) -> bool {
        *self != Self::Gssapi
    }

    /// The hash function, if this is a SCRAM mechanism.
    #[must_use]
    pub fn scram_hash(self) -> Option<ScramHash> {
        match self {
            Self::Scram(hash) => Some(hash),
            Self::Plain | Self::OAuthBearer | Self::Gssapi => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_exactly_the_mechanisms_that_are_found() {
        let names = SaslMechanism::SUPPORTED.replace(" or ", ", ");
        let found: Vec<_> = names.split(", ").map(SaslMechanism::from_name).collect();
        assert_eq!(found, SaslMechanism::ALL.map(Some));
        assert_eq!(SaslMechanism::from_name("plain"), None);
    }
}

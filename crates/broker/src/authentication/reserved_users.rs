//! Keeps the users of an OAuth provider or a Kerberos realm apart from the cluster's own accounts. Others choose the
//! names there, so one may be called `admin` without any plan to run this cluster.

use std::collections::BTreeSet;

use dohle_config::ServerConfig;
use dohle_security::{Principal, SaslMechanism};

use super::mechanisms::Evaluation;

/// The principals in `reserved.users`, and that of clients without a login, which is often a super user.
#[derive(Debug)]
pub(super) struct ReservedUsers(BTreeSet<Principal>);

impl ReservedUsers {
    pub(super) fn new(config: &ServerConfig) -> Self {
        let listed = config.reserved_users().into_iter();
        let listed = listed.map(|(kind, name)| Principal::new(&kind, &name));

        Self(listed.chain([Principal::anonymous()]).collect())
    }

    /// Turns the success of a token or a ticket for one of these principals into a failure.
    pub(super) fn apply(&self, mechanism: SaslMechanism, evaluation: Evaluation) -> Evaluation {
        let is_of_provider = match mechanism {
            SaslMechanism::OAuthBearer | SaslMechanism::Gssapi => true,
            SaslMechanism::Plain | SaslMechanism::Scram(_) => false,
        };

        match evaluation {
            Evaluation::Success { principal, .. }
                if is_of_provider && self.0.contains(&principal) =>
            {
                let mechanism = mechanism.name();
                tracing::info!(%principal, mechanism, "refusing a login, because its name is one of reserved.users");
                Evaluation::Failure(format!(
                    "Authentication failed: {principal} is reserved, and cannot log in with {mechanism}"
                ))
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_config::Settings;

    use super::*;

    #[test]
    fn only_tokens_and_tickets_cannot_have_a_reserved_name() {
        let mut settings = Settings::built_in();
        settings
            .set_override("reserved.users=User:admin; User:dohle")
            .unwrap();
        let reserved = ReservedUsers::new(&ServerConfig::resolve(&settings).unwrap().0);

        for (mechanism, user, is_accepted) in [
            (SaslMechanism::OAuthBearer, "admin", false),
            (SaslMechanism::OAuthBearer, "ANONYMOUS", false),
            (SaslMechanism::Gssapi, "dohle", false),
            (SaslMechanism::OAuthBearer, "alice", true),
            (SaslMechanism::Plain, "admin", true),
        ] {
            let evaluation = reserved.apply(mechanism, Evaluation::user(user, Vec::new(), None));
            let is_success = matches!(evaluation, Evaluation::Success { .. });
            assert_eq!(is_success, is_accepted, "{mechanism:?} {user}");
        }
    }
}

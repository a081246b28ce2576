//! The users of the source who could not log in here. Passwords cannot be read, so a mirror does not copy them.

use std::collections::BTreeSet;

use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeUserScramCredentialsRequest;
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};
use dohle_security::SaslMechanism;
use dohle_security::jaas::parse_module;

use super::Check;
use super::report::{StepError, require_success};
use crate::source::SourceError;

/// Warns of the users without a login here. `principals` are those to which copied ACLs would grant something.
pub(super) async fn check(check: &Check, principals: BTreeSet<String>) -> Result<(), StepError> {
    let Check {
        here,
        source,
        report,
        ..
    } = check;

    let scram = source
        .ask(None, &DescribeUserScramCredentialsRequest { users: None })
        .await;
    let mut users: BTreeSet<&str> = principals
        .iter()
        .filter_map(|principal| principal.strip_prefix("User:"))
        .collect();
    users.extend(
        scram
            .iter()
            .flat_map(|response| &response.results)
            .map(|result| result.user.as_str()),
    );

    let logins = Logins::of(&here.config, &here.image);
    let missing: Vec<_> = users
        .into_iter()
        .filter(|user| *user != "*" && !logins.users.contains(*user))
        .collect();

    let remedy = if logins.has_external_users {
        "Create them before their clients move, unless they use certificates, OAuth or Kerberos."
    } else {
        "Create them before their clients move, because passwords cannot be copied."
    };
    report.add_list(
        Warning,
        "These users of the source have no login here",
        &missing,
        remedy,
    );

    let need = match scram {
        Err(SourceError::Unsupported(_)) => "Kafka 2.7",
        Ok(it) if it.error_code == ErrorCode::ClusterAuthorizationFailed.code() => {
            "the permission Describe on the cluster"
        }
        other => return require_success(other?.error_code),
    };

    report.add(
        Note,
        format!(
            "The SCRAM users of the source are not checked, because listing them needs {need}."
        ),
    );

    Ok(())
}

/// Who can log in at the listeners of this broker.
#[derive(Default)]
struct Logins {
    users: BTreeSet<String>,
    /// Whether another system vouches for users, so that they cannot be listed.
    has_external_users: bool,
}

impl Logins {
    fn of(config: &ServerConfig, image: &Image) -> Self {
        let mut logins = Self::default();
        for listener in &config.listeners {
            if !listener.protocol.has_sasl() {
                logins.users.insert("ANONYMOUS".to_owned());
                logins.has_external_users |= listener.protocol.has_tls();
                continue;
            }

            for mechanism in config.list_of_listener(&listener.name, "sasl.enabled.mechanisms") {
                match SaslMechanism::from_name(&mechanism) {
                    Some(SaslMechanism::Plain) => {
                        let module = config
                            .jaas_of_listener(&listener.name, &mechanism)
                            .and_then(|it| parse_module(it).ok());
                        let options = module.iter().flat_map(|module| module.options.keys());
                        logins.users.extend(
                            options
                                .filter_map(|name| name.strip_prefix("user_"))
                                .map(str::to_owned),
                        );
                    }
                    Some(other) if other.scram_hash().is_some() => {
                        logins.users.extend(
                            image
                                .accounts()
                                .credentials()
                                .map(|(user, ..)| user.to_owned()),
                        );
                    }
                    _ => logins.has_external_users = true,
                }
            }
        }

        logins
    }
}

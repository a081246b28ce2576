//! The settings of the authorizer.

use std::path::PathBuf;

use crate::server_config::ServerConfig;
use crate::value::Value;

/// The class that is built in.
pub(crate) const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
pub(crate) const CLASS: &str = "authorizer.class.name";
pub(crate) const SUPER_USERS: &str = "super.users";
pub(crate) const RESERVED_USERS: &str = "reserved.users";
pub(crate) const AUDIT_LOG: &str = "audit.log.file";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The settings of `StandardAuthorizer`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizerSettings {
    /// `super.users`: the types and names of principals that may do everything.
    pub super_users: Vec<(String, String)>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_everyone_if_no_acl_found: bool,
    /// `audit.log.file`: the file for decisions about access.
    pub audit_log: Option<PathBuf>,
}

/// An entry of `super.users` or `reserved.users` that is not a principal.
#[derive(Debug, thiserror::Error)]
#[error("expected a string in format principalType:principalName but got {0}")]
pub(crate) struct InvalidSuperUser(String);

/// Parses `super.users`, which is separated by semicolons, because the names in certificates contain commas.
pub(crate) fn parse_super_users(text: &str) -> Result<Vec<(String, String)>, InvalidSuperUser> {
    let entries = text
        .split(';')
        .map(str::trim)
        .filter(|entry| !entry.is_empty());
    let parse = |entry: &str| match entry.split_once(':') {
        Some((kind, name)) if !kind.is_empty() => Ok((kind.to_owned(), name.to_owned())),
        _ => Err(InvalidSuperUser(entry.to_owned())),
    };
    entries.map(parse).collect()
}

impl ServerConfig {
    /// The settings of the authorizer, or `None` if everyone may do everything.
    #[must_use]
    pub fn authorizer(&self) -> Option<AuthorizerSettings> {
        if !matches!(self.value(CLASS), Value::Text(class) if class == STANDARD) {
            return None;
        }

        let text = |name: &str| {
            self.static_values()
                .get(name)
                .map_or("", |text| text.trim())
        };

        Some(AuthorizerSettings {
            // Checked at start.
            super_users: parse_super_users(text(SUPER_USERS)).unwrap_or_default(),
            allow_everyone_if_no_acl_found: text(ALLOW_EVERYONE).eq_ignore_ascii_case("true"),
            audit_log: Some(text(AUDIT_LOG))
                .filter(|path| !path.is_empty())
                .map(PathBuf::from),
        })
    }

    /// `reserved.users`: the types and names of principals that no OAuth token and no Kerberos ticket can log in as.
    #[must_use]
    pub fn reserved_users(&self) -> Vec<(String, String)> {
        let text = self.static_values().get(RESERVED_USERS);
        // Checked at start.
        parse_super_users(text.map_or("", String::as_str)).unwrap_or_default()
    }

    /// Whether this node keeps clients away from a resource that no ACL matches. Only then can the removal of a grant
    /// never let anyone in.
    #[must_use]
    pub fn denies_without_acls(&self) -> bool {
        self.authorizer()
            .is_some_and(|authorizer| !authorizer.allow_everyone_if_no_acl_found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_users_are_separated_by_semicolons() {
        let pair = |kind: &str, name: &str| (kind.to_owned(), name.to_owned());
        let parsed = parse_super_users("User:CN=a,O=b; User:x:y;;").unwrap();
        assert_eq!(parsed, [pair("User", "CN=a,O=b"), pair("User", "x:y")]);
        assert!(parse_super_users("alice").is_err() && parse_super_users(":a").is_err());
    }
}

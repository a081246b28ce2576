//! Decides whether a client may do something, as Kafka's `StandardAuthorizer` does.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::acls::ANY;
use crate::{Acl, Acls, Operation, PatternType, Permission, Principal, ResourceType};

/// The settings of the authorizer. The ACLs are in the cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`: principals that may do everything, whatever the ACLs say.
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`: whether everyone may do everything with a resource that no ACL matches.
    pub allow_everyone_if_no_acl_found: bool,
}

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason<'a> {
    /// The client is a super user.
    SuperUser,
    /// This ACL allows or denies the operation.
    MatchingAcl(&'a Acl),
    /// No ACL allows or denies the operation.
    Default,
}

/// A decision, with its reason for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthorizationResult<'a> {
    /// Whether the operation is allowed.
    pub is_allowed: bool,
    /// The reason.
    pub reason: Reason<'a>,
}

impl Authorizer {
    /// Decides about an operation on one resource.
    #[must_use]
    pub fn authorize<'a>(
        &self,
        acls: &'a Acls,
        (principal, host): (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &'a str),
    ) -> AuthorizationResult<'a> {
        if self.super_users.contains(principal) {
            return AuthorizationResult {
                is_allowed: true,
                reason: Reason::SuperUser,
            };
        }

        let mut allowing = None;
        let mut is_mentioned = false;
        let matching = acls
            .matching(resource, name)
            .inspect(|_| is_mentioned = true);

        let with_networks = acls.has_networks();
        for acl in matching.flat_map(|acls| acls.of_client((principal, host), with_networks)) {
            match acl.permission {
                Permission::Deny if denies(acl, operation) => {
                    return AuthorizationResult {
                        is_allowed: false,
                        reason: Reason::MatchingAcl(acl),
                    };
                }
                Permission::Allow if acl.operation.implies(operation) => {
                    allowing = allowing.or(Some(acl))
                }
                Permission::Deny | Permission::Allow => {}
            }
        }

        match allowing {
            Some(acl) => AuthorizationResult {
                is_allowed: true,
                reason: Reason::MatchingAcl(acl),
            },
            None => AuthorizationResult {
                is_allowed: self.allow_everyone_if_no_acl_found && !is_mentioned,
                reason: Reason::Default,
            },
        }
    }

    /// Decides whether the client may do something with at least one resource of a type, which need not exist.
    #[must_use]
    pub fn authorize_by_resource_type(
        &self,
        acls: &Acls,
        client: (&Principal, IpAddr),
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        /// A name that only ACLs for all resources match, as in Kafka.
        const UNUSED_NAME: &str = "hardcode";

        if self
            .authorize(acls, client, operation, (resource, UNUSED_NAME))
            .is_allowed
        {
            return true;
        }

        let with_networks = acls.has_networks();
        let of_client = acls
            .of_type(resource)
            .flat_map(|acls| acls.of_client(client, with_networks));

        let concerned = |acl: &&Acl| acl.operation == operation || acl.operation == Operation::All;
        let (denying, allowing): (Vec<_>, Vec<_>) = of_client
            .filter(concerned)
            .partition(|acl| acl.permission == Permission::Deny);
        let is_any = |acl: &&Acl| acl.pattern == PatternType::Literal && acl.name == ANY;
        if denying.iter().any(is_any) {
            return false;
        }

        let is_denied = |allowing: &Acl| {
            denying.iter().any(|denying| match denying.pattern {
                PatternType::Prefixed => allowing.name.starts_with(&denying.name),
                PatternType::Literal => {
                    allowing.pattern == PatternType::Literal && allowing.name == denying.name
                }
            })
        };

        allowing.iter().any(|acl| is_any(acl) || !is_denied(acl))
    }
}

fn denies(acl: &Acl, operation: Operation) -> bool {
    acl.operation == Operation::All || acl.operation == operation
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use dohle_model::Uuid;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// Reads ACLs such as `allow User:alice from * to READ on a*`, where a final `*` after other characters is a
    /// prefix.
    fn acls(lines: &[&str]) -> Acls {
        let mut acls = Acls::default();
        for (number, line) in lines.iter().enumerate() {
            let words: Vec<&str> = line.split(' ').collect();
            let [
                permission,
                principal,
                "from",
                host,
                "to",
                operation,
                "on",
                name,
            ] = words[..]
            else {
                panic!("{line}")
            };

            let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
            let operation = (0..16)
                .filter_map(Operation::from_code)
                .find(|known| known.to_string() == operation);
            let acl = Acl {
                resource: ResourceType::Topic,
                pattern: if prefix.is_some() {
                    PatternType::Prefixed
                } else {
                    PatternType::Literal
                },
                name: prefix.unwrap_or(name).to_owned(),
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation: operation.unwrap(),
                permission: if permission == "deny" {
                    Permission::Deny
                } else {
                    Permission::Allow
                },
            };

            assert!(acls.insert(Uuid([number as u8; 16]), acl));
        }

        acls
    }

    fn alice() -> Principal {
        Principal::new("User", "alice")
    }

    fn may(acls: &Acls, operation: Operation, topic: &str) -> bool {
        Authorizer::default()
            .authorize(
                acls,
                (&alice(), HERE),
                operation,
                (ResourceType::Topic, topic),
            )
            .is_allowed
    }

    #[test]
    fn denial_counts_more_than_permission() {
        let acls = acls(&[
            "allow User:alice from * to ALL on *",
            "deny User:* from * to WRITE on pay*",
            "deny User:bob from * to READ on orders",
            "deny Team:alice from * to READ on orders",
            "deny User:alice from 10.0.0.1 to READ on orders",
        ]);

        assert!(may(&acls, Operation::Write, "orders") && may(&acls, Operation::Read, "payments"));
        assert!(!may(&acls, Operation::Write, "payments"));
        assert!(
            may(&acls, Operation::Read, "orders") && may(&acls, Operation::Describe, "payments")
        );
    }

    #[test]
    fn permission_implies_description_and_denial_does_not() {
        let allowed = acls(&[
            "allow User:alice from * to READ on a",
            "allow User:alice from * to ALTER_CONFIGS on b",
        ]);
        assert!(
            may(&allowed, Operation::Describe, "a")
                && may(&allowed, Operation::DescribeConfigs, "b")
        );
        assert!(
            !may(&allowed, Operation::DescribeConfigs, "a")
                && !may(&allowed, Operation::Describe, "b")
        );

        let denied = acls(&[
            "allow User:alice from * to ALL on a",
            "deny User:alice from * to READ on a",
        ]);
        assert!(may(&denied, Operation::Describe, "a") && !may(&denied, Operation::Read, "a"));
    }

    #[test]
    fn hosts_are_compared_as_addresses() {
        let acls = acls(&[
            "allow User:alice from 0:0:0:0:0:0:0:1 to READ on a",
            "allow User:alice from 127.0.0.1 to READ on b",
        ]);
        let may = |host, topic| {
            let authorizer = Authorizer::default();
            authorizer
                .authorize(
                    &acls,
                    (&alice(), host),
                    Operation::Read,
                    (ResourceType::Topic, topic),
                )
                .is_allowed
        };

        assert!(may(Ipv6Addr::LOCALHOST.into(), "a") && !may(HERE, "a"));
        assert!(may(Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(), "b"));
    }

    #[test]
    fn networks_match_their_addresses() {
        let acls = acls(&[
            "allow User:alice from 10.0.0.0/8 to READ on a",
            "deny User:* from 10.1.2.3/16 to READ on a",
            "allow User:alice from 10.1.0.1 to READ on a",
            "allow User:alice from 2001:db8::/32 to READ on a",
            "allow User:alice from 192.0.2.7/32 to READ on a",
            "allow User:alice from ::/0 to READ on b",
        ]);

        let may = |acls: &Acls, host: &str, topic| {
            let client = (&alice(), host.parse().unwrap());
            Authorizer::default()
                .authorize(acls, client, Operation::Read, (ResourceType::Topic, topic))
                .is_allowed
        };

        for host in [
            "10.0.0.0",
            "10.255.255.255",
            "::ffff:10.2.0.1",
            "2001:db8:ffff::1",
            "192.0.2.7",
        ] {
            assert!(may(&acls, host, "a"), "{host}");
        }

        for host in [
            "9.255.255.255",
            "11.0.0.0",
            "10.1.0.1",
            "2001:db9::",
            "192.0.2.6",
            "a00::",
        ] {
            assert!(!may(&acls, host, "a"), "{host}");
        }

        assert!(may(&acls, "::1", "b") && !may(&acls, "10.0.0.1", "b"));

        let client = (&alice(), "10.0.0.1".parse().unwrap());
        assert!(Authorizer::default().authorize_by_resource_type(
            &acls,
            client,
            Operation::Read,
            ResourceType::Topic
        ));
    }

    #[test]
    fn resources_without_acls_are_open_only_if_configured() {
        let acls = acls(&["allow User:bob from * to READ on a"]);
        let open = Authorizer {
            allow_everyone_if_no_acl_found: true,
            ..Default::default()
        };

        let topic = |name| (ResourceType::Topic, name);
        assert!(
            open.authorize(&acls, (&alice(), HERE), Operation::Read, topic("b"))
                .is_allowed
        );
        assert!(
            !open
                .authorize(&acls, (&alice(), HERE), Operation::Read, topic("a"))
                .is_allowed,
            "an ACL mentions it"
        );
        assert!(!may(&acls, Operation::Read, "b"));

        let trusting = Authorizer {
            super_users: BTreeSet::from([alice()]),
            ..Default::default()
        };
        let result = trusting.authorize(&acls, (&alice(), HERE), Operation::Read, topic("a"));
        assert_eq!(
            result,
            AuthorizationResult {
                is_allowed: true,
                reason: Reason::SuperUser
            }
        );
    }

    #[test]
    fn any_resource_counts_unless_denied() {
        let may = |lines: &[&str]| {
            let acls = acls(lines);
            Authorizer::default().authorize_by_resource_type(
                &acls,
                (&alice(), HERE),
                Operation::Write,
                ResourceType::Topic,
            )
        };

        assert!(!may(&[]) && !may(&["allow User:alice from * to READ on a"]));
        assert!(
            may(&["allow User:alice from * to WRITE on a"])
                && may(&["allow User:* from * to ALL on *"])
        );
        assert!(!may(&[
            "allow User:alice from * to WRITE on a",
            "deny User:alice from * to WRITE on *"
        ]));
        assert!(!may(&[
            "allow User:alice from * to WRITE on a",
            "deny User:alice from * to WRITE on a"
        ]));
        assert!(!may(&[
            "allow User:alice from * to WRITE on abc*",
            "deny User:alice from * to ALL on a*"
        ]));
        assert!(may(&[
            "allow User:alice from * to WRITE on a*",
            "deny User:alice from * to WRITE on a"
        ]));
    }
}

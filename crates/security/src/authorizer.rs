//! Decides whether a client may do something, as Kafka's `StandardAuthorizer` does.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::access_rules::ANY;
use crate::{AccessRule, AccessRules, Operation, PatternKind, Permission, Principal, ResourceKind};

/// The settings of the authorizer. The rules are in the cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`: principals that may do everything, whatever the rules say.
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`: whether everyone may do everything with a resource that no rule matches.
    pub allows_without_rules: bool,
}

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grounds<'a> {
    /// The client is a super user.
    SuperUser,
    /// A rule.
    Rule(&'a AccessRule),
    /// No rule allows or denies it.
    Default,
}

/// A decision, with its reason for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict<'a> {
    /// Whether the operation is allowed.
    pub is_allowed: bool,
    /// The reason.
    pub grounds: Grounds<'a>,
}

impl Authorizer {
    /// Decides about an operation on one resource.
    #[must_use]
    pub fn decide<'a>(
        &self,
        rules: &'a AccessRules,
        (principal, host): (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceKind, &'a str),
    ) -> Verdict<'a> {
        if self.super_users.contains(principal) {
            return Verdict { is_allowed: true, grounds: Grounds::SuperUser };
        }
        let (mut allowing, mut is_mentioned) = (None, false);
        let matching = rules.matching(resource, name).inspect(|_| is_mentioned = true);
        for rule in matching.flat_map(|rules| rules.of_client((principal, host))) {
            match rule.permission {
                Permission::Deny if denies(rule, operation) => {
                    return Verdict { is_allowed: false, grounds: Grounds::Rule(rule) };
                }
                Permission::Allow if rule.operation.implies(operation) => allowing = allowing.or(Some(rule)),
                Permission::Deny | Permission::Allow => {}
            }
        }
        match allowing {
            Some(rule) => Verdict { is_allowed: true, grounds: Grounds::Rule(rule) },
            None => Verdict { is_allowed: self.allows_without_rules && !is_mentioned, grounds: Grounds::Default },
        }
    }

    /// Decides whether the client may do something with at least one resource of a kind, which need not exist.
    #[must_use]
    pub fn decide_for_any(
        &self,
        rules: &AccessRules,
        client: (&Principal, IpAddr),
        operation: Operation,
        resource: ResourceKind,
    ) -> bool {
        /// A name that only rules for all resources match, as in Kafka.
        const NOBODYS: &str = "hardcode";
        if self.decide(rules, client, operation, (resource, NOBODYS)).is_allowed {
            return true;
        }
        let of_client = rules.of_kind(resource).flat_map(|rules| rules.of_client(client));
        let concerned = |rule: &&AccessRule| rule.operation == operation || rule.operation == Operation::All;
        let (denying, allowing): (Vec<_>, Vec<_>) =
            of_client.filter(concerned).partition(|rule| rule.permission == Permission::Deny);
        let is_any = |rule: &&AccessRule| rule.pattern == PatternKind::Literal && rule.name == ANY;
        if denying.iter().any(is_any) {
            return false;
        }
        let is_outdone = |allowing: &AccessRule| {
            denying.iter().any(|denying| match denying.pattern {
                PatternKind::Prefixed => allowing.name.starts_with(&denying.name),
                PatternKind::Literal => allowing.pattern == PatternKind::Literal && allowing.name == denying.name,
            })
        };
        allowing.iter().any(|rule| is_any(rule) || !is_outdone(rule))
    }
}

fn denies(rule: &AccessRule, operation: Operation) -> bool {
    rule.operation == Operation::All || rule.operation == operation
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use dohle_model::Uuid;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// Reads rules such as `allow User:alice from * to READ on a*`, where a final `*` after other characters is a prefix.
    fn rules(lines: &[&str]) -> AccessRules {
        let mut rules = AccessRules::default();
        for (number, line) in lines.iter().enumerate() {
            let words: Vec<&str> = line.split(' ').collect();
            let [permission, principal, "from", host, "to", operation, "on", name] = words[..] else {
                panic!("{line}")
            };
            let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
            let operation = (0..16).filter_map(Operation::from_code).find(|known| known.to_string() == operation);
            let rule = AccessRule {
                resource: ResourceKind::Topic,
                pattern: if prefix.is_some() { PatternKind::Prefixed } else { PatternKind::Literal },
                name: prefix.unwrap_or(name).to_owned(),
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation: operation.unwrap(),
                permission: if permission == "deny" { Permission::Deny } else { Permission::Allow },
            };
            assert!(rules.insert(Uuid([number as u8; 16]), rule));
        }
        rules
    }

    fn alice() -> Principal {
        Principal::new("User", "alice")
    }

    fn may(rules: &AccessRules, operation: Operation, topic: &str) -> bool {
        Authorizer::default().decide(rules, (&alice(), HERE), operation, (ResourceKind::Topic, topic)).is_allowed
    }

    #[test]
    fn denial_counts_more_than_permission() {
        let rules = rules(&[
            "allow User:alice from * to ALL on *",
            "deny User:* from * to WRITE on pay*",
            "deny User:bob from * to READ on orders",
            "deny Team:alice from * to READ on orders",
            "deny User:alice from 10.0.0.1 to READ on orders",
        ]);
        assert!(may(&rules, Operation::Write, "orders") && may(&rules, Operation::Read, "payments"));
        assert!(!may(&rules, Operation::Write, "payments"));
        assert!(may(&rules, Operation::Read, "orders") && may(&rules, Operation::Describe, "payments"));
    }

    #[test]
    fn permission_implies_description_and_denial_does_not() {
        let allowed = rules(&["allow User:alice from * to READ on a", "allow User:alice from * to ALTER_CONFIGS on b"]);
        assert!(may(&allowed, Operation::Describe, "a") && may(&allowed, Operation::DescribeConfigs, "b"));
        assert!(!may(&allowed, Operation::DescribeConfigs, "a") && !may(&allowed, Operation::Describe, "b"));
        let denied = rules(&["allow User:alice from * to ALL on a", "deny User:alice from * to READ on a"]);
        assert!(may(&denied, Operation::Describe, "a") && !may(&denied, Operation::Read, "a"));
    }

    #[test]
    fn hosts_are_compared_as_addresses() {
        let rules = rules(&[
            "allow User:alice from 0:0:0:0:0:0:0:1 to READ on a",
            "allow User:alice from 127.0.0.1 to READ on b",
        ]);
        let may = |host, topic| {
            let authorizer = Authorizer::default();
            authorizer.decide(&rules, (&alice(), host), Operation::Read, (ResourceKind::Topic, topic)).is_allowed
        };
        assert!(may(Ipv6Addr::LOCALHOST.into(), "a") && !may(HERE, "a"));
        assert!(may(Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(), "b"));
    }

    #[test]
    fn resources_without_rules_are_open_only_if_configured() {
        let rules = rules(&["allow User:bob from * to READ on a"]);
        let open = Authorizer { allows_without_rules: true, ..Default::default() };
        let topic = |name| (ResourceKind::Topic, name);
        assert!(open.decide(&rules, (&alice(), HERE), Operation::Read, topic("b")).is_allowed);
        assert!(!open.decide(&rules, (&alice(), HERE), Operation::Read, topic("a")).is_allowed, "a rule mentions it");
        assert!(!may(&rules, Operation::Read, "b"));
        let trusting = Authorizer { super_users: BTreeSet::from([alice()]), ..Default::default() };
        let verdict = trusting.decide(&rules, (&alice(), HERE), Operation::Read, topic("a"));
        assert_eq!(verdict, Verdict { is_allowed: true, grounds: Grounds::SuperUser });
    }

    #[test]
    fn any_resource_counts_unless_denied() {
        let may = |lines: &[&str]| {
            let rules = rules(lines);
            Authorizer::default().decide_for_any(&rules, (&alice(), HERE), Operation::Write, ResourceKind::Topic)
        };
        assert!(!may(&[]) && !may(&["allow User:alice from * to READ on a"]));
        assert!(may(&["allow User:alice from * to WRITE on a"]) && may(&["allow User:* from * to ALL on *"]));
        assert!(!may(&["allow User:alice from * to WRITE on a", "deny User:alice from * to WRITE on *"]));
        assert!(!may(&["allow User:alice from * to WRITE on a", "deny User:alice from * to WRITE on a"]));
        assert!(!may(&["allow User:alice from * to WRITE on abc*", "deny User:alice from * to ALL on a*"]));
        assert!(may(&["allow User:alice from * to WRITE on a*", "deny User:alice from * to WRITE on a"]));
    }
}

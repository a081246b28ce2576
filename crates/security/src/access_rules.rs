//! The access rules (ACLs) of a cluster, found by the resources that they concern.

use std::ops::Bound;
use std::sync::Arc;

use dohle_model::Uuid;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::resource_rules::{Host, ResourceRules, change};
use crate::{Operation, PatternKind, Permission, ResourceKind};

/// The name, principal or host that stands for all.
pub(crate) const ANY: &str = "*";

/// Whether the host of a rule stands for a network, such as `10.0.0.0/8`. As in Kafka, the slash alone decides.
#[must_use]
pub fn is_network(host: &str) -> bool {
    host.contains('/')
}

/// One access rule. Equal rules have the same effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessRule {
    /// The kind of resource.
    pub resource: ResourceKind,
    /// How `name` is compared.
    pub pattern: PatternKind,
    /// The name of the resource, its beginning, or `*`.
    pub name: String,
    /// The principal as `Type:name`; `User:*` stands for all users.
    pub principal: String,
    /// The address of the client, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// The effect.
    pub permission: Permission,
}

/// The rules for one kind of resource, by their names.
#[derive(Clone, Debug, Default, PartialEq)]
struct ByName {
    literal: RedBlackTreeMapSync<String, ResourceRules>,
    prefixed: RedBlackTreeMapSync<String, ResourceRules>,
}

impl ByName {
    fn of(&mut self, pattern: PatternKind) -> &mut RedBlackTreeMapSync<String, ResourceRules> {
        match pattern {
            PatternKind::Literal => &mut self.literal,
            PatternKind::Prefixed => &mut self.prefixed,
        }
    }
}

/// All access rules. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessRules {
    by_id: RedBlackTreeMapSync<Uuid, Arc<AccessRule>>,
    by_resource: RedBlackTreeMapSync<ResourceKind, ByName>,
    /// The ids of the rules whose host matches no client.
    without_address: RedBlackTreeSetSync<Uuid>,
}

impl AccessRules {
    /// Adds a rule. Returns whether its id was free; if not, nothing changes.
    pub fn insert(&mut self, id: Uuid, rule: AccessRule) -> bool {
        if self.by_id.contains_key(&id) {
            return false;
        }
        let rule = Arc::new(rule);
        self.change_rules_like(&rule, |rules| rules.insert(&rule));
        if matches!(Host::of(&rule), Host::Other(_)) {
            self.without_address.insert_mut(id);
        }
        self.by_id.insert_mut(id, rule);
        true
    }

    /// Removes a rule. Returns it, or `None` if there is no such id.
    pub fn remove(&mut self, id: Uuid) -> Option<Arc<AccessRule>> {
        let rule = Arc::clone(self.by_id.get(&id)?);
        self.by_id.remove_mut(&id);
        self.without_address.remove_mut(&id);
        self.change_rules_like(&rule, |rules| rules.remove(&rule));
        Some(rule)
    }

    /// Changes the rules that have the resource pattern of `rule`.
    fn change_rules_like(&mut self, rule: &AccessRule, edit: impl FnOnce(&mut ResourceRules)) {
        change(&mut self.by_resource, &rule.resource, |names| change(names.of(rule.pattern), &rule.name, edit));
    }

    /// The rules that have no effect because their host is neither an address nor `*`, except those that `earlier` has, too.
    pub fn without_address_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a AccessRule> {
        let new = self.without_address.iter().filter(|id| !earlier.without_address.contains(*id));
        new.filter_map(|id| self.by_id.get(id)).map(|rule| &**rule)
    }

    /// All rules with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &AccessRule)> {
        self.by_id.iter().map(|(id, rule)| (*id, &**rule))
    }

    /// The number of rules.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.size()
    }

    /// Whether there are no rules.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether there is an equal rule.
    #[must_use]
    pub fn contains(&self, rule: &AccessRule) -> bool {
        self.by_resource.get(&rule.resource).is_some_and(|names| {
            let same_name = match rule.pattern {
                PatternKind::Literal => names.literal.get(&rule.name),
                PatternKind::Prefixed => names.prefixed.get(&rule.name),
            };
            same_name.is_some_and(|rules| rules.contains(rule))
        })
    }

    /// The rules for all resources of a kind, whatever their names.
    pub(crate) fn of_kind(&self, resource: ResourceKind) -> impl Iterator<Item = &ResourceRules> {
        let names = self.by_resource.get(&resource);
        names.into_iter().flat_map(|names| names.literal.values().chain(names.prefixed.values()))
    }

    /// The rules that match the name of a resource, whoever they are for.
    pub(crate) fn matching<'a>(
        &'a self,
        resource: ResourceKind,
        name: &'a str,
    ) -> impl Iterator<Item = &'a ResourceRules> {
        let names = self.by_resource.get(&resource);
        let any = (name != ANY).then_some(ANY);
        let literal = names
            .into_iter()
            .flat_map(move |names| [Some(name), any].into_iter().flatten().filter_map(|name| names.literal.get(name)));
        let prefixed = names.into_iter().flat_map(move |names| Prefixes { names: &names.prefixed, rest: Some(name) });
        literal.chain(prefixed)
    }
}

/// Finds the entries whose key is the beginning of a name, the longest first. Each step leaves out all keys that differ from the name
/// at the same place, so that many rules for other names cost nothing.
struct Prefixes<'a> {
    names: &'a RedBlackTreeMapSync<String, ResourceRules>,
    /// The longest beginning of the name that may still be a key.
    rest: Option<&'a str>,
}

impl<'a> Iterator for Prefixes<'a> {
    type Item = &'a ResourceRules;

    fn next(&mut self) -> Option<&'a ResourceRules> {
        while let Some(rest) = self.rest {
            let (key, rules) = self.names.range::<str, _>((Bound::Unbounded, Bound::Included(rest))).next_back()?;
            let common = common_prefix(rest, key);
            if common.len() == key.len() {
                self.rest = common.char_indices().next_back().map(|(last, _)| &common[..last]);
                return Some(rules);
            }
            self.rest = Some(common);
        }
        None
    }
}

fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let differing = a.char_indices().zip(b.chars()).find(|((_, a), b)| a != b).map(|((at, _), _)| at);
    &a[..differing.unwrap_or(a.len().min(b.len()))]
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::Principal;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// The rules that a decision about alice and a topic reads.
    fn read<'a>(rules: &'a AccessRules, topic: &'a str) -> impl Iterator<Item = &'a AccessRule> {
        let alice = Principal::new(Principal::USER, "alice");
        rules.matching(ResourceKind::Topic, topic).flat_map(move |rules| rules.of_client((&alice, HERE)))
    }

    fn rule(pattern: PatternKind, name: &str) -> AccessRule {
        AccessRule {
            resource: ResourceKind::Topic,
            pattern,
            name: name.to_owned(),
            principal: "User:alice".to_owned(),
            host: ANY.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    fn rules(names: &[(PatternKind, &str)]) -> AccessRules {
        let mut rules = AccessRules::default();
        for (number, (pattern, name)) in names.iter().enumerate() {
            assert!(rules.insert(Uuid([number as u8; 16]), rule(*pattern, name)));
        }
        rules
    }

    #[test]
    fn rules_are_found_by_name_and_beginning() {
        use PatternKind::{Literal, Prefixed};
        let rules = rules(&[
            (Literal, "*"),
            (Literal, "orders"),
            (Literal, "order"),
            (Prefixed, "*"),
            (Prefixed, "o"),
            (Prefixed, "ord"),
            (Prefixed, "ore"),
            (Prefixed, "orders"),
            (Prefixed, "orders-"),
            (Prefixed, "a"),
        ]);
        let found = |name| read(&rules, name).map(|rule| format!("{}:{}", rule.pattern, rule.name)).collect::<Vec<_>>();
        let expected = ["LITERAL:orders", "LITERAL:*", "PREFIXED:orders", "PREFIXED:ord", "PREFIXED:o"];
        assert_eq!(found("orders"), expected);
        assert_eq!(found("zebra"), ["LITERAL:*"]);
        assert_eq!(found("*"), ["LITERAL:*", "PREFIXED:*"]);
        assert_eq!(rules.matching(ResourceKind::Group, "orders").count(), 0);
    }

    /// Compares the search with a comparison of every rule, for names over a small alphabet.
    #[test]
    fn search_finds_every_beginning() {
        let names: Vec<String> = (0..340_u32)
            .map(|number| {
                let digits = (0..4).map(|place| (number / 4_u32.pow(place)) % 4).take_while(|digit| *digit > 0);
                digits.map(|digit| ['a', 'é', 'z'][digit as usize - 1]).collect()
            })
            .collect();
        for seed in 0..50_usize {
            let chosen: Vec<_> =
                names.iter().skip(seed).step_by(seed % 7 + 3).filter(|name| !name.is_empty()).collect();
            let chosen: Vec<_> = chosen.iter().map(|name| (PatternKind::Prefixed, name.as_str())).collect();
            let rules = rules(&chosen[..chosen.len().min(250)]);
            for name in &names {
                let mut found: Vec<_> = read(&rules, name).map(|rule| &rule.name).collect();
                let mut expected: Vec<_> =
                    rules.iter().filter(|(_, rule)| name.starts_with(&rule.name)).map(|(_, rule)| &rule.name).collect();
                found.sort_unstable();
                expected.sort_unstable();
                assert_eq!(found, expected, "{name}");
            }
        }
    }

    #[test]
    fn removed_rule_leaves_nothing() {
        let mut rules = rules(&[(PatternKind::Literal, "a"), (PatternKind::Literal, "a")]);
        assert!(!rules.insert(Uuid([0; 16]), rule(PatternKind::Literal, "b")), "the id is taken");
        assert!(rules.remove(Uuid([0; 16])).is_some() && rules.remove(Uuid([0; 16])).is_none());
        assert_eq!((rules.len(), read(&rules, "a").count()), (1, 1));
        assert!(rules.contains(&rule(PatternKind::Literal, "a")) && !rules.contains(&rule(PatternKind::Prefixed, "a")));
        rules.remove(Uuid([1; 16]));
        assert_eq!(rules, AccessRules::default());
    }

    #[test]
    fn decision_reads_no_rules_of_other_clients() {
        let own = rule(PatternKind::Prefixed, "telemetry-");
        let of_device = |number| AccessRule { principal: format!("User:device-{number}"), ..own.clone() };
        let of_host = |number| AccessRule { host: format!("10.0.0.{number}"), ..own.clone() };
        let for_all = AccessRule { principal: "User:*".to_owned(), host: "127.0.0.1".to_owned(), ..own.clone() };
        let mut rules = AccessRules::default();
        let all = (0..100).map(of_device).chain((0..100).map(of_host)).chain([own.clone(), for_all.clone()]);
        for (number, rule) in all.enumerate() {
            assert!(rules.insert(Uuid([number as u8; 16]), rule));
        }
        assert_eq!(read(&rules, "telemetry-1").collect::<Vec<_>>(), [&own, &for_all]);
        assert!(rules.contains(&of_device(99)) && rules.contains(&of_host(99)));
        assert!(!rules.contains(&of_device(100)) && !rules.contains(&of_host(100)));
    }

    #[test]
    fn rules_whose_host_is_no_address_are_named_once() {
        let from = |host: &str| AccessRule { host: host.to_owned(), ..rule(PatternKind::Literal, "a") };
        let named = |now: &AccessRules, earlier: &AccessRules| -> Vec<String> {
            now.without_address_since(earlier).map(|rule| rule.host.clone()).collect()
        };
        let mut first = AccessRules::default();
        for (number, host) in ["*", "127.0.0.0/8", "::1", ""].into_iter().enumerate() {
            first.insert(Uuid([number as u8; 16]), from(host));
        }
        assert_eq!(named(&first, &AccessRules::default()), ["127.0.0.0/8", ""]);
        let mut second = first.clone();
        second.insert(Uuid([9; 16]), from("localhost"));
        second.remove(Uuid([1; 16]));
        assert_eq!(named(&second, &first), ["localhost"]);
        assert_eq!(named(&second, &AccessRules::default()), ["", "localhost"]);
    }
}

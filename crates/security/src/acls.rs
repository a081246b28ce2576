//! The ACLs of a cluster, found by the resources that they concern.

use std::ops::Bound;
use std::sync::Arc;

use dohle_model::Uuid;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::resource_acls::{Host, ResourceAcls, change};
use crate::{AclBindingFilter, Operation, PatternType, Permission, ResourceType};

/// The name, principal or host that stands for all.
pub(crate) const ANY: &str = "*";

/// Whether the host of an ACL stands for a network, such as `10.0.0.0/8`. As in Kafka, the slash alone decides.
#[must_use]
pub fn is_network(host: &str) -> bool {
    host.contains('/')
}

/// One ACL, which Kafka's admin client calls an `AclBinding`. Equal ACLs have the same effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The type of resource.
    pub resource: ResourceType,
    /// How `name` is compared.
    pub pattern: PatternType,
    /// The name of the resource, a prefix of it, or `*`.
    pub name: String,
    /// The principal as `Type:name`; `User:*` stands for all users.
    pub principal: String,
    /// The address of the client, a network in CIDR notation, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// The effect.
    pub permission: Permission,
}

/// The ACLs for one type of resource, by their names.
#[derive(Clone, Debug, Default, PartialEq)]
struct ByName {
    literal: RedBlackTreeMapSync<String, ResourceAcls>,
    prefixed: RedBlackTreeMapSync<String, ResourceAcls>,
}

impl ByName {
    fn of(&mut self, pattern: PatternType) -> &mut RedBlackTreeMapSync<String, ResourceAcls> {
        match pattern {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }
}

/// All ACLs. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_id: RedBlackTreeMapSync<Uuid, Arc<Acl>>,
    by_resource: RedBlackTreeMapSync<ResourceType, ByName>,
    /// The ids of the ACLs whose host matches no client.
    without_address: RedBlackTreeSetSync<Uuid>,
    /// The ids of the ACLs whose host is a network.
    for_networks: RedBlackTreeSetSync<Uuid>,
}

impl Acls {
    /// Adds an ACL. Returns whether its id was free; if not, nothing changes.
    pub fn insert(&mut self, id: Uuid, acl: Acl) -> bool {
        if self.by_id.contains_key(&id) {
            return false;
        }

        let acl = Arc::new(acl);
        self.change_acls_like(&acl, |acls| acls.insert(id, &acl));

        match Host::of(&acl) {
            Host::Other(_) => self.without_address.insert_mut(id),
            Host::Network(_) => self.for_networks.insert_mut(id),
            Host::Any | Host::Address(_) => {}
        }

        self.by_id.insert_mut(id, acl);
        true
    }

    /// Removes an ACL. Returns it, or `None` if there is no such id.
    pub fn remove(&mut self, id: Uuid) -> Option<Arc<Acl>> {
        let acl = Arc::clone(self.by_id.get(&id)?);
        self.by_id.remove_mut(&id);
        self.without_address.remove_mut(&id);
        self.for_networks.remove_mut(&id);
        self.change_acls_like(&acl, |acls| acls.remove(id, &acl));
        Some(acl)
    }

    /// Changes the ACLs that have the resource pattern of `acl`.
    fn change_acls_like(&mut self, acl: &Acl, edit: impl FnOnce(&mut ResourceAcls)) {
        change(&mut self.by_resource, &acl.resource, |names| {
            change(names.of(acl.pattern), &acl.name, edit)
        });
    }

    /// Whether decisions have to look for networks.
    pub(crate) fn has_networks(&self) -> bool {
        !self.for_networks.is_empty()
    }

    /// The ACLs whose host is a network.
    pub fn for_networks(&self) -> impl Iterator<Item = &Acl> {
        self.for_networks
            .iter()
            .filter_map(|id| self.by_id.get(id))
            .map(|acl| &**acl)
    }

    /// The ACLs whose host matches no client, except those that `earlier` has, too.
    pub fn ineffective_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Acl> {
        let ids = self.without_address.iter();
        let new = ids.filter(|id| !earlier.by_id.contains_key(*id));
        new.filter_map(|id| self.by_id.get(id)).map(|acl| &**acl)
    }

    /// All ACLs with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Acl)> {
        self.by_id.iter().map(|(id, acl)| (*id, &**acl))
    }

    /// The ACLs that a filter selects, in the order of their ids. A filter with a name reads no ACLs that are for other
    /// resources, or for another principal than its own.
    #[must_use]
    pub fn selected_by(&self, filter: &AclBindingFilter) -> Vec<(Uuid, &Acl)> {
        let is_selected = |(_, acl): &(Uuid, &Acl)| filter.matches(acl);
        let Some(name) = &filter.name else {
            return self.iter().filter(is_selected).collect();
        };

        // A pattern also matches its own name.
        let mut selected: Vec<_> = self
            .by_resource
            .keys()
            .flat_map(|resource| self.matching(*resource, name))
            .flat_map(|acls| acls.with_ids(filter.principal.as_deref()))
            .filter(is_selected)
            .collect();
        selected.sort_unstable_by_key(|(id, _)| *id);

        selected
    }

    /// Whether an ACL has this id.
    #[must_use]
    pub fn has_id(&self, id: Uuid) -> bool {
        self.by_id.contains_key(&id)
    }

    /// The number of ACLs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.size()
    }

    /// Whether there are no ACLs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether there is an equal ACL.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        self.by_resource.get(&acl.resource).is_some_and(|names| {
            let same_name = match acl.pattern {
                PatternType::Literal => names.literal.get(&acl.name),
                PatternType::Prefixed => names.prefixed.get(&acl.name),
            };
            same_name.is_some_and(|acls| acls.contains(acl))
        })
    }

    /// The ACLs that apply to one resource.
    pub fn for_resource<'a>(
        &'a self,
        resource: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Acl> {
        self.matching(resource, name).flat_map(ResourceAcls::iter)
    }

    /// The ACLs for all resources of a type, whatever their names.
    pub(crate) fn of_type(&self, resource: ResourceType) -> impl Iterator<Item = &ResourceAcls> {
        let names = self.by_resource.get(&resource);
        names
            .into_iter()
            .flat_map(|names| names.literal.values().chain(names.prefixed.values()))
    }

    /// The ACLs that match the name of a resource, for any principal.
    pub(crate) fn matching<'a>(
        &'a self,
        resource: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a ResourceAcls> {
        let names = self.by_resource.get(&resource);
        let any = (name != ANY).then_some(ANY);
        let literal = names.into_iter().flat_map(move |names| {
            [Some(name), any]
                .into_iter()
                .flatten()
                .filter_map(|name| names.literal.get(name))
        });

        let prefixed = names.into_iter().flat_map(move |names| Prefixes {
            names: &names.prefixed,
            rest: Some(name),
        });
        literal.chain(prefixed)
    }
}

/// Finds the entries whose key is a prefix of a name, the longest first. Each step leaves out all keys that differ from
/// the name at the same place, so that many ACLs for other names cost nothing.
struct Prefixes<'a, 'n> {
    names: &'a RedBlackTreeMapSync<String, ResourceAcls>,
    /// The longest prefix of the name that may still be a key.
    rest: Option<&'n str>,
}

impl<'a> Iterator for Prefixes<'a, '_> {
    type Item = &'a ResourceAcls;

    fn next(&mut self) -> Option<&'a ResourceAcls> {
        while let Some(rest) = self.rest {
            let (key, acls) = self
                .names
                .range::<str, _>((Bound::Unbounded, Bound::Included(rest)))
                .next_back()?;
            let common = common_prefix(rest, key);
            if common.len() == key.len() {
                self.rest = common
                    .char_indices()
                    .next_back()
                    .map(|(last, _)| &common[..last]);
                return Some(acls);
            }

            self.rest = Some(common);
        }

        None
    }
}

fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let differing = a
        .char_indices()
        .zip(b.chars())
        .find(|((_, a), b)| a != b)
        .map(|((at, _), _)| at);
    &a[..differing.unwrap_or(a.len().min(b.len()))]
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::Principal;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// The ACLs that a decision about alice and a topic reads.
    fn read<'a>(acls: &'a Acls, topic: &'a str) -> impl Iterator<Item = &'a Acl> {
        let alice = Principal::new(Principal::USER, "alice");
        acls.matching(ResourceType::Topic, topic)
            .flat_map(move |acls| acls.of_client((&alice, HERE), true))
    }

    fn acl(pattern: PatternType, name: &str) -> Acl {
        Acl {
            resource: ResourceType::Topic,
            pattern,
            name: name.to_owned(),
            principal: "User:alice".to_owned(),
            host: ANY.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    fn acls(names: &[(PatternType, &str)]) -> Acls {
        let mut acls = Acls::default();
        for (number, (pattern, name)) in names.iter().enumerate() {
            assert!(acls.insert(Uuid([number as u8; 16]), acl(*pattern, name)));
        }
        acls
    }

    #[test]
    fn acls_are_found_by_name_and_prefix() {
        use PatternType::{Literal, Prefixed};

        let acls = acls(&[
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

        let found = |name| {
            read(&acls, name)
                .map(|acl| format!("{}:{}", acl.pattern, acl.name))
                .collect::<Vec<_>>()
        };

        let expected = [
            "LITERAL:orders",
            "LITERAL:*",
            "PREFIXED:orders",
            "PREFIXED:ord",
            "PREFIXED:o",
        ];

        assert_eq!(found("orders"), expected);
        assert_eq!(found("zebra"), ["LITERAL:*"]);
        assert_eq!(found("*"), ["LITERAL:*", "PREFIXED:*"]);
        assert_eq!(acls.matching(ResourceType::Group, "orders").count(), 0);
    }

    /// Compares the search with a comparison of every ACL, for names over a small alphabet.
    #[test]
    fn search_finds_every_prefix() {
        let names: Vec<String> = (0..340_u32)
            .map(|number| {
                let digits = (0..4)
                    .map(|place| (number / 4_u32.pow(place)) % 4)
                    .take_while(|digit| *digit > 0);
                digits
                    .map(|digit| ['a', 'é', 'z'][digit as usize - 1])
                    .collect()
            })
            .collect();

        for seed in 0..50_usize {
            let chosen: Vec<_> = names
                .iter()
                .skip(seed)
                .step_by(seed % 7 + 3)
                .filter(|name| !name.is_empty())
                .collect();

            let chosen: Vec<_> = chosen
                .iter()
                .map(|name| (PatternType::Prefixed, name.as_str()))
                .collect();
            let acls = acls(&chosen[..chosen.len().min(250)]);
            for name in &names {
                let mut found: Vec<_> = read(&acls, name).map(|acl| &acl.name).collect();
                let mut expected: Vec<_> = acls
                    .iter()
                    .filter(|(_, acl)| name.starts_with(&acl.name))
                    .map(|(_, acl)| &acl.name)
                    .collect();
                found.sort_unstable();
                expected.sort_unstable();
                assert_eq!(found, expected, "{name}");
            }
        }
    }

    #[test]
    fn filter_selects_what_a_comparison_of_every_acl_does() {
        let names = ["*", "o", "ord", "orders", "other"];
        let principals = ["User:alice", "User:*", "alice"];

        let mut acls = Acls::default();
        for number in 0..120_usize {
            let pattern = [PatternType::Literal, PatternType::Prefixed][number % 2];
            let acl = Acl {
                resource: [ResourceType::Topic, ResourceType::Group][number / 2 % 2],
                principal: principals[number % 3].to_owned(),
                ..acl(pattern, names[number % 5])
            };
            acls.insert(Uuid([(number * 7) as u8; 16]), acl);
        }
        acls.remove(Uuid([7; 16]));

        for number in 0..240_usize {
            let filter = AclBindingFilter {
                resource: 1 + (number % 2) as i8,
                name: names.get(number / 2 % 6).map(ToString::to_string),
                pattern: 1 + (number / 12 % 4) as i8,
                principal: principals.get(number / 48).map(ToString::to_string),
                host: None,
                operation: 1,
                permission: 1,
            };

            let expected: Vec<_> = acls.iter().filter(|(_, acl)| filter.matches(acl)).collect();
            assert_eq!(acls.selected_by(&filter), expected, "{filter:?}");
        }
    }

    #[test]
    fn removed_acl_leaves_nothing() {
        let mut acls = acls(&[(PatternType::Literal, "a"), (PatternType::Literal, "a")]);
        assert!(
            !acls.insert(Uuid([0; 16]), acl(PatternType::Literal, "b")),
            "the id is taken"
        );
        assert!(acls.remove(Uuid([0; 16])).is_some() && acls.remove(Uuid([0; 16])).is_none());
        assert_eq!((acls.len(), read(&acls, "a").count()), (1, 1));
        assert!(
            acls.contains(&acl(PatternType::Literal, "a"))
                && !acls.contains(&acl(PatternType::Prefixed, "a"))
        );

        acls.remove(Uuid([1; 16]));
        assert_eq!(acls, Acls::default());
    }

    #[test]
    fn decision_reads_no_acls_of_other_clients() {
        let own = acl(PatternType::Prefixed, "telemetry-");
        let of_device = |number| Acl {
            principal: format!("User:device-{number}"),
            ..own.clone()
        };

        let of_host = |number| Acl {
            host: format!("10.0.0.{number}"),
            ..own.clone()
        };
        let for_all = Acl {
            principal: "User:*".to_owned(),
            host: "127.0.0.1".to_owned(),
            ..own.clone()
        };
        let mut acls = Acls::default();

        let of_network = |number| Acl {
            host: format!("{number}.0.0.0/8"),
            ..own.clone()
        };
        let others = (0..100)
            .map(of_device)
            .chain((0..100).map(of_host))
            .chain((100..150).map(of_network));
        let all = others.chain([own.clone(), for_all.clone()]);
        for (number, acl) in all.enumerate() {
            assert!(acls.insert(Uuid([number as u8; 16]), acl));
        }

        assert_eq!(
            read(&acls, "telemetry-1").collect::<Vec<_>>(),
            [&own, &of_network(127), &for_all]
        );
        assert!(acls.contains(&of_device(99)) && acls.contains(&of_host(99)));
        assert!(!acls.contains(&of_device(100)) && !acls.contains(&of_host(100)));
    }

    #[test]
    fn acls_whose_host_matches_no_client_are_named_once() {
        let from = |host: &str| Acl {
            host: host.to_owned(),
            ..acl(PatternType::Literal, "a")
        };
        let named = |now: &Acls, earlier: &Acls| -> Vec<String> {
            now.ineffective_since(earlier)
                .map(|acl| acl.host.clone())
                .collect()
        };

        let mut first = Acls::default();
        for (number, host) in ["*", "127.0.0.0/8", "::1", ""].into_iter().enumerate() {
            first.insert(Uuid([number as u8; 16]), from(host));
        }

        assert_eq!(named(&first, &Acls::default()), [""]);

        let mut second = first.clone();
        second.insert(Uuid([9; 16]), from("localhost"));
        second.remove(Uuid([1; 16]));
        assert_eq!(named(&second, &first), ["localhost"]);
        assert_eq!(named(&second, &Acls::default()), ["", "localhost"]);
    }
}

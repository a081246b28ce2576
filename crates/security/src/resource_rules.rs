//! The access rules with the same resource pattern, found by the clients that they concern. A fleet of devices may have a rule each for
//! one prefix, so neither a change nor a decision reads the rules of other clients.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use rpds::RedBlackTreeMapSync;

use crate::access_rules::ANY;
use crate::{AccessRule, Principal};

/// The principal of the rules for all users.
static ALL_USERS: LazyLock<Principal> = LazyLock::new(|| Principal::new(Principal::USER, ANY));

/// The host of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Any,
    /// Not compared as text: Java writes IPv6 addresses in full, other tools do not.
    Address(IpAddr),
    /// A network or a name, which matches no client.
    Other(String),
}

impl Host {
    pub(crate) fn of(rule: &AccessRule) -> Self {
        match rule.host.parse::<IpAddr>() {
            Ok(address) => Self::Address(address.to_canonical()),
            Err(_) if rule.host == ANY => Self::Any,
            Err(_) => Self::Other(rule.host.clone()),
        }
    }
}

fn principal_of(rule: &AccessRule) -> Principal {
    let (kind, name) = rule.principal.split_once(':').unwrap_or((&rule.principal, ""));
    Principal::new(kind, name)
}

/// Each list is sorted, and short: its rules differ in operation and permission.
type ByHost = RedBlackTreeMapSync<Host, Vec<Arc<AccessRule>>>;

/// The rules with one resource type, pattern type and name. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResourceRules(RedBlackTreeMapSync<Principal, ByHost>);

impl ResourceRules {
    pub(crate) fn insert(&mut self, rule: &Arc<AccessRule>) {
        change(&mut self.0, &principal_of(rule), |by_host| {
            change(by_host, &Host::of(rule), |rules| {
                rules.insert(rules.partition_point(|other| other < rule), Arc::clone(rule));
            });
        });
    }

    /// Removes one of the rules that are equal to `rule`.
    pub(crate) fn remove(&mut self, rule: &Arc<AccessRule>) {
        change(&mut self.0, &principal_of(rule), |by_host| {
            change(by_host, &Host::of(rule), |rules| {
                if let Ok(place) = rules.binary_search(rule) {
                    rules.remove(place);
                }
            });
        });
    }

    pub(crate) fn contains(&self, rule: &AccessRule) -> bool {
        let rules = self.0.get(&principal_of(rule)).and_then(|by_host| by_host.get(&Host::of(rule)));
        rules.is_some_and(|rules| rules.iter().any(|other| **other == *rule))
    }

    /// The rules that concern a client.
    pub(crate) fn of_client<'a>(
        &'a self,
        (principal, address): (&Principal, IpAddr),
    ) -> impl Iterator<Item = &'a AccessRule> + use<'a> {
        let of_host = move |by_host: &'a ByHost| {
            [by_host.get(&Host::Address(address.to_canonical())), by_host.get(&Host::Any)].into_iter().flatten()
        };
        let of_principal = [self.0.get(principal), self.0.get(&*ALL_USERS)].into_iter().flatten();
        of_principal.flat_map(of_host).flatten().map(|rule| &**rule)
    }
}

/// Changes the value of a key. A missing value counts as empty, and an empty one is removed.
pub(crate) fn change<K: Clone + Ord, V: Clone + Default + PartialEq>(
    map: &mut RedBlackTreeMapSync<K, V>,
    key: &K,
    edit: impl FnOnce(&mut V),
) {
    let mut value = map.get(key).cloned().unwrap_or_default();
    edit(&mut value);
    if value == V::default() {
        map.remove_mut(key);
    } else {
        map.insert_mut(key.clone(), value);
    }
}

//! The ACLs with the same resource pattern, found by the clients that they concern. A fleet of devices may have an ACL each for
//! one prefix, so neither a change nor a decision reads the ACLs of other clients.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use rpds::RedBlackTreeMapSync;

use crate::acls::ANY;
use crate::{Acl, Principal};

/// The principal of the ACLs for all users.
static ALL_USERS: LazyLock<Principal> = LazyLock::new(|| Principal::new(Principal::USER, ANY));

/// The host of an ACL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Any,
    /// Not compared as text: Java writes IPv6 addresses in full, other tools do not.
    Address(IpAddr),
    /// A network or a name, which matches no client.
    Other(String),
}

impl Host {
    pub(crate) fn of(acl: &Acl) -> Self {
        match acl.host.parse::<IpAddr>() {
            Ok(address) => Self::Address(address.to_canonical()),
            Err(_) if acl.host == ANY => Self::Any,
            Err(_) => Self::Other(acl.host.clone()),
        }
    }
}

fn principal_of(acl: &Acl) -> Principal {
    let (kind, name) = acl.principal.split_once(':').unwrap_or((&acl.principal, ""));
    Principal::new(kind, name)
}

/// Each list is sorted, and short: its ACLs differ in operation and permission.
type ByHost = RedBlackTreeMapSync<Host, Vec<Arc<Acl>>>;

/// The ACLs with one resource type, pattern type and name. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResourceAcls(RedBlackTreeMapSync<Principal, ByHost>);

impl ResourceAcls {
    pub(crate) fn insert(&mut self, acl: &Arc<Acl>) {
        change(&mut self.0, &principal_of(acl), |by_host| {
            change(by_host, &Host::of(acl), |acls| {
                acls.insert(acls.partition_point(|other| other < acl), Arc::clone(acl));
            });
        });
    }

    /// Removes one of the ACLs that are equal to `acl`.
    pub(crate) fn remove(&mut self, acl: &Arc<Acl>) {
        change(&mut self.0, &principal_of(acl), |by_host| {
            change(by_host, &Host::of(acl), |acls| {
                if let Ok(place) = acls.binary_search(acl) {
                    acls.remove(place);
                }
            });
        });
    }

    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        let acls = self.0.get(&principal_of(acl)).and_then(|by_host| by_host.get(&Host::of(acl)));
        acls.is_some_and(|acls| acls.iter().any(|other| **other == *acl))
    }

    /// The ACLs that concern a client.
    pub(crate) fn of_client<'a>(
        &'a self,
        (principal, address): (&Principal, IpAddr),
    ) -> impl Iterator<Item = &'a Acl> + use<'a> {
        let of_host = move |by_host: &'a ByHost| {
            [by_host.get(&Host::Address(address.to_canonical())), by_host.get(&Host::Any)].into_iter().flatten()
        };
        let of_principal = [self.0.get(principal), self.0.get(&*ALL_USERS)].into_iter().flatten();
        of_principal.flat_map(of_host).flatten().map(|acl| &**acl)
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

//! The ACLs with the same resource pattern, found by the clients that they concern. A fleet of devices may have an ACL
//! each for one prefix, so neither a change nor a decision reads the ACLs of other clients.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use dohle_model::Uuid;
use rpds::RedBlackTreeMapSync;

use crate::acls::ANY;
use crate::{Acl, Cidr, Principal};

/// The principal of the ACLs for all users.
static ALL_USERS: LazyLock<Principal> = LazyLock::new(|| Principal::new(Principal::USER, ANY));

/// The host of an ACL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Any,
    /// An address. It is not compared as text: Java writes IPv6 addresses in full, other tools do not.
    Address(IpAddr),
    Network(Cidr),
    /// A name or a malformed network, which matches no client.
    Other(String),
}

impl Host {
    pub(crate) fn of(acl: &Acl) -> Self {
        match acl.host.parse::<IpAddr>() {
            Ok(address) => Self::Address(address.to_canonical()),
            Err(_) if acl.host == ANY => Self::Any,
            Err(_) => acl
                .host
                .parse()
                .map_or_else(|_| Self::Other(acl.host.clone()), Self::Network),
        }
    }
}

fn principal_of(text: &str) -> Principal {
    let (kind, name) = text.split_once(':').unwrap_or((text, ""));
    Principal::new(kind, name)
}

/// The ACLs and their ids by host. Each list is sorted, and short: its ACLs differ in operation and permission.
type ByHost = RedBlackTreeMapSync<Host, Vec<(Uuid, Arc<Acl>)>>;

/// The ACLs with one resource type, pattern type and name. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResourceAcls(RedBlackTreeMapSync<Principal, ByHost>);

impl ResourceAcls {
    pub(crate) fn insert(&mut self, id: Uuid, acl: &Arc<Acl>) {
        change(&mut self.0, &principal_of(&acl.principal), |by_host| {
            change(by_host, &Host::of(acl), |acls| {
                let place =
                    acls.partition_point(|(other_id, other)| (other, *other_id) < (acl, id));
                acls.insert(place, (id, Arc::clone(acl)));
            });
        });
    }

    pub(crate) fn remove(&mut self, id: Uuid, acl: &Acl) {
        change(&mut self.0, &principal_of(&acl.principal), |by_host| {
            change(by_host, &Host::of(acl), |acls| {
                acls.retain(|(other, _)| *other != id);
            });
        });
    }

    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        let acls = self
            .0
            .get(&principal_of(&acl.principal))
            .and_then(|by_host| by_host.get(&Host::of(acl)));
        acls.is_some_and(|acls| acls.iter().any(|(_, other)| **other == *acl))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.with_ids(None).map(|(_, acl)| acl)
    }

    /// The ACLs with their ids: those that name `principal`, or all.
    pub(crate) fn with_ids<'a>(
        &'a self,
        principal: Option<&str>,
    ) -> impl Iterator<Item = (Uuid, &'a Acl)> + use<'a> {
        let of_one = principal.and_then(|text| self.0.get(&principal_of(text)));
        let of_all = principal.is_none().then(|| self.0.values());

        of_one
            .into_iter()
            .chain(of_all.into_iter().flatten())
            .flat_map(|by_host| by_host.values())
            .flatten()
            .map(|(id, acl)| (*id, &**acl))
    }

    /// The ACLs that concern a client. Those for networks count only `with_networks`.
    pub(crate) fn of_client<'a>(
        &'a self,
        (principal, address): (&Principal, IpAddr),
        with_networks: bool,
    ) -> impl Iterator<Item = &'a Acl> + use<'a> {
        let address = address.to_canonical();
        let of_host = move |by_host: &'a ByHost| {
            let of_networks = with_networks
                .then(|| of_networks(by_host, address))
                .into_iter()
                .flatten();

            [
                by_host.get(&Host::Address(address)),
                by_host.get(&Host::Any),
            ]
            .into_iter()
            .flatten()
            .chain(of_networks)
        };

        let of_principal = [self.0.get(principal), self.0.get(&*ALL_USERS)]
            .into_iter()
            .flatten();
        of_principal
            .flat_map(of_host)
            .flatten()
            .map(|(_, acl)| &**acl)
    }
}

/// The ACLs for the networks that contain an address. Takes one look for each length of prefix in use, however many
/// networks there are.
fn of_networks(by_host: &ByHost, address: IpAddr) -> impl Iterator<Item = &Vec<(Uuid, Arc<Acl>)>> {
    let length_from = move |prefix_bits: u8| match by_host
        .range(Host::Network(Cidr::lowest(prefix_bits))..)
        .next()
    {
        Some((Host::Network(network), _)) => Some(network.prefix_bits),
        _ => None,
    };

    let lengths = std::iter::successors(length_from(0), move |prefix_bits| {
        length_from(prefix_bits + 1)
    });
    lengths.filter_map(move |prefix_bits| {
        by_host.get(&Host::Network(Cidr::around(address, prefix_bits)?))
    })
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

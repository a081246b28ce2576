//! Finds the quota that applies to a client or an address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rpds::RedBlackTreeMapSync;

use crate::kind::QuotaKind;
use crate::kind::entity_type::{CLIENT_ID, IP, USER};

/// The connections that share a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaOwner {
    /// The connections of a user, of a client id, or of both.
    Clients {
        /// The user; `None` for all users.
        user: Option<String>,
        /// The client id; `None` for all client ids.
        client_id: Option<String>,
    },
    /// The connections from an address.
    Address(IpAddr),
}

/// A limit and the connections that share it.
#[derive(Clone, Debug, PartialEq)]
pub struct Quota {
    pub(crate) holder: QuotaOwner,
    pub(crate) limit: f64,
}

impl Quota {
    fn new(holder: QuotaOwner, limit: f64) -> Self {
        // The metadata may hold infinity, and numbers by which nothing can be divided.
        Self {
            holder,
            limit: limit.clamp(1e-30, 1e30),
        }
    }

    /// The connections that share the limit.
    #[must_use]
    pub fn holder(&self) -> &QuotaOwner {
        &self.holder
    }
}

/// Values by the name that an entity has for one type.
#[derive(Clone, Debug, Default, PartialEq)]
struct ByName<T> {
    named: RedBlackTreeMapSync<String, T>,
    default: T,
    /// The value for entities without this type.
    absent: T,
}

impl<T: Clone + Default + PartialEq> ByName<T> {
    fn change(
        &mut self,
        entity: &[(String, Option<String>)],
        entity_type: &str,
        change: impl FnOnce(&mut T),
    ) {
        match entity.iter().find(|(of_part, _)| of_part == entity_type) {
            None => change(&mut self.absent),
            Some((_, None)) => change(&mut self.default),
            Some((_, Some(name))) => {
                let mut value = self.named.get(name).cloned().unwrap_or_default();
                change(&mut value);

                if value == T::default() {
                    self.named.remove_mut(name);
                } else {
                    self.named.insert_mut(name.clone(), value);
                }
            }
        }
    }

    /// The values that match a name, the most specific first. The name comes with those that count each name
    /// separately.
    fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a T, Option<&'a str>)> {
        let separate = self.named.get(name).into_iter().chain([&self.default]);
        separate
            .map(move |value| (value, Some(name)))
            .chain([(&self.absent, None)])
    }
}

/// The limits of a cluster, arranged for requests to look them up. Clones share their data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuotaTable {
    /// The limits by user, client id and kind.
    clients: ByName<ByName<[Option<f64>; QuotaKind::ALL.len()]>>,
    has_clients: bool,
    addresses: ByName<Option<f64>>,
}

impl QuotaTable {
    /// Sets or removes a limit. An entity consists of types, each with a name or `None` for the default. Unknown keys
    /// and limits that are not above 0 have no effect.
    pub fn set(&mut self, entity: &[(String, Option<String>)], key: &str, limit: Option<f64>) {
        let limit = limit.filter(|limit| *limit > 0.0);
        let consists_of = |types: &[&str]| {
            !entity.is_empty() && entity.iter().all(|(it, _)| types.contains(&&**it))
        };

        match QuotaKind::from_key(key) {
            Some(QuotaKind::Connection) if consists_of(&[IP]) => {
                self.addresses.change(entity, IP, |it| *it = limit)
            }
            Some(kind) if consists_of(&[USER, CLIENT_ID]) => {
                self.clients.change(entity, USER, |of_user| {
                    of_user.change(entity, CLIENT_ID, |limits| limits[kind as usize] = limit);
                });
                self.has_clients = self.clients != ByName::default();
            }
            _ => {}
        }
    }

    /// Whether any user or client id has a quota.
    #[must_use]
    pub fn limits_clients(&self) -> bool {
        self.has_clients
    }

    /// The quota of a client, if it has one. A name takes precedence over the default, and the user over the client id.
    #[must_use]
    pub fn of_client(&self, kind: QuotaKind, user: &str, client_id: Option<&str>) -> Option<Quota> {
        self.clients.matching(user).find_map(|(of_user, user)| {
            of_user
                .matching(client_id.unwrap_or_default())
                .find_map(|(limits, client_id)| {
                    let limit = limits[kind as usize]?;
                    let user = user.map(str::to_owned);
                    let client_id = client_id.map(str::to_owned);
                    Some(Quota::new(QuotaOwner::Clients { user, client_id }, limit))
                })
        })
    }

    /// The limits on new connections per second, by address or host name. `None` stands for the default.
    pub fn of_hosts(&self) -> impl Iterator<Item = (Option<&str>, f64)> {
        let named = self
            .addresses
            .named
            .iter()
            .filter_map(|(host, limit)| Some((Some(host.as_str()), (*limit)?)));
        named.chain(self.addresses.default.map(|limit| (None, limit)))
    }
}

/// The limits on new connections per second, with host names resolved.
#[derive(Clone, Debug, Default)]
pub struct AddressQuotas(BTreeMap<Option<IpAddr>, f64>);

impl AddressQuotas {
    /// Adds a limit above 0 for an address, or with `None` the default. Of several for one address, the lowest applies.
    pub fn add(&mut self, address: Option<IpAddr>, limit: f64) {
        let known = self
            .0
            .entry(address.map(|address| address.to_canonical()))
            .or_insert(limit);
        *known = known.min(limit);
    }

    /// The quota that names an address.
    #[must_use]
    pub fn naming(&self, address: IpAddr) -> Option<Quota> {
        let address = address.to_canonical();
        Some(Quota::new(
            QuotaOwner::Address(address),
            *self.0.get(&Some(address))?,
        ))
    }

    /// The quota that names an address, or else the default.
    #[must_use]
    pub fn of(&self, address: IpAddr) -> Option<Quota> {
        self.naming(address).or_else(|| {
            Some(Quota::new(
                QuotaOwner::Address(address.to_canonical()),
                *self.0.get(&None)?,
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eight_levels_apply_in_kafkas_order() {
        let part = |entity_type: &str, name: Option<&str>| {
            (entity_type.to_owned(), name.map(str::to_owned))
        };
        let alice = Some("alice");
        let app = Some("app");
        let levels = [
            (vec![part(USER, alice), part(CLIENT_ID, app)], alice, app),
            (vec![part(USER, alice), part(CLIENT_ID, None)], alice, app),
            (vec![part(USER, alice)], alice, None),
            (vec![part(USER, None), part(CLIENT_ID, app)], alice, app),
            (vec![part(USER, None), part(CLIENT_ID, None)], alice, app),
            (vec![part(USER, None)], alice, None),
            (vec![part(CLIENT_ID, app)], None, app),
            (vec![part(CLIENT_ID, None)], None, app),
        ];

        let mut table = QuotaTable::default();
        let kind = QuotaKind::Produce;
        for (limit, (entity, ..)) in (1..).zip(&levels) {
            table.set(entity, kind.key(), Some(limit.into()));
        }

        assert_eq!(table.of_client(QuotaKind::Fetch, "alice", app), None);
        assert_eq!(
            table.of_client(kind, "bob", None).unwrap().limit,
            5.0,
            "a missing client id escapes no default"
        );

        for (limit, (entity, user, client_id)) in (1..).zip(levels) {
            let holder = QuotaOwner::Clients {
                user: user.map(str::to_owned),
                client_id: client_id.map(str::to_owned),
            };
            assert!(table.limits_clients());
            assert_eq!(
                table.of_client(kind, "alice", app),
                Some(Quota {
                    holder,
                    limit: limit.into()
                })
            );

            table.set(&entity, kind.key(), None);
        }

        assert_eq!(table, QuotaTable::default());
    }

    #[test]
    fn address_has_one_quota_in_both_of_its_forms() {
        let [plain, mapped, other] =
            ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2"].map(|it| it.parse().unwrap());
        let mut quotas = AddressQuotas::default();
        quotas.add(Some(plain), 7.0);
        quotas.add(None, 3.0);

        assert_eq!(
            quotas.of(mapped),
            Some(Quota {
                holder: QuotaOwner::Address(plain),
                limit: 7.0
            })
        );
        assert_eq!(
            (quotas.naming(other), quotas.of(other).unwrap().limit),
            (None, 3.0)
        );
    }
}

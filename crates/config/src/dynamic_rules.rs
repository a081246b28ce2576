//! Which broker properties can be changed dynamically, and at which level.

use crate::hash_order::{DEFAULT_BUCKETS, in_buckets, string_hash};
use crate::property::{Property, Scope, UpdateMode, own_setting, properties};

/// Key and trust store properties: they can only be set for a single listener.
const KEY_STORES: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Listener properties that can also be set as cluster-wide defaults.
const CLUSTER_WIDE_OF_LISTENERS: [&str; 3] = [
    "max.connections",
    "max.connection.creation.rate",
    "num.network.threads",
];

/// Splits a name of the form `listener.name.<listener>.<rest>` into listener and rest.
pub(crate) fn listener_and_rest(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

/// The property that `listener.name.<listener>[.<mechanism>].<property>` sets for one listener.
pub(crate) fn listener_property(name: &str) -> Option<&'static Property> {
    let (_, rest) = listener_and_rest(name)?;
    let find = |name| properties().find(Scope::Broker, name);
    find(rest).or_else(|| find(rest.split_once('.')?.1))
}

/// The name without its listener prefix.
pub(crate) fn base_name(name: &str) -> &str {
    listener_and_rest(name).map_or(name, |(_, rest)| rest)
}

/// The property with this name, if it can be changed dynamically.
pub(crate) fn find_dynamic(name: &str) -> Option<&'static Property> {
    let of_file = properties()
        .find(Scope::Broker, name)
        .filter(|property| property.update_mode != UpdateMode::ReadOnly);
    of_file
        .or_else(|| properties().find(Scope::BrokerDynamic, name))
        .or_else(|| own_setting(Scope::Broker, name))
}

/// Whether a property is known and requires a restart. False for unknown names.
pub(crate) fn is_read_only(name: &str) -> bool {
    let mut found = [Scope::Broker, Scope::Dohle]
        .into_iter()
        .filter_map(|scope| properties().find(scope, name));
    found.any(|property| property.update_mode == UpdateMode::ReadOnly)
}

/// Whether a property can only be set for a single listener.
pub(crate) fn needs_listener_prefix(name: &str) -> bool {
    KEY_STORES.contains(&name)
}

/// Whether a setting belongs to the stores of one listener, and is never shown to clients.
pub(crate) fn is_secret_of_store(name: &str) -> bool {
    KEY_STORES.contains(&base_name(name))
        && listener_property(name).is_some_and(Property::is_sensitive)
}

/// Whether a property can only be set for a single broker.
pub(crate) fn is_per_broker(name: &str) -> bool {
    match listener_and_rest(name) {
        Some((_, rest)) => !CLUSTER_WIDE_OF_LISTENERS.contains(&rest),
        None => {
            find_dynamic(name).is_some_and(|property| property.update_mode == UpdateMode::PerBroker)
        }
    }
}

/// Sorts names in the iteration order of a Java `HashSet`, in which Kafka's messages list them.
pub(crate) fn in_order_of_java<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    in_buckets(names.collect(), DEFAULT_BUCKETS, |name| string_hash(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages of Kafka 4.3.1.
    #[test]
    fn names_have_the_order_of_a_java_set() {
        let order = |names: &[&'static str]| in_order_of_java(names.iter().copied()).join(", ");
        assert_eq!(
            order(&["broker.id", "log.dirs", "node.id", "num.partitions"]),
            "node.id, num.partitions, broker.id, log.dirs"
        );
        assert_eq!(
            order(&["ssl.keystore.location", "ssl.keystore.password"]),
            "ssl.keystore.password, ssl.keystore.location"
        );
    }

    #[test]
    fn levels_of_dynamic_properties() {
        assert!(is_per_broker("listeners") && is_per_broker("listener.name.x.ssl.protocol"));
        assert!(
            !is_per_broker("listener.name.x.max.connections") && !is_per_broker("log.retention.ms")
        );
        assert!(
            is_read_only("log.retention.hours")
                && !is_read_only("log.retention.ms")
                && !is_read_only("zzz")
        );

        for name in KEY_STORES {
            assert!(
                find_dynamic(name)
                    .is_some_and(|property| property.update_mode == UpdateMode::PerBroker),
                "{name}"
            );
        }

        assert_eq!(
            base_name("listener.name.x.plain.sasl.jaas.config"),
            "plain.sasl.jaas.config"
        );
        assert_eq!(base_name("listener.name.x"), "listener.name.x");
    }
}

//! Finds the names of a host as Java does, which ignores `rdns` in `krb5.conf`. All lookups block.

use std::net::{IpAddr, ToSocketAddrs as _};

use crate::library::name_of_address;

/// The answers of `/etc/hosts` and DNS.
pub(crate) trait Resolver {
    fn addresses(&self, host: &str) -> Vec<IpAddr>;
    fn name(&self, address: IpAddr) -> Option<String>;

    /// The name of an address, if that leads back to it. Anybody who owns an address can give it any name.
    fn confirmed_name(&self, address: IpAddr) -> Option<String> {
        self.name(address)
            .filter(|name| self.addresses(name).contains(&address))
    }

    /// The host in the principal of a service, before any lookup of a name.
    fn given_name(&self, host: &str) -> String {
        plain(
            host.parse()
                .ok()
                .and_then(|address| self.confirmed_name(address))
                .as_deref()
                .unwrap_or(host),
        )
    }

    /// The canonical name of a host, if it only adds a domain. Java does not follow aliases.
    fn completed_name(&self, host: &str) -> Option<String> {
        // Java prefers IPv4.
        let address = self
            .addresses(host)
            .into_iter()
            .min_by_key(IpAddr::is_ipv6)?;
        let name = plain(&self.confirmed_name(address)?);
        name.strip_prefix(host)?.starts_with('.').then_some(name)
    }

    fn canonical_names(&self, host: &str) -> Vec<String> {
        let mut names = Vec::new();
        for address in self.addresses(host) {
            let name = self
                .confirmed_name(address)
                .unwrap_or_else(|| address.to_string());
            if !names.contains(&name) {
                names.push(name);
            }
        }

        if names.is_empty() {
            vec![host.to_owned()]
        } else {
            names
        }
    }
}

pub(crate) struct SystemResolver;

impl Resolver for SystemResolver {
    fn addresses(&self, host: &str) -> Vec<IpAddr> {
        (host, 0)
            .to_socket_addrs()
            .into_iter()
            .flatten()
            .map(|address| address.ip())
            .collect()
    }

    fn name(&self, address: IpAddr) -> Option<String> {
        name_of_address(address)
    }
}

/// The names of the machines behind an alias, for `client.dns.lookup=resolve_canonical_bootstrap_servers_only`. An
/// address without a name stands for itself, and so does a host that cannot be looked up. Blocks, but does not need the
/// library.
#[must_use]
pub fn canonical_names(host: &str) -> Vec<String> {
    SystemResolver.canonical_names(host)
}

/// Whether a host is a name with a domain.
pub(crate) fn has_domain(host: &str) -> bool {
    plain(host).contains('.') && host.parse::<IpAddr>().is_err()
}

/// The name as it appears in a principal.
fn plain(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Zone;

    impl Resolver for Zone {
        fn addresses(&self, host: &str) -> Vec<IpAddr> {
            let addresses: &[&str] = match host.to_ascii_lowercase().as_str() {
                "b1" | "b1.east" | "b1.east.example.test" | "b" => &["fd00::1", "10.0.0.1"],
                "kafka" => &["10.0.0.1", "10.0.0.2", "10.0.0.1"],
                _ => &[],
            };

            addresses
                .iter()
                .map(|address| address.parse().unwrap())
                .collect()
        }

        /// The second address claims the name of the first.
        fn name(&self, address: IpAddr) -> Option<String> {
            address.is_ipv4().then(|| "B1.east.example.test".to_owned())
        }
    }

    #[test]
    fn address_gets_a_name_that_leads_back_to_it() {
        let names =
            ["10.0.0.1", "10.0.0.2", "fd00::1", "Kafka.Example."].map(|host| Zone.given_name(host));
        assert_eq!(
            names,
            [
                "b1.east.example.test",
                "10.0.0.2",
                "fd00::1",
                "kafka.example"
            ]
        );
    }

    #[test]
    fn name_is_completed_but_never_replaced() {
        for host in ["b1", "b1.east"] {
            assert_eq!(
                Zone.completed_name(host).as_deref(),
                Some("b1.east.example.test")
            );
        }

        for host in ["b", "kafka", "b1.east.example.test", "unknown"] {
            assert_eq!(Zone.completed_name(host), None, "{host}");
        }
    }

    #[test]
    fn alias_stands_for_each_of_its_machines() {
        assert_eq!(
            Zone.canonical_names("kafka"),
            ["B1.east.example.test", "10.0.0.2"]
        );
        assert_eq!(Zone.canonical_names("unknown"), ["unknown"]);
    }

    #[test]
    fn addresses_and_short_names_have_no_domain() {
        assert!(has_domain("Broker-1.Example.test."));
        assert_eq!(
            ["broker-1.", "10.0.0.1", "::1", "::ffff:10.0.0.1"].map(has_domain),
            [false; 4]
        );
    }
}

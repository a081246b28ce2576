//! Gives a listener without a host the name of this machine, if its certificate or its Kerberos principal needs that.
//!
//! Kafka always advertises the name. Clients often cannot resolve it, so all other listeners advertise the address that
//! a client used.

use dohle_config::{AdvertisedAddress, Listener, ServerConfig};
use dohle_network::is_name;
use dohle_seams::Disk;
use dohle_security::jaas::parse_module;
use dohle_tls::CertifiedHosts;

use crate::configuration::HostSource;
use crate::{machine, tls_settings};

/// The principal of a listener that accepts tickets for all keys of its keytab.
const ANY_PRINCIPAL: &str = "*";

/// What a listener proves its identity with.
#[derive(Debug, Default)]
struct Identity {
    /// The hosts in the listener's certificate. It is empty without TLS.
    certified: CertifiedHosts,
    /// The host in the listener's principal, or [`ANY_PRINCIPAL`]. `None` without Kerberos.
    kerberos_host: Option<String>,
    /// Whether the other brokers connect to the listener, and accept it under any host.
    is_unchecked: bool,
}

impl Identity {
    /// The identity of a listener. `None` without TLS and Kerberos, and also for settings that cannot be used, which
    /// opening the listener reports.
    fn of(listener: &Listener, config: &ServerConfig, disk: &dyn Disk) -> Option<Self> {
        let kerberos_host = kerberos_host(listener, config);

        if !listener.protocol.has_tls() {
            return kerberos_host.is_some().then_some(Self {
                kerberos_host,
                ..Self::default()
            });
        }

        let options = tls_settings::options(config, &listener.name, &HostSource(disk)).ok()?;
        let is_unchecked = listener.name == config.inter_broker_listener_name
            && !options.checks_host_name
            && kerberos_host.is_none();

        Some(Self {
            certified: CertifiedHosts::load(&options).ok()?,
            kerberos_host,
            is_unchecked,
        })
    }

    /// Chooses what to advertise. `voter` is this node's host in the quorum, and may be empty. `is_here` says whether
    /// a name or an address leads to this machine.
    fn choose(&self, voter: &str, machine: &str, is_here: impl Fn(&str) -> bool) -> Choice {
        let Self {
            certified,
            kerberos_host,
            is_unchecked,
        } = self;
        let has_address = certified
            .addresses
            .iter()
            .any(|it| !it.is_loopback() && is_here(&it.to_string()));
        let fits = |name: &str| match kerberos_host.as_deref() {
            Some(_) if has_address && !certified.covers(name) => false,
            Some(ANY_PRINCIPAL) => name.contains('.'),
            Some(host) => host.eq_ignore_ascii_case(name),
            None => !has_address && certified.covers(name),
        };

        // Only a name server may know the domain of the machine.
        let short = machine.split('.').next().unwrap_or(machine);
        let domains = kerberos_host
            .iter()
            .chain(&certified.names)
            .filter_map(|name| name.split_once('.'));
        let guesses = domains.map(|(_, domain)| format!("{short}.{domain}"));

        let known = [voter, machine]
            .into_iter()
            .filter(|name| name.contains('.'))
            .map(|name| (name.to_owned(), true));
        let unsure = guesses
            .chain([voter, short].map(str::to_owned))
            .map(|name| (name, false));

        // A known name holds while the name servers are away, unless clients on this machine do well without it.
        let has_loopback = certified
            .addresses
            .iter()
            .any(|address| address.is_loopback());
        let mut names = known
            .chain(unsure)
            .filter(|(name, _)| is_name(name) && name != "localhost" && fits(name));
        match names.find(|(name, is_known)| (*is_known && !has_loopback) || is_here(name)) {
            Some((name, _)) if *is_unchecked && name != voter => Choice::Unchecked,
            Some((name, _)) => Choice::Name(name),
            None if kerberos_host.is_none() && (has_address || has_loopback) => Choice::Address,
            None => Choice::NothingFits,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Name(String),
    /// The certificate is for an address of this machine.
    Address,
    /// The brokers replicate by addresses, and would stop if they could not look up the name.
    Unchecked,
    NothingFits,
}

fn kerberos_host(listener: &Listener, config: &ServerConfig) -> Option<String> {
    let mechanisms = config.list_of_listener(&listener.name, "sasl.enabled.mechanisms");
    if !listener.protocol.has_sasl() || !mechanisms.iter().any(|it| it == dohle_kerberos::MECHANISM)
    {
        return None;
    }

    let module =
        parse_module(config.jaas_of_listener(&listener.name, dohle_kerberos::MECHANISM)?).ok()?;
    let without_realm = module.options.get("principal")?.trim().split('@').next()?;
    without_realm.rsplit('/').next().map(str::to_owned)
}

/// Changes the advertised addresses of the listeners that need a name. Blocks.
pub(crate) fn apply(config: &mut ServerConfig, disk: &dyn Disk) {
    // A bootstrap server does not count: it may be another node, or a name that all controllers share.
    let mut voters = config.static_voters.clone();
    voters.extend(config.founders());

    let voter = voters
        .into_iter()
        .find(|(id, ..)| *id == config.node_id.0)
        .map(|(_, host, _)| host)
        .unwrap_or_default();
    let named = |listeners: &[Listener], config: &ServerConfig| -> Vec<Listener> {
        listeners
            .iter()
            .map(|it| with_name(it, &voter, config, disk).unwrap_or_else(|| it.clone()))
            .collect()
    };

    config.listeners = named(&config.listeners, config);

    // Otherwise the settings of the quorum say where this controller is.
    if voter.is_empty() && config.controller_addresses.len() > 1 {
        config.controller_listeners = named(&config.controller_listeners, config);
    }
}

fn with_name(
    listener: &Listener,
    voter: &str,
    config: &ServerConfig,
    disk: &dyn Disk,
) -> Option<Listener> {
    let AdvertisedAddress::LocalAddress { port } = listener.advertised else {
        return None;
    };

    let identity = Identity::of(listener, config, disk)?;
    let name = machine::name(disk)?;
    match identity.choose(voter, &name, machine::is_at) {
        Choice::Name(host) => Some(Listener {
            advertised: AdvertisedAddress::Address { host, port },
            ..listener.clone()
        }),
        Choice::Address => None,
        Choice::Unchecked => {
            tracing::warn!(
                listener = listener.name,
                "the listener has no host, and advertises addresses because ssl.endpoint.identification.algorithm is empty. If \
                 clients check the name in its certificate, set advertised.listeners"
            );

            None
        }
        Choice::NothingFits => {
            tracing::warn!(
                listener = listener.name,
                machine = name,
                "the listener has no host, and its certificate or principal is for no name of this machine that can be looked up. If \
                 clients refuse it, set advertised.listeners"
            );

            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "b1.example.test";

    /// `certified` has names and addresses, and `here` those that lead to the machine.
    fn choose(
        certified: &[&str],
        kerberos_host: Option<&str>,
        (voter, machine): (&str, &str),
        here: &[&str],
    ) -> Choice {
        let names = certified
            .iter()
            .filter(|host| is_name(host))
            .map(ToString::to_string)
            .collect();
        let certified = CertifiedHosts {
            names,
            addresses: certified.iter().filter_map(|it| it.parse().ok()).collect(),
        };
        let identity = Identity {
            certified,
            kerberos_host: kerberos_host.map(str::to_owned),
            is_unchecked: false,
        };
        identity.choose(voter, machine, |host| here.contains(&host))
    }

    #[test]
    fn full_name_is_advertised_if_the_certificate_or_the_principal_has_it() {
        for (case, chosen) in [
            choose(&[FULL], None, ("", FULL), &[]),
            choose(&[], Some(FULL), ("127.0.0.1", FULL), &[]),
            choose(&[], Some("*"), ("", FULL), &[]),
            choose(&[FULL, "10.0.0.1"], Some(FULL), ("", FULL), &["10.0.0.1"]),
            choose(
                &["localhost", "127.0.0.1", FULL],
                None,
                ("localhost", FULL),
                &["localhost", "127.0.0.1", FULL],
            ),
            choose(
                &["b1", "*.other.test", "*.example.test"],
                None,
                ("", "b1"),
                &["b1", FULL],
            ),
            choose(&["*.example.test"], None, (FULL, "vm7.example.test"), &[]),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(chosen, Choice::Name(FULL.to_owned()), "case {case}");
        }
    }

    #[test]
    fn address_stays_if_it_works_or_a_name_would_not() {
        assert_eq!(
            choose(&[FULL, "10.0.0.1"], None, ("", FULL), &[FULL, "10.0.0.1"]),
            Choice::Address
        );
        assert_eq!(
            choose(&[FULL, "127.0.0.1"], None, ("", FULL), &["127.0.0.1"]),
            Choice::Address
        );
        assert_eq!(
            choose(&["10.0.0.1"], Some(FULL), ("", FULL), &[FULL, "10.0.0.1"]),
            Choice::NothingFits
        );
        assert_eq!(
            choose(&["kafka"], None, ("", FULL), &[FULL]),
            Choice::NothingFits
        );
        assert_eq!(
            choose(&["*.example.test"], None, ("", "container"), &["container"]),
            Choice::NothingFits
        );
    }

    #[test]
    fn brokers_that_check_no_names_get_only_one_that_they_already_use() {
        let certified = CertifiedHosts {
            names: vec![FULL.to_owned()],
            addresses: Vec::new(),
        };
        let identity = Identity {
            certified,
            kerberos_host: None,
            is_unchecked: true,
        };
        assert_eq!(
            identity.choose("10.0.0.1", FULL, |_| true),
            Choice::Unchecked
        );
        assert_eq!(
            identity.choose(FULL, FULL, |_| true),
            Choice::Name(FULL.to_owned())
        );
    }

    #[test]
    fn bootstrap_server_is_not_taken_for_this_machine() {
        let lines = "node.id=2\nprocess.roles=broker,controller\ncontroller.quorum.bootstrap.servers=b1.example.test:4\n\
            controller.listener.names=CONTROLLER\nlisteners=TICKETS://:1,PLAINTEXT://:3,CONTROLLER://:4\n\
            listener.security.protocol.map=TICKETS:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
            listener.name.tickets.gssapi.sasl.jaas.config=a.Krb5LoginModule required principal=\"*\";";
        let settings =
            dohle_config::Settings::from_properties("s.properties", lines.as_bytes()).unwrap();
        let mut config = ServerConfig::resolve(&settings).unwrap().0;
        apply(&mut config, &dohle_seams::live::LiveDisk);

        assert_ne!(
            config.listeners[0].advertised,
            AdvertisedAddress::Address {
                host: FULL.to_owned(),
                port: 1
            }
        );
    }

    #[test]
    fn only_listeners_with_kerberos_or_tls_get_a_name() {
        let lines = "node.id=1\nprocess.roles=broker,controller\ncontroller.quorum.voters=1@b1.example.test:4\n\
            controller.listener.names=CONTROLLER\nlisteners=TICKETS://:1,PASSWORDS://:2,PLAINTEXT://:3,CONTROLLER://:4\n\
            listener.security.protocol.map=TICKETS:SASL_PLAINTEXT,PASSWORDS:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
            listener.name.passwords.sasl.enabled.mechanisms=SCRAM-SHA-256\n\
            listener.name.tickets.gssapi.sasl.jaas.config=a.Krb5LoginModule required principal=\"kafka/b1.example.test@R\";";
        let settings =
            dohle_config::Settings::from_properties("s.properties", lines.as_bytes()).unwrap();
        let mut config = ServerConfig::resolve(&settings).unwrap().0;
        apply(&mut config, &dohle_seams::live::LiveDisk);

        let advertised: Vec<_> = config
            .listeners
            .into_iter()
            .map(|listener| listener.advertised)
            .collect();

        let local = |port| AdvertisedAddress::LocalAddress { port };
        assert_eq!(
            advertised,
            [
                AdvertisedAddress::Address {
                    host: FULL.to_owned(),
                    port: 1
                },
                local(2),
                local(3)
            ]
        );
    }
}

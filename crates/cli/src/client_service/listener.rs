//! The listener of a node through which its console or its registry reaches the cluster.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use dohle_client::Properties;
use dohle_config::{AdvertisedAddress, Listener, ServerConfig};

use super::ClientService;

/// The settings of a listener that its clients need to trust it. They contain no key.
const TRUST: [&str; 4] = [
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.endpoint.identification.algorithm",
];

impl ClientService {
    /// The listener that the operator has named. Otherwise one with logins, so that the ACLs of each user count: that
    /// of the clients rather than that of the brokers. Among those without logins, that of the brokers comes first,
    /// because a node can surely reach it.
    pub(crate) fn broker_listener(self, config: &ServerConfig) -> anyhow::Result<&Listener> {
        let property = format!("{}.broker.listener.name", self.0);
        let mut advertised = config
            .listeners
            .iter()
            .filter(|it| it.advertised != AdvertisedAddress::Nowhere);

        if let Some(name) = config
            .static_values()
            .get(&property)
            .map(|name| name.trim())
            .filter(|it| !it.is_empty())
        {
            let named = advertised.find(|listener| listener.name.eq_ignore_ascii_case(name));
            return named
                .with_context(|| format!("{property}: this broker advertises no listener {name}"));
        }

        let rank = |listener: &&Listener| {
            let has_sasl = listener.protocol.has_sasl();
            let is_for_brokers = listener.name == config.inter_broker_listener_name;
            (
                requires_certificate(config, listener),
                !has_sasl,
                has_sasl == is_for_brokers,
            )
        };

        advertised
            .min_by_key(rank)
            .context("this node is not a broker")
    }
}

pub(crate) fn requires_certificate(config: &ServerConfig, listener: &Listener) -> bool {
    listener.protocol.has_tls()
        && crate::tls_settings::client_auth(config, &listener.name)
            == dohle_tls::ClientAuth::Required
}

/// The properties of a client of this listener, without its address and without credentials.
pub(crate) fn client_of_listener(config: &ServerConfig, listener: &Listener) -> Properties {
    let mut properties = Properties::default();
    properties.set("security.protocol", listener.protocol.name());

    if listener.protocol.has_tls() {
        for property in TRUST {
            if let Some(value) = config.text_of_listener(&listener.name, property) {
                properties.set(property, &value);
            }
        }
    }

    properties
}

/// The advertised address, which the node's certificate names and a viewer's commands need. `bound` has the addresses
/// of the node's listeners by their names.
pub(crate) fn bootstrap_server(
    listener: &Listener,
    bound: &[(String, SocketAddr)],
) -> anyhow::Result<String> {
    let bound = bound.iter().find(|(name, _)| *name == listener.name);
    let (_, bound) =
        bound.with_context(|| format!("the listener {} is not open", listener.name))?;

    Ok(match &listener.advertised {
        AdvertisedAddress::Address { host, port } => {
            let port = if *port == 0 { bound.port() } else { *port };
            AdvertisedAddress::Address {
                host: host.clone(),
                port,
            }
            .to_string()
        }
        _ if bound.ip().is_unspecified() => {
            SocketAddr::new(Ipv4Addr::LOCALHOST.into(), bound.port()).to_string()
        }
        _ => bound.to_string(),
    })
}

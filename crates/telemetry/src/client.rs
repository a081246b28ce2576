//! The attributes of a client, by which subscriptions select it and its metrics are labelled.

use std::net::{IpAddr, SocketAddr};

use dohle_model::Uuid;

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct Client {
    /// The id of its connection, which is never reused.
    pub connection: u64,
    /// The `client.id` of the request.
    pub id: String,
    /// The name of its library (KIP-511).
    pub software_name: String,
    /// The version of its library.
    pub software_version: String,
    /// The address that it has connected from.
    pub address: SocketAddr,
    /// The client's principal, such as `User:alice`.
    pub principal: String,
}

/// The values of the selectors of `match`, by name.
pub(crate) type Selectors = [(&'static str, String); 6];

impl Client {
    pub(crate) fn selectors(&self, instance_id: Uuid) -> Selectors {
        [
            ("client_instance_id", instance_id.to_string()),
            ("client_id", self.id.clone()),
            ("client_software_name", self.software_name.clone()),
            ("client_software_version", self.software_version.clone()),
            ("client_source_address", host_address(self.address.ip())),
            ("client_source_port", self.address.port().to_string()),
        ]
    }

    #[cfg(test)]
    pub(crate) fn example(id: &str, address: &str) -> Self {
        Self {
            connection: 1,
            id: id.to_owned(),
            software_name: "librdkafka".to_owned(),
            software_version: "2.12.1".to_owned(),
            address: address.parse().unwrap(),
            principal: "User:alice".to_owned(),
        }
    }
}

/// Patterns that were written for Kafka expect Java's notation, which abbreviates no zeros.
fn host_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address
            .segments()
            .map(|segment| format!("{segment:x}"))
            .join(":"),
    }
}

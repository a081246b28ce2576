//! Tells a copy of a stopped cluster from the original, by the addresses of the controllers.
//!
//! Both know the token, and nothing on their disks differs. A cluster that has really moved looks like a copy, so an
//! operator has to claim its bucket.

use std::io;
use std::path::{Path, absolute};

use dohle_config::{AdvertisedAddress, Listener};

use crate::error::TieringError;
use crate::services::Services;
use crate::store::Store;

/// The object with the generation of its writer, and the addresses at which that reaches its controllers, as text.
const CONTROLLERS: &str = "controllers";

fn controller_addresses(services: &Services) -> Vec<String> {
    let config = services.effective.load();
    let address = |(host, port): &(String, u16)| format!("{}:{port}", host.to_lowercase());
    config.controller_addresses.iter().map(address).collect()
}

fn advertised_addresses(services: &Services) -> Vec<String> {
    let address = |listener: &Listener| match &listener.advertised {
        AdvertisedAddress::Address { host, port } => {
            Some(format!("{}:{port}", host.to_lowercase()))
        }
        AdvertisedAddress::LocalAddress { port } => Some(format!("*:{port}")),
        AdvertisedAddress::Nowhere => None,
    };

    let config = services.effective.load();
    config.listeners.iter().filter_map(address).collect()
}

/// The name of this machine and the folder of the metadata, as one word.
fn place(services: &Services) -> io::Result<String> {
    let disk = &services.environment.disk;
    let host = match disk.read_to_end(Path::new("/proc/sys/kernel/hostname")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };

    let folder = absolute(&services.effective.load().metadata_log_dir)?;
    let place = format!("{}:{}", String::from_utf8_lossy(&host), folder.display());
    Ok(place.split_whitespace().collect())
}

/// What identifies this cluster.
///
/// | Its controllers are | It has |
/// | --- | --- |
/// | at addresses of the network | these addresses |
/// | on loopback, where `dohle dev` changes their ports | these addresses, and its place |
/// | not named, as in a single node | its advertised addresses, and its place |
fn own_addresses(services: &Services) -> Result<Vec<String>, TieringError> {
    let mut addresses = controller_addresses(services);
    let is_loopback = |it: &String| it.starts_with("127.") || it.starts_with("localhost:");
    if !addresses.iter().all(is_loopback) {
        return Ok(addresses);
    }

    if addresses.is_empty() {
        addresses = advertised_addresses(services);
    }

    let place = place(services).map_err(|error| TieringError::Local(error.to_string()))?;
    addresses.push(place);
    Ok(addresses)
}

/// The addresses in `text`, unless it is of an earlier generation, or has one of `own`. Controllers are replaced one at
/// a time, and brokers may list different ones.
fn other_addresses<'a>(text: &'a str, generation: u32, own: &[String]) -> Option<Vec<&'a str>> {
    let mut words = text.split_whitespace();
    let is_current = words.next()?.parse::<u32>().ok()? >= generation;
    let stored: Vec<_> = words.collect();

    let has_own = own.iter().any(|it| stored.contains(&it.as_str()));
    (is_current && !has_own && !stored.is_empty()).then_some(stored)
}

impl Store {
    /// Returns an objection if the last cluster that has written here had its controllers elsewhere.
    pub(super) async fn check_addresses(
        &self,
        services: &Services,
    ) -> Result<Option<TieringError>, TieringError> {
        let Some(object) = self.bucket().get(&self.key(CONTROLLERS)).await? else {
            return Ok(None);
        };

        let text = String::from_utf8_lossy(&object.bytes);

        // A single node may have got the settings of a quorum since.
        let own = [own_addresses(services)?, advertised_addresses(services)].concat();
        let others = other_addresses(&text, self.claim().generation, &own);
        Ok(others.map(|others| TieringError::OtherAddresses(others.join(","))))
    }

    /// Stores this cluster's addresses. It must just have written the token.
    pub(super) async fn write_addresses(&self, services: &Services) -> Result<(), TieringError> {
        let addresses = own_addresses(services)?;
        let text = format!("{} {}\n", self.claim().generation, addresses.join(" "));
        let key = self.key(CONTROLLERS);

        self.bucket().put(&key, text.into()).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_without_any_of_the_stored_controllers_has_moved() {
        let own = ["a:9093".to_owned(), "b:9093".to_owned()];
        let others = |text| other_addresses(text, 1, &own);

        assert_eq!(others("1 a:9094 c:9093\n"), Some(vec!["a:9094", "c:9093"]));
        assert_eq!(others("1 c:9093 b:9093\n"), None);
        assert_eq!(others("0 c:9093\n"), None, "before a restore");
    }
}

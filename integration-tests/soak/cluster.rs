//! The nodes of a soak with their machines and their bucket, and the way in which clients log in.

use std::path::PathBuf;

use anyhow::Result;
use dohle_integration_tests::access::{PASSWORD, USER, allow_user};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::harness::cluster::{Cluster, Equipment, Machines};
use dohle_integration_tests::machines::{HERE, Network};
use dohle_integration_tests::nodes::{Program, Purpose, Roles, with_roles};
use dohle_integration_tests::secured_nodes::as_node;
use dohle_integration_tests::store::{self, Store, StoreKind};

/// All are brokers, so a partition with three replicas can move. The first three are controllers, too.
pub(crate) const NODES: [i32; 4] = [1, 2, 3, 4];
/// This node is never restarted, because a restart would hide its leaks.
pub(crate) const ELDER: i32 = 1;
/// The other nodes.
pub(crate) const MORTALS: [i32; 3] = [2, 3, 4];

/// The settings of all nodes, also that of the mirror.
pub(crate) const SETTINGS: &str = include_str!("nodes.properties");

/// The listener on which clients use TLS and log in.
pub(crate) const SECURED: &str = "SECURED";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const DISK_MIB: u32 = 512;

/// What some faults need.
pub(crate) struct Means {
    /// Whether each node gets a network interface and a disk of its own.
    pub(crate) has_machines: bool,
    pub(crate) libfaketime: Option<PathBuf>,
    /// The build for upgrades.
    pub(crate) other_build: Option<Program>,
}

/// Starts the store of the bucket and all nodes, and gives the clients their rights.
pub(crate) fn start(means: &Means) -> Result<(Cluster, Box<dyn Store>)> {
    let network = means.has_machines.then(Network::start).transpose()?;
    let store = if network.is_some() {
        store::start_on(StoreKind::SeaweedFs, HERE)?
    } else {
        store::start(StoreKind::SeaweedFs)?
    };

    let roles = |id| match id {
        ..=3 => Roles::Combined,
        _ => Roles::Broker,
    };
    let account = format!("SCRAM-SHA-512=[name={USER},password={PASSWORD}]");
    let builder = with_roles(NODES.map(|id| (id, roles(id))))?
        .listener(SECURED, "SASL_SSL", Purpose::Clients)
        .settings(&format!(
            "listener.name.secured.scram-sha-512.sasl.jaas.config={SCRAM};"
        ))
        .format_options(&["--add-scram", &account])
        .settings("remote.log.storage.system.enable=true")
        .settings(&store.settings());

    let equipment = Equipment {
        machines: network.map(|network| Machines {
            network,
            ids: NODES.to_vec(),
            disk_mib: DISK_MIB,
        }),
        is_secured: true,
        round_trip: None,
        libfaketime: means.libfaketime.clone(),
        settings: SETTINGS.to_owned(),
    };

    let cluster = Cluster::start(builder, equipment)?;
    allow_user(
        USER,
        &as_node(&cluster.nodes).each_ref().map(String::as_str),
    )?;
    Ok((cluster, store))
}

pub(crate) fn certificates(cluster: &Cluster) -> Certificates {
    Certificates::below(cluster.nodes.folder())
}

/// The lines of properties with which a Java client logs in at the secured listener.
pub(crate) fn login(cluster: &Cluster, password: &str) -> String {
    format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
         sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={SCRAM} username=\"{USER}\" password=\"{password}\";",
        certificates(cluster).path("trust/ca.pem")
    )
}

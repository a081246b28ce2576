//! Machines for nodes: each has a network interface and a disk of its own, which can fail.
//!
//! Other programs run outside, and reach them over an interface of this machine. This needs root.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::hosts::{self, Host, shell};
use crate::nodes::Node;

/// Where the programs outside are reached from the machines. The addresses are reserved for measurements.
pub const HERE: &str = "198.18.0.254";
/// No interface has this address, so whatever is sent to it is lost without an error.
const NOBODY: &str = "02:00:00:00:00:fe";

/// A failure of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Nothing that it sends arrives, and nothing that is sent to it.
    Cut,
    /// Nothing that it sends arrives.
    Mute,
    /// Nothing arrives that is sent to it.
    Deaf,
    /// Nothing that it sends to other machines arrives. Programs outside still reach it.
    Apart,
    /// The machine's disk finishes no write.
    FrozenDisk,
    /// The machine's disk is full.
    FullDisk,
}

/// The network between the machines.
pub struct Network(hosts::Network);

impl Network {
    /// Creates a network without machines, and connects this process to it.
    ///
    /// # Errors
    /// This process is not root, or `ip` is missing.
    pub fn start() -> Result<Self> {
        let network = hosts::Network::start()?;
        let pid = network.pid();
        shell(&format!(
            "ip link add dohle-{pid} type veth peer name here netns {pid}
             ip address add {HERE}/24 dev dohle-{pid}
             ip link set dohle-{pid} up
             nsenter --net --target {pid} ip link set here master bridge up"
        ))?;

        Ok(Self(network))
    }

    /// Creates a machine in `folder`, with a disk of the given size in MiB.
    ///
    /// # Errors
    /// The system refuses it, or `mkfs.ext4` is missing.
    pub fn machine(&self, id: i32, folder: &Path, mebibytes: u32) -> Result<Machine> {
        let host = self.0.host(u8::try_from(id)?)?;
        let pid = host.pid();
        let image = folder.with_extension("image");
        let machine = Machine {
            id,
            host,
            bridge: self.0.pid(),
            data: folder.to_owned(),
        };

        let folder = folder.display();
        let image = image.display();

        // Nodes run as root here, and would go on writing into blocks that are reserved for it.
        shell(&format!(
            "truncate --size {mebibytes}M {image}
             mkfs.ext4 -q -m 0 {image}
             mkdir {folder}
             nsenter --mount --target {pid} mount -o loop {image} {folder}"
        ))?;

        Ok(machine)
    }
}

/// A machine for one node.
pub struct Machine {
    id: i32,
    host: Host,
    bridge: u32,
    data: PathBuf,
}

impl Machine {
    /// The machine's address in the network.
    #[must_use]
    pub fn address(&self) -> String {
        self.host.address()
    }

    /// The path of its disk for this process, which does not see the mount.
    #[must_use]
    pub fn disk(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.host.pid(), self.data.display()).into()
    }

    /// Has a node run on this machine, with its data on this disk.
    pub fn install(&self, node: &mut Node) {
        node.wrapper = self.host.wrapper();
        node.log_directories = vec![self.data.clone()];
        node.set_host(&self.address());
    }

    /// Lets something fail, or heals it. `others` are the other machines of the network.
    ///
    /// # Errors
    /// A command fails. The message shows its output.
    pub fn set(&self, fault: Fault, fails: bool, others: &[&Self]) -> Result<()> {
        let id = self.id;
        let pid = self.host.pid();
        let bridge = self.bridge;
        let data = self.data.display();

        let neighbour = |address: &str| {
            if fails {
                format!("ip neighbour replace {address} lladdr {NOBODY} nud permanent")
            } else {
                format!("ip neighbour del {address}")
            }
        };

        let script = match fault {
            Fault::Cut => {
                let to = if fails { "nomaster" } else { "master bridge" };
                format!("nsenter --net --target {bridge} ip link set port-{id} {to}")
            }
            Fault::Mute | Fault::Apart => {
                let outside = (fault == Fault::Mute).then(|| HERE.to_owned());
                let addresses = others.iter().map(|other| other.address()).chain(outside);
                let lose = |address: String| {
                    format!(
                        "nsenter --net --target {pid} {} dev network\n",
                        neighbour(&address)
                    )
                };

                addresses.map(lose).collect()
            }
            Fault::Deaf => {
                let own = neighbour(&self.address());
                let lose = |other: &&Self| {
                    format!(
                        "nsenter --net --target {} {own} dev network\n",
                        other.host.pid()
                    )
                };

                others
                    .iter()
                    .map(lose)
                    .chain([format!("{own} dev dohle-{bridge}")])
                    .collect()
            }
            Fault::FrozenDisk => {
                let how = if fails { "--freeze" } else { "--unfreeze" };
                format!("nsenter --mount --target {pid} fsfreeze {how} {data}")
            }
            // The file keeps the space that it has got when the disk is full.
            Fault::FullDisk if fails => format!(
                "nsenter --mount --target {pid} sh -c 'fallocate --length 1T {data}/ballast || test -s {data}/ballast'"
            ),
            Fault::FullDisk => format!("nsenter --mount --target {pid} rm -f {data}/ballast"),
        };

        shell(&script).with_context(|| format!("{fault:?} on machine {id}"))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // A frozen disk could not be unmounted.
        let _ = self.set(Fault::FrozenDisk, false, &[]);
    }
}

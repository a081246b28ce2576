//! Hosts with a network interface and mounts of their own, on this machine. This needs root and `ip`.
//!
//! A host is a namespace of networks, mounts and processes, and a bridge in another namespace connects all hosts of a
//! network. Each namespace is held by a process, and everything in it disappears with that process.

use std::fs::File;
use std::os::fd::AsFd;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::process::{Running, run_to_end};
use crate::waiting::PATIENCE;

/// Connects hosts. Their addresses are reserved for measurements.
pub struct Network {
    bridge: Namespaces,
}

impl Network {
    /// Creates a network without hosts.
    ///
    /// # Errors
    /// This process is not root, or `ip` is missing.
    pub fn start() -> Result<Self> {
        let bridge = Namespaces::new("a network between hosts", &["--net"])?;
        let pid = bridge.pid;
        shell(&format!(
            "nsenter --net --target {pid} ip link add bridge type bridge
             nsenter --net --target {pid} ip link set bridge up"
        ))?;

        Ok(Self { bridge })
    }

    /// The process that holds the namespace of the bridge.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.bridge.pid
    }

    /// Creates a host with the address 198.18.0.`number`, which no other host of the network may have.
    ///
    /// # Errors
    /// The system refuses it.
    pub fn host(&self, number: u8) -> Result<Host> {
        let own = Namespaces::new(&format!("host {number}"), &["--net", "--mount"])?;
        let pid = own.pid;
        let bridge = self.pid();
        let host = Host { number, own };
        let address = host.address();
        shell(&format!(
            "nsenter --net --target {bridge} ip link add port-{number} type veth peer name network netns {pid}
             nsenter --net --target {bridge} ip link set port-{number} master bridge up
             nsenter --net --target {pid} ip link set lo up
             nsenter --net --target {pid} ip address add {address}/24 dev network
             nsenter --net --target {pid} ip link set network up"
        ))?;

        Ok(host)
    }
}

/// One of the hosts of a network.
pub struct Host {
    number: u8,
    own: Namespaces,
}

impl Host {
    /// The host's address in the network.
    #[must_use]
    pub fn address(&self) -> String {
        format!("198.18.0.{}", self.number)
    }

    /// The process that holds its namespaces.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.own.pid
    }

    /// The same program with the same arguments, run on this host. Variables and the folder have to be set on the
    /// result.
    #[must_use]
    pub fn run(&self, command: &Command) -> Command {
        self.enter(command, &[])
    }

    /// Same as [`run`](Self::run), but the program ends with the host, and so does everything that it starts. It
    /// receives no signals.
    #[must_use]
    pub fn confine(&self, command: &Command) -> Command {
        self.enter(command, &["--pid"])
    }

    /// The words that run a program on this host, for the wrapper of a node.
    #[must_use]
    pub fn wrapper(&self) -> Vec<String> {
        [
            "nsenter",
            "--net",
            "--mount",
            "--target",
            &self.pid().to_string(),
        ]
        .map(Into::into)
        .into()
    }

    fn enter(&self, command: &Command, more: &[&str]) -> Command {
        let wrapper = self.wrapper();
        let mut there = Command::new(&wrapper[0]);
        there.args(&wrapper[1..]).args(more);
        there.arg(command.get_program()).args(command.get_args());
        there
    }
}

/// Gives this thread, and all that it starts from now on, a network with only a loopback interface.
///
/// # Errors
/// This process is not root, or `ip` is missing.
pub fn isolate() -> Result<()> {
    let own = Namespaces::new("a network of its own", &["--net"])?;
    let namespace = File::open(format!("/proc/{}/ns/net", own.pid))?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .context("enter the network")?;
    shell("ip link set lo up")
}

/// Runs a script that ends with the first command that fails.
///
/// # Errors
/// A command fails. The message shows the output.
pub fn shell(script: &str) -> Result<()> {
    let mut command = Command::new("sh");
    command.args(["-e", "-c", script]);
    run_to_end(command)
}

/// Namespaces, and the process that holds them.
struct Namespaces {
    /// As seen from here.
    pid: u32,
    _process: Running,
}

impl Namespaces {
    fn new(name: &str, kinds: &[&str]) -> Result<Self> {
        // `/proc` is still the one from outside, and so is the id in it.
        let script = "read -r pid _ < /proc/self/stat && echo \"held $pid\" && exec cat";
        let mut command = Command::new("unshare");
        command
            .args(kinds)
            .args(["--pid", "--fork", "--kill-child", "sh", "-c", script]);

        let process = Running::start(name, command)?;
        let pid = process.wait_for("the id of its first process", PATIENCE, |lines| {
            lines
                .iter()
                .find_map(|line| line.strip_prefix("held ")?.parse().ok())
        });

        Ok(Self {
            pid: pid.context("namespaces need root")?,
            _process: process,
        })
    }
}

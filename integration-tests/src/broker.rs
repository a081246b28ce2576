//! A broker process that the suite starts for itself, with its own folder and port.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use crate::access::{Access, Login, start_with_access};
use crate::memory::Memory;
use crate::nodes::{Builder, Node, Nodes, Quorum, Roles, dohle, temporary_folder};
use crate::ports::is_free;
use crate::process::Running;

/// Groups that settle at once instead of waiting three seconds for more members, and session timeouts as short as one second.
pub(crate) const QUICK_GROUPS: [&str; 5] = [
    "group.initial.rebalance.delay.ms=0",
    "group.min.session.timeout.ms=1000",
    "group.consumer.min.session.timeout.ms=1000",
    "group.consumer.max.session.timeout.ms=120000",
    "group.consumer.min.heartbeat.interval.ms=500",
];

/// How a broker is started.
#[derive(Debug, Clone, Default)]
pub struct BrokerOptions {
    /// Properties to override, as `name=value`.
    pub overrides: Vec<String>,
    /// Start the broker without any options, in an empty working directory: it listens on localhost:9092.
    pub without_options: bool,
    /// Limit on open files, if it differs from this process's own limit.
    pub open_files_max: Option<u32>,
    /// Start the broker like `nohup` does: it ignores SIGHUP.
    pub without_hangup: bool,
    /// Adds a secured listener with this kind of login, through which [`Broker::access`] leads.
    pub login: Option<Login>,
}

impl BrokerOptions {
    /// Groups that settle at once instead of waiting three seconds for more members, and session timeouts as short as
    /// one second.
    #[must_use]
    pub fn with_quick_groups() -> Self {
        Self::with(&QUICK_GROUPS)
    }

    /// Sets these properties, given as `name=value`.
    #[must_use]
    pub fn with(overrides: &[&str]) -> Self {
        Self { overrides: overrides.iter().map(ToString::to_string).collect(), ..Self::default() }
    }

    /// The shell that prepares the broker's process, if it needs one.
    fn wrapper(&self) -> Vec<String> {
        let limit = self.open_files_max.map(|max| format!("ulimit -n {max} && "));
        let hangup = self.without_hangup.then(|| "trap '' HUP && ".to_owned());
        let script: String = limit.into_iter().chain(hangup).collect();
        if script.is_empty() { Vec::new() } else { vec!["sh".into(), "-c".into(), script + "exec \"$0\" \"$@\""] }
    }
}

/// A single node that is started without a file of settings. Dropping it kills the process and deletes its data.
pub struct Broker {
    options: BrokerOptions,
    nodes: Nodes,
    access: Access,
}

impl Broker {
    /// Starts a broker and waits until it accepts connections.
    ///
    /// # Errors
    /// The binary is missing, or the broker exits or does not listen in time. The message shows the end of its log.
    pub fn start(options: BrokerOptions) -> Result<Self> {
        ensure!(!options.without_options || is_free(9092), "port 9092 is taken by another program");
        let builder = Builder::new(temporary_folder()?, &dohle()?, [(1, Roles::Broker)]).quorum(Quorum::BuiltIn);
        let builder = builder.each(|node| {
            node.settings.clone_from(&options.overrides);
            node.wrapper = options.wrapper();
            if options.without_options {
                node.set_host("localhost");
                node.listeners[0].port = 9092;
            }
        });
        let (nodes, access) = start_with_access(builder, options.login)?;
        Ok(Self { options, nodes, access })
    }

    /// Starts the broker again with its existing data. It must not be running.
    ///
    /// # Errors
    /// Same as [`start`](Self::start).
    pub fn start_again(&mut self) -> Result<()> {
        ensure!(is_free(self.listeners[0].port), "{} is taken by another program", self.address());
        self.nodes.start(1)
    }

    /// The address for clients: `host:port`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.address()
    }

    /// The access for drivers: through the secured listener, if there is one.
    #[must_use]
    pub fn access(&self) -> Access {
        self.access.clone()
    }

    /// Limits the number of open files from the next start on.
    pub fn set_open_files_max(&mut self, max: u32) {
        self.options.open_files_max = Some(max);
        self.nodes[1].wrapper = self.options.wrapper();
    }

    /// The broker's memory usage.
    ///
    /// # Errors
    /// The broker is not running.
    pub fn memory(&self) -> Result<Memory> {
        Memory::of(self.process()?.id())
    }
}

impl Deref for Broker {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.nodes[1]
    }
}

impl DerefMut for Broker {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.nodes[1]
    }
}

/// Waits until a broker that was just started listens on this port of the loopback address.
///
/// # Errors
/// The broker exits or does not listen in time. The message shows the end of its log.
pub fn wait_until_listening(broker: &mut Running, port: u16) -> Result<()> {
    broker.wait_until_listening(&format!("127.0.0.1:{port}"))
}

/// The binary under test: `DOHLE_BIN`, or the one that `make quick` puts into the target folder of the running program.
///
/// # Errors
/// The binary does not exist.
pub fn binary() -> Result<PathBuf> {
    let path = match std::env::var_os("DOHLE_BIN") {
        Some(path) => PathBuf::from(path),
        None => {
            let running = std::env::current_exe().context("find the path of the running program")?;
            // Test binaries are one folder deeper than other programs.
            let built = running.ancestors().skip(2).take(2).map(|target| target.join("release").join("dohle"));
            built
                .clone()
                .find(|path| path.is_file())
                .or_else(|| built.last())
                .context("the running program is not in a target folder")?
        }
    };
    if !path.is_file() {
        bail!("no broker at {}: build it first (`make quick`), or set DOHLE_BIN", path.display());
    }
    Ok(std::path::absolute(path)?)
}

//! A broker process that the suite starts for itself, with its own folder and port.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use crate::access::{Access, Login, start_with_access};
use crate::memory::Memory;
use crate::nodes::{Builder, Node, Nodes, Quorum, Roles, dohle, temporary_folder};
use crate::ports::is_free;
use crate::process::Running;

/// Groups that settle at once instead of waiting three seconds for more members, and session timeouts as short as one
/// second.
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
    /// Whether the broker starts with SIGHUP ignored. With `None`, it inherits that from the tests, which may run
    /// under `nohup`.
    pub ignores_hangup: Option<bool>,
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
        Self {
            overrides: overrides.iter().map(ToString::to_string).collect(),
            ..Self::default()
        }
    }

    /// The programs that prepare the broker's process.
    fn wrapper(&self) -> Vec<String> {
        // A child inherits the pipes of all librdkafka clients in this process, which would count towards its limit.
        let close_inherited =
            r#"for fd in $(ls /dev/fd); do [ "$fd" -le 2 ] || eval "exec $fd>&-"; done"#;

        let limit = |max| {
            [
                "bash".to_owned(),
                "-c".to_owned(),
                format!("{close_inherited}; ulimit -n {max} && exec \"$0\" \"$@\""),
            ]
        };

        // A shell cannot restore a signal that was ignored when it started.
        let hangup = |ignores| {
            [
                "env".to_owned(),
                format!(
                    "--{}-signal=HUP",
                    if ignores { "ignore" } else { "default" }
                ),
            ]
        };

        self.open_files_max
            .into_iter()
            .flat_map(limit)
            .chain(self.ignores_hangup.into_iter().flat_map(hangup))
            .collect()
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
        ensure!(
            !options.without_options || is_free(9092),
            "port 9092 is taken by another program"
        );

        let builder = Builder::new(temporary_folder()?, &dohle()?, [(1, Roles::Broker)])
            .quorum(Quorum::BuiltIn);
        let builder = builder.each(|node| {
            node.settings.clone_from(&options.overrides);
            node.wrapper = options.wrapper();

            if options.without_options {
                node.set_host("localhost");
                node.listeners[0].port = 9092;
            }
        });

        let (nodes, access) = start_with_access(builder, options.login)?;
        Ok(Self {
            options,
            nodes,
            access,
        })
    }

    /// Starts the broker again with its existing data. It must not be running.
    ///
    /// # Errors
    /// Same as [`start`](Self::start).
    pub fn start_again(&mut self) -> Result<()> {
        ensure!(
            is_free(self.listeners[0].port),
            "{} is taken by another program",
            self.address()
        );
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

/// The binary under test: `DOHLE_BIN`, which `make` sets, or the one that `cargo test --workspace` builds with the
/// running program.
///
/// # Errors
/// The binary does not exist.
pub fn binary() -> Result<PathBuf> {
    let path = match std::env::var_os("DOHLE_BIN") {
        Some(path) => PathBuf::from(path),
        None => {
            let running =
                std::env::current_exe().context("find the path of the running program")?;

            // Test programs are in a folder below the others.
            let built = running
                .ancestors()
                .skip(1)
                .find(|folder| !folder.ends_with("deps"));

            built
                .context("the running program is not in a target folder")?
                .join("dohle")
        }
    };

    if !path.is_file() {
        bail!(
            "no broker at {}: build it first (`cargo build`), or set DOHLE_BIN",
            path.display()
        );
    }

    Ok(std::path::absolute(path)?)
}

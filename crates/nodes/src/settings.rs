//! The properties and the options of the storage tool that follow from the nodes of a cluster and from its quorum.

use std::collections::BTreeSet;

use anyhow::{Context, Result};

use crate::listener::{Listener, Purpose};
use crate::node::Node;

/// Where a cluster keeps its metadata, and how nodes find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    /// All controllers are in `controller.quorum.voters`.
    Static,
    /// All controllers are formatted as initial voters, and are in `controller.quorum.bootstrap.servers`.
    Dynamic,
    /// The first controller is formatted with `--standalone`. The others do not vote until they are added.
    Standalone,
    /// Brokers of an Apache Kafka before 4.0 use the ZooKeeper on this port of 127.0.0.1. They are not formatted.
    ZooKeeper(u16),
    /// A single Dohle starts without a file of settings, and formats its log directory itself. It is described as a
    /// broker.
    BuiltIn,
}

impl Quorum {
    /// The options that tell the storage tool who votes, or `None` if the node is not formatted.
    pub(crate) fn format_options(self, node: &Node, all: &[Node]) -> Result<Option<Vec<String>>> {
        Ok(Some(match self {
            Self::ZooKeeper(_) | Self::BuiltIn => return Ok(None),
            Self::Dynamic if node.is_controller() => {
                // The end of each entry is the id of a directory, which only has to differ from the others.
                let entry = |(id, address)| format!("{id}@{address}:{id:04}OEVBNTcwNTJENDM2Qg");
                vec![
                    "--initial-controllers".to_owned(),
                    list(controllers(node, all)?.into_iter().map(entry)),
                ]
            }
            Self::Standalone if controllers(node, all)?[0].0 == node.id => {
                vec!["--standalone".to_owned()]
            }
            Self::Standalone => vec!["--no-initial-controllers".to_owned()],
            Self::Static | Self::Dynamic => Vec::new(),
        }))
    }

    /// The lines of a node's file of settings.
    pub(crate) fn properties(self, node: &Node, all: &[Node]) -> Result<Vec<String>> {
        let mut lines = self.membership(node, all)?;
        lines.extend(listener_properties(node, all));
        lines.push(log_directories(node));
        lines.extend(node.settings.iter().cloned());
        Ok(lines)
    }

    fn membership(self, node: &Node, all: &[Node]) -> Result<Vec<String>> {
        let others = match self {
            Self::BuiltIn => return Ok(Vec::new()),
            Self::ZooKeeper(port) => {
                return Ok(vec![
                    format!("broker.id={}", node.id),
                    format!("zookeeper.connect=127.0.0.1:{port}"),
                ]);
            }
            Self::Static => {
                format!(
                    "voters={}",
                    list(
                        controllers(node, all)?
                            .iter()
                            .map(|(id, at)| format!("{id}@{at}"))
                    )
                )
            }
            Self::Dynamic => format!(
                "bootstrap.servers={}",
                list(controllers(node, all)?.iter().map(|(_, at)| at))
            ),
            Self::Standalone => format!("bootstrap.servers={}", controllers(node, all)?[0].1),
        };

        let roles = [
            node.is_broker().then_some("broker"),
            node.is_controller().then_some("controller"),
        ];

        Ok(vec![
            format!("node.id={}", node.id),
            format!("process.roles={}", list(roles.into_iter().flatten())),
            format!("controller.quorum.{others}"),
            format!(
                "controller.listener.names={}",
                list(controller_listener_names(node, all)?)
            ),
        ])
    }
}

/// The options of `dohle server` for a node without a file of settings. One on the built-in address gets no option for
/// address and data, which are then in its working directory.
pub(crate) fn options_without_file(node: &Node) -> Vec<String> {
    let mut options = Vec::new();
    let mut overrides = Vec::new();

    if node.address() != "localhost:9092" {
        options.extend([
            "--listen".to_owned(),
            node.address(),
            "--data".to_owned(),
            node.data().display().to_string(),
        ]);

        // Such a node runs beside others, which would compete for the console's default port.
        options.extend(["--override".to_owned(), "console.listener=".to_owned()]);
    }

    if node.listeners.len() > 1 {
        overrides = listener_properties(node, std::slice::from_ref(node));
    }

    if node.log_directories.len() > 1 {
        overrides.push(log_directories(node));
    }

    let overrides = overrides.into_iter().chain(node.settings.iter().cloned());
    options.extend(overrides.flat_map(|line| ["--override".to_owned(), line]));
    options
}

fn log_directories(node: &Node) -> String {
    let paths = node
        .log_directories
        .iter()
        .map(|directory| node.folder.join(directory).display().to_string());
    format!("log.dirs={}", list(paths))
}

fn listener_properties(node: &Node, all: &[Node]) -> Vec<String> {
    let listeners = node
        .listeners
        .iter()
        .map(|listener| format!("{}://{}", listener.name, listener.address()));

    // A broker has to know the protocol of the controllers, too. Its own listeners count where names are the same.
    let mut named = BTreeSet::new();
    let known = node
        .listeners
        .iter()
        .chain(all.iter().flat_map(|other| &other.listeners));
    let known = known
        .map(|listener| (listener.name, listener.protocol))
        .chain([("CONTROLLER", "PLAINTEXT")]);
    let protocols = known
        .filter(|(name, _)| named.insert(*name))
        .map(|(name, protocol)| format!("{name}:{protocol}"));
    let mut lines = vec![
        format!("listeners={}", list(listeners)),
        format!("listener.security.protocol.map={}", list(protocols)),
    ];

    if node
        .listeners
        .iter()
        .any(|listener| listener.relay.is_some())
    {
        let advertised = node
            .listeners
            .iter()
            .map(|listener| format!("{}://{}", listener.name, listener.advertised()));
        lines.push(format!("advertised.listeners={}", list(advertised)));
    }

    let first_for = |purpose| {
        node.listeners
            .iter()
            .find(|listener| listener.purpose == purpose)
    };
    let between_brokers = first_for(Purpose::Brokers).or_else(|| first_for(Purpose::Clients));
    lines.extend(
        between_brokers.map(|listener| format!("inter.broker.listener.name={}", listener.name)),
    );

    lines
}

/// The names of a controller's own listeners, or for a broker, those of the first controller. There is at least one.
fn controller_listener_names(node: &Node, all: &[Node]) -> Result<Vec<&'static str>> {
    let controller = [node]
        .into_iter()
        .chain(all)
        .find(|node| node.is_controller())
        .context("no controller")?;
    let listeners = controller
        .listeners
        .iter()
        .filter(|listener| listener.is_for_controllers());
    Ok(listeners.map(|listener| listener.name).collect())
}

/// The ids of all controllers, with the addresses at which `node` reaches them. There is at least one.
fn controllers(node: &Node, all: &[Node]) -> Result<Vec<(i32, String)>> {
    let name = controller_listener_names(node, all)?[0];
    let controllers = all.iter().filter(|other| other.is_controller());
    controllers
        .map(|other| Ok((other.id, other.listener(name).map(Listener::advertised)?)))
        .collect()
}

fn list(entries: impl IntoIterator<Item = impl ToString>) -> String {
    entries
        .into_iter()
        .map(|entry| entry.to_string())
        .collect::<Vec<_>>()
        .join(",")
}

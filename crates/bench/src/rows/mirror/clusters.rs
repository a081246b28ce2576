//! A distant source, a destination, and the two ways of copying between them.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, anyhow};
use dohle_nodes::Relay;
use dohle_nodes::process::run_to_end;
use tempfile::TempDir;

use crate::rows::context::Context;
use crate::server::Running;

pub(super) const ROUND_TRIP_MS: u64 = 150;
const MIRROR_MAKER_PROPERTIES: &str = include_str!("../../../kafka/mirror-maker.properties");

/// What copies a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Copier {
    Mirror,
    MirrorMaker,
}

impl Copier {
    /// The copier's topic, which has one partition.
    pub(super) fn topic(self) -> &'static str {
        match self {
            Self::Mirror => "by-mirror",
            Self::MirrorMaker => "by-mirror-maker",
        }
    }
}

/// The processes. Dropping them also deletes their data.
pub(super) struct Clusters {
    mirror_maker: Running,
    pub(super) destination: Running,
    /// The source, which advertises the relay. Only the benchmark's own connections are direct.
    pub(super) source: Running,
    _relay: Relay,
    _folder: TempDir,
}

impl Clusters {
    /// Starts everything, but does not wait for MirrorMaker.
    pub(super) fn start(context: &Context<'_>) -> Result<Self> {
        let folder = tempfile::tempdir_in(context.work)?;
        let path = |name| folder.path().join(name);
        let relay = Relay::start(
            context.own_address.to_string(),
            Duration::from_millis(ROUND_TRIP_MS),
        );
        let far = relay.address();
        let near = context.cluster_address;
        let settings = [format!("advertised.listeners=PLAINTEXT://{far}").into()];
        let mut source = context.launcher.start_with_own_settings(
            &path("source"),
            context.own_address,
            &settings,
        )?;

        for copier in [Copier::Mirror, Copier::MirrorMaker] {
            source.await_ready()?.create_topic(copier.topic(), 1, &[])?;
        }

        let mut destination = context.launcher.start(&path("destination"), near)?;
        destination.await_ready()?;

        let mut create = Command::new(&context.clients.dohle);
        create.args([
            "mirror",
            "create",
            "--mirror",
            "bench",
            "--bootstrap-server",
            &near.to_string(),
        ]);

        create.args(["--source", far, "--topics", Copier::Mirror.topic()]);
        run_to_end(create)?;

        let file = path("mirror-maker.properties");
        let topic = Copier::MirrorMaker.topic();
        let properties = format!(
            "{MIRROR_MAKER_PROPERTIES}source.bootstrap.servers={far}\ndestination.bootstrap.servers={near}\n\
             topics={topic}\n"
        );
        std::fs::write(&file, properties)?;

        let command = context.clients.java()?.mirror_maker(&file);
        let mirror_maker = Running::start("MirrorMaker", command, folder.path(), near)?;
        Ok(Self {
            mirror_maker,
            destination,
            source,
            _relay: relay,
            _folder: folder,
        })
    }

    /// The CPU time so far of the processes that count for a copier.
    pub(super) fn cpu(&self, copier: Copier) -> Result<Duration> {
        let own = if copier == Copier::MirrorMaker {
            self.mirror_maker.cpu().now()?
        } else {
            Duration::ZERO
        };
        Ok(own + self.destination.cpu().now()?)
    }

    /// Adds the last output of both copiers to an error.
    pub(super) fn explained(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!(
            "{error:#}\n{}\n{}",
            self.destination.last_words(),
            self.mirror_maker.last_words()
        )
    }
}

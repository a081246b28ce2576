//! Gives `dohle restore` its runtime, its bucket and the store of the metadata.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use dohle_bucket::{Bucket, BucketSettings};
use dohle_config::ServerConfig;
use dohle_offline_tools::restore::{self, ManifestOptions, NewNode, RestoreOptions};
use dohle_offline_tools::{Terminal, keep_owner};
use dohle_quorum_rocksdb::RocksDbStore;
use dohle_seams::Environment;
use dohle_seams::live::LiveDisk;

use crate::configuration;
use crate::tcp_network::TcpNetwork;

pub(crate) fn run(options: &RestoreOptions) -> anyhow::Result<ExitCode> {
    let config = &configuration::load_for_storage(&LiveDisk, &options.config)?;
    keep_owner(&config.metadata_log_dir, || restore_node(options, config))
}

fn restore_node(options: &RestoreOptions, config: &ServerConfig) -> anyhow::Result<ExitCode> {
    with_terminal(async |environment, terminal| {
        let node = NewNode {
            environment,
            config,
            open_store: &|folder| Ok(Arc::new(RocksDbStore::open(folder)?)),
        };

        restore::run(
            options,
            &node,
            &|| open_bucket(config, environment),
            terminal,
        )
        .await
    })
}

pub(crate) fn rebuild_manifest(options: &ManifestOptions) -> anyhow::Result<ExitCode> {
    let config = &configuration::load_for_storage(&LiveDisk, &options.config)?;
    with_terminal(async |environment, terminal| {
        restore::rebuild_manifest(
            options,
            &config.topic_defaults,
            &|| open_bucket(config, environment),
            terminal,
        )
        .await
    })
}

fn with_terminal(
    command: impl AsyncFnOnce(&Environment, &mut Terminal<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    let environment = &Environment::live(runtime.handle().clone(), runtime.handle().clone());
    let terminal = &mut Terminal {
        input: &mut std::io::stdin().lock(),
        out: &mut std::io::stdout().lock(),
    };
    runtime.block_on(command(environment, terminal))?;

    Ok(ExitCode::SUCCESS)
}

fn open_bucket(
    config: &ServerConfig,
    environment: &Environment,
) -> anyhow::Result<Option<Arc<dyn Bucket>>> {
    let network = Arc::new(TcpNetwork::new(config, None, environment));
    Ok(BucketSettings::of(config)?
        .map(|settings| settings.open(environment, network))
        .transpose()?)
}

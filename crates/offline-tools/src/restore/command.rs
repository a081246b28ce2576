//! The dialogue of `dohle restore`: it checks the options, shows the plan, asks, and names the next steps.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, ensure};
use dohle_bucket::Bucket;
use dohle_config::ServerConfig;
use dohle_model::BrokerId;
use dohle_seams::RandomnessExt;

use super::{NewNode, Plan, Request, RestoreOptions, Restored, Source, join, report, restore};
use crate::Terminal;

/// Opens the bucket of the node's settings. `None` if they name none.
pub(super) type OpenBucket<'a> = &'a dyn Fn() -> anyhow::Result<Option<Arc<dyn Bucket>>>;

const NO_BUCKET: &str = "the configuration names no bucket: add remote.log.storage.system.enable=true and the \
                         rsm.config settings of the former brokers";

/// Runs the command.
///
/// # Errors
/// If it is refused or fails, or the plan shows damage. The message is for the user.
pub async fn run(
    options: &RestoreOptions,
    node: &NewNode<'_>,
    open_bucket: OpenBucket<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<()> {
    if let Some(cluster_id) = &options.join {
        return run_join(options, node, cluster_id, open_bucket, terminal.out).await;
    }

    let config = node.config;
    let out = &mut *terminal.out;
    let has_mode = options.rehearse || options.take_over;
    let brokers = brokers(options, config)?;

    if has_mode {
        ensure!(
            config.roles.controller,
            "node {} is only a broker: begin with a controller",
            config.node_id
        );
        ensure!(
            !brokers.is_empty(),
            "name all brokers of the new cluster, for example with --brokers 1,2,3"
        );

        node.check_empty()?;
    }

    let source = find(options.from.as_deref(), open_bucket).await?;

    if options.json {
        let plan = Plan::read(
            &source,
            &config.topic_defaults,
            options.verify,
            &mut std::io::stderr(),
        )
        .await?;

        writeln!(out, "{:#}", report::as_json(&plan, config, brokers.len()))?;
        return plan.check_damage(options.accept_damage);
    }

    let plan = Plan::read(&source, &config.topic_defaults, options.verify, out).await?;
    writeln!(
        out,
        "Cluster {} is in the folder {} of {}.",
        plan.cluster_id, plan.folder, source.bucket
    )?;

    report::show(
        &plan,
        config,
        brokers.len(),
        node.environment.clock.now_ms(),
        out,
    )?;

    if !has_mode {
        writeln!(
            out,
            "Nothing was changed. To make the cluster, add --rehearse or --take-over."
        )?;
        return plan.check_damage(options.accept_damage);
    }

    let cluster_id = options
        .cluster_id
        .clone()
        .unwrap_or_else(|| node.environment.randomness.uuid().to_string());
    let request = Request {
        cluster_id,
        brokers,
        takes_over: options.take_over,
        accepts_damage: options.accept_damage,
    };

    request.check(&plan)?;

    if options.take_over {
        writeln!(
            out,
            "After the takeover, cluster {} can never write to the bucket again.",
            plan.cluster_id
        )?;
    }

    if options.dry_run {
        return Ok(writeln!(out, "Nothing was changed.")?);
    }

    if options.take_over && !options.yes {
        confirm(terminal, "take over")?;
    }

    let restored = restore(node, &source, &request, terminal.out).await?;
    if restored
        .plan
        .partitions
        .keys()
        .any(|&(id, index)| restored.plan.end_of(id, index) != plan.end_of(id, index))
    {
        writeln!(
            terminal.out,
            "The former cluster still runs, and has uploaded more meanwhile:"
        )?;
        report::show_partitions(&restored.plan, terminal.out)?;
    }

    show_next_steps(options, config, &request, &restored, terminal.out)
}

pub(super) fn confirm(
    Terminal { input, out }: &mut Terminal<'_>,
    action: &str,
) -> anyhow::Result<()> {
    write!(out, "Type yes to {action}: ")?;
    out.flush()?;

    let mut answer = String::new();
    input
        .read_line(&mut answer)
        .context("cannot read the answer")?;
    writeln!(out)?;

    let is_yes = answer.trim().eq_ignore_ascii_case("yes");
    ensure!(
        is_yes,
        "nothing was changed, because the answer was not yes. Without a terminal, add --yes"
    );

    Ok(())
}

pub(super) async fn find(
    from: Option<&str>,
    open_bucket: OpenBucket<'_>,
) -> anyhow::Result<Source> {
    Source::find(open_bucket()?.context(NO_BUCKET)?, from).await
}

/// The brokers of the new cluster. Empty if the cluster has other nodes, and the options do not name its brokers.
fn brokers(
    options: &RestoreOptions,
    config: &ServerConfig,
) -> anyhow::Result<Vec<(BrokerId, Option<String>)>> {
    let own = config.node_id;

    if options.brokers.is_empty() {
        let is_alone = config.roles.broker
            && config.roles.controller
            && config.controller_addresses.len() <= 1;
        return Ok(Vec::from_iter(is_alone.then_some((own, None))));
    }

    let ids: BTreeSet<BrokerId> = options.brokers.iter().map(|(id, _)| *id).collect();
    ensure!(
        ids.len() == options.brokers.len(),
        "--brokers names a broker twice"
    );
    ensure!(
        ids.contains(&own) || !config.roles.broker,
        "--brokers lacks this node ({own}), which is a broker"
    );
    ensure!(
        !ids.contains(&own) || config.roles.broker,
        "--brokers names this node ({own}), which is no broker"
    );

    Ok(options.brokers.clone())
}

async fn run_join(
    options: &RestoreOptions,
    node: &NewNode<'_>,
    cluster_id: &str,
    open_bucket: OpenBucket<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let config = node.config;
    let own = node.config.node_id;
    let is_only_voter = matches!(config.static_voters[..], [(id, ..)] if id == own.0);
    ensure!(
        !is_only_voter && !config.controller_addresses.is_empty(),
        "the configuration of node {own} names no other controller that it could join"
    );

    node.check_empty()?;

    if config.roles.broker {
        let metadata = find(options.from.as_deref(), open_bucket)
            .await?
            .metadata()
            .await;
        let (.., image) =
            metadata.context("this broker needs the same rsm.config settings as the first node")?;
        report::unenforced_acls(&image, config)
            .map_or(Ok(()), |warning| writeln!(out, "{warning}"))?;
    }

    if options.dry_run {
        return Ok(writeln!(
            out,
            "Node {own} can be prepared for cluster {cluster_id}. Nothing was changed."
        )?);
    }

    if let Some((_, directory)) = options.offsets_on.filter(|(broker, _)| *broker == own) {
        ensure!(
            config.roles.broker,
            "node {own} was named in --brokers, but is no broker"
        );

        let source = find(options.from.as_deref(), open_bucket).await?;
        let plan = Plan::read(&source, &config.topic_defaults, false, out).await?;
        plan.check_damage(options.accept_damage)?;
        join(node, cluster_id, Some((&plan, directory)))?;
        writeln!(out, "Restored the committed offsets.")?;
    } else {
        join(node, cluster_id, None)?;
    }

    Ok(writeln!(
        out,
        "Node {own} is ready to start in cluster {cluster_id}."
    )?)
}

fn show_next_steps(
    options: &RestoreOptions,
    config: &ServerConfig,
    Request {
        cluster_id,
        brokers,
        ..
    }: &Request,
    Restored {
        plan,
        offsets_broker,
        offsets_directory,
    }: &Restored,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let access = if options.take_over {
        "owns"
    } else {
        "only reads"
    };
    writeln!(
        out,
        "Restored as cluster {cluster_id}, which {access} the bucket."
    )?;

    let has_other_voters = config.controller_addresses.len() > 1;
    if config.roles.broker && brokers.len() == 1 && !has_other_voters {
        return Ok(writeln!(
            out,
            "Start it with: dohle server --config {}",
            options.config.display()
        )?);
    }

    writeln!(
        out,
        "1. Before you start any node, run this for each other one, in place of `dohle storage format`:"
    )?;
    write!(
        out,
        "   dohle restore --config FILE --join {cluster_id} --from {}",
        plan.folder
    )?;

    if !config.roles.broker {
        let damage = if options.accept_damage {
            " --accept-damage"
        } else {
            ""
        };
        write!(
            out,
            " --offsets-on {offsets_broker}:{offsets_directory}{damage}"
        )?;
    }

    writeln!(
        out,
        "\n2. Start all nodes, and check them with `dohle status`."
    )?;

    if has_other_voters
        && config.static_voters.is_empty()
        && !config.controller_quorum_auto_join_enable
    {
        writeln!(
            out,
            "3. Give the other controllers their votes with `kafka-metadata-quorum add-controller`."
        )?;
    }

    Ok(())
}

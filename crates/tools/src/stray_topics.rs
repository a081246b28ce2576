//! `dohle recover topics`: lists the partitions that the metadata of a rebuilt quorum lacks, and makes topics of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;

use clap::Args;
use dohle_client::admin::{StrayTopic, counted};
use serde_json::{Value, json};

use crate::own_commands::{ClusterOptions, finish, print_json};
use crate::table::Table;
use crate::tool::{Ended, Failure, block_on};

/// The options of `dohle recover topics`.
#[derive(Debug, Args)]
pub struct StrayTopicOptions {
    #[command(flatten)]
    cluster: ClusterOptions,

    /// Make a topic of the partitions with this name or topic id. Start all brokers first
    #[arg(long, value_name = "TOPIC")]
    restore: Option<String>,

    /// Give the topic another name
    #[arg(long = "as", value_name = "NAME", requires = "restore")]
    name: Option<String>,

    /// A setting of the topic, whose former ones are lost; may be repeated [default: no limit of retention]
    #[arg(long, value_name = "NAME=VALUE", requires = "restore", value_parser = setting)]
    config: Vec<(String, String)>,

    /// Only show what --restore would do
    #[arg(long, requires = "restore")]
    dry_run: bool,

    /// Print the list as JSON
    #[arg(long, conflicts_with = "restore")]
    json: bool,
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// Runs `dohle recover topics`, and returns its exit status.
#[must_use]
pub fn stray_topics(options: &StrayTopicOptions) -> ExitCode {
    finish(block_on(run(options, &mut std::io::stdout())), "Describe on the cluster, and Alter for --restore")
}

async fn run(options: &StrayTopicOptions, out: &mut dyn Write) -> Ended {
    let admin = options.cluster.connect("dohle-recover").await?;
    let strays = admin.describe_stray_topics().await?;
    let Some(wanted) = &options.restore else {
        if options.json {
            print_json(&json!({ "topics": Value::from_iter(strays.iter().map(as_json)) }), out)?;
        } else {
            list(&strays, out)?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    let matching: Vec<_> = strays.iter().filter(|it| it.name == *wanted || it.id.to_string() == *wanted).collect();
    let stray = match matching[..] {
        [stray] => stray,
        [] => return Err(Failure::text(format!("No running broker has stray partitions of {wanted}."))),
        _ => return Err(Failure::text(format!("Several topics had the name {wanted}. Name one of them by its id."))),
    };
    let name = options.name.as_ref().unwrap_or(&stray.name);
    let mut configs = first_settings(name);
    configs.extend(options.config.iter().cloned());
    let settings: Vec<_> = configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if options.dry_run {
        if admin.list_topics().await?.contains_key(name) {
            return Err(Failure::text(format!("The topic {name} exists. Choose another name with --as.")));
        }
        let partitions = counted(stray.partitions.len(), "stray partition");
        writeln!(out, "The topic {name} would be made of {partitions}, with {}.", settings.join(", "))?;
        writeln!(out, "Nothing was changed.")?;
        return Ok(ExitCode::SUCCESS);
    }
    admin.restore_topic(stray, name, &configs).await?;
    writeln!(out, "Restored the topic {name} with {}.", settings.join(", "))?;
    Ok(ExitCode::SUCCESS)
}

/// The defaults of the cluster could delete the records before anybody has seen them.
fn first_settings(topic: &str) -> BTreeMap<String, String> {
    let settings: &[_] = match topic {
        "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
        "__share_group_state" => &[("cleanup.policy", "delete"), ("retention.ms", "-1")],
        _ => &[("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")],
    };
    settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn as_json(StrayTopic { name, id, partitions }: &StrayTopic) -> Value {
    let replicas = partitions.iter().flat_map(|(index, replicas)| {
        replicas.iter().map(move |(broker, size)| json!({ "partition": index, "broker": broker, "size_bytes": size }))
    });
    json!({ "topic": name, "topic_id": id.to_string(), "replicas": Value::from_iter(replicas) })
}

fn list(strays: &[StrayTopic], out: &mut dyn Write) -> std::io::Result<()> {
    if strays.is_empty() {
        return writeln!(out, "The running brokers have no partitions that the metadata lacks.");
    }
    let mut table = Table::new(["TOPIC", "TOPIC-ID", "PARTITIONS", "BYTES", "BROKERS"]);
    for StrayTopic { name, id, partitions } in strays {
        let size_bytes: i64 = partitions.values().filter_map(|replicas| replicas.values().max()).sum();
        let brokers: BTreeSet<_> = partitions.values().flat_map(BTreeMap::keys).collect();
        let brokers = brokers.into_iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        table.add([name, id, &partitions.len(), &size_bytes, &brokers]);
    }
    table.write(out)?;
    writeln!(out, "To make a topic of them again, add --restore TOPIC, and --as NAME if the topic exists.")
}

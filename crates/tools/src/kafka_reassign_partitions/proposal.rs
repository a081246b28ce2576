//! Proposes a plan that places the partitions of topics as if they were new.

use std::io::Write;

use dohle_client::admin::{LogDirMoves, Replicas};
use dohle_client::{Admin, by_topic};
use dohle_controller::replica_placement::{Candidate, place};
use dohle_model::BrokerId;
use dohle_seams::live::LiveRandomness;
use serde::Deserialize;

use super::{current_replicas, directories, plan};
use crate::options::Options;
use crate::tool::{Failure, warn};
use crate::{files, java, json_file};

pub(super) const EXAMPLE: &str = r#"{"topics": [{"topic": "orders"}]}"#;

#[derive(Deserialize)]
struct TopicFile {
    version: Option<i32>,
    topics: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(deserialize_with = "json_file::topic")]
    topic: String,
}

pub(super) async fn generate(
    options: &Options,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let brokers = options.broker_ids("broker-list")?;
    refuse_repeated("Broker list", &brokers)?;

    let file: TopicFile = json_file::read(options.text("topics-to-move-json-file")?, EXAMPLE)?;
    json_file::check_version(file.version)?;

    let topics: Vec<String> = file.topics.into_iter().map(|entry| entry.topic).collect();
    refuse_repeated("List of topics to reassign", &topics)?;

    let current = current_replicas(admin, &topics).await?;
    let candidates = candidates(admin, &brokers, !options.has("disable-rack-aware")).await?;
    let mut proposed = Replicas::new();
    for (topic, indexes) in by_topic(current.keys()) {
        let factor = current[&(topic.clone(), 0)].len();
        let placed = place(&candidates, indexes.len(), factor, &LiveRandomness)
            .map_err(|error| Failure::Text(error.to_string()))?;
        for (index, brokers) in indexes.into_iter().zip(placed) {
            proposed.insert(
                (topic.clone(), index),
                brokers.iter().map(|id| id.0).collect(),
            );
        }
    }

    writeln!(
        out,
        "Current partition replica assignment\n{}\n",
        directories::as_plan(admin, &current).await?
    )?;

    Ok(writeln!(
        out,
        "Proposed partition reassignment configuration\n{}",
        plan::to_json(&proposed, &LogDirMoves::new())
    )?)
}

fn refuse_repeated(list: &str, entries: &[impl Ord + std::fmt::Display]) -> Result<(), Failure> {
    match files::repeated(entries) {
        repeated if repeated.is_empty() => Ok(()),
        repeated => Err(Failure::text(format!(
            "{list} contains duplicate entries: {}",
            java::list(repeated)
        ))),
    }
}

async fn candidates(
    admin: &Admin,
    ids: &[i32],
    minds_racks: bool,
) -> Result<Vec<Candidate>, Failure> {
    let nodes = admin.list_nodes().await?;
    let mut candidates = Vec::new();
    for id in ids {
        match nodes.iter().find(|node| node.id == *id) {
            Some(node) => candidates.push(Candidate {
                id: BrokerId(*id),
                rack: if minds_racks { node.rack.clone() } else { None },
                fenced: false,
            }),
            None => warn(&format!(
                "broker {id} is not alive, so the plan leaves it out"
            )),
        }
    }

    if candidates.iter().any(|it| it.rack.is_some())
        && candidates.iter().any(|it| it.rack.is_none())
    {
        return Err(Failure::text(
            "Not all brokers have rack information. Set broker.rack on all, or use --disable-rack-aware.",
        ));
    }

    Ok(candidates)
}

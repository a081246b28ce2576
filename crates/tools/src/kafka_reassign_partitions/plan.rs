//! The JSON file that says where replicas belong.

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::admin::{LogDirMoves, Replicas};
use dohle_client::{PartitionName, by_topic};
use serde::{Deserialize, Serialize};

use crate::tool::Failure;
use crate::{files, java, json_file};

pub(super) const EXAMPLE: &str = r#"{"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2], "log_dirs": ["any", "/disk2"]}]}"#;
/// Leaves the choice of the directory to the broker.
const ANY: &str = "any";

#[derive(Deserialize, Serialize)]
struct PlanFile {
    version: Option<i32>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize, Serialize)]
struct Entry {
    #[serde(deserialize_with = "json_file::topic")]
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) replicas: Replicas,
    /// The directory of each replica, without the replicas that may be in any directory.
    pub(super) directories: LogDirMoves,
    repeated: BTreeSet<PartitionName>,
}

impl Plan {
    /// Refuses two entries for a partition that contradict each other, because no action could follow both.
    pub(super) fn read(path: &str) -> Result<Self, Failure> {
        let file: PlanFile = json_file::read(path, EXAMPLE)?;
        json_file::check_version(file.version)?;

        let mut plan = Self::default();
        let mut entries = BTreeMap::new();
        for Entry {
            topic,
            partition,
            replicas,
            log_dirs,
        } in file.partitions
        {
            if let Some(paths) = log_dirs
                .as_ref()
                .filter(|paths| paths.len() != replicas.len())
            {
                let replicas = java::list(replicas);
                let paths = java::list(paths);
                return Err(Failure::text(format!(
                    "Size of replicas list {replicas} is different from size of log dirs list {paths} for partition {topic}-{partition}"
                )));
            }

            let name = (topic, partition);
            let entry = (replicas.clone(), log_dirs.clone());
            if *entries.entry(name.clone()).or_insert_with(|| entry.clone()) != entry {
                return Err(Failure::Text(duplicates([name].into())));
            }

            let placed = replicas
                .iter()
                .map(|broker| (*broker, name.clone()))
                .zip(log_dirs.unwrap_or_default());
            plan.directories
                .extend(placed.filter(|(_, path)| path != ANY));

            if plan.replicas.insert(name.clone(), replicas).is_some() {
                plan.repeated.insert(name);
            }
        }

        Ok(plan)
    }

    /// Refuses a plan that cannot be executed in any cluster.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let twice = self
            .replicas
            .iter()
            .map(|(partition, ids)| (partition, files::repeated(ids)))
            .filter(|(_, ids)| !ids.is_empty());
        let twice: Vec<_> = twice
            .map(|((topic, index), ids)| {
                format!(
                    "{topic}-{index} contains multiple entries for {}",
                    java::joined(ids, ",")
                )
            })
            .collect();

        let mistake = if self.replicas.is_empty() {
            "Partition reassignment list cannot be empty".to_owned()
        } else if self.replicas.values().any(Vec::is_empty) {
            "Partition replica list cannot be empty".to_owned()
        } else if !self.repeated.is_empty() {
            duplicates(self.repeated.clone())
        } else if !twice.is_empty() {
            format!(
                "Partition replica lists may not contain duplicate entries: {}",
                twice.join(". ")
            )
        } else {
            return Ok(());
        };

        Err(Failure::Text(mistake))
    }

    pub(super) fn topics(&self) -> Vec<String> {
        by_topic(self.replicas.keys())
            .map(|(name, _)| name)
            .collect()
    }

    pub(super) fn brokers(&self) -> BTreeSet<i32> {
        self.replicas.values().flatten().copied().collect()
    }
}

fn duplicates(partitions: BTreeSet<PartitionName>) -> String {
    format!(
        "Partition reassignment contains duplicate topic partitions: {}",
        java::partition_set(partitions).join(",")
    )
}

pub(super) fn brokers_of(directories: &LogDirMoves) -> BTreeSet<i32> {
    directories.keys().map(|(broker, _)| *broker).collect()
}

/// Writes a plan as one line.
pub(super) fn to_json(replicas: &Replicas, directories: &LogDirMoves) -> String {
    let entries = replicas.iter().map(|(name, brokers)| {
        let path = |broker: &i32| {
            directories
                .get(&(*broker, name.clone()))
                .map_or(ANY, String::as_str)
                .to_owned()
        };

        Entry {
            topic: name.0.clone(),
            partition: name.1,
            replicas: brokers.clone(),
            log_dirs: Some(brokers.iter().map(path).collect()),
        }
    });

    serde_json::to_string(&PlanFile {
        version: Some(1),
        partitions: entries.collect(),
    })
    .expect("it has only text and numbers")
}

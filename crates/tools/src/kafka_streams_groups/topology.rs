//! The processors of a topology, in the layout of `Topology#describe` in Kafka Streams.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::{StoredTopology, TopologyDescription, TopologyNode};

use crate::groups::report;
use crate::java;
use crate::tool::Ended;

/// The types of nodes.
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

/// Fails unless each of the groups has a description.
pub(super) async fn describe(admin: &Admin, ids: &[String], out: &mut dyn Write) -> Ended {
    let topologies = admin.describe_streams_topologies(ids).await;
    let mut status = ExitCode::SUCCESS;
    for id in ids {
        let group = format!("streams group '{id}'");
        let text = match topologies[id]
            .as_ref()
            .map_err(|error| error.clone().naming_feature("--topology"))?
        {
            StoredTopology::Available(topology) => {
                write_topology(topology, out)?;
                continue;
            }
            StoredTopology::NotStored => format!("No topology description is stored for {group}."),
            StoredTopology::Failed => {
                format!(
                    "The broker failed to fetch the topology description for {group}. See the broker logs for details."
                )
            }
            StoredTopology::Other(code) => {
                format!("No topology description is available for {group} (status: {code}).")
            }
        };

        report(out, &text)?;
        status = ExitCode::FAILURE;
    }

    Ok(status)
}

fn write_topology(topology: &TopologyDescription, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Topologies:")?;

    for subtopology in &topology.subtopologies {
        writeln!(out, "   Sub-topology: {}", subtopology.subtopology_id)?;
        write_nodes(&Vec::from_iter(&subtopology.nodes), out)?;
    }

    for (store, id) in topology
        .global_stores
        .iter()
        .zip(topology.subtopologies.len()..)
    {
        writeln!(
            out,
            "   Sub-topology: {id} for global store (will not generate tasks)"
        )?;
        write_nodes(&[&store.source, &store.processor], out)?;
    }

    writeln!(out)
}

fn write_nodes(nodes: &[&TopologyNode], out: &mut dyn Write) -> io::Result<()> {
    let sorted = |names: &[String]| java::list(BTreeSet::from_iter(names));
    for node in nodes {
        let name = &node.name;

        match node.node_type {
            SOURCE => writeln!(
                out,
                "    Source: {name} (topics: {})",
                sorted(&node.source_topics)
            )?,
            PROCESSOR => writeln!(
                out,
                "    Processor: {name} (stores: {})",
                sorted(&node.stores)
            )?,
            SINK => writeln!(
                out,
                "    Sink: {name} (topic: {})",
                node.sink_topic.as_deref().unwrap_or("null")
            )?,
            other => writeln!(out, "    Node: {name} (type: {other})")?,
        }

        if node.node_type != SINK {
            writeln!(
                out,
                "      --> {}",
                neighbours(node.successors.iter().collect())
            )?;
        }

        if node.node_type != SOURCE {
            let predecessors = nodes.iter().filter(|other| other.successors.contains(name));
            writeln!(
                out,
                "      <-- {}",
                neighbours(predecessors.map(|other| &other.name).collect())
            )?;
        }
    }

    writeln!(out)
}

fn neighbours(names: BTreeSet<&String>) -> String {
    if names.is_empty() {
        "none".to_owned()
    } else {
        java::joined(names, ", ")
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::streams_group_describe_response::{
        TopologyDescriptionGlobalStore, TopologyDescriptionSubtopology,
    };

    use super::*;

    /// `items` are the topics or the stores of the node.
    fn node(node_type: i8, name: &str, items: &[&str], successors: &[&str]) -> TopologyNode {
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(ToString::to_string));
        TopologyNode {
            name: name.to_owned(),
            node_type,
            source_topics: owned(items),
            sink_topic: items.first().map(ToString::to_string),
            stores: owned(items),
            successors: owned(successors),
        }
    }

    #[test]
    fn predecessors_are_derived_and_global_stores_follow_the_subtopologies() {
        let nodes = vec![
            node(SOURCE, "read", &["b", "a"], &["write", "count"]),
            node(PROCESSOR, "count", &["counts"], &["write"]),
            node(SINK, "write", &["output"], &[]),
        ];

        let source = node(SOURCE, "rates", &["c"], &["keep"]);
        let processor = node(PROCESSOR, "keep", &[], &[]);
        let topology = TopologyDescription {
            subtopologies: vec![TopologyDescriptionSubtopology {
                subtopology_id: "0".to_owned(),
                nodes,
            }],
            global_stores: vec![TopologyDescriptionGlobalStore { source, processor }],
        };

        let mut text = Vec::new();
        write_topology(&topology, &mut text).unwrap();

        let expected = "\
Topologies:
   Sub-topology: 0
    Source: read (topics: [a, b])
      --> count, write
    Processor: count (stores: [counts])
      --> write
      <-- read
    Sink: write (topic: output)
      <-- count, read

   Sub-topology: 1 for global store (will not generate tasks)
    Source: rates (topics: [c])
      --> keep
    Processor: keep (stores: [])
      --> none
      <-- rates


";

        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }
}

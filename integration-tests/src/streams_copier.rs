//! The Kafka Streams application in `failover/streams`, which copies a topic exactly once and counts its records.

use std::process::Command;

use anyhow::Result;

use crate::checkout::package_folder;
use crate::java::{classes, jars, java};

const VERSION: &str = "4.3.1";

/// The command that starts it, without the arguments that `Copy.java` describes. Builds it if it is not in the cache.
///
/// # Errors
/// Its jars cannot be fetched, or it cannot be compiled.
pub fn command() -> Result<Command> {
    let sources = package_folder().join("failover").join("streams");
    let properties = [format!("kafka.version={VERSION}")];
    let jars = jars(
        &format!("kafka-streams-{VERSION}"),
        &sources.join("pom.xml"),
        &properties,
    )?;
    let mut command = java(&[
        classes("failover-streams", &[sources], &jars)?,
        jars.join("*"),
    ]);
    command.arg("Copy");

    Ok(command)
}

//! A Kafka Streams application that copies the topic exactly once, and is killed in every round.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::streams_copier;
use rdkafka::Message;
use tempfile::TempDir;

use crate::cluster::BROKERS;
use crate::load::Target;

const OUTPUT: &str = "copies";
const GROUP: &str = "copier";
/// After a kill, the group takes the same member back instead of waiting for its session to expire.
const STATIC_MEMBER: &str = "main.consumer.group.instance.id=copier";

/// A record's partition and value.
type Value = (i32, String);

/// The application. It is killed when this is dropped.
pub(crate) struct Copies {
    process: Running,
    target: Target,
    state: TempDir,
    /// The log of processes that were killed.
    earlier: Vec<String>,
}

impl Copies {
    /// Creates the output topic and starts the application.
    ///
    /// # Errors
    /// Its jars cannot be fetched, or it cannot be compiled or started.
    pub(crate) fn start(target: &Target) -> Result<Self> {
        let replicas = i32::try_from(BROKERS.len())?;
        let partitions = i32::try_from(target.partitions)?;
        Observer::new(&target.bootstrap)?.create_replicated_topic(
            OUTPUT,
            partitions,
            replicas,
            &[],
        )?;

        let state = TempDir::with_prefix("dohle-failover-")
            .context("create a folder for the application's state")?;
        let process = Running::start("copier", command(target, &state)?)?;
        Ok(Self {
            process,
            target: target.clone(),
            state,
            earlier: Vec::new(),
        })
    }

    /// Kills the application and starts it again.
    ///
    /// # Errors
    /// It cannot be started.
    pub(crate) fn interrupt(&mut self) -> Result<()> {
        self.process.kill();
        self.earlier.extend(self.process.errors());
        self.earlier.push("--- killed".to_owned());
        self.process = Running::start("copier", command(&self.target, &self.state)?)?;
        Ok(())
    }

    /// Waits until all records are copied, and compares the committed copies with the topic, to which nothing is sent
    /// in the meantime. Returns the first difference.
    ///
    /// # Errors
    /// The application has not read the topic within `limit`, or a topic cannot be read.
    pub(crate) fn difference(&self, limit: Duration) -> Result<Option<String>> {
        let observer = Observer::new(&self.target.bootstrap)?;
        let input = observer
            .read(&self.target.topic, value)
            .context("read the topic")?;
        wait_for("the copies of all records", limit, || {
            let committed = observer.committed(GROUP, &self.target.topic)?;
            let copied: i64 = committed.values().map(|(offset, _)| offset).sum();
            Ok((usize::try_from(copied)? >= input.len()).then_some(()))
        })?;

        let expected = numbered(input);
        let mut found = Vec::new();
        let mut problem = None;

        // The markers of the last transactions may be on their way.
        let complete = wait_for("committed copies of all records", limit, || {
            match observer.read(OUTPUT, value) {
                Ok(copies) => found = copies,
                Err(error) => problem = Some(error),
            }

            Ok((found.len() >= expected.len()).then_some(()))
        });

        match (complete, problem) {
            (Err(_), Some(problem)) if found.is_empty() => Err(problem.context("read the copies")),
            _ => Ok(difference(&expected, &found)),
        }
    }

    /// The application's log.
    pub(crate) fn log(&self) -> String {
        [self.earlier.as_slice(), &self.process.errors()]
            .concat()
            .join("\n")
    }
}

fn command(target: &Target, state: &TempDir) -> Result<Command> {
    let mut command = streams_copier::command()?;
    command.args([
        &target.bootstrap,
        GROUP,
        &target.topic,
        OUTPUT,
        &BROKERS.len().to_string(),
    ]);

    command.arg(state.path()).arg(STATIC_MEMBER);
    Ok(command)
}

fn value(message: &rdkafka::message::BorrowedMessage<'_>) -> Result<Value> {
    let text = message.payload().context("a record has no value")?;
    Ok((
        message.partition(),
        String::from_utf8_lossy(text).into_owned(),
    ))
}

/// Adds to each value its number in its partition, from 1, as the application does. `values` is ordered by partition.
fn numbered(values: Vec<Value>) -> Vec<Value> {
    let mut current = -1;
    let mut count = 0;
    let number = |(partition, value): Value| {
        count = if partition == current { count + 1 } else { 1 };
        current = partition;
        (partition, format!("{value} {count}"))
    };
    values.into_iter().map(number).collect()
}

fn difference(expected: &[Value], found: &[Value]) -> Option<String> {
    let length = expected.len().max(found.len());
    let at = (0..length).find(|at| expected.get(*at) != found.get(*at))?;
    let expected_count = expected.len();
    let found_count = found.len();
    let expected = expected.get(at);
    let found = found.get(at);

    Some(format!(
        "copies are not exactly once: {found_count} instead of {expected_count}, and {found:?} instead of {expected:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_compared_with_their_numbers() {
        let values = |texts: &[(i32, &str)]| -> Vec<Value> {
            texts
                .iter()
                .map(|(partition, text)| (*partition, (*text).to_owned()))
                .collect()
        };

        let expected = numbered(values(&[(0, "a"), (0, "b"), (2, "a")]));
        assert_eq!(expected, values(&[(0, "a 1"), (0, "b 2"), (2, "a 1")]));
        assert_eq!(difference(&expected, &expected), None);
        assert!(
            difference(&expected, &expected[..2])
                .unwrap()
                .contains("2 instead of 3, and None")
        );

        let twice = values(&[(0, "a 1"), (0, "a 2"), (0, "b 2"), (2, "a 1")]);
        assert!(
            difference(&expected, &twice)
                .unwrap()
                .contains("4 instead of 3")
        );
    }
}

//! The tools in the binary next to Apache Kafka's: the same calls, each against its own broker, must have the same
//! output and exit status.
//!
//! The calls are in `own_tools/*.txt`, one on each line:
//!
//! ```text
//! kafka-topics @ --list
//! kafka-console-producer @ --topic orders < a\nb\n       with this standard input
//! file client.properties < client.id=me\n               creates a file for the calls that follow
//! & kafka-console-consumer @ --topic orders             our tool runs until the script ends; the next call waits
//!                                                       for its first line
//! kafka-topics @ --command-config FOLDER/missing
//!     in own words: cannot read FOLDER/missing          the same status, but our tool says this
//! kafka-console-consumer @ --formatter org.example.F
//!     refused: Java classes cannot be loaded            our tool fails and says this; Kafka's is not called
//! kafka-groups --help
//!     same options                                      the same status and options in the help
//! kafka-e2e-latency ...
//!     except numbers                                    measured figures may differ
//! = kafka-dump-log --files ...                          both read our side: ids, times and the order of lines must be
//!                                                       equal, too
//! ! kafka-topics @ --create --topic orders              our tool prepares both sides
//! until Isr: 1,2 <- kafka-topics @ --describe           our tool runs on both sides until it says this
//! cluster 3 num.partitions=2                            first line only: the number of nodes, and their settings
//! peer zookeeper-3.0.2                                  the nodes are of this kind, whatever `DOHLE_TOOLS_PEER` says
//! kill 2                                                kills a node
//! streams app join a b                                  members of a streams group join, or with `leave`, leave
//! shell rm FOLDER/a                                     runs a command of the system
//! ```
//!
//! `@` stands for `--bootstrap-server ADDRESS`, `%` for `--bootstrap-controller CONTROLLER`, and `''` for an empty
//! argument. `ADDRESS`, `CONTROLLER`, `FOLDER` (of the files), `SECOND-DIRECTORY` (the id of node 2's) and `TOPIC-ID`
//! (the last one shown) are replaced, and put back in the output. `$` stands for the options that reach a `secured`
//! cluster at `SECURE`, over TLS and SASL. With `DOHLE_TOOLS_PEER=kafka`, the nodes are those of Apache Kafka;
//! `kafka-3.9.1` and `zookeeper-3.0.2` select an earlier version, with KRaft or with ZooKeeper.

mod bad_days;
mod completion;
mod long_runs;
mod outcome;
mod request_counts;
mod side;

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::kafka_tools::{kafka_jars, main_class};
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::tool_session::ToolSession;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};

use crate::stage::{same, trial_with_brokers, with_tools};
use outcome::{Outcome, option_of};
use side::Side;

const SCRIPTS: [&str; 21] = [
    "acls",
    "cluster",
    "configs",
    "consumer",
    "consumer_protocol",
    "features",
    "files",
    "groups",
    "kafka_3_0",
    "moves",
    "offsets",
    "performance",
    "producer",
    "secured",
    "share_consumer",
    "share_groups",
    "storage",
    "streams",
    "streams_groups",
    "topics",
    "transactions",
];

pub(crate) fn trials() -> Vec<Trial> {
    let compared = SCRIPTS.into_iter().map(|name| {
        trial_with_brokers(format!("own_tools::{name}"), move || {
            with_tools(|_| compare(name))
        })
    });

    let complete = trial_with_brokers("own_tools::every_option_is_called", || {
        every_option_is_called().map(|()| Completion::Completed)
    });
    compared
        .chain([complete])
        .chain(long_runs::trials())
        .chain(bad_days::trials())
        .chain(completion::trials())
        .chain(request_counts::trials())
        .collect()
}

fn script(name: &str) -> Result<String> {
    let path = package_folder().join(format!("tests/suite/own_tools/{name}.txt"));
    fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
}

/// The result that a call must have.
#[derive(Clone, Copy)]
enum Expectation<'a> {
    /// The output of Kafka's tool.
    Same,
    /// The output of Kafka's tool on our side, to the letter.
    Identical,
    /// The output of Kafka's tool, apart from all numbers.
    SameShape,
    /// The tool's status and its options.
    SameOptions,
    /// The tool's status, and these words.
    OwnWords(&'a str),
    /// Status 1, and these words.
    Refused(&'a str),
}

/// A line of a script.
enum Step<'a> {
    File {
        name: &'a str,
        text: String,
    },
    Background(&'a str),
    Preparation {
        line: &'a str,
        input: String,
    },
    Wait {
        words: &'a str,
        line: &'a str,
    },
    Kill(&'a str),
    Shell(&'a str),
    Streams(&'a str),
    Call {
        line: &'a str,
        input: String,
        expected: Expectation<'a>,
    },
}

fn steps(script: &str) -> Vec<Step<'_>> {
    let mut lines = script
        .lines()
        .filter(|line| {
            !line.is_empty()
                && !line.starts_with('#')
                && !line.starts_with("cluster ")
                && !line.starts_with("peer ")
        })
        .peekable();

    let mut steps = Vec::new();
    while let Some(line) = lines.next() {
        let (line, input) = line.split_once(" < ").unwrap_or((line, ""));
        let input = input.replace("\\n", "\n").replace("\\t", "\t");
        steps.push(if let Some(name) = line.strip_prefix("file ") {
            Step::File { name, text: input }
        } else if let Some(line) = line.strip_prefix("& ") {
            Step::Background(line)
        } else if let Some(line) = line.strip_prefix("! ") {
            Step::Preparation { line, input }
        } else if let Some((words, line)) = line
            .strip_prefix("until ")
            .and_then(|rest| rest.split_once(" <- "))
        {
            Step::Wait { words, line }
        } else if let Some(id) = line.strip_prefix("kill ") {
            Step::Kill(id)
        } else if let Some(line) = line.strip_prefix("shell ") {
            Step::Shell(line)
        } else if let Some(line) = line.strip_prefix("streams ") {
            Step::Streams(line)
        } else if let Some(line) = line.strip_prefix("= ") {
            Step::Call {
                line,
                input,
                expected: Expectation::Identical,
            }
        } else {
            let expected = lines
                .next_if(|next| next.starts_with("    "))
                .map_or("", str::trim_start);
            let expected = match expected.split_once(": ") {
                Some(("refused", words)) => Expectation::Refused(words),
                Some(("in own words", words)) => Expectation::OwnWords(words),
                _ if expected == "except numbers" => Expectation::SameShape,
                _ if expected == "same options" => Expectation::SameOptions,
                _ => Expectation::Same,
            };

            Step::Call {
                line,
                input,
                expected,
            }
        });
    }

    steps
}

/// Makes a call with Kafka's tool.
fn run_original(
    kafka: &mut ToolSession,
    line: &str,
    input: &str,
    side: &mut Side,
) -> Result<Outcome> {
    let arguments = side.arguments(line);
    let class = match arguments[0].as_str() {
        "kafka-storage" => "kafka.tools.StorageTool".to_owned(),
        "kafka-metadata-shell" if arguments[1] == "--snapshot" => "SnapshotShell".to_owned(),
        name => main_class(name)?,
    };
    let Finished {
        status,
        output,
        errors,
    } = kafka.run(&class, &arguments[1..], input)?;

    Ok(side.outcome(
        status.code().context("the JVM was killed")?,
        &output,
        &errors,
    ))
}

/// Makes a call, and returns a description if its result is not as expected.
fn difference(
    call: &Step<'_>,
    ours: &mut Side,
    theirs: &mut Side,
    kafka: &mut ToolSession,
) -> Result<Option<String>> {
    let Step::Call {
        line,
        input,
        expected,
    } = call
    else {
        return Ok(None);
    };

    let expected = *expected;
    let own = ours.run(line, input)?;
    let says = |words: &str| {
        own.output
            .iter()
            .chain(&own.first_error)
            .any(|line| line.contains(words))
    };

    let expected = match expected {
        Expectation::Refused(words) if own.status == 1 && says(words) => return Ok(None),
        Expectation::Refused(words) => format!("refused: {words}"),
        Expectation::Identical => {
            let letters = std::mem::take(&mut ours.last_output);
            let said = run_original(kafka, line, input, ours)?;

            match same("the output", &ours.last_output, &letters) {
                Err(difference) => {
                    return Ok(Some(format!(
                        "{line}\n  {difference}\n  {:?}",
                        (said.first_error, own.first_error)
                    )));
                }
                Ok(()) if own == said => return Ok(None),
                Ok(()) => format!("{said:?}"),
            }
        }
        _ => {
            let said = run_original(kafka, line, input, theirs)?;

            match expected {
                Expectation::OwnWords(words) if own.status == said.status && says(words) => {
                    return Ok(None);
                }
                Expectation::OwnWords(words) => {
                    format!("in own words: {words}, and not as Kafka: {said:?}")
                }
                Expectation::SameShape if own.shape() == said.shape() => return Ok(None),
                Expectation::SameOptions
                    if (own.status, &own.options) == (said.status, &said.options) =>
                {
                    return Ok(None);
                }
                _ if own == said => return Ok(None),
                _ => format!("{said:?}"),
            }
        }
    };

    Ok(Some(format!(
        "{line}\n  expected: {expected}\n  ours:     {own:?}"
    )))
}

fn compare(name: &str) -> Result<()> {
    let script = script(name)?;
    let _permit = JvmPermits::acquire(1);
    let mut ours = Side::start(&script)?;

    let mut theirs = Side::start(&script)?;
    let mut kafka = ToolSession::new(&kafka_jars()?)?;
    let mut differences = Vec::new();
    for step in steps(&script) {
        if matches!(step, Step::Call { line, .. } if !ours.can_serve(line)) {
            continue;
        }

        for side in [&mut ours, &mut theirs] {
            side.prepare(&step)
                .with_context(|| differences.join("\n"))?;
        }

        differences.extend(difference(&step, &mut ours, &mut theirs, &mut kafka)?);
    }

    if differences.is_empty() {
        Ok(())
    } else {
        bail!(
            "{} calls differ:\n{}",
            differences.len(),
            differences.join("\n")
        )
    }
}

/// Checks that each option in our tools' help is in a script.
fn every_option_is_called() -> Result<()> {
    let mut called = BTreeSet::new();
    for name in SCRIPTS {
        for step in steps(&script(name)?) {
            if let Step::Call { line, .. } | Step::Background(line) = step {
                let words = line
                    .replace(" $", " @ --command-config")
                    .replace(" @", " --bootstrap-server")
                    .replace(" %", " --bootstrap-controller");
                let tool = words.split(' ').next().unwrap_or_default().to_owned();
                called.extend(words.split(' ').map(|word| (tool.clone(), word.to_owned())));
            }
        }
    }

    let tools: BTreeSet<String> = called.iter().map(|(tool, _)| tool.clone()).collect();
    ensure!(tools.len() == 30, "{tools:?}");

    let mut missing = Vec::new();
    for tool in tools {
        let help = help(&[&tool])?;
        // Those with commands list them below this line.
        let commands = help
            .iter()
            .skip_while(|line| *line != "Commands:")
            .skip(1)
            .take_while(|line| !line.is_empty());
        let commands = commands.filter_map(|line| line.split_whitespace().next());

        let mut options: BTreeSet<String> =
            help.iter().filter_map(|line| option_of(line)).collect();
        for command in commands.filter(|command| !OWN_COMMANDS.contains(command)) {
            options.insert(command.to_owned());
            options.extend(
                self::help(&[&tool, command])?
                    .iter()
                    .filter_map(|line| option_of(line)),
            );
        }

        ensure!(options.len() > 1, "{tool}: {help:?}");

        options.retain(|option| !OWN_OPTIONS.contains(&option.as_str()));
        missing.extend(
            options
                .into_iter()
                .map(|option| (tool.clone(), option))
                .filter(|it| !called.contains(it)),
        );
    }

    ensure!(
        missing.is_empty(),
        "no script in own_tools has a call with {missing:?}"
    );

    Ok(())
}

/// Commands that Kafka's tools do not have.
const OWN_COMMANDS: [&str; 6] = ["adopt", "help", "merge", "release", "split", "verify"];
/// Options that Kafka's tools do not have. The tests of the image use them.
const OWN_OPTIONS: [&str; 1] = ["--add-scram-file"];

fn help(call: &[&str]) -> Result<Vec<String>> {
    let mut command = Command::new(binary()?);
    command.args(call).arg("--help");
    let Finished { output, errors, .. } =
        Running::start(call.join(" "), command)?.finish(PATIENCE)?;
    Ok([output, errors].concat())
}

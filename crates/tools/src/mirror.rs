//! `dohle mirror`: creates, shows, verifies and stops the mirrors of a cluster.

mod creation;
mod description;
mod json;
mod options;
mod recovery;
mod reversal;
mod settings;
mod states;
mod stopping;
mod verification;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::mirrors::{
    MirrorDescription, MirrorOperation, MirroredTopic, TopicSelection,
};
use dohle_client::admin::{Results, rounded_time};
use dohle_client::{Admin, ClientError};
use dohle_config::NamePatterns;
use tokio::time::{Instant, sleep};

pub use self::options::MirrorOptions;
use self::options::{Selection, Verb};
use crate::escaping::escaped;
use crate::signals::interrupted;
use crate::tool::{Ended, Failure, Output, block_on, end};

const CLIENT_ID: &str = "dohle-mirror";
/// How often the tool looks at what it waits for.
const POLL: Duration = Duration::from_millis(250);
/// How often the tool says what it waits for.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The number of names in a sentence.
const NAMED_MAX: usize = 10;

/// Runs `dohle mirror`, and returns its exit status.
#[must_use]
pub fn mirror(options: &MirrorOptions) -> ExitCode {
    let ended = block_on(async {
        let admin = options.cluster.connect(CLIENT_ID).await?;

        // The others have nothing to say at a signal, which thus also ends them while their output is blocked.
        let is_change = !matches!(
            options.verb,
            Verb::Check(_) | Verb::List { .. } | Verb::Describe(_) | Verb::Verify(_)
        );
        tokio::select! {
            ended = run(&admin, options) => ended,
            status = interrupted(), if is_change => {
                print_notice("Interrupted. What was asked of the cluster may still happen: see `dohle mirror describe`.");
                Ok(status)
            }
        }
    });

    end(
        ended.map_err(explained),
        &mut Output {
            out: &mut io::stdout(),
            err: &mut io::stderr(),
        },
    )
}

async fn run(admin: &Admin, MirrorOptions { verb, cluster }: &MirrorOptions) -> Ended {
    match verb {
        Verb::Check(options) => creation::check(admin, options).await,
        Verb::Create(options) => creation::create(admin, options).await,
        Verb::Alter(options) => settings::alter(admin, options).await,
        Verb::List { json } => description::list(admin, *json).await,
        Verb::Describe(options) => description::describe(admin, options).await,
        Verb::Verify(options) => verification::verify(admin, options, cluster).await,
        Verb::Pause(options) => {
            states::change(admin, options, MirrorOperation::Pause, "Paused").await
        }
        Verb::Resume(options) => {
            states::change(admin, options, MirrorOperation::Resume, "Resumed").await
        }
        Verb::Recover(options) => recovery::recover(admin, options).await,
        Verb::Stop(options) => stopping::stop(admin, options).await,
        Verb::Reverse(options) => reversal::reverse(admin, options).await,
        Verb::Delete { mirror, dry_run } => states::delete(admin, mirror, *dry_run).await,
        Verb::ReadOnly(options) => states::make_read_only(admin, options).await,
        Verb::Writable(options) => states::make_writable(admin, options).await,
    }
}

fn explained(failure: Failure) -> Failure {
    let Failure::Client(error) = failure else {
        return failure;
    };

    let advice = match &error {
        ClientError::Unsupported(_) => {
            "\nApache Kafka and earlier builds of Dohle have no mirrors. --bootstrap-server names the destination."
        }
        _ if error.is_authorization_failure() => {
            "\nAll verbs need Describe on the cluster. Checks and changes also need Alter on it."
        }
        _ => "",
    };

    Failure::text(plain(error.message()) + advice)
}

/// Text that controls no terminal, whatever a source has put into it. The backslashes of patterns stay single.
fn plain(text: impl Display) -> String {
    text.to_string()
        .split('\\')
        .map(|part| escaped(part.as_bytes()))
        .collect::<Vec<_>>()
        .join("\\")
}

/// Prints a line of the result.
fn say(line: impl Display) -> io::Result<()> {
    writeln!(io::stdout(), "{}", plain(line))
}

/// Ends a dry run with what the command would have done.
fn preview(line: impl Display) -> Ended {
    say(line)?;
    say("Nothing was changed.")?;
    Ok(ExitCode::SUCCESS)
}

/// Prints progress or a problem to standard error.
fn print_notice(line: impl Display) {
    let _ = writeln!(io::stderr(), "{}", plain(line));
}

/// The first names, and the number of the others.
fn named(names: impl IntoIterator<Item: Display>) -> String {
    let mut names = names.into_iter().fuse();
    let first = names
        .by_ref()
        .take(NAMED_MAX)
        .map(|name| name.to_string())
        .collect::<Vec<_>>()
        .join(", ");

    match names.count() {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

fn or_unknown(value: Option<impl Display>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| value.to_string())
}

fn ago(age: Option<Duration>) -> String {
    or_unknown(age.map(|age| format!("{} ago", rounded_time(age))))
}

fn unknown_mirror(name: &str) -> Failure {
    Failure::text(format!(
        "This cluster has no mirror {name}. `dohle mirror list` shows its mirrors."
    ))
}

async fn find(admin: &Admin, name: &str) -> Result<Option<MirrorDescription>, ClientError> {
    Ok(admin
        .describe_mirrors(Some(name))
        .await?
        .by_name
        .remove(name))
}

async fn require(admin: &Admin, name: &str) -> Result<MirrorDescription, Failure> {
    find(admin, name).await?.ok_or_else(|| unknown_mirror(name))
}

/// Refuses a pattern without a match, so that a misspelt topic is not overlooked. `kind` says what the names are.
fn require_matches<'a>(
    patterns: &NamePatterns,
    names: impl Iterator<Item = &'a String>,
    kind: &str,
) -> Result<(), Failure> {
    let unmatched = patterns.unmatched(names.map(String::as_str));
    if unmatched.is_empty() {
        Ok(())
    } else {
        Err(Failure::text(format!(
            "No {kind} matches {}.",
            named(unmatched)
        )))
    }
}

/// All partitions of these topics.
fn whole<'a>(names: impl IntoIterator<Item = &'a String>) -> TopicSelection {
    names.into_iter().map(|name| (name.clone(), None)).collect()
}

impl Selection {
    fn includes(&self, topic: &str) -> bool {
        self.topics
            .as_ref()
            .is_none_or(|patterns| patterns.matches(topic))
    }

    /// The mirror with only the selected topics.
    async fn describe(&self, admin: &Admin) -> Result<MirrorDescription, Failure> {
        let mut mirror = require(admin, &self.mirror).await?;
        if let Some(patterns) = &self.topics {
            require_matches(patterns, mirror.topics.keys(), "topic of the mirror")?;
        }

        mirror.topics.retain(|name, _| self.includes(name));
        Ok(mirror)
    }

    /// The topics for a request. `None` stands for the whole mirror, including topics that it has only just created.
    fn requested(&self, topics: &BTreeMap<String, MirroredTopic>) -> Option<TopicSelection> {
        self.topics.is_some().then(|| whole(topics.keys()))
    }
}

/// Names the topics that an operation has changed, after the `words`, and those that it has not. Fails for the latter.
fn report(results: &Results<String, ()>, words: &str) -> Ended {
    let changed: Vec<_> = results
        .iter()
        .filter(|(_, result)| result.is_ok())
        .map(|(name, _)| name)
        .collect();

    if !changed.is_empty() {
        say(format!("{words}: {}", named(&changed)))?;
    }

    for (name, error) in results
        .iter()
        .filter_map(|(name, result)| Some((name, result.as_ref().err()?)))
    {
        print_notice(format!("{name} is unchanged: {}", error.message()));
    }

    Ok(if changed.len() == results.len() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// A limited wait that says now and then what it is for.
struct Wait {
    deadline: Instant,
    report_at: Instant,
}

impl Wait {
    fn new(time: Duration) -> Self {
        // A short wait needs no explanation.
        Self {
            deadline: Instant::now() + time,
            report_at: Instant::now() + REPORT_EVERY / 2,
        }
    }

    /// Waits before the next attempt. Returns `false` instead if the time is over.
    async fn goes_on(&mut self, reasons: &[String]) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }

        if Instant::now() >= self.report_at {
            reasons
                .iter()
                .take(NAMED_MAX)
                .for_each(|reason| print_notice(format!("Waiting: {reason}")));
            self.report_at = Instant::now() + REPORT_EVERY;
        }

        sleep(POLL).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_source_stays_on_its_line_and_patterns_stay_as_they_are() {
        assert_eq!(plain("a\\.b\n\x1b[2J"), r"a\.b\n\u{1b}[2J");
    }
}

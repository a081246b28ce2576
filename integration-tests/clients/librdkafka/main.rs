//! Plays one scenario with librdkafka: `SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]`. `integration-tests/README.md`
//! describes the output.

mod admin;
mod clients;
mod consuming;
mod group_member;
mod large_records;
mod payloads;
mod producing;
mod saturating;
mod security;
mod seeking;
mod topics;
mod transactions;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail};
use dohle_integration_tests::events::Event;

fn main() -> Result<()> {
    let play = Play::from_arguments(std::env::args().skip(1).collect())?;
    match play.scenario.as_str() {
        "hello" => consuming::hello(&play),
        "produce-callbacks" => producing::callbacks(&play),
        "produce-idempotent" => producing::idempotent(&play),
        "in-flight" => producing::in_flight(&play),
        "partitioning" => producing::partitioning(&play),
        "payloads" => payloads::play(&play),
        "large-records" => large_records::play(&play),
        "produce-until-told" => producing::until_told(&play),
        "produce-as-told" => producing::as_told(&play),
        "consume-automatic" => consuming::automatic(&play),
        "consume-manual" => consuming::manual(&play),
        "consume-own-offsets" => consuming::own_offsets(&play),
        "saturate" => saturating::play(&play),
        "seek" => seeking::seek(&play),
        "pause" => seeking::pause(&play),
        "group-member" => group_member::play(&play),
        "topics" => topics::play(&play),
        "admin" => admin::play(&play),
        "transactions" => transactions::play(&play),
        unknown => bail!("unknown scenario {unknown}"),
    }
}

/// The arguments of a scenario.
struct Play {
    scenario: String,
    bootstrap: String,
    topic: String,
    group: String,
    parameters: BTreeMap<String, String>,
    /// The settings for TLS and the login, if the driver was given them.
    security: Vec<(String, String)>,
}

impl Play {
    fn from_arguments(arguments: Vec<String>) -> Result<Self> {
        let mut arguments = arguments.into_iter();
        let mut next = |what: &str| {
            arguments
                .next()
                .with_context(|| format!("argument {what} is missing"))
        };
        let scenario = next("SCENARIO")?;
        let bootstrap = next("BOOTSTRAP")?;
        let topic = next("TOPIC")?;
        let group = next("GROUP")?;

        let mut parameters = BTreeMap::new();
        for argument in arguments {
            let (name, value) = argument
                .split_once('=')
                .with_context(|| format!("not NAME=VALUE: {argument}"))?;
            parameters.insert(name.to_owned(), value.to_owned());
        }

        let security = security::settings(&parameters)?;
        Ok(Self {
            scenario,
            bootstrap,
            topic,
            group,
            parameters,
            security,
        })
    }

    fn text(&self, name: &str) -> Result<&str> {
        self.parameters
            .get(name)
            .map(String::as_str)
            .with_context(|| format!("parameter {name} is missing"))
    }

    fn number<N: std::str::FromStr>(&self, name: &str) -> Result<N> {
        self.text(name)?
            .parse()
            .ok()
            .with_context(|| format!("parameter {name} is not a number"))
    }
}

/// Prints an event as a line.
fn print(event: &Event) -> Result<()> {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{event}")
        .and_then(|()| output.flush())
        .context("write to standard output")
}

/// Becomes true once standard input has ended, which asks the program to finish its work and exit.
fn told_to_end() -> Arc<AtomicBool> {
    let told = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&told);
    std::thread::spawn(move || {
        // An error is treated like the end of the input.
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        seen.store(true, Ordering::Relaxed);
    });

    told
}

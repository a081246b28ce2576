//! Confluent's consumers for Python, JavaScript and Go decode the nested message that any of their producers has
//! written, or that producer is refused.

use std::ffi::OsString;
use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::families::python_environment;
use serde_json::json;

use super::exchange::compile_protobuf;
use super::servers::{Instance, broker};
use super::toolchains::{clients, go_program, node_programs, run};

const LANGUAGES: [&str; 3] = ["python", "javascript", "go"];
const MESSAGES: [&str; 2] = ["Paid", "Refunded"];

/// A file, who has registered it first, and whether the producer in each language can then write.
const CASES: [(&str, &str, [bool; 3]); 7] = [
    ("maps_first", "nobody", [true, true, false]),
    ("maps_first", "python", [true, true, true]),
    ("maps_first", "javascript", [true, true, false]),
    ("messages_first", "nobody", [true, true, false]),
    ("messages_first", "operator", [true, true, true]),
    ("messages_first", "python", [true, true, true]),
    ("messages_first", "javascript", [true, true, true]),
];

/// A record that a producer is to write.
struct Sample {
    topic: String,
    message: String,
    first: &'static str,
    producer: usize,
    is_written: bool,
}

impl Sample {
    fn job(&self) -> String {
        format!("{},{}", self.topic, self.message)
    }
}

fn samples() -> Vec<Sample> {
    let mut samples = Vec::new();
    for (file, first, outcomes) in CASES {
        for (producer, is_written) in outcomes.into_iter().enumerate() {
            samples.extend(MESSAGES.map(|name| Sample {
                topic: format!("{file}-{first}-{}", LANGUAGES[producer]),
                message: format!("{file}.Event.{name}"),
                first,
                producer,
                is_written,
            }));
        }
    }

    samples
}

/// The command of each language.
fn programs() -> Result<[Vec<OsString>; 3]> {
    let python = python_environment("schema-registry")?.join("bin/python");
    let script = clients("python/schema-registry/indexes.py");

    let module = clients("go-confluent");
    let mut go = Command::new("go");
    go.arg("build").current_dir(&module).env("CGO_ENABLED", "1");

    Ok([
        vec![python.into(), "-B".into(), script.into()],
        vec!["node".into(), node_programs()?.join("indexes.mjs").into()],
        vec![go_program("go-confluent-indexes", &[module], go, "./indexes")?.into()],
    ])
}

pub(super) fn of_all_producers_and_consumers() -> Result<()> {
    let programs = programs()?;
    let folder = tempfile::tempdir()?;
    let descriptors = folder.path().join("descriptors");
    let files = ["maps_first.proto", "messages_first.proto"];
    compile_protobuf(programs[0][0].as_ref(), &files, &descriptors)?;

    let broker = broker()?;
    let registry = Instance::start(&broker.bootstrap())?;
    let play = |language: usize, jobs: Vec<String>| -> Result<Vec<String>> {
        let mut command = Command::new(&programs[language][0]);
        command.args(&programs[language][1..]);
        command.arg(&registry.api.url).arg(&descriptors).args(&jobs);

        let lines = run(LANGUAGES[language], command)?.output;
        ensure!(lines.len() == jobs.len(), "{jobs:?} have given {lines:?}");
        Ok(lines)
    };

    let samples = samples();
    let text = fs::read_to_string(clients("schemas/messages_first.proto"))?;
    for sample in samples.iter().filter(|it| it.first == "operator") {
        let request = format!("POST /subjects/{}-value/versions", sample.topic);
        let body = json!({"schemaType": "PROTOBUF", "schema": text});
        registry.api.call(&request, &body)?;
    }

    for (language, name) in LANGUAGES.into_iter().enumerate() {
        let first = samples.iter().filter(|it| it.first == name);
        play(language, first.map(Sample::job).collect())?;
    }

    let mut written = Vec::new();
    for language in 0..LANGUAGES.len() {
        let own = Vec::from_iter(samples.iter().filter(|it| it.producer == language));
        let lines = play(language, own.iter().map(|it| it.job()).collect())?;

        for (sample, line) in own.into_iter().zip(lines) {
            if sample.is_written {
                ensure!(!line.starts_with("error"), "{}: {line}", sample.job());
                written.push((sample, format!("{},{line}", sample.job())));
            } else {
                let is_explained = line.contains("is nested after the map tags");
                ensure!(is_explained, "{}: {line}", sample.job());
            }
        }
    }

    for (language, name) in LANGUAGES.into_iter().enumerate() {
        let lines = play(language, written.iter().map(|it| it.1.clone()).collect())?;
        for ((sample, job), line) in written.iter().zip(lines) {
            ensure!(line == sample.message, "{name} reads {job} as {line}");
        }
    }

    Ok(())
}

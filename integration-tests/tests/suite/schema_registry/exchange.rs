//! Confluent's serializers for Python and JavaScript read each other's records. `clients/schemas` has the cases.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::families::python_environment;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::run_to_end;
use rdkafka::message::{Headers, Message};
use serde::Deserialize;
use serde_json::Value;

use super::api::id_in;
use super::servers::Dev;
use super::toolchains::{clients, node_programs, run};

const ID_HEADER: &str = "__value_schema_id";

/// An element of `cases.json`. Its topic is `WRITER-NAME`.
#[derive(Deserialize)]
struct Case {
    name: String,
    r#type: String,
    /// How many references the stored schema has.
    reference_count: usize,
    has_id_in_header: bool,
    value: Value,
}

pub(super) fn in_both_directions() -> Result<()> {
    let python = python_environment("schema-registry")?.join("bin/python");
    let node_program = node_programs()?.join("exchange.mjs");
    let cases_file = clients("schemas/cases.json");
    let cases: Vec<Case> = serde_json::from_str(&fs::read_to_string(&cases_file)?)?;
    let dev = Dev::start()?;
    let observer = Observer::new(&dev.bootstrap)?;
    let descriptors = dev.folder.path().join("descriptors");
    compile_protobuf(&python, &["order.proto"], &descriptors)?;

    let play = |language: &str, action: &str, writer: &str| {
        let mut command = Command::new(if language == "python" {
            &python
        } else {
            Path::new("node")
        });

        if language == "python" {
            command
                .arg("-B")
                .arg(clients("python/schema-registry/exchange.py"));
        } else {
            command.arg(&node_program);
        }

        command
            .args([action, &dev.bootstrap, &dev.api.url, writer])
            .arg(&cases_file)
            .arg(&descriptors);

        run(&format!("{language}: {action}"), command)
    };

    for (writer, reader) in [("python", "javascript"), ("javascript", "python")] {
        for case in &cases {
            observer.create_topic(&format!("{writer}-{}", case.name), 1, &[])?;
        }

        play(writer, "produce", writer)?;

        let lines = play(reader, "consume", writer)?.output;
        let values: Value = serde_json::from_str(&lines.concat())
            .with_context(|| format!("{reader}: {lines:?}"))?;
        for case in &cases {
            let topic = format!("{writer}-{}", case.name);
            ensure!(
                values[&case.name] == case.value,
                "{reader} reads {} from {topic}",
                values[&case.name]
            );

            check_stored(&dev, &observer, &topic, case).with_context(|| format!("in {topic}"))?;
        }
    }

    Ok(())
}

/// All languages make their message types from these descriptors, so that no generated code has to be kept.
pub(super) fn compile_protobuf(python: &Path, files: &[&str], descriptors: &Path) -> Result<()> {
    let mut protoc = Command::new(python);
    protoc.current_dir(clients("schemas"));

    protoc.args([
        "-m",
        "grpc_tools.protoc",
        "--proto_path=.",
        "--include_imports",
    ]);
    protoc.args(files);

    protoc.arg(format!("--descriptor_set_out={}", descriptors.display()));
    run_to_end(protoc)
}

/// Checks that the writer has done what the case is about.
fn check_stored(dev: &Dev, observer: &Observer, topic: &str, case: &Case) -> Result<()> {
    let stored = dev
        .api
        .get(&format!("/subjects/{topic}-value/versions/latest"))?;
    ensure!(
        stored["schemaType"].as_str().unwrap_or("AVRO") == case.r#type,
        "{stored}"
    );
    ensure!(
        stored["references"].as_array().map_or(0, Vec::len) == case.reference_count,
        "{stored}"
    );

    let records = observer.read(topic, |message| {
        let header = message
            .headers()
            .and_then(|headers| headers.iter().find(|header| header.key == ID_HEADER));
        let header = header.and_then(|header| header.value).map(<[u8]>::to_vec);
        Ok((header, message.payload().unwrap_or_default().to_vec()))
    })?;

    let (header, value) = records.first().context("there is no record")?;

    if case.has_id_in_header {
        let digits: String = header
            .iter()
            .flatten()
            .map(|byte| format!("{byte:02x}"))
            .collect();

        let guid = stored["guid"]
            .as_str()
            .context("the schema has no GUID")?
            .replace('-', "");
        ensure!(
            digits.starts_with(&format!("01{guid}")),
            "the header is {digits}, and the GUID {guid}"
        );
    } else {
        let id = i32::try_from(id_in(&stored)?)?;
        let prefix = [&[0][..], &id.to_be_bytes()].concat();
        ensure!(
            header.is_none() && value.starts_with(&prefix),
            "{value:?} does not begin with the id {id}"
        );
    }

    Ok(())
}

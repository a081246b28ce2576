//! The decoders of records agree with the libraries of Protobuf and Avro on random schemas and values.
//! `SEED=17` draws other ones.

use std::env;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::families::python_environment;
use dohle_integration_tests::process::said;
use dohle_integration_tests::requirement::{program, skip};
use dohle_record_formats::{
    Format, Part, Payload, Reference, Schema, SchemaLookup, SchemaType, decode,
};
use libtest_mimic::{Completion, Trial};
use serde::Deserialize;
use serde_json::Value;

use crate::stage::trial;

/// For each of the two languages.
const SCHEMAS: usize = 100;
/// Confluent's prefix, with the schema id 1.
const PREFIX: [u8; 5] = [0, 0, 0, 0, 1];

/// A line of `clients/python/formats/samples.py`.
#[derive(Deserialize)]
struct Sample {
    r#type: String,
    schema: String,
    /// The names and texts of the referenced schemas.
    references: Vec<(String, String)>,
    values: Vec<Written>,
}

#[derive(Deserialize)]
struct Written {
    /// In hexadecimal digits.
    bytes: String,
    json: Value,
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial(
        "decoders::agree_with_the_libraries_of_protobuf_and_avro",
        || match program("python3", "--version", "the comparison of decoders") {
            Ok(()) => compare().map(|()| Completion::Completed),
            Err(missing) => skip(&missing),
        },
    )]
}

fn compare() -> Result<()> {
    let seed = env::var("SEED").unwrap_or_else(|_| "1".to_owned());
    let python = python_environment("formats")?.join("bin/python");
    let script = package_folder().join("clients/python/formats/samples.py");
    let lines = said(
        &python.to_string_lossy(),
        &["-B", &script.to_string_lossy(), &seed, &SCHEMAS.to_string()],
    )?;
    ensure!(lines.lines().count() >= 2 * SCHEMAS, "samples are missing");

    for line in lines.lines() {
        let sample: Sample = serde_json::from_str(line)?;
        check(&sample)
            .with_context(|| format!("seed {seed}, with the schema\n{}", sample.schema))?;
    }

    Ok(())
}

fn check(sample: &Sample) -> Result<()> {
    let schema_type = if sample.r#type == "AVRO" {
        SchemaType::Avro
    } else {
        SchemaType::Protobuf
    };

    let references: Vec<_> = sample
        .references
        .iter()
        .map(|(name, text)| Reference { name, text })
        .collect();
    let schema = Schema::parse(schema_type, &sample.schema, &references)?;
    for Written { bytes, json } in &sample.values {
        let body = (0..bytes.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&bytes[at..at + 2], 16));
        let value: Bytes = PREFIX
            .into_iter()
            .map(Ok)
            .chain(body)
            .collect::<Result<_, _>>()?;
        let payload = Payload {
            part: Part::Value,
            topic: "samples",
            key: None,
            value: Some(&value),
            headers: &[],
        };

        let decoded = decode(
            payload,
            Some(Format::SchemaRegistry),
            SchemaLookup::Found(&schema),
            usize::MAX,
        );

        let decoded = decoded.context("the value is null")?;
        ensure!(
            decoded.is_json && decoded.problem.is_none(),
            "{bytes} is decoded as {decoded:?}"
        );

        let found = serde_json::from_str(&decoded.text)?;
        if let Some(difference) = difference(json, &found) {
            anyhow::bail!("{bytes} differs at {difference}");
        }
    }

    Ok(())
}

/// The path to the first difference, with the two values.
fn difference(expected: &Value, found: &Value) -> Option<String> {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) if expected.len() == found.len() => {
            expected
                .iter()
                .find_map(|(name, expected)| match found.get(name) {
                    Some(found) => Some(format!("/{name}{}", difference(expected, found)?)),
                    None => Some(format!("/{name}: it is missing")),
                })
        }
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            let mut pairs = expected.iter().zip(found).enumerate();
            pairs.find_map(|(index, (expected, found))| {
                Some(format!("/{index}{}", difference(expected, found)?))
            })
        }
        // A fraction can be written in several ways, and serde_json may read its last digit wrongly.
        (Value::Number(one), Value::Number(other))
            if (one.is_f64() || other.is_f64())
                && one
                    .as_f64()
                    .zip(other.as_f64())
                    .is_some_and(|(one, other)| (one - other).abs() <= one.abs() * 1e-14) =>
        {
            None
        }
        _ => (expected != found).then(|| format!(": {expected} is decoded as {found}")),
    }
}

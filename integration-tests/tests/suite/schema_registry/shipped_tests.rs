//! The tests that Confluent's packages for JavaScript and Go contain. They run from where the packages are installed.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::process::{Running, said};
use serde::Deserialize;
use serde_json::json;

use super::servers::Dev;
use super::toolchains::{RUN_TIME_MAX, clients, go_program, node_programs, run};

/// How many tests `dist/e2e` has. The package's other tests use mocks.
const JAVASCRIPT_TESTS: usize = 23;
/// The titles of those that fail, each with its reason.
const JAVASCRIPT_FAILURES: [(&str, &str); 1] = [(
    "Should register, retrieve, and delete a schema",
    "it forbids `subject` and `version` in the answer for an id, which Confluent's current server sends, too",
)];

const GO_MODULE: &str = "github.com/confluentinc/confluent-kafka-go/v2";
/// The package's other tests always use a mock.
const GO_TEST: &str = "TestClient";

/// What Jest writes with `--json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    test_results: Vec<FileReport>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FileReport {
    assertion_results: Vec<Outcome>,
}

#[derive(Deserialize)]
struct Outcome {
    title: String,
    status: String,
}

pub(super) fn of_javascript() -> Result<()> {
    let modules = node_programs()?.join("../node_modules").canonicalize()?;
    let dev = Dev::start()?;
    let report_file = dev.folder.path().join("report.json");

    let settings = json!({
        "rootDir": modules.join("@confluentinc/schemaregistry/dist/e2e"),
        "testRegex": r"\.spec\.js$",
        // Without these two, Jest finds no tests below `node_modules`.
        "haste": {"retainAllFiles": true},
        "testPathIgnorePatterns": [],
        "transform": {},
        "cacheDirectory": dev.folder.path().join("jest"),
        "modulePaths": [modules],
        "moduleNameMapper": {"^@confluentinc/kafka-javascript$": clients("node/schema-registry/kafka-client.cjs")},
        "setupFilesAfterEnv": [clients("node/schema-registry/addresses.cjs")],
        "testTimeout": 120_000,
    });

    let mut jest = Command::new("node");
    jest.arg(modules.join("jest/bin/jest.js"))
        .args(["--config", &settings.to_string()]);

    jest.args([
        "--runInBand",
        "--no-watchman",
        "--forceExit",
        "--json",
        "--outputFile",
    ])
    .arg(&report_file);

    jest.env("SCHEMA_REGISTRY_URL", &dev.api.url)
        .env("KAFKA_BOOTSTRAP_SERVERS", &dev.bootstrap);

    let output = Running::start("jest", jest)?.finish(RUN_TIME_MAX)?.text();

    let report = fs::read_to_string(&report_file)
        .with_context(|| format!("Jest has no report:\n{output}"))?;
    let report: Report = serde_json::from_str(&report)?;
    let outcomes: Vec<&Outcome> = report
        .test_results
        .iter()
        .flat_map(|file| &file.assertion_results)
        .collect();
    ensure!(
        outcomes.len() == JAVASCRIPT_TESTS,
        "{} tests have run:\n{output}",
        outcomes.len()
    );

    for Outcome { title, status } in outcomes {
        match JAVASCRIPT_FAILURES
            .iter()
            .find(|(listed, _)| listed == title)
        {
            Some((_, reason)) => ensure!(
                status == "failed",
                "{title:?} is {status}, but listed: {reason}"
            ),
            None => ensure!(status == "passed", "{title:?} is {status}:\n{output}"),
        }
    }

    Ok(())
}

pub(super) fn of_go() -> Result<()> {
    let module = clients("go-confluent");
    let mut go = Command::new("go");
    go.args(["test", "-c", "-vet=off"])
        .current_dir(&module)
        .env("CGO_ENABLED", "1");

    let package = format!("{GO_MODULE}/schemaregistry");
    let program = go_program(
        "go-confluent-tests",
        std::slice::from_ref(&module),
        go,
        &package,
    )?;

    let download = said(
        "go",
        &[
            "-C",
            &module.to_string_lossy(),
            "mod",
            "download",
            "-json",
            GO_MODULE,
        ],
    )?;

    let download: serde_json::Value = serde_json::from_str(&download)?;
    let installed = Path::new(
        download["Dir"]
            .as_str()
            .context("Go names no folder of the module")?,
    );

    // The test looks for its schemas and its settings by relative paths, and the installed folder is read-only.
    let dev = Dev::start()?;
    let working_folder = dev.folder.path().join("schemaregistry");
    let settings_folder = dev.folder.path().join("kafka");
    fs::create_dir(&working_folder)?;
    fs::create_dir(&settings_folder)?;

    symlink(
        installed.join("schemaregistry/test"),
        working_folder.join("test"),
    )?;
    fs::write(
        settings_folder.join("testconf.json"),
        json!({"SchemaRegistryURL": dev.api.url}).to_string(),
    )?;

    let mut test = Command::new(program);
    test.args(["-test.run", &format!("^{GO_TEST}$")])
        .current_dir(working_folder);
    run(GO_TEST, test)?;
    ensure!(
        dev.api.get("/dohle/status")?["next_id"] != 1,
        "{GO_TEST} has not used the registry"
    );

    Ok(())
}

//! Clients administer a registry. Their programs have the expectations, and fail if one is not met.

use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::java::{JvmPermits, classes, jars, java};
use serde_json::json;

use super::servers::Dev;
use super::toolchains::{clients, go_program, run};

pub(super) fn with_java() -> Result<()> {
    let sources = clients("java/schema-registry");
    let jars = jars("schema-registry-client", &sources.join("pom.xml"), &[])?;
    let classes = classes("java-schema-registry", &[sources], &jars)?;
    let _permit = JvmPermits::acquire(1);
    let mut command = java(&[jars.join("*"), classes]);
    command.arg("RegistryAdministration");

    administer("Java's client", command)
}

pub(super) fn with_franz_go() -> Result<()> {
    let mut go = Command::new("go");
    go.arg("build")
        .current_dir(clients("go"))
        .env("CGO_ENABLED", "0");

    let folders = [clients("go"), clients("go/schema-registry")];
    let program = go_program("go-schema-registry", &folders, go, "./schema-registry")?;
    administer("franz-go", Command::new(program))
}

fn administer(name: &str, mut command: Command) -> Result<()> {
    let dev = Dev::start()?;
    command.arg(&dev.api.url);
    run(name, command)?;

    let subjects = dev.api.get("/subjects?deleted=true")?;
    ensure!(
        subjects == json!(["imported-value", "later-value"]),
        "{name} has left the subjects {subjects}"
    );

    Ok(())
}

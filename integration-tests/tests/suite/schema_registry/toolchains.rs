//! What the tests need besides Dohle, and how their programs run.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use dohle_integration_tests::cache::made_once;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::process::{Finished, Running, run_to_end, said};
use dohle_integration_tests::requirement::{Missing, program};
use dohle_integration_tests::sources::{sources, texts};
use dohle_integration_tests::{java, node_js};

/// A program makes up to a hundred changes, on a machine that other tests keep busy.
pub(super) const RUN_TIME_MAX: Duration = Duration::from_secs(240);
const NEEDED_BY: &str = "the tests of the schema registry";

#[derive(Clone, Copy)]
pub(super) enum Toolchain {
    Curl,
    Gcc,
    Go,
    Java,
    Node,
    Python,
}

impl Toolchain {
    pub(super) fn check(self) -> Result<(), Missing> {
        match self {
            Self::Curl => program("curl", "--version", NEEDED_BY),
            Self::Gcc => program("gcc", "--version", NEEDED_BY),
            Self::Go => program("go", "version", NEEDED_BY),
            Self::Java => java::check_toolchain(NEEDED_BY),
            Self::Node => node_js::check_toolchain(NEEDED_BY),
            Self::Python => program("python3", "--version", NEEDED_BY),
        }
    }
}

/// A file or folder below `clients`.
pub(super) fn clients(path: &str) -> PathBuf {
    package_folder().join("clients").join(path)
}

/// Runs a program that must succeed.
pub(super) fn run(name: &str, command: Command) -> Result<Finished> {
    Running::start(name, command)?.succeed(RUN_TIME_MAX)
}

/// The folder with the programs for Node.js, whose parent has their `node_modules`.
pub(super) fn node_programs() -> Result<PathBuf> {
    node_js::installed(&clients("node/schema-registry"))
}

/// Builds a program once, with `go`, which must lack only the option `-o` and the package. `folders` have its sources.
pub(super) fn go_program(
    name: &str,
    folders: &[PathBuf],
    mut go: Command,
    package: &str,
) -> Result<PathBuf> {
    let sources = sources(folders, &[".go", "go.mod", "go.sum"])?;
    let version = said("go", &["version"])?;
    let made = made_once(name, &texts(&sources, &[&version]), |folder| {
        go.args(["-mod=readonly", "-buildvcs=false", "-trimpath", "-o"])
            .arg(folder.join(name))
            .arg(package);
        run_to_end(go)
    })?;

    Ok(made.join(name))
}

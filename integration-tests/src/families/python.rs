//! Python libraries. `clients/python/LIBRARY` has `driver.py` and `requirements.txt`, which pins every package. Modules
//! shared by the drivers are in `clients/python/shared`, which is on the import path.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::Result;

use super::clients;
use crate::cache::made_once;
use crate::process::run_to_end;
use crate::requirement::{Missing, program, version};
use crate::sources::{sources, texts};

/// One library.
#[derive(Debug, Clone)]
pub(super) struct Library {
    /// The driver's folder in `clients/python`.
    pub(super) folder: &'static str,
    /// The folder of another version of the library, if the driver shares the rest of its modules with that version.
    pub(super) shares_with: Option<&'static str>,
}

pub(super) fn toolchain() -> Result<(), Missing> {
    static TOOLCHAIN: OnceLock<Result<(), Missing>> = OnceLock::new();
    TOOLCHAIN
        .get_or_init(|| program("python3", "--version", "the Python clients"))
        .clone()
}

impl Library {
    pub(super) fn driver(&self) -> Result<Command> {
        let environment = environment(self.folder)?;
        let mut command = Command::new(environment.join("bin").join("python"));
        let imported = std::iter::once("shared")
            .chain(self.shares_with)
            .map(|folder| clients("python").join(folder));
        command.env("PYTHONPATH", std::env::join_paths(imported)?);

        command
            .arg("-B")
            .arg(clients("python").join(self.folder).join("driver.py"));
        Ok(command)
    }
}

/// The virtual environment with the packages of a folder in `clients/python`. Its programs need no build step.
///
/// # Errors
/// If the packages cannot be installed.
pub fn environment(name: &str) -> Result<PathBuf> {
    let requirements = sources(&[clients("python").join(name)], &["requirements.txt"])?;
    let version = version("python3", "--version")?;
    made_once(
        &format!("python-{name}"),
        &texts(&requirements, &[&version]),
        |folder| {
            let mut python = Command::new("python3");
            python.args(["-m", "venv"]).arg(folder);
            run_to_end(python)?;

            let mut pip = Command::new(folder.join("bin").join("python"));
            pip.args([
                "-m",
                "pip",
                "install",
                "--quiet",
                "--disable-pip-version-check",
                "--no-deps",
            ]);

            pip.args(["--only-binary", ":all:", "--requirement"])
                .arg(clients("python").join(name).join("requirements.txt"));
            run_to_end(pip)
        },
    )
}

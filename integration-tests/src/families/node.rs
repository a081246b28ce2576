//! Libraries for Node.js. `clients/node/LIBRARY` has `driver.mjs`, `package.json` and `package-lock.json`. Modules
//! shared by the drivers are in `clients/node` and are imported as `../NAME.mjs`.

use std::process::Command;
use std::sync::OnceLock;

use anyhow::Result;

use super::clients;
use crate::node_js::{check_toolchain, installed};
use crate::requirement::Missing;

/// One library.
#[derive(Debug, Clone)]
pub(super) struct Library {
    /// The driver's folder in `clients/node`.
    pub(super) folder: &'static str,
}

pub(super) fn toolchain() -> Result<(), Missing> {
    static TOOLCHAIN: OnceLock<Result<(), Missing>> = OnceLock::new();
    TOOLCHAIN
        .get_or_init(|| check_toolchain("the clients for Node.js"))
        .clone()
}

impl Library {
    pub(super) fn driver(&self) -> Result<Command> {
        let mut command = Command::new("node");
        command.arg(installed(&clients("node").join(self.folder))?.join("driver.mjs"));
        Ok(command)
    }
}

//! The container image takes the place of Kafka's images in manifests for Kubernetes.
//!
//! The folder `image` has the tests that a container engine can run.

mod deployment;
mod kubernetes;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::process::run_to_end;

const CHECKS_AT_ONCE: usize = 4;

/// Runs all manifests with the image that has this build context.
pub(crate) fn manifests_lead_to_brokers(context: &Path) -> Result<()> {
    let file = fs::read_to_string(context.join("Containerfile"))?;
    let command = file.split_once("\nCMD ").context("no command")?.1;
    let command: Vec<String> = serde_json::from_str(command.trim())?;

    let root = context.join("root");
    prepare_root(&root)?;

    in_parallel(kubernetes::samples()?, |deployment| {
        deployment.check(&root, &command)
    })
}

fn prepare_root(root: &Path) -> Result<()> {
    for folder in ["dev", "proc"] {
        fs::create_dir(root.join(folder))?;
    }

    // As `COPY` in the container file does it.
    let mut own = Command::new("chown");
    own.args(["--recursive", "1000:0"]).arg(root);
    run_to_end(own)?;

    // The user of the container must be able to reach the folder.
    for folder in root.ancestors().take(4) {
        let mut open = Command::new("chmod");
        open.arg("a+rx").arg(folder);
        run_to_end(open)?;
    }

    Ok(())
}

/// Runs independent checks side by side: new consumer groups wait for three seconds, and so would each check for the
/// one before it. The error describes all that have failed.
fn in_parallel<T>(
    items: impl IntoIterator<Item = T, IntoIter: Send>,
    check: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let items = Mutex::new(items.into_iter());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || {
        std::iter::from_fn(next)
            .filter_map(|item| check(item).err())
            .collect::<Vec<_>>()
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..CHECKS_AT_ONCE).map(|_| scope.spawn(work)).collect();
        let errors = workers.into_iter().flat_map(|worker| {
            worker
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        errors.map(|error| format!("{error:#}")).collect()
    });

    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));

    Ok(())
}

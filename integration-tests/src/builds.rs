//! The broker of another commit, which is built once and kept in the cache.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cache::made_once;
use crate::checkout::package_folder;
use crate::process::{run_to_end, spawn};

/// The commit of 0.4.0, from which upgrades are tested.
pub const PREVIOUS_RELEASE: &str = "8d7d964";

/// The binary that `name` stands for: a file, or a commit of this repository.
///
/// # Errors
/// It is neither of them, or the commit cannot be built.
pub fn binary_of(name: &str) -> Result<PathBuf> {
    let path = Path::new(name);
    if path.is_file() {
        let mut version = Command::new(path.canonicalize()?);
        version.arg("--version");
        run_to_end(version).with_context(|| format!("{name} is not a broker"))?;
        return path.canonicalize().with_context(|| name.to_owned());
    }

    ensure!(
        !path.exists(),
        "{name} is a folder; name the broker's binary, or a commit"
    );

    let commit = git(&[
        "rev-parse",
        "--quiet",
        "--verify",
        "--end-of-options",
        &format!("{name}^{{commit}}"),
    ]);

    let commit = commit
        .ok()
        .with_context(|| format!("{name} is neither a file nor a commit of this repository"))?;
    let folder = made_once("broker", &[commit.trim()], |folder| {
        build(commit.trim(), folder)
    })?;
    Ok(folder.join("dohle"))
}

/// Builds a commit in a worktree of its own, and copies the binary into `out`.
#[expect(clippy::print_stderr, reason = "the person who waits should learn why")]
fn build(commit: &str, out: &Path) -> Result<()> {
    eprintln!("building the broker of commit {commit}, which takes some minutes");

    let program = std::env::current_exe().context("find the path of the running program")?;
    let products = program
        .ancestors()
        .nth(2)
        .context("the running program is not in a target folder")?;

    // Cargo tells sources apart by their times only, so each checkout needs products of its own.
    let own_products = products.join("other-commit");
    std::fs::create_dir_all(&own_products)
        .with_context(|| format!("create {}", own_products.display()))?;

    if products.join("rocksdb").is_dir() && !own_products.join("rocksdb").exists() {
        // It is compiled again if the commit needs another version.
        let mut copy = Command::new("cp");
        copy.arg("-r")
            .arg(products.join("rocksdb"))
            .arg(&own_products);
        run_to_end(copy)?;
    }

    let sources = out.join("sources");
    let sources_name = sources.display().to_string();
    git(&[
        "worktree",
        "add",
        "--quiet",
        "--detach",
        &sources_name,
        commit,
    ])?;

    let mut make = Command::new("make");
    make.arg("build")
        .current_dir(&sources)
        .env("CARGO_TARGET_DIR", &own_products);

    // Set by the Makefile of this checkout.
    for variable in [
        "ROCKSDB_LIB_DIR",
        "ROCKSDB_STATIC",
        "MAKEFLAGS",
        "MAKELEVEL",
        "MFLAGS",
        "CARGO_MANIFEST_DIR",
    ] {
        make.env_remove(variable);
    }

    if std::env::var_os("RUSTC_WRAPPER")
        .is_some_and(|wrapper| Path::new(&wrapper).ends_with("scripts/compiler-cache"))
    {
        make.env_remove("RUSTC_WRAPPER");
    }

    // Its output shows the progress. Standard output is left to the caller.
    make.stdout(std::io::stderr());
    let built = spawn(&mut make).and_then(|mut make| make.wait());
    git(&["worktree", "remove", "--force", &sources_name])?;
    ensure!(
        built.context("run make")?.success(),
        "`make build` fails for commit {commit}"
    );

    let binary = own_products.join("dist").join("dohle");
    std::fs::copy(&binary, out.join("dohle"))
        .with_context(|| format!("copy {}", binary.display()))?;
    Ok(())
}

/// Runs git in this repository, and returns its output.
fn git(arguments: &[&str]) -> Result<String> {
    let mut git = Command::new("git");
    let said = git
        .args(arguments)
        .current_dir(package_folder())
        .output()
        .context("run git")?;
    ensure!(
        said.status.success(),
        "git {}: {}",
        arguments[0],
        String::from_utf8_lossy(&said.stderr).trim()
    );

    Ok(String::from_utf8_lossy(&said.stdout).into_owned())
}

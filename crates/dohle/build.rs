//! Finds the commit that is being built, and tells the linker to put the functions that serve records next to each
//! other.
//!
//! A request passes through about 250 functions, which would otherwise lie on 150 pages of the binary. At a low rate,
//! the processor has forgotten the addresses of these pages by the next request. `docs/decisions/hot-paths.md` has the
//! effect.
#![expect(
    clippy::disallowed_methods,
    reason = "a build script is not part of a simulation"
)]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// Patterns for the symbols, one in each line, with a paragraph for each kind of load. `scripts/hot-functions` writes
/// them.
const LIST: &str = "hot-functions.txt";
/// Names the commit of sources that are not a checkout.
const COMMIT: &str = "DOHLE_COMMIT";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={LIST}");
    println!("cargo::rerun-if-env-changed={COMMIT}");

    let commit = Some(variable(COMMIT))
        .filter(|named| !named.is_empty())
        .or_else(checked_out_commit);
    let commit = commit.unwrap_or_else(|| "unknown".to_owned());
    if !commit.chars().all(|letter| letter.is_ascii_graphic()) {
        return Err(io::Error::other(format!(
            "{COMMIT} must be one word in ASCII, not {commit:?}"
        )));
    }

    println!("cargo::rustc-env={COMMIT}={commit}");

    // Checkouts may share a target folder (scripts/compiler-cache).
    println!("cargo::rerun-if-env-changed=DOHLE_CHECKOUT");

    // `mold -run` replaces the linker without cargo's knowledge.
    println!("cargo::rerun-if-env-changed=MOLD_PATH");

    let out = PathBuf::from(variable("OUT_DIR"));
    let script = out.join("hot-functions.ld");
    fs::write(&script, linker_script(&fs::read_to_string(LIST)?))?;

    let order = format!("-T{}", script.display());
    let with_lld = lld_of_rust().map(|folder| {
        vec![
            format!("-B{folder}"),
            "-fuse-ld=lld".to_owned(),
            order.clone(),
        ]
    });

    for arguments in with_lld.into_iter().chain([vec![order]]) {
        if linker_accepts(&arguments, &out)? {
            arguments
                .iter()
                .for_each(|argument| println!("cargo::rustc-link-arg-bins={argument}"));
            return Ok(());
        }
    }

    println!(
        "cargo::warning=this linker cannot order functions, so the broker will need more CPU at low rates"
    );
    Ok(())
}

/// The folder in which rustup puts lld, unless rustc uses that anyway or the user has chosen a linker. GNU ld needs
/// many minutes to match the patterns against all functions.
fn lld_of_rust() -> Option<String> {
    if variable("CARGO_CFG_TARGET_ARCH") == "x86_64"
        || variable("CARGO_ENCODED_RUSTFLAGS").contains("-fuse-ld")
    {
        return None;
    }

    let sysroot = Command::new(variable("RUSTC"))
        .args(["--print", "sysroot"])
        .output()
        .ok()?
        .stdout;

    Some(format!(
        "{}/lib/rustlib/{}/bin/gcc-ld",
        String::from_utf8(sysroot).ok()?.trim(),
        variable("HOST")
    ))
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Returns the start of the hash, and makes cargo ask again after the next commit.
fn checked_out_commit() -> Option<String> {
    // Unpacked sources may lie in the checkout of another project.
    if git(&["rev-parse", "--show-prefix"])? != "crates/dohle/" {
        return None;
    }

    // A commit changes the branch, which has no file of its own while it is packed, and the log of HEAD.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD", "reftable/tables.list"]
        .into_iter()
        .chain(branch.as_deref())
    {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }

    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let said = Command::new("git")
        .args(arguments)
        .output()
        .ok()
        .filter(|said| said.status.success())?;
    Some(String::from_utf8_lossy(&said.stdout).trim().to_owned())
}

/// Makes one rule of each paragraph, because lld goes through all sections for each rule.
fn linker_script(list: &str) -> String {
    let lines: Vec<&str> = list
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
        .collect();

    // Each function has a section of its own, whose name also says whether the compiler expects it to be called rarely.
    let sections = |symbol: &&str| format!(".text.{symbol} .text.unlikely.{symbol}");
    let rules: Vec<String> = lines
        .split(|line| line.is_empty())
        .filter(|paragraph| !paragraph.is_empty())
        .map(|paragraph| {
            format!(
                "*({})",
                paragraph
                    .iter()
                    .map(sections)
                    .collect::<Vec<_>>()
                    .join("\n")
            )
        })
        .collect();

    format!(
        "SECTIONS {{ .text.hot : {{\n{}\n}} }} INSERT BEFORE .text;\n",
        rules.join("\n")
    )
}

/// GNU ld and lld accept the script, while gold and mold refuse it.
fn linker_accepts(arguments: &[String], out: &Path) -> io::Result<bool> {
    let source = out.join("empty.rs");
    fs::write(&source, "fn main() {}")?;

    let mut rustc = Command::new(variable("RUSTC"));
    rustc
        .arg(source)
        .arg("--out-dir")
        .arg(out)
        .args(["--target", &variable("TARGET")]);

    rustc.args(
        variable("CARGO_ENCODED_RUSTFLAGS")
            .split('\x1f')
            .filter(|flag| !flag.is_empty()),
    );
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));

    Ok(rustc
        .args(
            arguments
                .iter()
                .map(|argument| format!("-Clink-arg={argument}")),
        )
        .output()?
        .status
        .success())
}

//! Tells the linker to put the functions that serve records next to each other.
//!
//! A request passes through about 250 functions, which would otherwise lie on 150 pages of the binary. At a low rate, the processor
//! has forgotten the addresses of these pages by the next request. `docs/decisions/hot-paths.md` has the effect.
#![expect(clippy::disallowed_methods, reason = "a build script is not part of a simulation")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// Patterns for the symbols, one in each line, with a paragraph for each kind of load. `scripts/hot-functions` writes them.
const LIST: &str = "hot-functions.txt";
/// The same for the legacy mangling of symbols, which is the default before Rust 1.97.
const LEGACY_LIST: &str = "hot-functions-legacy.txt";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={LIST}");
    println!("cargo::rerun-if-changed={LEGACY_LIST}");
    // `mold -run` replaces the linker without cargo's knowledge.
    println!("cargo::rerun-if-env-changed=MOLD_PATH");
    let out = PathBuf::from(variable("OUT_DIR"));
    let script = out.join("hot-functions.ld");
    let list = if has_legacy_mangling(&out)? { LEGACY_LIST } else { LIST };
    fs::write(&script, linker_script(&fs::read_to_string(list)?))?;
    if linker_accepts(&script, &out)? {
        println!("cargo::rustc-link-arg-bins=-T{}", script.display());
    } else {
        println!("cargo::warning=this linker cannot order functions, so the broker will need more CPU at low rates");
    }
    Ok(())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Makes one rule of each paragraph, because lld goes through all sections for each rule.
fn linker_script(list: &str) -> String {
    let lines: Vec<&str> = list.lines().map(str::trim).filter(|line| !line.starts_with('#')).collect();
    // Each function has a section of its own, whose name also says whether the compiler expects it to be called rarely.
    let sections = |symbol: &&str| format!(".text.{symbol} .text.unlikely.{symbol}");
    let rules: Vec<String> = lines
        .split(|line| line.is_empty())
        .filter(|paragraph| !paragraph.is_empty())
        .map(|paragraph| format!("*({})", paragraph.iter().map(sections).collect::<Vec<_>>().join("\n")))
        .collect();
    format!("SECTIONS {{ .text.hot : {{\n{}\n}} }} INSERT BEFORE .text;\n", rules.join("\n"))
}

/// GNU ld and lld accept the script, while gold and mold refuse it.
fn linker_accepts(script: &Path, out: &Path) -> io::Result<bool> {
    Ok(empty_program(out)?.arg(format!("-Clink-arg=-T{}", script.display())).output()?.status.success())
}

/// The mangling depends on the compiler's version and on its flags, so this looks at a symbol that it has made.
fn has_legacy_mangling(out: &Path) -> io::Result<bool> {
    let assembly = empty_program(out)?.args(["--emit=asm=-", "-Ccodegen-units=1"]).output()?.stdout;
    Ok(String::from_utf8_lossy(&assembly).contains("_ZN5empty4main"))
}

/// Returns the command that builds an empty program as cargo will build the broker.
fn empty_program(out: &Path) -> io::Result<Command> {
    let source = out.join("empty.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(source).arg("--out-dir").arg(out).args(["--target", &variable("TARGET")]);
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Ok(rustc)
}

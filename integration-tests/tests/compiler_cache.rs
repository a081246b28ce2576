//! Checks that `scripts/compiler-cache` and `scripts/rustdoc` work on what has changed and nothing else, when checkouts
//! share a target folder.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::requirement::{everything_is_required, program};
use tempfile::TempDir;

/// A program that prints something from each kind of input. It reaches `base` only through `middle`.
const PROJECT: [(&str, &str); 9] = [
    (
        "Cargo.toml",
        "[workspace]\nresolver = '3'\nmembers = ['base', 'middle', 'program']",
    ),
    ("clippy.toml", ""),
    (
        "base/Cargo.toml",
        "[package]\nname = 'base'\nedition = '2024'",
    ),
    (
        "base/src/lib.rs",
        "pub fn word() -> &'static str { \"first\" }",
    ),
    (
        "middle/Cargo.toml",
        "[package]\nname = 'middle'\nedition = '2024'\n[dependencies]\nbase.path = '../base'",
    ),
    (
        "middle/src/lib.rs",
        "pub fn word() -> &'static str { base::word() }",
    ),
    (
        "program/Cargo.toml",
        "[package]\nname = 'program'\nedition = '2024'\n[dependencies]\nmiddle.path = '../middle'",
    ),
    ("program/src/some text", "text"),
    (
        "program/src/main.rs",
        r#"fn main() { print!("{} {} {}", middle::word(), include_str!("some text"), option_env!("GREETING").unwrap_or("-")) }"#,
    ),
];

/// Records the crates that are really compiled. `SAVE` is a command that runs before the compiler seems to have
/// finished.
const COMPILER: &str = r#"#!/bin/sh
rustc "$@" || exit
case "$*" in *extra-filename*) echo "$2" >>"$(dirname "$0")/compiled"; eval "${SAVE:-}" ;; esac
"#;

/// Records the crates that are really checked. It takes its own folder off the `PATH` to reach the real rustdoc.
const RUSTDOC: &str = r#"#!/bin/sh
PATH=${PATH#*:} rustdoc "$@" || exit
case "$*" in *--crate-name*) echo "$CARGO_PKG_NAME" >>"$(dirname "$0")/../checked"; eval "${SAVE:-}" ;; esac
"#;

fn script() -> PathBuf {
    package_folder().join("../scripts/compiler-cache")
}

/// Checkouts `a` and `b c` of the project, and their target folder.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(TempDir::new().expect("a temporary folder"));
        for checkout in ["a", "b c"] {
            for (file, text) in PROJECT {
                machine.write(&format!("{checkout}/{file}"), text);
            }

            machine.write(
                &format!("{checkout}/.cargo/config.toml"),
                include_str!("../../.cargo/config.toml"),
            );
        }

        for (file, text) in [("rustc", COMPILER), ("bin/rustdoc", RUSTDOC)] {
            machine.write(file, text);
            fs::set_permissions(machine.path(file), fs::Permissions::from_mode(0o755))
                .expect("the file is ours");
        }

        machine
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.path(file);
        fs::create_dir_all(path.parent().unwrap_or(Path::new("/"))).expect("the folder is ours");
        fs::write(path, text).expect("the folder is ours");
    }

    fn cargo(&self, checkout: &str, command: &str, variables: &[(&str, &str)]) -> Output {
        self.write("compiled", "");

        Command::new("cargo")
            .args(["--offline", "--quiet"])
            .args(command.split(' '))
            .current_dir(self.path(checkout))
            // A shell tells its children by which links it has reached its folder.
            .env("PWD", self.path(checkout))
            .env_remove("CARGO_BUILD_BUILD_DIR")
            .env("CARGO_TARGET_DIR", self.path("target"))
            .env("CARGO_INCREMENTAL", "0")
            .env("RUSTC", self.path("rustc"))
            .env("RUSTC_WRAPPER", script())
            .envs(variables.iter().copied())
            .output()
            .expect("cargo starts")
    }

    /// Returns what the program prints, and the crates that were compiled for it.
    fn run(&self, checkout: &str, variables: &[(&str, &str)]) -> [String; 2] {
        let output = self.cargo(checkout, "run", variables);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        let compiled = fs::read_to_string(self.path("compiled")).expect("the file is ours");
        [
            String::from_utf8_lossy(&output.stdout).into(),
            compiled.trim().replace('\n', " "),
        ]
    }

    /// Runs `scripts/rustdoc` as `make lint` does. Returns whether it has warned, and the crates that were checked.
    fn document(&self, checkout: &str, variables: &[(&str, &str)]) -> (bool, String) {
        self.write("checked", "");

        let path = format!(
            "{}:{}",
            self.path("bin").display(),
            std::env::var("PATH").expect("there is a PATH")
        );

        let wrapper = script().with_file_name("rustdoc").display().to_string();
        let variables = [
            &[("PATH", path.as_str()), ("RUSTDOC", wrapper.as_str())],
            variables,
        ]
        .concat();
        let output = self.cargo(checkout, "doc --no-deps", &variables);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        let checked = fs::read_to_string(self.path("checked")).expect("the file is ours");
        let mut checked: Vec<&str> = checked.lines().collect();
        checked.sort_unstable();
        (
            String::from_utf8_lossy(&output.stderr).contains("unresolved link"),
            checked.join(" "),
        )
    }
}

#[test]
fn equal_checkout_compiles_nothing() {
    let machine = Machine::new();
    assert_eq!(
        machine.run("a", &[]),
        ["first text -", "base middle program"]
    );

    machine.write("b c/base/src/lib.rs", PROJECT[3].1);
    assert_eq!(machine.run("b c", &[]), ["first text -", ""]);
    assert_eq!(machine.run("a", &[]), ["first text -", ""]);
}

#[test]
fn checkout_runs_its_own_code_although_its_files_are_older_than_the_last_build() {
    let machine = Machine::new();
    machine.write(
        "b c/base/src/lib.rs",
        &PROJECT[3].1.replace("first", "other"),
    );

    assert_eq!(machine.run("a", &[])[0], "first text -");
    assert_eq!(
        machine.run("b c", &[]),
        ["other text -", "base middle program"]
    );
    assert_eq!(machine.run("a", &[])[0], "first text -");
}

#[test]
fn only_what_was_compiled_without_the_cache_is_distrusted() {
    let machine = Machine::new();
    let distrust = || {
        let mut command = Command::new(script());
        command
            .arg("--distrust")
            .arg(machine.path("target"))
            .args(["base", "middle", "program"]);
        assert!(command.status().unwrap().success());
    };

    machine.write(
        "b c/base/src/lib.rs",
        &PROJECT[3].1.replace("first", "other"),
    );
    distrust();
    assert_eq!(
        machine.run("b c", &[("RUSTC_WRAPPER", "")])[0],
        "other text -"
    );

    distrust();
    assert_eq!(machine.run("a", &[])[0], "first text -");

    distrust();
    assert_eq!(
        machine.run("a", &[("RUSTC_WRAPPER", "")]),
        ["first text -", ""]
    );
}

#[test]
fn cargo_finds_nothing_to_do_after_a_reuse() {
    let machine = Machine::new();
    machine.run("a", &[]);
    machine.write("b c/base/src/lib.rs", PROJECT[3].1);
    machine.run("b c", &[]);
    assert_eq!(
        machine.run("b c", &[("RUSTC_WRAPPER", "")]),
        ["first text -", ""]
    );
}

#[test]
fn options_of_the_compiler_are_inputs() {
    let machine = Machine::new();
    machine.write(
        "b c/base/Cargo.toml",
        &format!("{}\n[lints.rust]\nmissing_docs = 'deny'", PROJECT[2].1),
    );
    machine.run("a", &[]);

    let output = machine.cargo("b c", "build", &[]);
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("missing documentation"),
        "{output:?}"
    );
}

#[test]
fn static_libraries_are_inputs() {
    let machine = Machine::new();
    let build = format!(
        "rustc --package program -- -L native={}",
        machine.path("native").display()
    );
    let compiled = |checkout| {
        assert!(machine.cargo(checkout, &build, &[]).status.success());
        fs::read_to_string(machine.path("compiled")).unwrap()
    };

    machine.write("native/libc++.a", "one");
    compiled("a");
    assert_eq!(compiled("b c"), "");

    machine.write("native/libc++.a", "another");
    assert_eq!(compiled("a"), "program\n");
}

#[test]
fn included_files_and_variables_are_inputs() {
    let machine = Machine::new();
    machine.run("a", &[]);
    machine.write("b c/program/src/some text", "more");
    assert_eq!(machine.run("b c", &[]), ["first more -", "program"]);
    assert_eq!(
        machine.run("b c", &[("GREETING", "")]),
        ["first more ", "program"]
    );
    assert_eq!(
        machine.run("b c", &[("GREETING", "hello")]),
        ["first more hello", "program"]
    );
}

#[test]
fn file_that_a_build_script_gives_to_the_linker_is_an_input() {
    let machine = Machine::new();
    let script = r#"fn main() {
        let options = std::env::var("OUT_DIR").unwrap() + "/options";
        std::fs::copy("options", &options).unwrap();
        println!("cargo::rustc-link-arg=@{options}");
    }"#;

    for checkout in ["a", "b c"] {
        machine.write(&format!("{checkout}/program/build.rs"), script);
        machine.write(&format!("{checkout}/program/options"), "-s");
    }

    machine.run("a", &[]);
    assert_eq!(machine.run("b c", &[])[1], "");

    machine.write("a/program/options", "-g");
    assert_eq!(machine.run("a", &[])[1], "program");
}

#[test]
fn file_that_is_saved_during_its_compilation_is_compiled_again() {
    let machine = Machine::new();
    let save = "[ $2 != base ] || sed -i s/first/saved/ base/src/lib.rs";
    assert_eq!(machine.run("a", &[("SAVE", save)])[0], "first text -");
    assert_eq!(machine.run("a", &[])[0], "saved text -");
}

#[test]
fn result_that_was_changed_in_place_is_not_reused() {
    let machine = Machine::new();
    machine.run("a", &[]);
    machine.write("target/debug/program", "damaged");
    assert_eq!(machine.run("b c", &[]), ["first text -", "program"]);
}

#[test]
fn warnings_and_errors_are_repeated() {
    let machine = Machine::new();
    for (fault, message) in [
        ("fn spare() {}", "`spare` is never used"),
        ("fn wrong() -> u8 {}", "mismatched types"),
    ] {
        for checkout in ["a", "b c"] {
            machine.write(
                &format!("{checkout}/base/src/lib.rs"),
                &format!("{} {fault}", PROJECT[3].1),
            );

            let output = machine.cargo(checkout, "build", &[]);
            assert!(
                String::from_utf8_lossy(&output.stderr).contains(message),
                "{output:?}"
            );
            assert_eq!(output.status.success(), fault.contains("spare"));
        }
    }
}

#[test]
fn clippy_follows_the_settings_of_the_checkout_that_runs_it() {
    if let Err(missing) = program(
        "cargo-clippy",
        "--version",
        "the test of the linter's settings",
    ) {
        assert!(!everything_is_required(), "{missing}");
        eprintln!("skipped: {missing}");
        return;
    }

    let rule = "disallowed-methods = ['base::word']";
    for (first, second, settings) in [
        ("a", "b c", "clippy.toml"),
        ("b c", "a", "clippy.toml"),
        ("link", "b c", "clippy.toml"),
        ("a", "b c", "middle/clippy.toml"),
        ("a", "b c", "middle/.clippy.toml"),
    ] {
        let machine = Machine::new();
        symlink("a", machine.path("link")).unwrap();

        let objects = |checkout| {
            let output = machine.cargo(checkout, "clippy", &[]);
            assert!(output.status.success(), "{output:?}");
            String::from_utf8_lossy(&output.stderr).contains("disallowed method")
        };
        machine.write(&format!("{second}/{settings}"), rule);
        assert!(!objects(first));
        assert!(objects(second), "{second}/{settings}");
    }
}

#[test]
fn rustdoc_checks_what_has_changed_or_had_a_warning() {
    let machine = Machine::new();
    let linking = format!(
        "/// Calls [`base::word`] or [`base::other`].\n{}",
        PROJECT[5].1
    );
    for checkout in ["a", "b c"] {
        machine.write(&format!("{checkout}/middle/src/lib.rs"), &linking);
        machine.write(
            &format!("{checkout}/base/src/lib.rs"),
            &format!("{} pub fn other() {{}}", PROJECT[3].1),
        );
    }

    assert_eq!(
        machine.document("a", &[]),
        (false, "base middle program".into())
    );
    assert_eq!(machine.document("b c", &[]), (false, String::new()));

    machine.write("b c/program/src/some text", "other text");
    assert_eq!(machine.document("b c", &[]), (false, "program".into()));

    machine.write("b c/base/src/lib.rs", PROJECT[3].1);
    assert_eq!(
        machine.document("b c", &[]),
        (true, "base middle program".into())
    );
    assert_eq!(machine.document("b c", &[]), (true, "middle".into()));
    assert_eq!(
        machine.document("b c", &[("RUSTC_WRAPPER", "")]),
        (true, "base middle program".into())
    );
}

#[test]
fn rustdoc_checks_again_what_was_saved_during_its_check() {
    let machine = Machine::new();
    let save = "[ $CARGO_PKG_NAME != program ] || sed -i '1i //! [missing]' program/src/main.rs";
    assert!(!machine.document("a", &[("SAVE", save)]).0);
    assert_eq!(machine.document("a", &[]), (true, "program".into()));
}

#[test]
fn rustdoc_checks_documentation_from_outside_the_package_every_time() {
    let machine = Machine::new();
    machine.write(
        "a/base/src/lib.rs",
        &format!(
            "#![doc = include_str!(\"../../page.md\")]\n{}",
            PROJECT[3].1
        ),
    );

    machine.write("a/page.md", "A page.");
    assert!(!machine.document("a", &[]).0);

    machine.write("a/page.md", "A [missing] link.");
    assert!(machine.document("a", &[]).0);
}

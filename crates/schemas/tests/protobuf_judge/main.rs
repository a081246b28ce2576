//! `protoc` judges the parser, the printer and the descriptors. It needs Python and PyPI, so the test is ignored.
//!
//! `judge.py` makes the files and compares the results. It sends a line with a schema and the names and texts of its
//! references, and gets back a line with what this crate makes of it. All of these are in Base64.

#![expect(clippy::unwrap_used, reason = "a failure ends the test")]

use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_schemas::{Reference, Schema, SchemaType, Strictness};

const PACKAGES: [&str; 3] = [
    "grpcio-tools==1.86.1",
    "protobuf==7.37.1",
    "googleapis-common-protos==1.76.0",
];

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// A Python that has the packages. `pip` fetches nothing once they are there.
fn python() -> PathBuf {
    let home_cache = || env::home_dir().unwrap().join(".cache");
    let cache = env::var_os("XDG_CACHE_HOME")
        .filter(|it| !it.is_empty())
        .map_or_else(home_cache, PathBuf::from);
    let environment = cache.join("dohle/protobuf-judge");
    if !environment.join("bin/pip").exists() {
        run(Command::new("python3")
            .args(["-m", "venv"])
            .arg(&environment));
    }

    let python = environment.join("bin/python");
    run(Command::new(&python)
        .args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
        ])
        .args(PACKAGES));

    python
}

/// The error, or else the three texts and the descriptor. A request with two parts asks for a built-in file.
fn answer(request: &[String]) -> Vec<String> {
    if let [path, question] = request {
        assert_eq!(question, "built-in");
        return vec![dohle_schemas::protobuf::built_in_file(path).unwrap()];
    }

    let references: Vec<_> = request[1..]
        .chunks(2)
        .map(|pair| Reference {
            name: &pair[0],
            text: &pair[1],
        })
        .collect();

    match Schema::parse(
        SchemaType::Protobuf,
        &request[0],
        &references,
        Strictness::New,
    ) {
        Ok(ref schema @ Schema::Protobuf(ref model)) => {
            vec![
                schema.canonical_text(),
                schema.normalized_text(),
                schema.lookup_text(),
                model.serialized(),
            ]
        }
        Ok(other) => panic!("{other:?}"),
        Err(error) => vec![error.to_string()],
    }
}

#[test]
#[ignore = "installs protoc from PyPI"]
fn protoc_agrees() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/protobuf_judge/judge.py");
    let mut judge = Command::new(python())
        .args(["-B", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let mut answers = judge.stdin.take().unwrap();
    for line in BufReader::new(judge.stdout.take().unwrap()).lines() {
        let decoded = |part: &str| String::from_utf8(STANDARD.decode(part).unwrap()).unwrap();
        let request: Vec<String> = line.unwrap().split(' ').map(decoded).collect();
        let parts: Vec<String> = answer(&request)
            .iter()
            .map(|part| STANDARD.encode(part))
            .collect();
        writeln!(answers, "{}", parts.join(" ")).unwrap();
    }

    assert!(
        judge.wait().unwrap().success(),
        "the differences are printed above"
    );
}

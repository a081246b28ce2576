//! Runs Confluent's classes. Flink's artifact contains them, and unlike Confluent's own it is in Maven Central.

#![expect(clippy::disallowed_methods, reason = "the files are for Java")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The group, the name and the version.
const ARTIFACTS: [[&str; 3]; 2] = [
    [
        "org.apache.flink",
        "flink-sql-avro-confluent-registry",
        "2.3.0",
    ],
    ["org.slf4j", "slf4j-api", "1.7.36"],
];

/// The answers of `Judge.java`, a line for each question.
pub(crate) fn answers(questions: &str) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory is made");
    let questions_file = directory.path().join("questions");
    let answers_file = directory.path().join("answers");
    fs::write(&questions_file, questions).expect("the questions are written");

    let class_path = env::join_paths(ARTIFACTS.map(jar)).expect("the paths have no colon");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/avro_judge/Judge.java");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"])
        .arg(class_path);
    run(java.arg(source).arg(questions_file).arg(&answers_file));

    fs::read_to_string(answers_file).expect("the answers are read")
}

/// The file of an artifact, which is fetched once.
fn jar([group, name, version]: [&str; 3]) -> PathBuf {
    let home_cache = || Path::new(&env::var_os("HOME").expect("HOME is set")).join(".cache");
    let cache = env::var_os("XDG_CACHE_HOME")
        .filter(|it| !it.is_empty())
        .map_or_else(home_cache, PathBuf::from);
    let directory = cache.join("dohle");

    let file_name = format!("{name}-{version}.jar");
    let jar = directory.join(&file_name);
    if !jar.exists() {
        // An interrupted download must not look like a whole one.
        fs::create_dir_all(&directory).expect("the cache is made");

        let download = tempfile::tempdir_in(&directory).expect("a directory is made in the cache");
        let mut maven = Command::new("mvn");
        maven.args([
            "--quiet",
            "--batch-mode",
            "dependency:copy",
            &format!("-Dartifact={group}:{name}:{version}"),
        ]);

        run(maven.arg(format!("-DoutputDirectory={}", download.path().display())));
        fs::rename(download.path().join(file_name), &jar).expect("the jar is moved into the cache");
    }

    jar
}

fn run(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?} does not start: {error}"));
    let messages = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{command:?} fails: {}",
        String::from_utf8_lossy(&messages)
    );
}

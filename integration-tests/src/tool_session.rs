//! Kafka's tools in one JVM, because each JVM takes about a second to start. `kafka-tools/session` has the Java side.

use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Result, ensure};

use crate::checkout::package_folder;
use crate::java::{classes, java};
use crate::process::{Finished, Running};
use crate::waiting::PATIENCE;

/// A JVM that runs one tool after the other. It starts with the first call, and again if a tool has ended it.
pub struct ToolSession {
    class_path: [PathBuf; 2],
    running: Option<Running>,
}

impl ToolSession {
    /// Prepares a session with the tools in this folder of jars.
    ///
    /// # Errors
    /// The Java side cannot be compiled.
    pub fn new(jars: &Path) -> Result<Self> {
        let compiled = classes(
            "kafka-tool-session",
            &[package_folder().join("kafka-tools/session")],
            jars,
        )?;

        Ok(Self {
            class_path: [compiled, jars.join("*")],
            running: None,
        })
    }

    /// Runs the main method of `class`, with `input` as its standard input. The exit code is left to the caller to
    /// check.
    ///
    /// # Errors
    /// An argument contains a tab or a line break, Java does not start, or the tool does not end in time.
    pub fn run(
        &mut self,
        class: &str,
        arguments: &[impl AsRef<str>],
        input: &str,
    ) -> Result<Finished> {
        let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
        let what = format!("{class} {}", arguments.join(" "));
        ensure!(
            !what.contains(['\t', '\n']),
            "a session cannot pass on the arguments of {what:?}"
        );

        let mut jvm = match self.running.take() {
            Some(running) => running,
            None => {
                let mut command = java(&self.class_path);
                command.arg("ToolSession");
                Running::start("Kafka's tools", command)?
            }
        };

        let input = input.replace('\n', "\\n").replace('\t', "\\t");
        let before = jvm.output().len();
        jvm.write(&([&[class, &input], &arguments[..]].concat().join("\t") + "\n"))?;

        let code = jvm.wait_for(&what, PATIENCE, |lines| {
            lines[before..]
                .iter()
                .find_map(|line| line.strip_prefix("exit|"))
                .map(str::to_owned)
        })?;

        let answer = jvm.output().split_off(before);
        let part = |mark: &str| {
            answer
                .iter()
                .filter_map(|line| line.strip_prefix(mark))
                .map(str::to_owned)
                .collect()
        };

        let status = if code == "ended" {
            jvm.wait(PATIENCE)?
        } else {
            self.running = Some(jvm);
            // The exit code is the second byte of a wait status.
            ExitStatus::from_raw((code.parse::<i32>()? & 0xff) << 8)
        };

        Ok(Finished {
            status,
            output: part("out|"),
            errors: part("err|"),
        })
    }
}

//! `dohle storage split` and `merge`, and `dohle check-join`, on real files. The journeys use them beside an Apache
//! Kafka.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::nodes::combined;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::command_line::dohle;
use crate::stage::{Suite, trial_with_brokers};

pub(crate) fn trials(_: &Arc<Suite>) -> Vec<Trial> {
    let name = "joining_commands::node_is_split_and_merged".to_owned();
    vec![trial_with_brokers(name, || {
        node_is_split_and_merged().map(|()| Completion::Completed)
    })]
}

/// Runs a command, and checks its outcome and its words.
fn expect(arguments: &[&str], is_success: bool, words: &str) -> Result<()> {
    let said = dohle(arguments)?;
    ensure!(
        said.status.success() == is_success && format!("{said:?}").contains(words),
        "{arguments:?}: {said:?}"
    );
    Ok(())
}

fn server(file: &Path) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.arg("server").arg(file);
    Running::start(file.display().to_string(), command)
}

fn node_is_split_and_merged() -> Result<()> {
    let alone = "offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1";
    let mut nodes = combined(1)?.settings(alone).start()?;
    let path = nodes[1].settings_file();
    let address = nodes[1].address();
    std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;

    // Usually another file system.
    let elsewhere = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let file = path.to_string_lossy();
    let folder = elsewhere.path().join("metadata");
    let split = [
        "storage",
        "split",
        "--config",
        &file,
        "--metadata-dir",
        &folder.to_string_lossy(),
    ]
    .map(str::to_owned);

    let split = split.each_ref().map(String::as_str);
    let merge = ["storage", "merge", "--config", &file];

    let topics = |arguments: &[&str], words| {
        expect(
            &[&["kafka-topics", "--bootstrap-server", &address], arguments].concat(),
            true,
            words,
        )
    };

    topics(&["--create", "--topic", "before"], "Created")?;
    expect(
        &["check-join", "--config", &file],
        true,
        "nothing stands in the way",
    )?;

    expect(
        &[
            "check-join",
            "--config",
            &file,
            "--override",
            "security.providers=a.B",
        ],
        false,
        "1 obstacle",
    )?;

    expect(&split, false, "stop the node first")?;

    nodes[1].stop()?;
    expect(&split, true, "Split.")?;
    expect(&["server", &file], false, "dohle storage merge")?;
    expect(
        &["storage", "adopt", "--config", &file],
        false,
        "dohle storage merge",
    )?;

    let files = ["controller", "broker"]
        .map(|role| path.with_file_name(format!("server-{role}.properties")));
    ensure!(
        std::fs::metadata(&files[1])?.permissions().mode() & 0o777 == 0o600,
        "the settings may contain passwords"
    );

    let controller = server(&files[0])?;
    let broker = server(&files[1])?;
    let status = || {
        dohle(&["status", "--bootstrap-server", &address])
            .ok()
            .filter(|said| said.status.success())
    };
    let said = wait_for("a healthy cluster", PATIENCE, status)?;
    ensure!(
        said.output.last().is_some_and(|line| line == "no problems"),
        "{said:?}"
    );

    topics(&["--create", "--topic", "between"], "Created")?;

    for process in [broker, controller] {
        expect(&merge, false, "stop the node first")?;
        process.terminate();
        process.succeed(PATIENCE)?;
    }

    expect(&merge, true, "Merged.")?;
    ensure!(
        !files[1].exists(),
        "a service could start with the broker's file"
    );

    expect(
        &["server", &format!("{}.merged", files[0].display())],
        false,
        "meta.properties",
    )?;
    nodes.start(1)?;
    topics(&["--list"], r#"["before", "between"]"#)?;

    // If the tests run as root, the files belong to another user from here on.
    nodes[1].stop()?;
    let identity = nodes[1].data().join("meta.properties");
    let nobody = 65534;

    if std::fs::metadata(&identity)?.uid() == 0 {
        chown(&identity, Some(nobody), None)?;
    }

    expect(
        &["storage", "release", "--config", &file],
        true,
        "Released.",
    )?;

    let vote = nodes[1].data().join("__cluster_metadata-0/quorum-state");
    ensure!(
        std::fs::metadata(vote)?.uid() == std::fs::metadata(identity)?.uid(),
        "Kafka could not write its vote"
    );

    Ok(())
}

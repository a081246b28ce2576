//! Damaged files of partitions: recovery, `dohle storage verify`, and the commands for lost records.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::observer::Observer;
use libtest_mimic::{Completion, Trial};

use crate::command_line::dohle;
use crate::stage::{Suite, trial_with_brokers};

const TOPIC: &str = "damaged";
/// Number of batches. Each contains one record.
const BATCHES: usize = 30;

pub(crate) fn trials(_suite: &Arc<Suite>) -> Vec<Trial> {
    let test = || keeps_what_follows_damage().map(|()| Completion::Completed);
    let loss = || reports_loss_until_accepted().map(|()| Completion::Completed);
    vec![
        trial_with_brokers(
            "damaged_files::valid_batches_after_damage_are_kept_and_reported".to_owned(),
            test,
        ),
        trial_with_brokers(
            "damaged_files::lost_records_are_reported_until_their_loss_is_accepted".to_owned(),
            loss,
        ),
    ]
}

/// A batch is damaged while the node is down after a crash.
fn keeps_what_follows_damage() -> Result<()> {
    // A replay of the journal would mend the batch.
    let mut broker = Broker::start(BrokerOptions::with(&["log.fsync.enable=false"]))?;
    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic(TOPIC, 1, &[])?;

    for number in 0..BATCHES {
        observer.send(
            TOPIC,
            0,
            [(None, format!("{number} {}", "x".repeat(500)))],
            &[],
        )?;
    }

    let folder = broker.data().join(format!("{TOPIC}-0"));
    verify(&folder, true, "")?;
    broker.kill();

    let segment = folder.join(format!("{:020}.log", 0));
    let mut bytes = std::fs::read(&segment)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&segment, &bytes)?;
    verify(&folder, false, "00000000000000000000.log")?;

    broker.start_again()?;
    let observer = Observer::new(&broker.bootstrap())?;
    let left = observer.records(TOPIC)?;
    ensure!(
        (BATCHES / 2 - 2..BATCHES).contains(&left.len()),
        "{} of {BATCHES} records are left",
        left.len()
    );

    for (number, record) in left.iter().enumerate() {
        ensure!(
            record.value.starts_with(&format!("{number} ")),
            "record {number} is {:?}",
            record.value
        );
    }

    let kept: Vec<_> = std::fs::read_dir(&folder)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "damaged")
        })
        .collect();

    ensure!(kept.len() == 1, "the rest is kept in {kept:?}");

    let rest = std::fs::read(&kept[0])?;
    ensure!(
        bytes.ends_with(&rest) && rest.len() > bytes.len() / 3,
        "only {} bytes are kept",
        rest.len()
    );

    broker.wait_for_log(&["damaged", TOPIC])?;
    observer.send(TOPIC, 0, [(None, "after".to_owned())], &[])?;
    verify(&folder, true, "")
}

/// A bit flips in the only replica while its node is running.
fn reports_loss_until_accepted() -> Result<()> {
    let broker = Broker::start(BrokerOptions::default())?;
    let bootstrap = broker.bootstrap();
    let observer = Observer::new(&bootstrap)?;
    observer.create_topic(TOPIC, 1, &[])?;

    for number in 0..BATCHES {
        observer.send(TOPIC, 0, [(None, format!("record {number:02}"))], &[])?;
    }

    let run = |arguments: &[&str], is_good: bool, reported: &str| {
        let finished = dohle(&[arguments, &["--bootstrap-server", &bootstrap]].concat())?;
        let said = finished.text();
        ensure!(
            finished.status.success() == is_good && said.contains(reported),
            "{arguments:?}: {said}"
        );

        Ok(())
    };

    let check = ["recover", "check", "--topic", TOPIC];
    run(&check, true, "No damage remains.")?;

    let segment = broker.data().join(format!("{TOPIC}-0/{:020}.log", 0));
    let position = std::fs::read(&segment)?
        .windows(9)
        .position(|bytes| bytes == b"record 17")
        .context("the value")?;
    File::options()
        .write(true)
        .open(&segment)?
        .write_all_at(b"R", position as u64)?;

    run(&check, false, "Lost: offset 17 of damaged-0")?;
    run(&["status"], false, "offset 17 of damaged-0")?;
    run(
        &["recover", "accept-loss", "--topic", TOPIC, "--dry-run"],
        true,
        "Nothing was changed.",
    )?;
    run(&check, false, "Lost: offset 17 of damaged-0")?;

    run(
        &["recover", "accept-loss", "--topic", TOPIC, "--yes"],
        true,
        "Gave them up.",
    )?;
    run(&check, true, "No damage remains.")?;

    let values: Vec<_> = observer
        .records(TOPIC)?
        .into_iter()
        .map(|record| record.value)
        .collect();

    let others: Vec<_> = (0..BATCHES)
        .filter(|number| *number != 17)
        .map(|it| format!("record {it:02}"))
        .collect();
    ensure!(values == others, "read {values:?}");

    Ok(())
}

/// Runs `dohle storage verify`, and checks its exit status and what it reports.
fn verify(folder: &Path, is_good: bool, reported: &str) -> Result<()> {
    let finished = dohle(&[
        "storage",
        "verify",
        folder.to_str().context("a printable path")?,
    ])?;
    let said = finished.text();
    ensure!(
        finished.status.success() == is_good,
        "storage verify: {said}"
    );
    ensure!(
        said.contains(reported),
        "storage verify does not report {reported}: {said}"
    );

    Ok(())
}

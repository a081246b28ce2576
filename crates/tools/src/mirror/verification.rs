//! The verb `verify`.

use std::io;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::counted;
use dohle_client::admin::mirrors::{
    MirrorDescription, Observation, ObservationKind, Verification, VerificationProgress,
    VerificationScope, VerificationStep,
};
use dohle_client::{Admin, Properties};
use dohle_config::MirrorConfig;
use dohle_model::readable::size;
use tokio::time::timeout;

use super::creation::advise;
use super::options::VerifyOptions;
use super::settings::{self, SERVERS};
use super::{CLIENT_ID, REPORT_EVERY, json, plain, print_notice, say};
use crate::own_commands::{ClusterOptions, print_json};
use crate::tool::{Ended, Failure, optional_properties};

/// The exit status if no difference was found, but something was not compared.
const INCOMPLETE: u8 = 3;

pub(super) async fn verify(
    admin: &Admin,
    options: &VerifyOptions,
    cluster: &ClusterOptions,
) -> Ended {
    let mirror = &options.selection.describe(admin).await?;
    let config = &settings::validate(&settings::stored(mirror)?)?;
    let source = cluster
        .connect_with(&source_properties(options, mirror, config)?, CLIENT_ID)
        .await?;
    advise(admin, &mirror.name, &mirror.settings).await;

    let includes_topic = &|topic: &str| options.selection.includes(topic);
    let scope = VerificationScope {
        mirror,
        config,
        includes_topic,
        timeout: Duration::from_secs(options.timeout.into()),
    };

    let verification = Verification::new(&source, admin, scope);
    let mut running = pin!(verification.run());
    let result = loop {
        match timeout(REPORT_EVERY, &mut running).await {
            Ok(result) => break result,
            Err(_) => print_notice(activity(&verification.progress())),
        }
    };

    let observations = verification.observations();
    let progress = verification.progress();

    if !options.json {
        observations.iter().try_for_each(show_observation)?;
    }

    result.map_err(|error| {
        Failure::text(plain(format!(
            "The comparison has not finished. {}",
            error.message()
        )))
    })?;

    let (verdict, status) = match observations.iter().map(|it| it.kind).max() {
        Some(ObservationKind::Difference) => ("The mirror differs from its source.", 1),
        Some(ObservationKind::Omission) => (
            "No difference was found, but the comparison is incomplete.",
            INCOMPLETE,
        ),
        _ if progress.partitions == 0 => ("There is no partition to compare.", INCOMPLETE),
        Some(ObservationKind::Note) => ("Apart from the notes, the mirror equals its source.", 0),
        None => ("The mirror equals its source.", 0),
    };

    if options.json {
        let result = match status {
            0 => "equal",
            INCOMPLETE => "incomplete",
            _ => "different",
        };
        print_json(
            &json::verification(result, &observations, &progress),
            &mut io::stdout(),
        )?;
    } else {
        show_amounts(&progress)?;
        say(verdict)?;
    }

    Ok(ExitCode::from(status))
}

/// Takes only the address from the mirror. Its references would let a server read the files of this machine.
fn source_properties(
    options: &VerifyOptions,
    mirror: &MirrorDescription,
    config: &MirrorConfig,
) -> Result<Properties, Failure> {
    let is_secured = config.security.has_tls || config.security.has_login;
    if is_secured && options.source.is_none() && options.source_config.is_none() {
        return Err(Failure::text(
            "The source needs TLS or a login. Name the file of a client with --source-config.",
        ));
    }

    let mut properties = optional_properties(options.source_config.as_deref())?;

    match &options.source {
        Some(servers) => properties.set(SERVERS, servers),
        None => properties.set_default(SERVERS, mirror.source_address().unwrap_or_default()),
    }

    Ok(properties)
}

fn activity(progress: &VerificationProgress) -> String {
    let VerificationProgress {
        compared_offsets,
        offsets,
        equal_bytes,
        ..
    } = progress;

    match progress.step {
        VerificationStep::Surveying => {
            "Reading the groups and partitions of the source.".to_owned()
        }
        VerificationStep::AwaitingRecords(count) => {
            format!("Waiting for {} to catch up.", counted(count, "partition"))
        }
        VerificationStep::Batches => format!(
            "{compared_offsets} of {offsets} offsets done, {}.",
            size(*equal_bytes)
        ),
        VerificationStep::Keys(count) => format!(
            "Comparing the keys of {}.",
            counted(count, "compacted partition")
        ),
        VerificationStep::AwaitingGroups(count) => {
            format!("Waiting for the offsets of {}.", counted(count, "group"))
        }
    }
}

pub(super) fn label(kind: ObservationKind) -> &'static str {
    match kind {
        ObservationKind::Note => "note",
        ObservationKind::Omission => "incomplete",
        ObservationKind::Difference => "difference",
    }
}

fn show_observation(
    Observation {
        kind,
        subject,
        text,
    }: &Observation,
) -> io::Result<()> {
    say(format!("{}: {subject}: {text}", label(*kind)))
}

fn show_amounts(progress: &VerificationProgress) -> io::Result<()> {
    say(format!(
        "Compared {} in {}, and {}. {} are equal byte for byte.",
        counted(progress.compared_offsets, "offset"),
        counted(progress.partitions, "partition"),
        counted(progress.groups, "group"),
        size(progress.equal_bytes)
    ))?;

    if progress.compacted_batches > 0 {
        say(format!(
            "Batches that compaction has changed, compared by record and key: {}",
            progress.compacted_batches
        ))?;
    }

    Ok(())
}

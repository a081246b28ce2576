//! Collects the settings of a mirror from a file and the options, and changes those of an existing one.
//!
//! References stay as they are, because they lead to files of the brokers. Settings are validated before they are sent,
//! so that a password that was written out by mistake does not leave this machine.

use std::io;
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::mirrors::{MirrorDescription, MirrorSettings};
use dohle_config::MirrorConfig;
use dohle_metadata::mirrors::RETENTION_LIMITS;
use dohle_model::TopicName;

use super::creation::advise;
use super::options::{AlterOptions, Definition};
use super::recovery::UNCONFIRMED;
use super::{named, plain, preview, print_notice, require, say};
use crate::files::repeated;
use crate::tool::{Ended, Failure, read_properties};

pub(super) const SERVERS: &str = "bootstrap.servers";

/// The settings that the user has given.
pub(super) fn given(definition: &Definition) -> Result<MirrorSettings, Failure> {
    let Definition {
        source,
        topics,
        groups,
        mirror_config,
        config,
        ..
    } = definition;

    // The text is not repeated, since it may be a password.
    let pairs: Option<Vec<_>> = config.iter().map(|pair| pair.split_once('=')).collect();
    let mut pairs = pairs.ok_or_else(|| {
        Failure::text("--config takes NAME=VALUE. Name a file with --mirror-config.")
    })?;
    let shortcuts = [
        (SERVERS, source),
        ("topics.include", topics),
        ("groups.include", groups),
    ];
    pairs.extend(
        shortcuts
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.as_deref()?))),
    );

    if let Some(name) = repeated(pairs.iter().map(|(name, _)| name.trim())).first() {
        return Err(Failure::text(format!("The options set {name} twice.")));
    }

    let file = mirror_config
        .as_deref()
        .map(read_properties)
        .transpose()?
        .unwrap_or_default();
    file.slips()
        .for_each(|slip| print_notice(format!("warning: {slip}")));

    let mut settings = MirrorSettings::new();
    settings.extend(
        file.iter()
            .chain(pairs)
            .map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())),
    );

    Ok(settings)
}

/// The settings that a mirror has. There is always an address among them, unless they are hidden.
pub(super) fn stored(mirror: &MirrorDescription) -> Result<MirrorSettings, Failure> {
    if mirror.settings.is_empty() {
        return Err(Failure::text(
            "This needs DescribeConfigs on the cluster, to read the settings of the mirror.",
        ));
    }

    Ok(mirror.settings.clone())
}

/// The given settings on top of those that the mirror has, if it exists.
pub(super) fn effective(
    definition: &Definition,
    mirror: Option<&MirrorDescription>,
) -> Result<MirrorSettings, Failure> {
    // The controller would refuse the name only after the feature level is raised.
    if TopicName::from(definition.mirror.as_str())
        .validate()
        .is_err()
    {
        return Err(Failure::text(
            "The name of a mirror has 1 to 249 ASCII letters, digits, '.', '_' and '-'.",
        ));
    }

    let mut settings = mirror.map(stored).transpose()?.unwrap_or_default();
    settings.extend(given(definition)?);

    if !settings.contains_key(SERVERS) {
        return Err(Failure::text(
            "Name the source with --source, or with bootstrap.servers in --mirror-config.",
        ));
    }

    validate(&settings)?;
    Ok(settings)
}

pub(super) fn validate(settings: &MirrorSettings) -> Result<MirrorConfig, Failure> {
    MirrorConfig::parse(settings).map_err(|error| Failure::text(plain(error)))
}

pub(super) async fn alter(admin: &Admin, options: &AlterOptions) -> Ended {
    let AlterOptions {
        definition,
        delete_config,
        yes,
        dry_run,
    } = options;

    let name = &definition.mirror;
    let given = given(definition)?;
    if given.is_empty() && delete_config.is_empty() {
        return Err(Failure::text(
            "Name a setting to change, as with --config NAME=VALUE or --delete-config NAME.",
        ));
    }

    let mirror = require(admin, name).await?;
    let mut settings = stored(&mirror)?;
    for deleted in delete_config {
        if given.contains_key(deleted) {
            return Err(Failure::text(format!(
                "{deleted} cannot be both set and deleted."
            )));
        }

        settings
            .remove(deleted)
            .ok_or_else(|| Failure::text(format!("The mirror has no setting {deleted}.")))?;
    }

    settings.extend(given.clone());

    let has_loss = show_loss(&mirror, &validate(&settings)?)?;

    if *dry_run {
        advise(admin, name, &settings).await;
        return preview(format!(
            "Settings that would change: {}",
            named(given.keys().chain(delete_config))
        ));
    }

    if has_loss && !yes {
        return Err(Failure::text(UNCONFIRMED));
    }

    let deletions = delete_config.iter().map(|name| (name.clone(), None));
    let changes = given
        .into_iter()
        .map(|(name, value)| (name, Some(value)))
        .chain(deletions)
        .collect();
    admin
        .alter_mirror_settings(name, &changes, has_loss)
        .await?;

    say(format!(
        "Changed in the mirror {name}: {}",
        named(changes.keys())
    ))?;
    advise(admin, name, &settings).await;

    Ok(ExitCode::SUCCESS)
}

/// Names the topics that would take limits of retention from the source. Returns whether there are any.
fn show_loss(mirror: &MirrorDescription, altered: &MirrorConfig) -> io::Result<bool> {
    let Ok(present) = MirrorConfig::parse(&mirror.settings) else {
        return Ok(false);
    };

    let is_new =
        |name: &&str| altered.copies_topic_config(name) && !present.copies_topic_config(name);
    let limits = named(RETENTION_LIMITS.into_iter().filter(is_new));

    let topics = named(
        mirror
            .topics
            .iter()
            .filter(|(_, topic)| topic.follows_source())
            .map(|(name, _)| name),
    );

    if limits.is_empty() || topics.is_empty() {
        return Ok(false);
    }

    say(format!(
        "The mirror no longer excludes {limits}, so these topics take that from the source: {topics}"
    ))?;
    say(
        "Unless they are reversed, they can lose all the older records that the source no longer has.",
    )?;

    Ok(true)
}

//! The features of Apache Kafka's releases. A cluster may support fewer: `describe` shows those.

use std::io::Write;

use dohle_metadata::features::{
    self, ELIGIBLE_LEADER_REPLICAS, GROUP_VERSION, KRAFT_VERSION, METADATA_VERSION,
    METADATA_VERSION_LEVEL, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
};
use dohle_metadata::metadata_versions::{level_name, level_names, level_of};

use crate::java;
use crate::tool::Failure;

/// The features other than `metadata.version`, in the order in which Kafka's tool shows them.
const FEATURES: [&str; 6] = [
    KRAFT_VERSION,
    TRANSACTION_VERSION,
    GROUP_VERSION,
    ELIGIBLE_LEADER_REPLICAS,
    SHARE_VERSION,
    STREAMS_VERSION,
];

/// The level of `metadata.version` from which a release has dynamic quorums.
const KRAFT_VERSION_1_FROM: i16 = 21;

/// The level of `metadata.version` of a release such as `4.0` or `4.0-IV1`.
pub(super) fn metadata_version(release: &str) -> Result<i16, Failure> {
    level_of(release).ok_or_else(|| {
        let known = java::joined(level_names(), ", ");
        Failure::text(format!(
            "Unknown metadata.version '{release}'. Supported metadata.version are: {known}"
        ))
    })
}

/// The levels of the other features in the release with this level of `metadata.version`.
pub(super) fn levels(metadata_version: i16) -> [(&'static str, i16); 6] {
    let levels = features::new_cluster(metadata_version);
    let kraft_version = i16::from(metadata_version >= KRAFT_VERSION_1_FROM);
    FEATURES.map(|feature| {
        (
            feature,
            levels
                .iter()
                .find(|(name, _)| *name == feature)
                .map_or(kraft_version, |(_, level)| *level),
        )
    })
}

/// Reads `NAME=LEVEL`.
pub(super) fn name_and_level(text: &str) -> Result<(&str, i16), Failure> {
    let wrong = |reason: &str| {
        Failure::text(format!(
            "Can't parse feature=level string {text}: {reason}."
        ))
    };
    let (name, level) = text
        .split_once('=')
        .ok_or_else(|| wrong("equals sign not found"))?;
    let level = level.trim();

    Ok((
        name.trim(),
        level
            .parse()
            .map_err(|_| wrong(&format!("unable to parse {level} as a short")))?,
    ))
}

pub(super) fn write_mapping(release: Option<&str>, out: &mut dyn Write) -> Result<(), Failure> {
    let release = release
        .or(level_name(METADATA_VERSION_LEVEL))
        .unwrap_or_default();
    let level = metadata_version(release)?;
    writeln!(out, "{METADATA_VERSION}={level} ({release})")?;

    Ok(levels(level)
        .iter()
        .try_for_each(|(name, level)| writeln!(out, "{name}={level}"))?)
}

pub(super) fn write_dependencies(text: &str, out: &mut dyn Write) -> Result<(), Failure> {
    let release = |level| match level_name(level) {
        Some(name) => Ok(format!("{METADATA_VERSION}={level} ({name})")),
        None => Err(Failure::text(format!("Unknown metadata.version {level}"))),
    };
    let (name, level) = name_and_level(text)?;
    if name == METADATA_VERSION {
        return Ok(writeln!(out, "{} has no dependencies.", release(level)?)?);
    }

    if !FEATURES.contains(&name) {
        return Err(Failure::text(format!("Unknown feature: {name}")));
    }

    if !features::is_supported(name, level) {
        return Err(Failure::text(format!(
            "No feature:{name} with feature level {level}"
        )));
    }

    match features::required_metadata_version(name, level) {
        Some(required) => writeln!(out, "{name}={level} requires:\n    {}", release(required)?)?,
        None => writeln!(out, "{name}={level} has no dependencies.")?,
    }

    Ok(())
}

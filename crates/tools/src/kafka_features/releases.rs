//! The features of Apache Kafka's releases. A cluster may support fewer: `describe` shows those.

use std::io::Write;

use dohle_metadata::features::{METADATA_VERSION, METADATA_VERSION_LEVEL};
use dohle_metadata::metadata_versions::{level_name, level_names, level_of};

use crate::java;
use crate::tool::Failure;

/// A feature other than `metadata.version`.
struct Feature {
    name: &'static str,
    highest: i16,
    /// The level of a release that has the feature. Level 2 of `share.version` belongs to Kafka 4.4.
    default: i16,
    /// The level of `metadata.version` from which a release has the feature. Earlier releases have level 0.
    default_from: i16,
    /// The level of `metadata.version` that every level above 0 needs.
    requires: Option<i16>,
}

const FEATURES: [Feature; 6] = [
    Feature { name: "kraft.version", highest: 1, default: 1, default_from: 21, requires: None },
    Feature { name: "transaction.version", highest: 2, default: 2, default_from: 24, requires: None },
    Feature { name: "group.version", highest: 1, default: 1, default_from: 22, requires: None },
    Feature { name: "eligible.leader.replicas.version", highest: 1, default: 1, default_from: 26, requires: Some(23) },
    Feature { name: "share.version", highest: 2, default: 1, default_from: 28, requires: None },
    Feature { name: "streams.version", highest: 1, default: 1, default_from: 29, requires: None },
];

/// The level of `metadata.version` of a release such as `4.0` or `4.0-IV1`.
pub(super) fn metadata_version(release: &str) -> Result<i16, Failure> {
    level_of(release).ok_or_else(|| {
        let known = java::joined(level_names(), ", ");
        Failure::text(format!("Unknown metadata.version '{release}'. Supported metadata.version are: {known}"))
    })
}

/// The levels of the other features in the release with this level of `metadata.version`.
pub(super) fn levels(metadata_version: i16) -> [(&'static str, i16); 6] {
    FEATURES.map(|feature| (feature.name, if metadata_version >= feature.default_from { feature.default } else { 0 }))
}

/// Reads `NAME=LEVEL`.
pub(super) fn name_and_level(text: &str) -> Result<(&str, i16), Failure> {
    let wrong = |reason: &str| Failure::text(format!("Can't parse feature=level string {text}: {reason}."));
    let (name, level) = text.split_once('=').ok_or_else(|| wrong("equals sign not found"))?;
    let level = level.trim();
    Ok((name.trim(), level.parse().map_err(|_| wrong(&format!("unable to parse {level} as a short")))?))
}

pub(super) fn write_mapping(release: Option<&str>, out: &mut dyn Write) -> Result<(), Failure> {
    let release = release.or(level_name(METADATA_VERSION_LEVEL)).unwrap_or_default();
    let level = metadata_version(release)?;
    writeln!(out, "{METADATA_VERSION}={level} ({release})")?;
    Ok(levels(level).iter().try_for_each(|(name, level)| writeln!(out, "{name}={level}"))?)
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
    let feature = FEATURES.iter().find(|feature| feature.name == name);
    let feature = feature.ok_or_else(|| Failure::text(format!("Unknown feature: {name}")))?;
    if !(0..=feature.highest).contains(&level) {
        return Err(Failure::text(format!("No feature:{name} with feature level {level}")));
    }
    match feature.requires.filter(|_| level > 0) {
        Some(required) => writeln!(out, "{name}={level} requires:\n    {}", release(required)?)?,
        None => writeln!(out, "{name}={level} has no dependencies.")?,
    }
    Ok(())
}

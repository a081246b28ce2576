//! `dohle storage version-mapping` and `feature-dependencies`: the feature levels that belong together.

use std::io::Write;

use anyhow::{Context, bail};
use dohle_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION, METADATA_VERSION_LEVEL};
use dohle_metadata::metadata_versions::{level_name, level_names, level_of};

/// Kafka's features other than `metadata.version`, in the order in which its tool shows them.
const FEATURES: [&str; 6] = [
    KRAFT_VERSION,
    features::TRANSACTION_VERSION,
    features::GROUP_VERSION,
    features::ELIGIBLE_LEADER_REPLICAS,
    features::SHARE_VERSION,
    features::STREAMS_VERSION,
];
/// The level of `kraft.version` of a dynamic quorum, which this broker can found at every `metadata.version`.
const KRAFT_VERSION_LEVEL: i16 = 1;

/// Prints the levels with which `format --release-version` begins a cluster.
pub(crate) fn map(release: Option<&str>, out: &mut dyn Write) -> anyhow::Result<()> {
    let metadata_version = match release {
        None => METADATA_VERSION_LEVEL,
        Some(release) => level_of(release).with_context(|| {
            let known: Vec<&str> = level_names().collect();
            format!(
                "Unknown metadata.version '{release}'. Supported metadata.version are: {}",
                known.join(", ")
            )
        })?,
    };

    let name = release
        .or_else(|| level_name(metadata_version))
        .unwrap_or_default();
    writeln!(out, "{METADATA_VERSION}={metadata_version} ({name})")?;

    let levels = features::new_cluster(metadata_version);
    for feature in FEATURES {
        let level = levels
            .iter()
            .find(|(name, _)| *name == feature)
            .map_or(KRAFT_VERSION_LEVEL, |(_, level)| *level);
        writeln!(out, "{}", shown(feature, level))?;
    }

    Ok(())
}

/// Prints what each `NAME=LEVEL` requires.
pub(crate) fn describe_dependencies(wanted: &[String], out: &mut dyn Write) -> anyhow::Result<()> {
    for entry in wanted {
        let parts: Vec<&str> = entry.split('=').collect();
        let [name, level] = parts[..] else {
            bail!(
                "Invalid feature format: {entry}. Expected format: 'feature=version' (e.g. 'group.version=1')"
            )
        };

        let Ok(level) = level.parse::<i16>() else {
            bail!("Invalid version format: {level} for feature {name}")
        };

        check(name, level)?;

        match features::required_metadata_version(name, level) {
            None => writeln!(out, "{} has no dependencies.", shown(name, level))?,
            Some(required) => {
                writeln!(
                    out,
                    "{} requires:\n    {}",
                    shown(name, level),
                    shown(METADATA_VERSION, required)
                )?;
            }
        }
    }

    Ok(())
}

fn check(name: &str, level: i16) -> anyhow::Result<()> {
    if name == METADATA_VERSION {
        level_name(level).with_context(|| format!("Unknown metadata.version {level}"))?;
    } else if !FEATURES.contains(&name) {
        bail!("Unknown feature: {name}");
    } else if !features::is_supported(name, level) {
        bail!("Feature level {level} is not supported for feature {name}");
    }

    Ok(())
}

/// Formats a level: `metadata.version=30 (4.3-IV0)`, or for other features only the number.
fn shown(name: &str, level: i16) -> String {
    match level_name(level) {
        Some(release) if name == METADATA_VERSION => format!("{name}={level} ({release})"),
        _ => format!("{name}={level}"),
    }
}

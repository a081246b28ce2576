//! `kafka-features`: shows and changes the feature levels of a cluster (KIP-584).

mod releases;

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use dohle_client::Admin;
use dohle_client::admin::{Execution, FeatureLevels, FeatureMetadata, Results, UpgradeType};
use dohle_metadata::features::METADATA_VERSION;
use dohle_metadata::metadata_versions::level_name;

use crate::commands::{self, Target};
use crate::tool::{Ended, Failure, Output, block_on};
use crate::{files, java};

/// Shows and changes the feature levels of a cluster.
#[derive(Debug, Parser)]
#[command(name = "kafka-features", disable_help_subcommand = true)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the supported and the current level of each feature
    Describe {
        /// The node to ask [default: any]
        #[arg(long, allow_negative_numbers = true)]
        node_id: Option<i32>,
    },
    /// Raise levels
    Upgrade(Levels),
    /// Lower levels
    Downgrade {
        #[command(flatten)]
        levels: Levels,
        /// Even if this loses metadata
        #[arg(long = "unsafe")]
        is_unsafe: bool,
    },
    /// Lower levels to 0
    Disable {
        /// A feature; may be repeated
        #[arg(long, value_name = "NAME")]
        feature: Vec<String>,
        /// Even if this loses metadata
        #[arg(long = "unsafe")]
        is_unsafe: bool,
        /// Only check the change
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the levels of a release of Apache Kafka; needs no cluster
    VersionMapping {
        /// Such as 4.0 or 4.0-IV1 [default: the latest]
        #[arg(long, value_name = "RELEASE")]
        release_version: Option<String>,
    },
    /// Show the levels that a level requires; needs no cluster
    FeatureDependencies {
        /// A feature with its level; may be repeated
        #[arg(long, required = true, value_name = "NAME=LEVEL")]
        feature: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct Levels {
    /// A feature with its new level; may be repeated
    #[arg(long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// All features at their levels in a release of Apache Kafka, such as 4.0
    #[arg(long, value_name = "RELEASE")]
    release_version: Option<String>,
    /// Only metadata.version at its level in a release; deprecated
    #[arg(long, value_name = "RELEASE")]
    metadata: Option<String>,
    /// Only check the change
    #[arg(long)]
    dry_run: bool,
}

/// A change of levels.
struct Update<'a> {
    verb: &'static str,
    kind: UpgradeType,
    levels: Vec<(&'a str, i16)>,
    is_dry_run: bool,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let line = commands::parse(arguments).map_err(Failure::with_successful_help)?;
    block_on(carry_out(&line, output.out)).map(|()| ExitCode::SUCCESS)
}

async fn carry_out(line: &CommandLine, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = || line.target.admin("kafka-features");

    let downgrade = |is_unsafe: &bool| {
        if *is_unsafe {
            UpgradeType::UnsafeDowngrade
        } else {
            UpgradeType::SafeDowngrade
        }
    };

    let update = match &line.command {
        Command::VersionMapping { release_version } => {
            return releases::write_mapping(release_version.as_deref(), out);
        }
        Command::FeatureDependencies { feature } => {
            return feature
                .iter()
                .try_for_each(|text| releases::write_dependencies(text, out));
        }
        Command::Describe { node_id } => return describe(&admin()?, *node_id, out).await,
        Command::Upgrade(levels) => levels.update("upgrade", UpgradeType::Upgrade, out)?,
        Command::Downgrade { levels, is_unsafe } => {
            levels.update("downgrade", downgrade(is_unsafe), out)?
        }
        Command::Disable {
            feature,
            is_unsafe,
            dry_run,
        } => {
            let levels = feature.iter().map(|name| (name.as_str(), 0)).collect();
            Update {
                verb: "disable",
                kind: downgrade(is_unsafe),
                levels,
                is_dry_run: *dry_run,
            }
        }
    };

    update.check()?;
    let results = update.send(&admin()?).await;
    update.report(&results, out)
}

async fn describe(admin: &Admin, node: Option<i32>, out: &mut dyn Write) -> Result<(), Failure> {
    if let Some(id @ ..0) = node {
        return Err(Failure::text(format!(
            "Invalid node id {id}: must be non-negative."
        )));
    }

    let FeatureMetadata { features, epoch } = admin.describe_features(node).await?;
    let epoch = epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string());
    for (
        name,
        FeatureLevels {
            min,
            max,
            finalized,
        },
    ) in features
    {
        let [min, max, finalized] = [min, max, finalized].map(|level| match level_name(level) {
            _ if name != METADATA_VERSION => level.to_string(),
            Some(release) => release.to_owned(),
            None => format!("UNKNOWN {level}"),
        });
        write!(
            out,
            "Feature: {name:40}  SupportedMinVersion: {min:15}  SupportedMaxVersion: {max:15}  "
        )?;
        writeln!(out, "FinalizedVersionLevel: {finalized:15}  Epoch: {epoch}")?;
    }

    Ok(())
}

impl Levels {
    fn update(
        &self,
        verb: &'static str,
        kind: UpgradeType,
        out: &mut dyn Write,
    ) -> Result<Update<'_>, Failure> {
        let mut levels = Vec::new();

        if let Some(release) = &self.release_version {
            if self.metadata.is_some() || !self.feature.is_empty() {
                return Err(Failure::text(
                    "Can not specify `release-version` with other feature flags.",
                ));
            }

            let level = releases::metadata_version(release)?;
            levels.push((METADATA_VERSION, level));
            levels.extend(
                releases::levels(level)
                    .into_iter()
                    .filter(|(_, level)| kind != UpgradeType::Upgrade || *level > 0),
            );
        }

        if let Some(release) = &self.metadata {
            writeln!(
                out,
                " `metadata` flag is deprecated and may be removed in a future release."
            )?;
            levels.push((METADATA_VERSION, releases::metadata_version(release)?));
        }

        for text in &self.feature {
            levels.push(releases::name_and_level(text)?);
        }

        Ok(Update {
            verb,
            kind,
            levels,
            is_dry_run: self.dry_run,
        })
    }
}

impl Update<'_> {
    fn check(&self) -> Result<(), Failure> {
        if let Some(name) = files::repeated(self.levels.iter().map(|(name, _)| name)).first() {
            return Err(Failure::text(format!(
                "Feature {name} was specified more than once."
            )));
        }

        if self.levels.is_empty() {
            return Err(Failure::text(format!(
                "You must specify at least one feature to {}",
                self.verb
            )));
        }

        match self
            .levels
            .iter()
            .find(|(_, level)| *level < i16::from(self.kind == UpgradeType::Upgrade))
        {
            Some((name, level)) => Err(Failure::text(format!(
                "Cannot {} {name} to {level}. The command disable turns it off.",
                self.verb
            ))),
            None => Ok(()),
        }
    }

    async fn send(&self, admin: &Admin) -> Results<String, ()> {
        let levels = self
            .levels
            .iter()
            .map(|(name, level)| ((*name).to_owned(), *level))
            .collect();

        // An error names the first feature that fails.
        let levels = java::hash_order(levels, |(name, _)| name);
        let execution = if self.is_dry_run {
            Execution::ValidateOnly
        } else {
            Execution::Apply
        };
        admin.update_features(&levels, self.kind, execution).await
    }

    fn report(&self, results: &Results<String, ()>, out: &mut dyn Write) -> Result<(), Failure> {
        let verb = self.verb;
        let (success, failure) = if self.is_dry_run {
            ("can be", "Can not")
        } else {
            ("was", "Could not")
        };

        let mut failed = 0;
        for (name, level) in self.levels.iter().copied().collect::<BTreeMap<_, _>>() {
            let outcome = results[name]
                .clone()
                .map_err(|error| error.naming_feature("--dry-run"));
            let goal = if verb == "disable" {
                String::new()
            } else {
                format!(" to {level}")
            };
            failed += usize::from(outcome.is_err());

            match outcome {
                Ok(()) => writeln!(out, "{name} {success} {verb}d{goal}.")?,
                Err(error) => writeln!(out, "{failure} {verb} {name}{goal}. {}", error.message())?,
            }
        }

        match failed {
            0 => Ok(()),
            _ => Err(Failure::text(format!(
                "{failed} out of {} operation(s) failed.",
                self.levels.len()
            ))),
        }
    }
}

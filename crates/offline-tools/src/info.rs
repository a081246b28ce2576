//! `dohle storage info`: shows the log directories of a node and their owner.

use std::io::Write;

use dohle_config::ServerConfig;
use dohle_log::MetaProperties;
use dohle_seams::Disk;

use crate::log_directories;

/// Prints the log directories, their owner, and any problems. Returns whether there are none.
pub(crate) fn info(
    disk: &dyn Disk,
    config: &ServerConfig,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let mut problems = Vec::new();
    let mut found = Vec::new();
    let mut first: Option<MetaProperties> = None;
    for path in log_directories::paths(config) {
        let shown = path.display().to_string();

        match disk.facts(&path)? {
            None => problems.push(format!("{shown} does not exist")),
            Some(facts) if !facts.is_directory => {
                problems.push(format!("{shown} is not a directory"))
            }
            Some(_) => {
                match log_directories::owner(disk, &path) {
                    Ok(None) => problems.push(format!("{shown} is not formatted.")),
                    Ok(Some(meta)) => match &first {
                        None => first = Some(meta),
                        Some(first) if first.cluster_id != meta.cluster_id => {
                            problems.push(
                                "Mismatched cluster IDs between storage directories.".to_owned(),
                            );
                        }
                        Some(first) if first.node_id != meta.node_id => {
                            problems.push(
                                "Mismatched node IDs between storage directories.".to_owned(),
                            );
                        }
                        Some(_) => {}
                    },
                    Err(error) => {
                        problems.push(format!("Error loading {shown}/meta.properties: {error}"))
                    }
                }

                found.push(shown);
            }
        }
    }

    write_list(
        out,
        "Found log directory:",
        "Found log directories:",
        &found,
    )?;

    if let Some(meta) = first {
        let MetaProperties {
            cluster_id,
            node_id,
            directory_id,
        } = meta;
        writeln!(
            out,
            "Found metadata: {{cluster.id={cluster_id}, directory.id={directory_id}, node.id={node_id}, version=1}}\n"
        )?;
    }

    write_list(out, "Found problem:", "Found problems:", &problems)?;
    Ok(problems.is_empty())
}

fn write_list(
    out: &mut dyn Write,
    one: &str,
    several: &str,
    entries: &[String],
) -> std::io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }

    writeln!(out, "{}", if entries.len() == 1 { one } else { several })?;

    for entry in entries {
        writeln!(out, "  {entry}")?;
    }

    writeln!(out)
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;
    use crate::fixtures::{CLUSTER, config, run_format};

    fn run_info(disk: &SimulatedDisk, config: &ServerConfig) -> (bool, String) {
        let mut out = Vec::new();
        let is_good = info(disk, config, &mut out).unwrap();
        (is_good, String::from_utf8(out).unwrap())
    }

    #[test]
    fn info_shows_directories_and_problems() {
        let disk = SimulatedDisk::new(1);
        let config = config("");
        let (is_good, text) = run_info(&disk, &config);
        assert!(!is_good);
        assert_eq!(
            text,
            "Found problems:\n  /d1 does not exist\n  /d2 does not exist\n\n"
        );

        let id = "3IBloumLRo-ZDk5duwRYIw";
        run_format(
            &disk,
            &config,
            &format!("-t {CLUSTER} -I 1@localhost:9093:{id}"),
        )
        .unwrap();

        let (is_good, text) = run_info(&disk, &config);
        assert!(is_good);
        assert_eq!(
            text,
            format!(
                "Found log directories:\n  /d1\n  /d2\n\n\
                 Found metadata: {{cluster.id={CLUSTER}, directory.id={id}, node.id=1, version=1}}\n\n"
            )
        );
    }
}

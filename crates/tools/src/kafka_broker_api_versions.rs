//! `kafka-broker-api-versions`: shows which requests each broker understands.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::admin::ApiVersion;
use dohle_client::{Admin, Node};

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on};

pub(crate) const OPTIONS: [Spec; 2] = [BOOTSTRAP_SERVER, COMMAND_CONFIG];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let purpose = "This tool helps to retrieve broker version information.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    options.require(&["bootstrap-server"])?;
    let admin = admin_of_brokers(&options, "kafka-broker-api-versions")?;
    block_on(show(&admin, output.out))?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the APIs of each node.
pub(crate) async fn show(admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    for (
        Node {
            id,
            host,
            port,
            rack,
            is_fenced,
        },
        versions,
    ) in admin.describe_api_versions().await?
    {
        let rack = rack.unwrap_or_else(|| "null".to_owned());
        write!(
            out,
            "{host}:{port} (id: {id} rack: {rack} isFenced: {is_fenced}) -> "
        )?;

        match versions {
            Ok(versions) => writeln!(out, "(\n\t{}\n)", lines(&versions).join(",\n\t"))?,
            Err(error) => writeln!(out, "ERROR: {error}")?,
        }
    }

    Ok(())
}

/// Kafka's APIs: key, name, the nodes that advertise it, the listeners that it belongs to, and its versions.
const APIS: &str = include_str!("../../protocol/schema/apis.tsv");

/// An API that Kafka's clients know.
struct Known {
    name: &'static str,
    is_for_clients: bool,
    min: i16,
    max: i16,
}

fn known() -> BTreeMap<i16, Known> {
    let api = |line: &'static str| {
        let mut columns = line.split('\t');
        let key = columns.next()?.parse().ok()?;
        let name = columns.next()?;
        let listeners = columns.nth(1)?;
        let min = columns.next()?.parse().ok()?;
        let max = columns.next()?.parse().ok()?;

        Some((
            key,
            Known {
                name,
                is_for_clients: listeners.contains("broker"),
                min,
                max,
            },
        ))
    };

    APIS.lines().filter_map(api).collect()
}

/// One line for each API, ordered by key. Those that the broker lacks are shown, too.
fn lines(theirs: &[ApiVersion]) -> Vec<String> {
    let known = known();
    let absent = known.iter().filter(|(_, api)| api.is_for_clients);
    let mut by_key: BTreeMap<i16, String> = absent
        .map(|(key, api)| (*key, format!("{}({key}): UNSUPPORTED", api.name)))
        .collect();
    for &ApiVersion {
        api_key,
        min_version,
        max_version,
    } in theirs
    {
        let range = if min_version == max_version {
            min_version.to_string()
        } else {
            format!("{min_version} to {max_version}")
        };
        let line = match known.get(&api_key) {
            None => format!("UNKNOWN({api_key}): {range}"),
            Some(own) => {
                let usable = if own.max < min_version {
                    "unusable: node too new".to_owned()
                } else if max_version < own.min {
                    "unusable: node too old".to_owned()
                } else {
                    format!("usable: {}", own.max.min(max_version))
                };

                format!("{}({api_key}): {range} [{usable}]", own.name)
            }
        };

        by_key.insert(api_key, line);
    }

    by_key.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_with_those_of_kafka() {
        let api = |api_key, min_version, max_version| ApiVersion {
            api_key,
            min_version,
            max_version,
        };
        let lines = lines(&[api(999, 0, 0), api(1, 4, 20), api(0, 0, 2), api(2, 50, 60)]);
        assert_eq!(lines[0], "Produce(0): 0 to 2 [usable: 2]");
        assert_eq!(lines[1], "Fetch(1): 4 to 20 [usable: 18]");
        assert_eq!(
            lines[2],
            "ListOffsets(2): 50 to 60 [unusable: node too new]"
        );
        assert_eq!(lines[3], "Metadata(3): UNSUPPORTED");
        assert_eq!(lines.last().unwrap(), "UNKNOWN(999): 0");
    }
}

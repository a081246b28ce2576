//! `kafka-groups`: lists groups of all types.

use std::io::Write;

use dohle_client::Admin;

use crate::java;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on, end_on_output};

const PURPOSE: &str = "Lists groups with their type and protocol.";
const TYPES: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];
const WIDTH_MIN: usize = 20;
pub(crate) const OPTIONS: [Spec; 8] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "List the groups; required"),
    (
        "group-type",
        Takes::Value("TYPE"),
        "Only this type: classic, consumer, share or streams",
    ),
    (
        "protocol",
        Takes::Value("NAME"),
        "Only this protocol, such as consumer or connect",
    ),
    (
        "consumer",
        Takes::Nothing,
        "Only groups of consumers, of either type",
    ),
    ("share", Takes::Nothing, "Only share groups"),
    ("streams", Takes::Nothing, "Only streams groups"),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, Some("bootstrap-server"), arguments)?;
    if !options.has("list") {
        return Err(options.usage("Command must include exactly one action: --list."));
    }

    let kind = options
        .value("group-type")?
        .or(options.only(&["share", "streams"]));
    let invalid = || Failure::text("--group-type must be a valid group type.");
    let kind = kind
        .map(|text| type_name(text).ok_or_else(invalid))
        .transpose()?;

    let shorthands = ["consumer", "share", "streams"];
    shorthands
        .iter()
        .try_for_each(|name| options.exclude(name, &["group-type", "protocol"]))?;
    options.exclude_each_other(&shorthands)?;

    let listed = block_on(list(
        &options,
        kind,
        &admin_of_brokers(&options, "kafka-groups")?,
        output.out,
    ));

    end_on_output(
        listed,
        "Error while executing groups command : ",
        output.out,
    )
}

fn type_name(text: &str) -> Option<&'static str> {
    TYPES
        .into_iter()
        .find(|name| name.eq_ignore_ascii_case(text))
}

async fn list(
    options: &Options,
    only_type: Option<&str>,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let only_protocol = options.value("protocol")?;
    let groups = java::hash_order(admin.list_groups(&[], &[]).await?, |group| &group.group_id);
    let mut rows = Vec::new();
    for group in &groups {
        let kind = type_name(&group.group_type).unwrap_or(&group.group_type);
        let protocol = group.protocol_type.as_str();
        let has_consumers = ["consumer", ""].contains(&protocol) || kind == "Consumer";
        if only_type.is_none_or(|only| only == kind)
            && only_protocol.is_none_or(|only| only == protocol)
            && (has_consumers || !options.has("consumer"))
        {
            rows.push([group.group_id.as_str(), kind, protocol]);
        }
    }

    let width = rows
        .iter()
        .flatten()
        .map(|cell| cell.chars().count())
        .fold(WIDTH_MIN, usize::max);
    writeln!(
        out,
        "{:width$} {:width$} {:width$}",
        "GROUP", "TYPE", "PROTOCOL"
    )?;

    for [id, kind, protocol] in rows {
        writeln!(out, "{id:width$} {kind:width$} {protocol:width$} ")?;
    }

    Ok(())
}

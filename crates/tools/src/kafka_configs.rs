//! `kafka-configs`: shows and changes the settings of topics, brokers, loggers, groups, client metrics, and quotas.

mod credentials;
mod entities;
mod quotas;
mod resources;

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::{Admin, Cluster};

use crate::options::{
    BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes,
};
use crate::tool::{Ended, Failure, Output, block_on, command_config, read_properties, warn};
use entities::{Entities, EntityType};

const PURPOSE: &str = "This tool helps to manipulate and describe entity config for a topic, client, user, broker, ip, client-metrics or group";

/// The time limit that Kafka's tool has for each call.
const TIMEOUT_MS: &str = "30000";

pub(crate) const OPTIONS: [Spec; 24] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    ("describe", Takes::Nothing, "Show settings"),
    ("alter", Takes::Nothing, "Change settings"),
    (
        "all",
        Takes::Nothing,
        "Show defaults and settings from files, too",
    ),
    (
        "entity-type",
        Takes::Value("TYPE"),
        "topics, brokers, broker-loggers, groups, client-metrics, users, clients or ips",
    ),
    (
        "entity-name",
        Takes::Value("NAME"),
        "Name or id of the entity",
    ),
    (
        "entity-default",
        Takes::Nothing,
        "The defaults for all users, clients, brokers or ips",
    ),
    (
        "add-config",
        Takes::Value("NAME=VALUE,..."),
        "Settings to change; [a,b] for a value with commas",
    ),
    (
        "add-config-file",
        Takes::Value("FILE"),
        "Properties file with settings to change",
    ),
    (
        "delete-config",
        Takes::Value("NAME,..."),
        "Settings to reset",
    ),
    ("topic", Takes::Value("NAME"), "The settings of this topic"),
    ("client", Takes::Value("ID"), "The quotas of this client id"),
    (
        "client-defaults",
        Takes::Nothing,
        "The quotas of client ids without their own",
    ),
    (
        "user",
        Takes::Value("NAME"),
        "The quotas and credentials of this user",
    ),
    (
        "user-defaults",
        Takes::Nothing,
        "The quotas of users without their own",
    ),
    ("broker", Takes::Value("ID"), "The settings of this broker"),
    (
        "broker-defaults",
        Takes::Nothing,
        "The settings of all brokers",
    ),
    (
        "broker-logger",
        Takes::Value("ID"),
        "The log levels of this broker",
    ),
    (
        "ip",
        Takes::Value("ADDRESS"),
        "The connection quota of this address",
    ),
    (
        "ip-defaults",
        Takes::Nothing,
        "The connection quota of addresses without their own",
    ),
    ("group", Takes::Value("ID"), "The settings of this group"),
    (
        "client-metrics",
        Takes::Value("NAME"),
        "This subscription to client metrics",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    if options.has("describe") == options.has("alter") {
        return Err(options.usage("Command must include exactly one action: --describe, --alter"));
    }

    options.exclude("describe", &["add-config", "delete-config"])?;

    let entities = Entities::of(&options)?;
    entities.check(&options)?;

    let run = async {
        let admin = connect(&options)?;

        if options.has("alter") {
            alter(&options, &entities, &admin, output.out).await
        } else {
            describe(&options, &entities, &admin, output.out).await
        }
    };

    let cause = match block_on(run) {
        Ok(()) => return Ok(ExitCode::SUCCESS),
        // Refused by the cluster, and not by this tool.
        Err(Failure::Client(error)) => format!("java.util.concurrent.ExecutionException: {error}"),
        Err(failure @ (Failure::Property(_) | Failure::Unreadable(_))) => failure.to_string(),
        Err(other) => return Err(other),
    };

    writeln!(
        output.err,
        "Error while executing config command with args '{}'\n{cause}",
        shown(arguments)
    )?;

    Ok(ExitCode::FAILURE)
}

/// The command line without passwords, because errors end up in the logs of scripts.
fn shown(arguments: &[String]) -> String {
    const PASSWORD: &str = "password=";
    let hide = |argument: &String| match argument.split_once(PASSWORD) {
        Some((before, _)) => format!("{before}{PASSWORD}[hidden]"),
        None => argument.clone(),
    };
    arguments.iter().map(hide).collect::<Vec<_>>().join(" ")
}

fn connect(options: &Options) -> Result<Admin, Failure> {
    let mut properties = command_config(options)?;
    properties.set_default("default.api.timeout.ms", TIMEOUT_MS);

    if let Some(controllers) = options.value("bootstrap-controller")? {
        properties.set("bootstrap.controllers", controllers);
    } else if let Some(servers) = options.value("bootstrap-server")? {
        properties.set("bootstrap.servers", servers);
    }

    Ok(Admin::new(Cluster::new(
        &properties,
        "kafka-configs",
        warn,
    )?))
}

/// Changes of settings.
#[derive(Debug, Default)]
struct Changes {
    set: BTreeMap<String, String>,
    deleted: Vec<String>,
}

impl Changes {
    fn of(options: &Options, are_loggers: bool) -> Result<Self, Failure> {
        let mut set = BTreeMap::new();

        if let Some(file) = options.value("add-config-file")? {
            let properties = read_properties(file)?;
            properties.slips().for_each(|slip| warn(slip));
            set.extend(properties);
        }

        if let Some(text) = options.value("add-config")? {
            set.extend(parse_settings(text)?);
        }

        // The loggers of Dohle's modules have colons in their names.
        let signs = if are_loggers { "$._-:" } else { "$._-" };
        let is_valid = |name: &&String| {
            name.chars()
                .all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
        };
        if let Some(wrong) = set.keys().find(|name| !is_valid(name)) {
            return Err(Failure::text(format!(
                "Invalid character found for config key: {wrong}"
            )));
        }

        let deleted = options
            .values("delete-config")
            .flat_map(|names| names.split(','))
            .map(|name| name.trim().to_owned());

        Ok(Self {
            set,
            deleted: deleted.collect(),
        })
    }
}

/// Reads `a=1,b=[x,y]`. Commas and equals signs in brackets belong to the value.
fn parse_settings(text: &str) -> Result<Vec<(String, String)>, Failure> {
    let mut parts = vec![String::new()];
    let mut is_grouped = false;
    for character in text.chars() {
        match character {
            '[' => is_grouped = true,
            ']' => is_grouped = false,
            ',' if !is_grouped => parts.push(String::new()),
            // Marks an equals sign that belongs to a value.
            '=' if is_grouped => parts.last_mut().expect("there is a first part").push('\0'),
            other => parts.last_mut().expect("there is a first part").push(other),
        }
    }

    // As in Java, commas at the end separate nothing.
    if parts.len() > 1 {
        parts.truncate(
            parts
                .iter()
                .rposition(|part| !part.is_empty())
                .map_or(0, |last| last + 1),
        );
    }

    let setting = |part: &String| {
        let mut sides = part.split('=');
        let name = sides.next()?.trim();
        let value = sides.next()?.trim();
        sides
            .next()
            .is_none()
            .then(|| (name.to_owned(), value.replace('\0', "=")))
    };

    parts.iter().map(setting).collect::<Option<_>>().ok_or_else(|| {
        Failure::text(
            "Invalid entity config: all configs to be added must be in the format \"key=val\" or  \
             \"key=[val1,val2]\" to group values which contain commas.",
        )
    })
}

async fn alter(
    options: &Options,
    entities: &Entities,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if entities.types.len() != entities.names.len() {
        return Err(Failure::text(
            "An entity name must be specified for every entity type",
        ));
    }

    let changes = Changes::of(options, entities.types == [EntityType::BrokerLoggers])?;
    let kind = entities.types[0];
    let name = entities.names[0].as_str();

    if kind.has_quotas() {
        quotas::alter(entities, &changes, admin).await?;
    } else {
        resources::alter(kind, name, &changes, admin).await?;
    }

    if name.is_empty() {
        writeln!(
            out,
            "Completed updating default config for {} in the cluster.",
            kind.name()
        )?;
    } else {
        writeln!(
            out,
            "Completed updating config for {} {name}.",
            kind.singular()
        )?;
    }

    Ok(())
}

async fn describe(
    options: &Options,
    entities: &Entities,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let kind = entities.types[0];
    if kind.has_quotas() {
        quotas::describe(entities, admin, out).await
    } else {
        resources::describe(
            kind,
            entities.names.first().map(String::as_str),
            options.has("all"),
            admin,
            out,
        )
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_show_no_passwords() {
        let arguments = [
            "--alter",
            "--add-config",
            "SCRAM-SHA-256=[iterations=8192,password=s3cret]",
        ];
        let text = shown(&arguments.map(str::to_owned));
        assert_eq!(
            text,
            "--alter --add-config SCRAM-SHA-256=[iterations=8192,password=[hidden]"
        );
    }

    #[test]
    fn values_with_commas_are_grouped() {
        let parse = |text| parse_settings(text).unwrap();
        let owned = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect()
        };

        assert_eq!(
            parse("a=1, b = [x,y],c="),
            owned(&[("a", "1"), ("b", "x,y"), ("c", "")])
        );
        assert_eq!(
            parse("SCRAM-SHA-256=[iterations=8192,password=s]"),
            owned(&[("SCRAM-SHA-256", "iterations=8192,password=s")])
        );
        assert_eq!(parse("a=1,,"), owned(&[("a", "1")]));

        for wrong in ["", "a", "a=b=c", "a=1,,b=2"] {
            parse_settings(wrong).unwrap_err();
        }
    }
}

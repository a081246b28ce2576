//! `kafka-client-metrics`: manages the subscriptions to metrics of clients (KIP-714).

use std::io::Write;

use dohle_client::Admin;
use dohle_client::admin::ConfigResourceType::ClientMetrics;
use dohle_client::admin::{DescribeConfigsOptions, Execution, all, only};
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;

use crate::java;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on, end_on_output};

const PURPOSE: &str =
    "Shows and changes the subscriptions to metrics of clients. An empty value resets a setting.";
/// All settings of a subscription, each after its option.
const SETTINGS: [(&str, &str); 3] = [
    ("interval", "interval.ms"),
    ("match", "match"),
    ("metrics", "metrics"),
];
pub(crate) const OPTIONS: [Spec; 11] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("alter", Takes::Nothing, "Create or change a subscription"),
    ("delete", Takes::Nothing, "Delete a subscription"),
    (
        "describe",
        Takes::Nothing,
        "Show the settings of one subscription, or of all",
    ),
    ("list", Takes::Nothing, "List the subscriptions"),
    ("name", Takes::Value("NAME"), "The subscription"),
    (
        "generate-name",
        Takes::Nothing,
        "Give the new subscription a random name",
    ),
    (
        "interval",
        Takes::Value("MS"),
        "The time between two reports of a client",
    ),
    (
        "match",
        Takes::Value("SELECTOR=REGEX,..."),
        "The clients, for example by client_id or client_software_name",
    ),
    (
        "metrics",
        Takes::Value("PREFIX,..."),
        "The metrics; * stands for all",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, None, arguments)?;
    check(&options)?;

    let admin = &admin_of_brokers(&options, "kafka-client-metrics")?;
    let done = if options.has("alter") || options.has("delete") {
        block_on(change(&options, admin, output.out))
    } else {
        block_on(show(&options, admin, output.out))
    };

    end_on_output(
        done,
        "Error while executing client metrics command : ",
        output.out,
    )
}

fn check(options: &Options) -> Result<(), Failure> {
    let Some(action) = options.only(&["alter", "delete", "describe", "list"]) else {
        return Err(options.usage(
            "Command must include exactly one action: --alter, --delete, --describe or --list.",
        ));
    };

    options.exclude("list", &["name"])?;

    if action != "alter" {
        options.exclude(action, &["generate-name", "interval", "match", "metrics"])?;
    }

    let interval = options.text("interval")?;
    let mistake = if !options.has("bootstrap-server") {
        "--bootstrap-server must be specified."
    } else if action == "alter" && options.only(&["name", "generate-name"]).is_none() {
        "One of --name or --generate-name must be specified with --alter."
    } else if !interval.is_empty() && interval.parse::<i32>().is_err() {
        "Invalid interval value. Enter an integer, or leave empty to reset."
    } else if action == "delete" && !options.has("name") {
        "A client metrics resource name must be specified with --delete."
    } else {
        return Ok(());
    };

    Err(Failure::text(mistake))
}

async fn change(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let name = options
        .value("name")?
        .map_or_else(|| LiveRandomness.uuid().to_string(), str::to_owned);
    let deletes = options.has("delete");
    let changed = SETTINGS
        .into_iter()
        .filter(|(option, _)| deletes || options.has(option));

    let value = |option| Some(options.list(option).join(",")).filter(|value| !value.is_empty());
    let changes = changed
        .map(|(option, setting)| (setting.to_owned(), value(option)))
        .collect();
    only(
        admin
            .incremental_alter_configs(
                &[(ClientMetrics.named(&name), changes)].into(),
                Execution::Apply,
            )
            .await,
    )?;

    Ok(writeln!(
        out,
        "{} client metrics config for {name}.",
        if deletes { "Deleted" } else { "Altered" }
    )?)
}

async fn show(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let mut names = admin.list_config_resources(ClientMetrics).await?;

    if options.has("list") {
        return Ok(writeln!(out, "{}", names.join("\n"))?);
    }

    if let Some(wanted) = options.value("name")? {
        names.retain(|name| name == wanted);

        if names.is_empty() {
            writeln!(
                out,
                "The client metric resource {wanted} doesn't exist and doesn't have dynamic config."
            )?;
        }
    }

    let resources: Vec<_> = names.iter().map(|name| ClientMetrics.named(name)).collect();
    for (resource, settings) in all(admin
        .describe_configs(&resources, &DescribeConfigsOptions::default())
        .await)?
    {
        writeln!(out, "Client metrics configs for {} are:", resource.name)?;

        for setting in java::hash_order(settings, |setting| &setting.name) {
            writeln!(
                out,
                "  {}={}",
                setting.name,
                setting.value.as_deref().unwrap_or("null")
            )?;
        }
    }

    Ok(())
}

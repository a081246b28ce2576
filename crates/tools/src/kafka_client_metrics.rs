//! `kafka-client-metrics`: manages the subscriptions to metrics of clients (KIP-714).

use std::io::Write;

use dohle_client::{ClientError, Cluster, Route};
use dohle_metadata::config_resource_type::CLIENT_METRICS;
use dohle_protocol::messages::ListConfigResourcesRequest;
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::settings;
use crate::tool::{Ended, Failure, Output, block_on, cluster_of_brokers, end_on_output};

const PURPOSE: &str = "Shows and changes the subscriptions to metrics of clients. An empty value resets a setting.";
/// All settings of a subscription, each after its option.
const SETTINGS: [(&str, &str); 3] = [("interval", "interval.ms"), ("match", "match"), ("metrics", "metrics")];
pub(crate) const OPTIONS: [Spec; 11] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("alter", Takes::Nothing, "Create or change a subscription"),
    ("delete", Takes::Nothing, "Delete a subscription"),
    ("describe", Takes::Nothing, "Show the settings of one subscription, or of all"),
    ("list", Takes::Nothing, "List the subscriptions"),
    ("name", Takes::Value("NAME"), "The subscription"),
    ("generate-name", Takes::Nothing, "Give the new subscription a random name"),
    ("interval", Takes::Value("MS"), "The time between two reports of a client"),
    ("match", Takes::Value("SELECTOR=REGEX,..."), "The clients, for example by client_id or client_software_name"),
    ("metrics", Takes::Value("PREFIX,..."), "The metrics; * stands for all"),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, None, arguments)?;
    check(&options)?;
    let cluster = &mut cluster_of_brokers(&options, "kafka-client-metrics")?;
    let done = if options.has("alter") || options.has("delete") {
        block_on(change(&options, cluster, output.out))
    } else {
        block_on(show(&options, cluster, output.out))
    };
    end_on_output(done, "Error while executing client metrics command : ", output.out)
}

fn check(options: &Options) -> Result<(), Failure> {
    let Some(action) = options.only(&["alter", "delete", "describe", "list"]) else {
        return Err(options.usage("Command must include exactly one action: --alter, --delete, --describe or --list."));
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

async fn change(options: &Options, cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    let name = options.value("name")?.map_or_else(|| LiveRandomness.uuid().to_string(), str::to_owned);
    let deletes = options.has("delete");
    let changed = SETTINGS.into_iter().filter(|(option, _)| deletes || options.has(option));
    let values: Vec<_> = changed.map(|(option, setting)| (setting, options.list(option).join(","))).collect();
    let values = values.iter().map(|(setting, value)| (*setting, Some(value.as_str()).filter(|it| !it.is_empty())));
    settings::alter(cluster, Route::Any, vec![settings::change(CLIENT_METRICS, &name, values)]).await?;
    Ok(writeln!(out, "{} client metrics config for {name}.", if deletes { "Deleted" } else { "Altered" })?)
}

async fn show(options: &Options, cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    cluster.begin("listConfigResources");
    let request = ListConfigResourcesRequest { resource_types: vec![CLIENT_METRICS] };
    let listed = cluster.ask(Route::Any, &request, |it| ClientError::check(it.error_code, None)).await?;
    let mut names: Vec<String> = listed.config_resources.into_iter().map(|it| it.resource_name).collect();
    if options.has("list") {
        return Ok(writeln!(out, "{}", names.join("\n"))?);
    }
    if let Some(only) = options.value("name")? {
        names.retain(|name| name == only);
        if names.is_empty() {
            writeln!(out, "The client metric resource {only} doesn't exist and doesn't have dynamic config.")?;
        }
    }
    for (name, settings) in settings::describe(cluster, CLIENT_METRICS, &names).await? {
        writeln!(out, "Client metrics configs for {name} are:")?;
        for setting in settings {
            writeln!(out, "  {}={}", setting.name, setting.value.as_deref().unwrap_or("null"))?;
        }
    }
    Ok(())
}

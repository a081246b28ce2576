//! Finds the identity and the addresses of a controller in its configuration file and its log directory.

use dohle_client::Properties;
use dohle_client::admin::RaftVoterEndpoint;
use dohle_model::Uuid;

use crate::tool::{Failure, client_properties};

/// A controller that is to get a vote.
pub(super) struct NewVoter {
    pub(super) id: i32,
    pub(super) directory: Uuid,
    pub(super) endpoints: Vec<RaftVoterEndpoint>,
}

impl NewVoter {
    pub(super) fn read(configuration: &Properties) -> Result<Self, Failure> {
        configuration
            .get("node.id")
            .ok_or_else(|| doubt("node.id not found in configuration file"))?;

        let id = configuration.number("node.id", 0)?;
        if id < 0 {
            return Err(doubt("node.id was negative in configuration file"));
        }

        if !configuration
            .get("process.roles")
            .is_some_and(|roles| roles.contains("controller"))
        {
            return Err(doubt(
                "process.roles did not contain 'controller' in configuration file",
            ));
        }

        let directory = directory_id(configuration)?;
        let names = configuration
            .get("controller.listener.names")
            .ok_or_else(|| doubt("controller.listener.names was not found"))?;
        let endpoints = names
            .split(',')
            .map(|name| listener(configuration, name.trim()))
            .collect::<Result<_, _>>()?;

        Ok(Self {
            id,
            directory,
            endpoints,
        })
    }
}

fn doubt(finding: &str) -> Failure {
    Failure::text(format!(
        "{finding}. Is this a valid controller configuration file?"
    ))
}

fn directory_id(configuration: &Properties) -> Result<Uuid, Failure> {
    let folder = configuration
        .get("metadata.log.dir")
        .or_else(|| configuration.get("log.dirs")?.split(',').next());
    let folder = folder
        .ok_or_else(|| doubt("Neither metadata.log.dir nor log.dirs were found"))?
        .trim();
    let marks = client_properties(&format!("{folder}/meta.properties")).map_err(|error| {
        Failure::text(format!(
            "{error}. Format the new controller, and run this on its host."
        ))
    })?;
    let id = marks.get("directory.id").and_then(|id| id.parse().ok());
    id.ok_or_else(|| Failure::text(format!("No directory id found in {folder}")))
}

fn listener(configuration: &Properties, name: &str) -> Result<RaftVoterEndpoint, Failure> {
    let name = name.to_ascii_uppercase();
    let lists = ["advertised.listeners", "listeners"]
        .into_iter()
        .filter_map(|list| configuration.get(list));
    let found = lists.flat_map(|list| list.split(',')).find_map(|entry| {
        let (_, address) = entry
            .trim()
            .split_once("://")
            .filter(|(its, _)| its.eq_ignore_ascii_case(&name))?;
        let (host, port) = address.rsplit_once(':')?;
        let host = if host.is_empty() {
            "localhost"
        } else {
            host.trim_matches(['[', ']'])
        };

        Some(RaftVoterEndpoint {
            name: name.clone(),
            host: host.to_owned(),
            port: port.parse().ok()?,
        })
    });

    found.ok_or_else(|| {
        Failure::text(format!(
            "Cannot find information about controller listener name: {name}"
        ))
    })
}

//! Reads compose files: those of the kinds that people publish for Kafka's images, and those in the manual.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::checkout::package_folder;
use serde::Deserialize;

use crate::containers::deployment::{
    Awaited, Container, Deployment, Mount, Source, is_ours, yaml_files,
};

/// A compose file, as far as it matters here.
#[derive(Deserialize)]
struct Project {
    services: BTreeMap<String, Service>,
}

#[derive(Deserialize)]
struct Service {
    image: String,
    container_name: Option<String>,
    hostname: Option<String>,
    #[serde(default)]
    environment: Variables,
    #[serde(default)]
    ports: Vec<Port>,
    #[serde(default)]
    volumes: Vec<String>,
    #[serde(default)]
    depends_on: Dependencies,
    #[serde(default)]
    entrypoint: Words,
    #[serde(default)]
    command: Words,
    healthcheck: Option<HealthCheck>,
    user: Option<String>,
    #[serde(default)]
    read_only: bool,
    #[serde(default)]
    tmpfs: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Variables {
    Lines(Vec<String>),
    Map(BTreeMap<String, serde_yaml::Value>),
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Port {
    Short(String),
    Long { target: u16, published: String },
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Dependencies {
    Names(Vec<String>),
    Conditions(BTreeMap<String, Condition>),
}

#[derive(Deserialize)]
struct Condition {
    condition: Awaited,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Words {
    Line(String),
    List(Vec<String>),
}

#[derive(Deserialize)]
struct HealthCheck {
    test: Words,
}

impl Default for Variables {
    fn default() -> Self {
        Self::Lines(Vec::new())
    }
}

impl Default for Dependencies {
    fn default() -> Self {
        Self::Names(Vec::new())
    }
}

impl Default for Words {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl Variables {
    fn pairs(&self) -> Result<Vec<(String, String)>> {
        let text = |value: &serde_yaml::Value| match value {
            serde_yaml::Value::String(text) => Ok(text.clone()),
            other => serde_yaml::to_string(other).map(|text| text.trim().to_owned()),
        };

        match self {
            Self::Lines(lines) => lines
                .iter()
                .map(|line| {
                    line.split_once('=')
                        .map(|(name, value)| (name.to_owned(), value.to_owned()))
                })
                .map(|pair| pair.context("a variable without a value"))
                .collect(),
            Self::Map(map) => map
                .iter()
                .map(|(name, value)| Ok((name.clone(), text(value)?)))
                .collect(),
        }
    }
}

impl Port {
    /// The port on the user's machine, and that of the service.
    fn pair(&self) -> Result<(u16, u16)> {
        let (published, target) = match self {
            Self::Short(text) => text
                .rsplit_once(':')
                .with_context(|| format!("{text}: no published port"))?,
            Self::Long { target, published } => return Ok((published.parse()?, *target)),
        };

        Ok((
            published.rsplit(':').next().unwrap_or(published).parse()?,
            target.parse()?,
        ))
    }
}

impl Dependencies {
    fn awaited(&self) -> BTreeMap<String, Awaited> {
        match self {
            Self::Names(names) => names
                .iter()
                .map(|name| (name.clone(), Awaited::Start))
                .collect(),
            Self::Conditions(map) => map
                .iter()
                .map(|(name, condition)| (name.clone(), condition.condition))
                .collect(),
        }
    }
}

impl Words {
    /// The words of a line are those that a shell would see.
    fn split(&self) -> Result<Vec<String>> {
        match self {
            Self::Line(line) => {
                shlex::split(line).with_context(|| format!("unbalanced quotes: {line}"))
            }
            Self::List(words) => Ok(words.clone()),
        }
    }
}

impl Service {
    fn container(&self, name: &str, files: &Path, storage: &Path) -> Result<Container> {
        let variables = self.environment.pairs()?;
        let ports = self
            .ports
            .iter()
            .map(Port::pair)
            .collect::<Result<Vec<_>>>()?;

        let is_advertised = |port: u16| {
            let names = ["localhost", "127.0.0.1"].map(|host| format!("{host}:{port}"));
            variables.iter().any(|(_, value)| {
                value
                    .split(',')
                    .any(|part| names.iter().any(|name| part.ends_with(name)))
            })
        };

        let client_port = ports
            .iter()
            .find(|(port, _)| is_advertised(*port))
            .or(ports.first());
        let user = self.user.as_deref().unwrap_or("1000");
        let hostname = self.hostname.clone().unwrap_or_else(|| name.to_owned());

        Ok(Container {
            name: name.to_owned(),
            addresses: [hostname.clone(), name.to_owned()]
                .into_iter()
                .chain(self.container_name.clone())
                .collect(),
            hostname,
            entrypoint: self.entrypoint.split()?,
            command: self.command.split()?,
            user: if user.contains(':') {
                user.to_owned()
            } else {
                format!("{user}:0")
            },
            is_read_only: self.read_only,
            mounts: self.mounts(files, storage),
            is_node: !ports.is_empty()
                || variables
                    .iter()
                    .any(|(name, _)| name.ends_with("PROCESS_ROLES")),
            client_address: client_port.map(|(port, _)| format!("localhost:{port}")),
            checks: self
                .healthcheck
                .iter()
                .map(HealthCheck::command)
                .collect::<Result<_>>()?,
            awaited: self.depends_on.awaited(),
            variables,
            ports,
            ..Container::default()
        })
    }

    fn mounts(&self, files: &Path, storage: &Path) -> Vec<Mount> {
        let volumes = self.volumes.iter().map(|volume| {
            let parts: Vec<&str> = volume.split(':').collect();
            let source = match parts[..] {
                [_] => Source::AnonymousVolume,
                _ if parts[0].starts_with('.') => Source::Copy(files.join(parts[0])),
                _ => Source::Volume(storage.join(format!("volumes/{}/_data", parts[0]))),
            };

            let target = (*parts.get(1).unwrap_or(&parts[0])).to_owned();
            Mount {
                target,
                source,
                is_read_only: parts.get(2) == Some(&"ro"),
            }
        });

        let in_memory = |target: &String| Mount {
            target: target.clone(),
            source: Source::Memory,
            is_read_only: false,
        };
        volumes.chain(self.tmpfs.iter().map(in_memory)).collect()
    }
}

impl HealthCheck {
    fn command(&self) -> Result<Vec<String>> {
        let in_shell = |rest: &[String]| [&["/bin/sh".to_owned(), "-c".to_owned()], rest].concat();
        Ok(match &self.test {
            Words::Line(line) => in_shell(std::slice::from_ref(line)),
            Words::List(words) => match words.split_first().context("an empty health check")? {
                (kind, rest) if kind == "CMD" => rest.to_vec(),
                (_, rest) => in_shell(rest),
            },
        })
    }
}

/// Reads a compose file. Paths in it start from the folder `files`.
fn read(name: String, text: &str, files: &Path) -> Result<Deployment> {
    let mut value: serde_yaml::Value = serde_yaml::from_str(&text.replace("$$", "$"))?;
    value.apply_merge()?;

    let project: Project = serde_yaml::from_value(value)?;
    let mut deployment = Deployment::new(name)?;
    for (name, service) in &project.services {
        if is_ours(&service.image) {
            let container = service.container(name, files, deployment.storage())?;
            deployment.containers.push(container);
        }
    }

    Ok(deployment)
}

/// The files in the folder `compose`.
pub(crate) fn samples() -> Result<Vec<Deployment>> {
    let folder = package_folder().join("compose");
    let read_file = |file: &Path| {
        read(
            file.display().to_string(),
            &fs::read_to_string(file)?,
            &folder,
        )
    };

    yaml_files(&folder)?
        .iter()
        .map(|file| read_file(file).with_context(|| file.display().to_string()))
        .collect()
}

/// The compose files in the page about installation, each with the commands of the block that follows it.
pub(crate) fn of_the_manual() -> Result<Vec<Deployment>> {
    let folder = package_folder().join("../docs");
    let page = fs::read_to_string(folder.join("installation.md"))?;
    let blocks: Vec<&str> = page.split("```").skip(1).step_by(2).collect();
    let mut deployments = Vec::new();
    for pair in blocks.windows(2) {
        let Some(file) = pair[0].strip_prefix("yaml\n") else {
            continue;
        };

        let name = format!("compose file {} of installation.md", deployments.len() + 1);
        let mut deployment = read(name.clone(), file, &folder).context(name)?;
        let commands = pair[1]
            .strip_prefix("sh\n")
            .context("no commands follow a compose file")?
            .replace("\\\n", " ");
        let mut commands = commands.lines();
        ensure!(
            commands.next() == Some("docker compose up --wait"),
            "the first command starts the services"
        );

        for line in commands {
            let words = line
                .strip_prefix("docker compose exec ")
                .and_then(shlex::split);
            let mut words = words.with_context(|| format!("{line} cannot be run here"))?;
            deployment.commands.push((words.remove(0), words));
        }

        deployment.keeps_records = true;
        deployments.push(deployment);
    }

    ensure!(
        deployments.len() == 2,
        "the page has a file for one node, and one for three"
    );

    Ok(deployments)
}

//! Runs the containers of a manifest, with our image in the place of Kafka's.
//!
//! No kubelet is needed: each container is a host of its own whose root folder is the image. One more host is the
//! user's machine, from which the brokers are used.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::hosts::{Host, Network};
use dohle_integration_tests::process::{Finished, Running, run_to_end};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use tempfile::TempDir;

/// The images that ours takes the place of.
const IMAGES: [&str; 3] = ["apache/kafka:", "confluentinc/cp-kafka:", "bitnami/kafka:"];
/// The number of the user's machine in the network.
const USER: u8 = 254;
/// In a variable or a command, this stands for the IP address of the container.
pub(super) const OWN_ADDRESS: &str = "<address>";

/// Containers that share a network and volumes.
pub(super) struct Deployment {
    name: String,
    storage: TempDir,
    pub(super) containers: Vec<Container>,
    /// Whether new containers must find the records of the former ones.
    pub(super) keeps_records: bool,
}

/// What a file says about a container.
#[derive(Clone, Default)]
pub(super) struct Container {
    pub(super) name: String,
    pub(super) hostname: String,
    /// The names under which others reach it, the full one first.
    pub(super) addresses: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
    /// Empty for that of the image.
    pub(super) entrypoint: Vec<String>,
    pub(super) command: Vec<String>,
    /// As `USER:GROUP`.
    pub(super) user: String,
    pub(super) further_group: Option<u32>,
    pub(super) is_read_only: bool,
    pub(super) mounts: Vec<Mount>,
    /// Whether it goes on running. Other containers must end with success.
    pub(super) is_node: bool,
    /// Where the user reaches a broker without a login.
    pub(super) client_address: Option<String>,
    /// Commands that succeed once it is ready.
    pub(super) checks: Vec<Vec<String>>,
    /// A command that makes it end.
    pub(super) stop: Option<Vec<String>>,
    pub(super) awaited: BTreeMap<String, Awaited>,
}

#[derive(Clone)]
pub(super) struct Mount {
    pub(super) target: String,
    pub(super) source: Source,
    pub(super) is_read_only: bool,
}

#[derive(Clone)]
pub(super) enum Source {
    /// A file or folder, as it is.
    Path(PathBuf),
    /// A new folder for each container, which begins as a copy of what it covers in the image.
    AnonymousVolume,
}

/// What a container waits for before it starts.
#[derive(Clone, Copy)]
pub(super) enum Awaited {
    Health,
    Success,
}

/// Whether our image runs for the one that a file names.
pub(super) fn is_ours(image: &str) -> bool {
    IMAGES.iter().any(|other| image.contains(other))
}

/// The files in a folder that end in `.yaml`. It is an error if there are none.
pub(super) fn yaml_files(folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<BTreeSet<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|end| end == "yaml"));
    ensure!(!files.is_empty(), "no files in {}", folder.display());
    Ok(files)
}

impl Deployment {
    pub(super) fn new(name: String) -> Result<Self> {
        let storage = TempDir::with_prefix("dohle-test-")?;
        Ok(Self {
            name,
            storage,
            containers: Vec::new(),
            keeps_records: false,
        })
    }

    /// The folder for its volumes.
    pub(super) fn storage(&self) -> &Path {
        self.storage.path()
    }

    /// Starts the containers, and sends and receives records. `default` is the command of the image.
    pub(super) fn check(&self, image: &Path, default: &[String]) -> Result<()> {
        let mut first = Run::start(self, image, default).with_context(|| self.name.clone())?;
        let used = first.use_brokers(Usage::WriteAndRead);
        used.and_then(|()| first.stop())
            .with_context(|| format!("{}\n{}", self.name, first.last_words()))?;
        drop(first);

        if self.keeps_records {
            let name = format!("{} with new containers", self.name);
            let second = Run::start(self, image, default).with_context(|| name.clone())?;
            second
                .use_brokers(Usage::Read)
                .with_context(|| format!("{name}\n{}", second.last_words()))?;
        }

        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Usage {
    WriteAndRead,
    Read,
}

/// A container that exists.
struct Instance<'a> {
    container: &'a Container,
    host: Host,
    /// The container's root folder, which only exists on its host.
    root: PathBuf,
    process: Option<Running>,
}

impl Instance<'_> {
    /// Creates the root folder: the image, changes that are kept in memory, and the mounts.
    fn create_root(&self, image: &Path, names: &Path) -> Result<()> {
        let image = image.display();
        let names = names.display();
        let root = self.root.display();
        let folder = self
            .root
            .parent()
            .context("the root is in a folder")?
            .display();
        let mut script = format!(
            "mkdir -p {folder}
             mount -t tmpfs none {folder}
             mkdir {folder}/changes {folder}/work {root}
             mount -t overlay overlay -o lowerdir={image},upperdir={folder}/changes,workdir={folder}/work {root}
             mount --rbind /dev {root}/dev
             mount -t tmpfs none {root}/dev/shm
             mount -t proc none {root}/proc
             cp {names} {root}/etc/hosts\n"
        );

        // The image asks for this one.
        let data = Mount {
            target: "/data".to_owned(),
            source: Source::AnonymousVolume,
            is_read_only: false,
        };
        let mounts: BTreeMap<_, _> = [&data]
            .into_iter()
            .chain(&self.container.mounts)
            .map(|mount| (&mount.target, mount))
            .collect();

        for (number, mount) in mounts.values().enumerate() {
            let target = format!("{root}{}", mount.target);
            let (preparation, source) = match &mount.source {
                Source::Path(path) => (String::new(), path.display().to_string()),
                Source::AnonymousVolume => {
                    let volume = format!("{folder}/volumes/{number:064}/_data");
                    let fill =
                        format!("mkdir -p $(dirname {volume})\ncp --archive {target} {volume}\n");
                    (fill, volume)
                }
            };

            let mode = if mount.is_read_only { "ro" } else { "rw" };
            script += &format!(
                "{preparation}mkdir -p $(dirname {target})
                 [ -e {target} ] || if [ -d {source} ]; then mkdir {target}; else touch {target}; fi
                 mount --bind -o {mode} {source} {target}\n"
            );
        }

        if self.container.is_read_only {
            script += &format!("mount -o remount,bind,ro {root}\n");
        }

        let mut command = Command::new("sh");
        command.args(["-e", "-c", &script]);

        // So that its `/proc` shows only its own processes.
        run_to_end(self.host.confine(&command))
    }

    fn command(&self, arguments: &[String]) -> Command {
        let Container {
            hostname,
            user,
            further_group,
            variables,
            ..
        } = self.container;

        let with_address = |text: &String| text.replace(OWN_ADDRESS, &self.host.address());
        let groups = further_group
            .map(|group| group.to_string())
            .unwrap_or_default();
        let mut command = Command::new("unshare");
        command.args([
            "--uts",
            "bash",
            "-c",
            "hostname \"$HOSTNAME\" && exec chroot \"$@\"",
            "container",
        ]);

        command
            .args(["--userspec", user, "--groups", &groups])
            .arg(&self.root)
            .args(arguments.iter().map(with_address));

        let mut there = self.host.confine(&command);
        there.env_clear().envs(
            variables
                .iter()
                .map(|(name, value)| (name, with_address(value))),
        );

        there.env(
            "PATH",
            "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/kafka/bin:/opt/bitnami/kafka/bin",
        );
        there
            .env("HOSTNAME", hostname)
            .env("DOHLE_LOG_AS_KAFKA", "1");

        there
    }

    fn start(&mut self, default: &[String]) -> Result<()> {
        let Container {
            name,
            entrypoint,
            command,
            ..
        } = self.container;

        let own = ["/usr/bin/entrypoint".to_owned()];
        let words = match (&entrypoint[..], &command[..]) {
            ([], []) => [&own, default].concat(),
            ([], command) => [&own, command].concat(),
            (entrypoint, command) => [entrypoint, command].concat(),
        };
        self.process = Some(Running::start(name, self.command(&words))?);

        Ok(())
    }

    fn wait_until(&mut self, awaited: Awaited) -> Result<()> {
        let waited = match awaited {
            Awaited::Health => self.container.checks.iter().try_for_each(|check| {
                wait_for(&check.join(" "), PATIENCE, || {
                    match self.process.as_mut().map(Running::is_running) {
                        Some(true) => run_to_end(self.command(check)).ok().map(Ok),
                        _ => Some(Err(anyhow::anyhow!("it is not running"))),
                    }
                })?
            }),
            Awaited::Success => {
                let status = self
                    .process
                    .as_mut()
                    .context("it has not started")?
                    .wait(PATIENCE)?;

                status
                    .success()
                    .then_some(())
                    .with_context(|| status.to_string())
            }
        };

        waited.with_context(|| format!("{}\n{}", self.container.name, self.last_words()))
    }

    fn last_words(&self) -> String {
        self.process
            .as_ref()
            .map(Running::last_words)
            .unwrap_or_default()
    }
}

/// The containers of a deployment while they exist.
struct Run<'a> {
    deployment: &'a Deployment,
    instances: BTreeMap<&'a str, Instance<'a>>,
    user: Host,
    _network: Network,
}

impl<'a> Run<'a> {
    /// Returns once all nodes are ready, and all other containers have ended.
    fn start(deployment: &'a Deployment, image: &Path, default: &[String]) -> Result<Self> {
        let network = Network::start()?;
        let mut instances = BTreeMap::new();
        let mut names = "127.0.0.1 localhost\n".to_owned();
        for (number, container) in (1..).zip(&deployment.containers) {
            let host = network.host(number)?;
            let root = image.with_extension("box").join("root");
            names += &format!("{} {}\n", host.address(), container.addresses.join(" "));

            instances.insert(
                container.name.as_str(),
                Instance {
                    container,
                    host,
                    root,
                    process: None,
                },
            );
        }

        let hosts = deployment.storage().join("hosts");
        fs::write(&hosts, names)?;

        for (name, instance) in &instances {
            instance
                .create_root(image, &hosts)
                .with_context(|| (*name).to_owned())?;
        }

        let user = network.host(USER)?;
        let mut resolve = Command::new("mount");
        resolve.arg("--bind").arg(&hosts).arg("/etc/hosts");
        run_to_end(user.run(&resolve))?;

        let mut run = Self {
            deployment,
            instances,
            user,
            _network: network,
        };

        run.start_in_order(default)?;

        for instance in run.instances.values_mut() {
            instance.wait_until(if instance.container.is_node {
                Awaited::Health
            } else {
                Awaited::Success
            })?;
        }

        Ok(run)
    }

    /// Starts each container after those that it depends on.
    fn start_in_order(&mut self, default: &[String]) -> Result<()> {
        let instances = &mut self.instances;
        while let Some(container) = instances.values().find_map(|instance| {
            let is_pending = |name: &String| {
                instances
                    .get(name.as_str())
                    .is_some_and(|other| other.process.is_none())
            };
            let may_start =
                instance.process.is_none() && !instance.container.awaited.keys().any(is_pending);
            may_start.then_some(instance.container)
        }) {
            for (name, awaited) in &container.awaited {
                if let Some(other) = instances.get_mut(name.as_str()) {
                    other.wait_until(*awaited)?;
                }
            }

            instances
                .get_mut(container.name.as_str())
                .context("it was found")?
                .start(default)?;
        }

        ensure!(
            instances
                .values()
                .all(|instance| instance.process.is_some()),
            "containers wait for each other"
        );

        Ok(())
    }

    /// Creates a topic with as many replicas as there are brokers, up to three, sends a record through each broker, and
    /// receives all.
    fn use_brokers(&self, usage: Usage) -> Result<()> {
        let servers: BTreeSet<_> = self
            .deployment
            .containers
            .iter()
            .filter_map(|container| container.client_address.clone())
            .collect();

        let all = servers.iter().cloned().collect::<Vec<_>>().join(",");
        let brokers = wait_for("all brokers", PATIENCE, || {
            let found = self
                .tool(
                    &format!("kafka-broker-api-versions --bootstrap-server {all}"),
                    "",
                )
                .ok()?;

            let brokers = found
                .output
                .iter()
                .filter(|line| line.contains(" (id: "))
                .count();
            (brokers >= servers.len()).then_some(brokers)
        })?;

        ensure!(
            brokers == servers.len(),
            "{brokers} brokers, but {} containers",
            servers.len()
        );

        let read = format!(
            "kafka-console-consumer --bootstrap-server {all} --topic check --max-messages {brokers} --timeout-ms 30000 \
             --from-beginning --group {usage:?}"
        );

        if usage == Usage::WriteAndRead {
            let create = format!(
                "kafka-topics --bootstrap-server {all} --create --topic check --partitions 3"
            );
            self.tool(
                &format!("{create} --replication-factor {}", brokers.min(3)),
                "",
            )?;

            for server in &servers {
                let produce =
                    format!("kafka-console-producer --bootstrap-server {server} --topic check");
                self.tool(&produce, &format!("{server}\n"))?;
            }
        }

        let received: BTreeSet<String> = self.tool(&read, "")?.output.into_iter().collect();
        ensure!(received == servers, "received {received:?}");

        Ok(())
    }

    /// Runs a tool on the user's machine.
    fn tool(&self, line: &str, input: &str) -> Result<Finished> {
        let mut command = Command::new(binary()?);
        command.args(line.split(' '));
        let mut running = Running::start(line, self.user.run(&command))?;
        running.write(input)?;
        running.succeed(PATIENCE)
    }

    /// Stops the containers that have a command for it. The others are killed with their hosts.
    fn stop(&mut self) -> Result<()> {
        for instance in self.instances.values() {
            instance
                .container
                .stop
                .iter()
                .try_for_each(|stop| run_to_end(instance.command(stop)))?;
        }

        let mut stopping = self
            .instances
            .values_mut()
            .filter(|instance| instance.container.stop.is_some());
        stopping.try_for_each(|instance| instance.wait_until(Awaited::Success))
    }

    fn last_words(&self) -> String {
        self.instances
            .values()
            .map(Instance::last_words)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

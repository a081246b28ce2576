//! Compose files of the kinds that people publish for Kafka's images, with ours in their place.
//!
//! No container engine is needed: each service is a host of its own whose root folder is the image. Services with other images do
//! not run. The published ports lead from one more host, the user's machine, to the services.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::hosts::{Host, Network};
use dohle_integration_tests::process::{Finished, Running, run_to_end};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Deserialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// The images that ours takes the place of.
const IMAGES: [&str; 3] = ["apache/kafka:", "confluentinc/cp-kafka:", "bitnami/kafka:"];

/// The number of the user's machine in the network.
const USER: u8 = 254;

const FILES_AT_ONCE: usize = 4;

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

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
enum Awaited {
    #[serde(rename = "service_started")]
    Start,
    #[serde(rename = "service_healthy")]
    Health,
    #[serde(rename = "service_completed_successfully")]
    Success,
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
                .map(|line| line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
                .map(|pair| pair.context("a variable without a value"))
                .collect(),
            Self::Map(map) => map.iter().map(|(name, value)| Ok((name.clone(), text(value)?))).collect(),
        }
    }
}

impl Port {
    /// The port on the user's machine, and that of the service.
    fn pair(&self) -> Result<(u16, u16)> {
        let (published, target) = match self {
            Self::Short(text) => text.rsplit_once(':').with_context(|| format!("{text}: no published port"))?,
            Self::Long { target, published } => return Ok((published.parse()?, *target)),
        };
        Ok((published.rsplit(':').next().unwrap_or(published).parse()?, target.parse()?))
    }
}

impl Dependencies {
    fn awaited(&self) -> BTreeMap<&str, Awaited> {
        match self {
            Self::Names(names) => names.iter().map(|name| (name.as_str(), Awaited::Start)).collect(),
            Self::Conditions(map) => map.iter().map(|(name, condition)| (name.as_str(), condition.condition)).collect(),
        }
    }
}

impl Words {
    /// The words of a line are those that a shell would see.
    fn split(&self) -> Result<Vec<String>> {
        match self {
            Self::Line(line) => shlex::split(line).with_context(|| format!("unbalanced quotes: {line}")),
            Self::List(words) => Ok(words.clone()),
        }
    }
}

impl Project {
    fn read(file: &Path) -> Result<Self> {
        let mut value: serde_yaml::Value = serde_yaml::from_str(&fs::read_to_string(file)?.replace("$$", "$"))?;
        value.apply_merge()?;
        Ok(serde_yaml::from_value(value)?)
    }
}

/// A service with our image.
struct Container<'a> {
    service: &'a Service,
    host: Host,
    /// Its root folder, which only exists on its host.
    root: PathBuf,
    process: Option<Running>,
}

impl Container<'_> {
    fn command(&self, arguments: &[String]) -> Result<Command> {
        let mut command = Command::new("chroot");
        let user = self.service.user.as_deref().unwrap_or("1000");
        let user = if user.contains(':') { user.to_owned() } else { format!("{user}:0") };
        command.args(["--userspec", &user]).arg(&self.root).args(arguments);
        let mut there = self.host.confine(&command);
        there.env_clear().envs(self.service.environment.pairs()?).env("DOHLE_LOG_AS_KAFKA", "1");
        there.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/kafka/bin:/opt/bitnami/kafka/bin");
        there.envs(self.service.hostname.iter().map(|name| ("HOSTNAME", name)));
        Ok(there)
    }

    fn start(&mut self, name: &str, default: &[String]) -> Result<()> {
        let (entrypoint, mut command) = (self.service.entrypoint.split()?, self.service.command.split()?);
        if entrypoint.is_empty() && command.is_empty() {
            command = default.to_vec();
        }
        let entrypoint = if entrypoint.is_empty() { vec!["/usr/bin/entrypoint".to_owned()] } else { entrypoint };
        self.process = Some(Running::start(name, self.command(&[entrypoint, command].concat())?)?);
        Ok(())
    }

    fn is_healthy(&self) -> Result<bool> {
        let check = self.service.healthcheck.as_ref().context("no health check")?;
        let words = match &check.test {
            Words::Line(line) => vec!["CMD-SHELL".to_owned(), line.clone()],
            Words::List(words) => words.clone(),
        };
        let command = match words.split_first().context("an empty health check")? {
            (kind, rest) if kind == "CMD" => rest.to_vec(),
            (_, rest) => [&["/bin/sh".to_owned(), "-c".to_owned()], rest].concat(),
        };
        Ok(run_to_end(self.command(&command)?).is_ok())
    }

    /// Waits until others may start that depend on this service.
    fn wait_until(&mut self, awaited: Awaited) -> Result<()> {
        match awaited {
            Awaited::Start => Ok(()),
            Awaited::Health => {
                wait_for("the health check", PATIENCE, || self.is_healthy().map(|is| is.then_some(())).transpose())?
                    .with_context(|| self.last_words())
            }
            Awaited::Success => {
                let status = self.process.as_mut().context("it has not started")?.wait(PATIENCE)?;
                ensure!(status.success(), "{status}\n{}", self.last_words());
                Ok(())
            }
        }
    }

    fn last_words(&self) -> String {
        self.process.as_ref().map(Running::last_words).unwrap_or_default()
    }
}

/// Creates the root folder of a container: the image, and changes that are kept in memory.
fn fill_host(host: &Host, image: &Path, names: &str, service: &Service, files: &Path) -> Result<PathBuf> {
    let folder = image.with_extension("box");
    fs::create_dir_all(&folder)?;
    let (folder, image, files) = (folder.display(), image.display(), files.display());
    let root = format!("{folder}/root");
    let mut script = format!(
        "mount -t tmpfs none {folder}
         mkdir {folder}/changes {folder}/work {root} {folder}/volumes
         mount -t overlay overlay -o lowerdir={image},upperdir={folder}/changes,workdir={folder}/work {root}
         mount --rbind /dev {root}/dev
         mount -t proc none {root}/proc
         printf '{names}' > {root}/etc/hosts\n"
    );
    for (number, volume) in service.volumes.iter().enumerate() {
        let mut parts = volume.split(':');
        let (first, inside) = (parts.next().unwrap_or_default(), parts.next());
        let (target, copy) = (format!("{root}{}", inside.unwrap_or(first)), format!("{folder}/volumes/{number}"));
        if first.starts_with('.') {
            script += &format!("cp {files}/{first} {copy}\nmkdir -p $(dirname {target})\ntouch {target}\n");
        } else {
            // As an engine does with a new volume.
            script += &format!("mkdir -p {target}\ncp --archive {target} {copy}\n");
        }
        script += &format!("mount --bind {copy} {target}\n");
    }
    for folder in &service.tmpfs {
        script += &format!("mkdir -p {root}{folder}\nmount -t tmpfs none {root}{folder}\n");
    }
    if service.read_only {
        script += &format!("mount -o remount,bind,ro {root}\n");
    }
    let mut command = Command::new("sh");
    command.args(["-e", "-c", &script]);
    run_to_end(host.run(&command))?;
    Ok(PathBuf::from(root))
}

/// Leads connections to published ports from the user's machine to the services, until it is dropped.
struct Publisher {
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Publisher {
    fn start(user: &Host, ports: Vec<(u16, SocketAddr)>) -> Result<Self> {
        let network = fs::File::open(format!("/proc/{}/ns/net", user.pid()))?;
        let (end, ended) = oneshot::channel();
        let (ready, is_ready) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            // This thread only.
            move_into_link_name_space(std::os::fd::AsFd::as_fd(&network), Some(LinkNameSpaceType::Network))?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                for (published, service) in ports {
                    let listener = TcpListener::bind(("127.0.0.1", published)).await?;
                    tokio::spawn(forward(listener, service));
                }
                ready.send(())?;
                let _ = ended.await;
                Ok(())
            })
        });
        let publisher = Self { end: Some(end), thread: Some(thread) };
        is_ready.recv().context("a port cannot be published")?;
        Ok(publisher)
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn forward(listener: TcpListener, service: SocketAddr) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            if let Ok(mut service) = TcpStream::connect(service).await {
                let _ = tokio::io::copy_bidirectional(&mut client, &mut service).await;
            }
        });
    }
}

/// Runs all files of the folder `compose` with the image in `root`.
pub(crate) fn all_files_work(root: &Path, default: &[String]) -> Result<()> {
    let folder = package_folder().join("compose");
    let entries = fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let files: BTreeSet<_> = entries.iter().filter(|file| file.extension().is_some_and(|end| end == "yaml")).collect();
    ensure!(!files.is_empty(), "no files in {}", folder.display());
    // New consumer groups wait for three seconds, and so would each file for the one before it.
    let files = Mutex::new(files.into_iter());
    let next = || files.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || {
        while let Some(file) = next() {
            run(file, root, default).with_context(|| file.display().to_string())?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..FILES_AT_ONCE).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn run(file: &Path, image: &Path, default: &[String]) -> Result<()> {
    let project = Project::read(file)?;
    let network = Network::start()?;
    let mut hosts = BTreeMap::new();
    let mut names = "127.0.0.1 localhost\\n".to_owned();
    for (number, (name, service)) in (1..).zip(&project.services) {
        let host = network.host(number)?;
        let aliases = [&service.container_name, &service.hostname].map(|name| name.as_deref().unwrap_or_default());
        names += &format!("{} {name} {}\\n", host.address(), aliases.join(" "));
        hosts.insert(name.as_str(), host);
    }
    let mut containers = BTreeMap::new();
    for (name, service) in &project.services {
        let host = hosts.remove(name.as_str()).context("a host for each service")?;
        if IMAGES.iter().any(|ours| service.image.contains(ours)) {
            let files = file.parent().context("a file is in a folder")?;
            let root = fill_host(&host, image, &names, service, files).with_context(|| name.clone())?;
            containers.insert(name.as_str(), Container { service, host, root, process: None });
        }
    }
    start_in_order(&mut containers, default)?;
    let ended = |container: &mut Container<'_>| container.wait_until(Awaited::Success);
    for (name, container) in &mut containers {
        if container.service.ports.is_empty() && !is_node(container.service)? {
            ended(container).with_context(|| (*name).to_owned())?;
        } else if container.service.healthcheck.is_some() {
            container.wait_until(Awaited::Health).with_context(|| (*name).to_owned())?;
        }
    }
    let said = || containers.values().map(Container::last_words).collect::<Vec<_>>().join("\n");
    use_from_outside(&network, &containers).with_context(said)
}

/// Whether the service runs a node, and not only a command.
fn is_node(service: &Service) -> Result<bool> {
    Ok(service.environment.pairs()?.iter().any(|(name, _)| name.ends_with("PROCESS_ROLES")))
}

/// Starts each service after those that it depends on.
fn start_in_order(containers: &mut BTreeMap<&str, Container<'_>>, default: &[String]) -> Result<()> {
    while let Some(name) = containers.iter().find_map(|(name, container)| {
        let awaited = container.service.depends_on.awaited();
        let is_waiting = awaited.keys().any(|on| containers.get(on).is_some_and(|other| other.process.is_none()));
        (container.process.is_none() && !is_waiting).then_some(*name)
    }) {
        let service = containers[name].service;
        for (on, awaited) in service.depends_on.awaited() {
            if let Some(other) = containers.get_mut(on) {
                other.wait_until(awaited).with_context(|| format!("{name} waits for {on}"))?;
            }
        }
        containers.get_mut(name).context("it was found")?.start(name, default)?;
    }
    ensure!(containers.values().all(|container| container.process.is_some()), "services wait for each other");
    Ok(())
}

/// Creates a topic with as many replicas as there are brokers, up to three, and sends and receives a record through every
/// published address.
fn use_from_outside(network: &Network, containers: &BTreeMap<&str, Container<'_>>) -> Result<()> {
    let user = network.host(USER)?;
    let (mut forwarded, mut servers) = (Vec::new(), Vec::new());
    for (name, Container { service, host, .. }) in containers {
        let variables = service.environment.pairs()?;
        let ports = service.ports.iter().map(Port::pair).collect::<Result<Vec<_>>>()?;
        let is_advertised = |port: u16| {
            let names = ["localhost", "127.0.0.1"].map(|host| format!("{host}:{port}"));
            variables
                .iter()
                .any(|(_, value)| value.split(',').any(|part| names.iter().any(|name| part.ends_with(name))))
        };
        if let Some((port, _)) = ports.iter().find(|(port, _)| is_advertised(*port)).or(ports.first()) {
            servers.push(format!("localhost:{port}"));
        }
        for (published, target) in ports {
            forwarded
                .push((published, format!("{}:{target}", host.address()).parse().with_context(|| (*name).to_owned())?));
        }
    }
    let _publisher = Publisher::start(&user, forwarded)?;
    let tool = |line: &str, input: &str| -> Result<Finished> {
        let mut command = Command::new(binary()?);
        command.args(line.split(' '));
        let mut running = Running::start(line, user.run(&command))?;
        running.write(input)?;
        running.succeed(PATIENCE)
    };
    let all = servers.join(",");
    let brokers = wait_for("all brokers", PATIENCE, || {
        let found = tool(&format!("kafka-broker-api-versions --bootstrap-server {all}"), "").ok()?;
        let brokers = found.output.iter().filter(|line| line.contains(" (id: ")).count();
        (brokers >= servers.len()).then_some(brokers)
    })?;
    ensure!(brokers == servers.len(), "{brokers} brokers, but {} services", servers.len());
    let replicas = brokers.min(3);
    tool(
        &format!(
            "kafka-topics --bootstrap-server {all} --create --topic check --partitions 3 --replication-factor {replicas}"
        ),
        "",
    )?;
    for server in &servers {
        tool(&format!("kafka-console-producer --bootstrap-server {server} --topic check"), &format!("{server}\n"))?;
    }
    let count = servers.len();
    let read = format!(
        "kafka-console-consumer --bootstrap-server {all} --topic check --group readers --from-beginning --max-messages {count} \
         --timeout-ms 30000"
    );
    let received: BTreeSet<String> = tool(&read, "")?.output.into_iter().collect();
    ensure!(received == servers.iter().cloned().collect(), "received {received:?}");
    Ok(())
}

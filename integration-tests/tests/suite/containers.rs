//! The container image takes the place of Kafka's images: with their variables, start scripts, tools and log lines.

mod bitnami;
pub(crate) mod deployment;
mod engine;
mod kubernetes;
mod mounts;
mod protections;
mod published_ports;
mod testcontainers;
mod variables;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::waiting::PATIENCE;

use self::engine::Engine;
use crate::compose;
use crate::packages::use_broker;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
const CHECKS_AT_ONCE: usize = 4;

/// The root folder of a container.
struct Image {
    root: PathBuf,
    /// The command of a container that is started without one.
    command: Vec<String>,
}

/// Starts containers in all ways that the image supports.
pub(crate) fn all_ways_lead_to_a_broker(context: &Path) -> Result<()> {
    let image = Image::unpack(context)?;

    // While the image is as it was built.
    let deployments = [
        kubernetes::samples()?,
        compose::of_the_manual()?,
        compose::samples()?,
    ];
    in_parallel(deployments.iter().flatten(), |deployment| {
        deployment.check(&image.root, &image.command)
    })?;

    let cases = [
        mounts::CASES,
        protections::CASES,
        variables::CASES,
        bitnami::CASES,
        testcontainers::CASES,
    ];

    in_parallel(cases.concat(), |(name, case)| {
        case(&Engine::new(&image.root)?).context(name)
    })?;
    image.runs_own_commands().context("dohle server")?;
    image.runs_alone().context("without a role")?;

    image
        .forms_clusters()
        .context("three nodes of a compose file")?;
    image
        .takes_settings_of_bitnami()
        .context("Bitnami's variables")?;

    image
        .runs_changed_scripts()
        .context("a start script that changes others")
}

/// Runs independent checks side by side: new consumer groups wait for three seconds, and so would each check for the
/// one before it. The error describes all that have failed.
fn in_parallel<T>(
    items: impl IntoIterator<Item = T, IntoIter: Send>,
    check: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let items = Mutex::new(items.into_iter());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || {
        std::iter::from_fn(next)
            .filter_map(|item| check(item).err())
            .collect::<Vec<_>>()
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..CHECKS_AT_ONCE).map(|_| scope.spawn(work)).collect();
        let errors = workers.into_iter().flat_map(|worker| {
            worker
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        errors.map(|error| format!("{error:#}")).collect()
    });

    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));

    Ok(())
}

fn variables(pairs: &[(&str, String)]) -> Vec<(String, String)> {
    pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), value.clone()))
        .collect()
}

impl Image {
    fn unpack(context: &Path) -> Result<Self> {
        let file = fs::read_to_string(context.join("Containerfile"))?;
        let command = file.split_once("\nCMD ").context("no command")?.1;

        let root = context.join("root");
        for folder in ["dev", "proc"] {
            fs::create_dir(root.join(folder))?;
        }

        // As `COPY` in the container file does it.
        let mut own = Command::new("chown");
        own.args(["--recursive", "1000:0"]).arg(&root);
        run_to_end(own)?;

        // The user of the container must be able to reach the folder.
        for folder in root.ancestors().take(4) {
            let mut open = Command::new("chmod");
            open.arg("a+rx").arg(folder);
            run_to_end(open)?;
        }

        Ok(Self {
            root,
            command: serde_json::from_str(command.trim())?,
        })
    }

    fn command(&self, variables: &[(String, String)], arguments: &[&str]) -> Command {
        let script = "mount --rbind /dev dev && mount -t proc none proc && \
                      exec chroot --userspec 1000:0 . /usr/bin/entrypoint \"$@\"";
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", script, "container"])
            .current_dir(&self.root)
            .env_clear();

        command.env(
            "PATH",
            "/usr/sbin:/usr/bin:/sbin:/bin:/opt/kafka/bin:/opt/bitnami/kafka/bin",
        );
        command
            .env("DOHLE_LOG_AS_KAFKA", "1")
            .envs(variables.iter().cloned());

        match arguments {
            [] => command.args(&self.command),
            _ => command.args(arguments),
        };

        command
    }

    /// Starts a container with data and metrics of its own.
    fn start(
        &self,
        name: &str,
        settings: &[(&str, String)],
        arguments: &[&str],
    ) -> Result<Running> {
        let mut all = variables(settings);
        all.extend(variables(&[
            ("KAFKA_LOG_DIRS", format!("/data/{name}")),
            (
                "KAFKA_MONITORING_LISTENER",
                format!("localhost:{}", free_port()),
            ),
        ]));

        Running::start(name, self.command(&all, arguments))
    }

    fn runs_own_commands(&self) -> Result<()> {
        let port = free_port();
        let listen = format!("localhost:{port}");
        let arguments = [
            "server",
            "--data",
            "/data/own",
            "--listen",
            &listen,
            "--override",
            "monitoring.listener=",
        ];

        use_broker(
            &mut Running::start("own", self.command(&[], &arguments))?,
            port,
        )
    }

    /// Old tests configure a ZooKeeper, and wait for a line that Kafka wrote then.
    fn runs_alone(&self) -> Result<()> {
        let port = free_port();
        let settings = [
            ("KAFKA_BROKER_ID", "1".to_owned()),
            ("KAFKA_ZOOKEEPER_CONNECT", "localhost:2181".to_owned()),
            ("KAFKA_LISTENERS", format!("PLAINTEXT://localhost:{port}")),
            (
                "KAFKA_ADVERTISED_LISTENERS",
                format!("PLAINTEXT://localhost:{port}"),
            ),
        ];

        let mut container = self.start("alone", &settings, &[])?;
        container.wait_for_error(&["KAFKA_ZOOKEEPER_CONNECT has no effect"], PATIENCE)?;
        container.wait_for_error(&["[KafkaServer id=1] started"], PATIENCE)?;

        let server = format!("localhost:{port}");
        for check in [
            &["kafka-topics.sh", "--bootstrap-server", &server, "--list"][..],
            &["cub", "kafka-ready", "-b", &server, "1", "20"],
        ] {
            run_to_end(self.command(&[], check))?;
        }

        use_broker(&mut container, port)
    }

    fn forms_clusters(&self) -> Result<()> {
        let ports: Vec<_> = (0..3).map(|_| (free_port(), free_port())).collect();
        let voters = (1..)
            .zip(&ports)
            .map(|(id, (_, controller))| format!("{id}@localhost:{controller}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        let mut nodes = Vec::new();
        for (id, (port, controller)) in (1..).zip(&ports) {
            let settings = [
                ("CLUSTER_ID", CLUSTER_ID.to_owned()),
                ("KAFKA_NODE_ID", format!("{id}")),
                ("KAFKA_PROCESS_ROLES", "broker,controller".to_owned()),
                ("KAFKA_CONTROLLER_QUORUM_VOTERS", voters.clone()),
                ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER".to_owned()),
                (
                    "KAFKA_LISTENERS",
                    format!("PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"),
                ),
                (
                    "KAFKA_ADVERTISED_LISTENERS",
                    format!("PLAINTEXT://localhost:{port}"),
                ),
            ];

            // The settings file has one name in all containers.
            let node = self.start(&format!("node-{id}"), &settings, &[])?;
            node.wait_for_error(&["limit of open files"], PATIENCE)?;
            nodes.push(node);
        }

        for node in &nodes {
            node.wait_for_error(&["Transitioning from RECOVERY to RUNNING"], PATIENCE)?;
        }

        let server = format!("localhost:{}", ports[0].0);
        run_to_end(self.command(&[], &["ub", "kafka-ready", "-b", &server, "3", "20"]))?;

        let observer = Observer::new(&server)?;
        observer.create_replicated_topic("orders", 1, 3, &[])?;
        observer.send_numbered("orders", 0, "order", 3)?;
        ensure!(
            observer.records("orders")?.len() == 3,
            "three records were sent"
        );

        // One by one, the last ones would wait for a majority.
        nodes.iter().for_each(Running::terminate);

        for node in &mut nodes {
            ensure!(
                node.wait(PATIENCE)?.success(),
                "no clean shutdown\n{}",
                node.last_words()
            );
        }

        Ok(())
    }

    fn takes_settings_of_bitnami(&self) -> Result<()> {
        let port = free_port();
        let controller = free_port();
        let settings = [
            ("ALLOW_PLAINTEXT_LISTENER", "yes".to_owned()),
            ("KAFKA_CFG_NODE_ID", "0".to_owned()),
            ("KAFKA_CFG_PROCESS_ROLES", "controller,broker".to_owned()),
            (
                "KAFKA_CFG_LISTENERS",
                format!("PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"),
            ),
            (
                "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS",
                format!("0@localhost:{controller}"),
            ),
            (
                "KAFKA_CFG_CONTROLLER_LISTENER_NAMES",
                "CONTROLLER".to_owned(),
            ),
        ];

        let scripts = [
            "/opt/bitnami/scripts/kafka/entrypoint.sh",
            "/opt/bitnami/scripts/kafka/run.sh",
        ];
        use_broker(&mut self.start("bitnami", &settings, &scripts)?, port)
    }

    /// The script arrives while the container runs. It replaces the step that formats the folders.
    fn runs_changed_scripts(&self) -> Result<()> {
        let port = free_port();
        let controller = free_port();
        let settings = [
            ("KAFKA_NODE_ID", "1".to_owned()),
            ("KAFKA_PROCESS_ROLES", "broker,controller".to_owned()),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER".to_owned()),
            (
                "KAFKA_LISTENERS",
                format!("PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"),
            ),
        ];

        let wait = "while [ ! -f /tmp/start.sh ]; do sleep 0.1; done; exec bash /tmp/start.sh";
        let mut container = self.start("changed", &settings, &["sh", "-c", wait])?;

        let script = format!(
            "source /etc/confluent/docker/bash-config\n\
             export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{port}\n\
             export KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:{controller}\n\
             sed -i '/KAFKA_ZOOKEEPER_CONNECT_IS_SET/d' /etc/confluent/docker/configure\n\
             echo 'kafka-storage format --ignore-formatted -t {CLUSTER_ID} -c /etc/kafka/kafka.properties' \
             >> /etc/confluent/docker/configure\n\
             echo '' > /etc/confluent/docker/ensure\n\
             /etc/confluent/docker/configure\n\
             exec /etc/confluent/docker/launch\n"
        );

        // Complete when it appears.
        fs::write(self.root.join("tmp/new"), script)?;
        fs::rename(self.root.join("tmp/new"), self.root.join("tmp/start.sh"))?;
        container.wait_for_error(&["ready", CLUSTER_ID], PATIENCE)?;
        use_broker(&mut container, port)
    }
}

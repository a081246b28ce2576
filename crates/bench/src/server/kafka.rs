//! Apache Kafka, with its own jars, the heap size and JVM options of its start script, and the settings of its
//! distribution.

use std::net::SocketAddr;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use dohle_nodes::{Builder, Program, Roles};

use super::{COMMON_SETTINGS, Launcher, Role, Running, common_settings};
use crate::machine::folders::copy;

/// The release to compare with, unless a distribution is given.
const VERSION: &str = "4.3.1";
const STOCK_PROPERTIES: &str = include_str!("../../kafka/server.properties");
const LOGGING: &str = include_str!("../../kafka/log4j2.yaml");
/// The JVM options set by kafka-server-start.sh and kafka-run-class.sh.
pub(crate) const STOCK_JVM: [&str; 8] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];

/// Starts Apache Kafka.
#[derive(Clone, Debug)]
pub(crate) struct Kafka {
    jars: PathBuf,
    version: String,
}

impl Kafka {
    /// Uses the jars of the unpacked distribution in `home`. If there is none, Maven fetches the jars once into the
    /// user's cache, which requires network access.
    ///
    /// # Errors
    /// If Java or the distribution is missing, or Maven fails.
    pub(crate) fn prepare(home: Option<&Path>) -> Result<Self> {
        ensure!(
            succeeds(Command::new("java").arg("-version")),
            "java is not installed"
        );

        let jars = match home {
            Some(home) => home.join("libs"),
            None => fetched_jars()?,
        };

        Ok(Self {
            version: version_in(&jars)?,
            jars: absolute(jars)?,
        })
    }

    /// A command that starts Java with Kafka's jars.
    pub(crate) fn java(&self) -> Command {
        let mut command = Command::new("java");
        command.arg("-cp").arg(self.jars.join("*"));
        command
    }
}

impl Launcher for Kafka {
    fn name(&self) -> &'static str {
        "kafka"
    }

    fn role(&self) -> Role {
        Role::Kafka
    }

    fn description(&self) -> String {
        let settings = COMMON_SETTINGS
            .map(|(name, value)| format!(" {name}={value}"))
            .concat();
        format!(
            "Apache Kafka {}, one node, broker and controller; java {}; the distribution's server.properties and{settings}",
            self.version,
            STOCK_JVM.join(" ")
        )
    }

    fn format(&self, folder: &Path, address: SocketAddr) -> Result<()> {
        // The storage tool takes seconds, and writes neither paths nor addresses. So neighboring folders get copies of
        // one result.
        let formatted = folder.with_file_name("formatted");
        if !formatted.exists() {
            self.single(folder, address)?.format()?;
            std::fs::rename(self.data(folder), &formatted)?;
        }

        copy(&formatted, &self.data(folder))
    }

    fn start(&self, folder: &Path, address: SocketAddr) -> Result<Running> {
        Running::start(
            self.name(),
            self.single(folder, address)?.build().command(1)?,
            folder,
            address,
        )
    }

    fn builder(&self, folder: &Path, nodes: &[(i32, Roles)]) -> Result<Builder> {
        let folder = absolute(folder)?;
        let logging = folder.join("log4j2.yaml");
        std::fs::create_dir_all(&folder)?;
        std::fs::write(&logging, LOGGING)?;

        let mut jvm_options: Vec<String> = STOCK_JVM.map(Into::into).into();
        jvm_options.push(format!("-Dlog4j2.configurationFile={}", logging.display()));

        let builder = Builder::new(
            folder,
            &Program::Kafka {
                jars: self.jars.clone(),
                jvm_options,
            },
            nodes.iter().copied(),
        );

        Ok(builder
            .settings(STOCK_PROPERTIES)
            .settings(&common_settings()))
    }

    fn wants_warming(&self) -> bool {
        true
    }
}

/// Reads the release from the name of a jar.
fn version_in(jars: &Path) -> Result<String> {
    let entries = std::fs::read_dir(jars).with_context(|| format!("list {}", jars.display()))?;
    let mut versions = entries.flatten().filter_map(|entry| {
        Some(
            entry
                .file_name()
                .to_str()?
                .strip_prefix("kafka-clients-")?
                .strip_suffix(".jar")?
                .to_owned(),
        )
    });

    versions
        .find(|version| !version.ends_with("-test"))
        .with_context(|| format!("{} has no jars of Kafka", jars.display()))
}

/// Returns the folder with the jars of [`VERSION`], and lets Maven fill it if it does not exist.
fn fetched_jars() -> Result<PathBuf> {
    let cache = match std::env::var_os("XDG_CACHE_HOME").filter(|value| !value.is_empty()) {
        Some(folder) => PathBuf::from(folder),
        None => PathBuf::from(
            std::env::var_os("HOME").context("neither XDG_CACHE_HOME nor HOME is set")?,
        )
        .join(".cache"),
    };

    let parent = cache.join("dohle").join("bench");
    let folder = parent.join(format!("kafka-{VERSION}-with-mirror-maker"));
    if folder.is_dir() {
        return Ok(folder);
    }

    std::fs::create_dir_all(&parent)?;

    // Uses a temporary name first, so that a folder with the final name is always complete.
    let making = tempfile::Builder::new()
        .prefix(".making-")
        .tempdir_in(&parent)?;
    let pom = making.path().join("pom.xml");
    std::fs::write(&pom, include_str!("../../kafka/pom.xml"))?;

    let jars = making.path().join("jars");
    let mut maven = Command::new("mvn");
    maven
        .args(["--batch-mode", "--quiet", "--file"])
        .arg(&pom)
        .arg("dependency:copy-dependencies");
    maven
        .arg(format!("-Dkafka.version={VERSION}"))
        .arg(format!("-DoutputDirectory={}", jars.display()));

    let output = maven.output().context("start mvn")?;
    ensure!(
        output.status.success(),
        "mvn: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );

    std::fs::rename(&jars, &folder)?;
    Ok(folder)
}

fn succeeds(command: &mut Command) -> bool {
    command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_is_that_of_the_jars() {
        let jars = tempfile::tempdir().unwrap();
        assert!(version_in(jars.path()).is_err());

        for name in [
            "kafka-clients-3.9.1-test.jar",
            "kafka-clients-3.9.1.jar",
            "lz4-java-1.8.0.jar",
        ] {
            std::fs::write(jars.path().join(name), "").unwrap();
        }

        assert_eq!(version_in(jars.path()).unwrap(), "3.9.1");
    }
}

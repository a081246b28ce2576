//! Runs single containers, each with the mounts, variables and command that a case gives it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use dohle_integration_tests::waiting::PATIENCE;
use tempfile::TempDir;

pub(super) const CREATE: &str =
    "kafka-topics --bootstrap-server localhost:9092 --create --topic orders";
pub(super) const FIND: &str =
    "kafka-topics --bootstrap-server localhost:9092 --list | grep -x orders";

/// A check with its name.
pub(super) type Case = (&'static str, fn(&Engine<'_>) -> Result<()>);

/// Makes containers and what is mounted into them.
pub(super) struct Engine<'a> {
    image: &'a Path,
    folder: TempDir,
}

impl<'a> Engine<'a> {
    pub(super) fn new(image: &'a Path) -> Result<Self> {
        Ok(Self {
            image,
            folder: TempDir::with_prefix("dohle-test-")?,
        })
    }

    pub(super) fn volume(&self) -> Result<PathBuf> {
        let volume = TempDir::new_in(&self.folder)?.keep();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o777))?;
        Ok(volume)
    }

    pub(super) fn file(&self, text: &str) -> Result<PathBuf> {
        let file = self.volume()?.join("file");
        fs::write(&file, text)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o666))?;
        Ok(file)
    }

    /// A container with the anonymous volume that the image asks for, at a path like Docker's.
    pub(super) fn container(&self) -> Result<Container<'_>> {
        let data = self.volume()?.join(format!("volumes/{:064}/_data", 0));
        fs::create_dir_all(&data)?;
        fs::set_permissions(&data, fs::Permissions::from_mode(0o777))?;

        let mounts = vec![("/data", data, "rw")];
        Ok(Container {
            engine: self,
            mounts,
            variables: Vec::new(),
            command: "",
            user: "1000:0",
            root_mode: "rw",
        })
    }
}

/// Each run has a network of its own, and keeps nothing but what is mounted.
#[derive(Clone)]
pub(super) struct Container<'a> {
    engine: &'a Engine<'a>,
    /// The path in the container, the source, and `rw` or `ro`.
    mounts: Vec<(&'static str, PathBuf, &'static str)>,
    variables: Vec<(&'static str, &'static str)>,
    command: &'static str,
    pub(super) user: &'static str,
    /// `rw` or `ro`.
    pub(super) root_mode: &'static str,
}

impl Container<'_> {
    pub(super) fn mount(mut self, path: &'static str, source: &Path) -> Self {
        self.mounts.retain(|(other, ..)| *other != path);
        self.mounts.push((path, source.to_owned(), "rw"));
        self
    }

    pub(super) fn mount_read_only(mut self, path: &'static str, source: &Path) -> Self {
        self.mounts.push((path, source.to_owned(), "ro"));
        self
    }

    /// Sets variables, with a line `NAME=VALUE` for each.
    pub(super) fn set_all(mut self, lines: &'static str) -> Self {
        self.variables
            .extend(lines.lines().filter_map(|line| line.trim().split_once('=')));
        self
    }

    pub(super) fn set(mut self, name: &'static str, value: &'static str) -> Self {
        self.variables.push((name, value));
        self
    }

    pub(super) fn command(self, command: &'static str) -> Self {
        Self { command, ..self }
    }

    /// Checks that a node starts and that a script succeeds beside it. Returns the log.
    pub(super) fn serves(&self, script: &str) -> Result<String> {
        let (is_success, log) = self.run(script)?;
        ensure!(is_success, "{script} fails\n{log}");
        Ok(log)
    }

    /// Checks that no node starts, and that the log gives the reason.
    pub(super) fn refuses(&self, reason: &str) -> Result<()> {
        let (is_success, log) = self.run("true")?;
        ensure!(
            !is_success && log.contains(reason),
            "not refused with \"{reason}\"\n{log}"
        );
        Ok(())
    }

    fn run(&self, script: &str) -> Result<(bool, String)> {
        let Self {
            engine,
            command,
            user,
            root_mode,
            ..
        } = self;

        let mut setup = format!(
            "ip link set lo up
             mount -t tmpfs none \"$PWD\" && cd \"$PWD\" && mkdir changes work root
             mount -t overlay overlay -o lowerdir={},upperdir=changes,workdir=work root
             mount --bind /dev root/dev
             mount -t proc none root/proc\n",
            engine.image.display()
        );

        for (path, source, mode) in &self.mounts {
            let create = if source.is_dir() { "mkdir" } else { "touch" };
            setup += &format!(
                "mkdir -p $(dirname root{path})\nrm -rf root{path}\n{create} root{path}\nmount --bind -o {mode} {} root{path}\n",
                source.display()
            );
        }

        setup += &format!(
            "mount -o remount,bind,{root_mode} root\nexec chroot --userspec {user} root bash -c \"$0\""
        );

        let inside = format!(
            "entrypoint {command} & node=$!
             until nc -z localhost 9092; do kill -0 $node || exit 1; sleep 0.05; done
             {script} && kill $node && wait $node"
        );
        let output = Command::new("timeout")
            .args(["--signal=KILL", &PATIENCE.as_secs().to_string()])
            .args([
                "unshare",
                "--mount",
                "--net",
                "--pid",
                "--kill-child",
                "bash",
                "-e",
                "-c",
                &setup,
                &inside,
            ])
            .current_dir(engine.volume()?)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .envs(self.variables.iter().copied())
            .stdin(Stdio::null())
            .output()?;

        Ok((
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        ))
    }
}

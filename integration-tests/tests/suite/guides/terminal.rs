//! The shell into which a reader pastes commands, on a host of its own.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::hosts::{Host, Network};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::PATIENCE;
use rustix::process::Signal;
use tempfile::TempDir;

/// The lines by which the shell reports on its commands.
const DONE: &str = "[terminal] done";
const FAILED: &str = "[terminal] failed";
/// How many lines of each log a failure shows.
const LOG_LINES: usize = 15;

/// A bash that keeps its folder, variables and jobs from one block to the next. All that it starts ends when it is
/// dropped.
pub(super) struct Terminal {
    shell: Running,
    /// The number of lines of its output that belong to earlier commands.
    lines_read: usize,
    make_run: Option<Running>,
    host: Host,
    _network: Network,
    /// The folder with `bin/dohle`, the current commands, and `work`, in which the shell starts.
    home: TempDir,
}

impl Terminal {
    pub(super) fn open() -> Result<Self> {
        let home = TempDir::with_prefix("dohle-guide-")?;
        fs::create_dir(home.path().join("work"))?;
        fs::create_dir(home.path().join("bin"))?;
        symlink(binary()?, home.path().join("bin/dohle"))?;

        let network = Network::start()?;
        let host = network.host(1)?;
        let mut shell =
            Running::start("the shell", host.confine(&bash(home.path(), "exec bash")?))?;
        shell.write(&format!(
            "exec 2>&1; set -e -o pipefail; trap 'printf \"\\n{FAILED} with status $?\\n\"' EXIT\n"
        ))?;

        Ok(Self {
            shell,
            lines_read: 0,
            make_run: None,
            host,
            _network: network,
            home,
        })
    }

    /// Runs commands, and returns the lines that they print, without empty ones.
    ///
    /// # Errors
    /// One of them fails, or they do not end in time. The shell is then of no further use.
    pub(super) fn run(&mut self, commands: &str) -> Result<Vec<String>> {
        fs::write(self.home.path().join("commands"), format!("{commands}\n"))?;
        self.shell.write(&format!(
            "source ~/commands </dev/null; echo; echo '{DONE}'\n"
        ))?;

        let mut lines = self
            .shell
            .wait_for("the end of the commands", PATIENCE, |lines| {
                let new = &lines[self.lines_read..];
                new.iter()
                    .position(|line| line == DONE || line.starts_with(FAILED))
                    .map(|last| new[..=last].to_vec())
            })?;

        self.lines_read += lines.len();
        lines.retain(|line| !line.is_empty());

        if lines.pop_if(|line| line == DONE).is_none() {
            bail!("{}", lines.join("\n"));
        }

        Ok(lines)
    }

    /// Does what `make run` does after the build, as in another terminal, and waits until the node is ready.
    pub(super) fn start_make_run(&mut self) -> Result<()> {
        let makefile = fs::read_to_string(package_folder().join("../Makefile"))?;
        let recipe = makefile
            .lines()
            .skip_while(|line| !line.starts_with("run:"))
            .nth(1);
        let recipe = recipe.context("the Makefile has no recipe for `run`")?;
        let script = recipe.replace("$(DOHLE)", "dohle").replace("$(ARGS)", "");
        let node = Running::start("make run", self.host.run(&bash(self.home.path(), &script)?))?;
        node.wait_for_error(&[" ready "], PATIENCE)?;
        self.make_run = Some(node);

        Ok(())
    }

    /// Presses Ctrl-C in the terminal of `make run`, if there is one.
    pub(super) fn stop_make_run(&mut self) -> Result<()> {
        let Some(node) = self.make_run.take() else {
            return Ok(());
        };
        node.signal(Signal::INT);
        node.succeed(PATIENCE).map(drop)
    }

    /// The ends of the logs of the nodes. Guides write them to files that end in `.log`, in their folder or one below.
    pub(super) fn logs(&self) -> String {
        let script = format!(
            "find . -maxdepth 2 -name '*.log' -exec tail --verbose --lines {LOG_LINES} {{}} +"
        );
        let files = bash(self.home.path(), &script)
            .and_then(|command| Running::start("tail", command)?.finish(PATIENCE))
            .map_or_else(
                |error| format!("cannot read the logs: {error}"),
                |finished| finished.text(),
            );

        files
            + &self
                .make_run
                .as_ref()
                .map(Running::last_words)
                .unwrap_or_default()
    }
}

/// Runs a script in the folder of the reader, without the variables of this process: `KAFKA_*` would change the nodes'
/// settings.
fn bash(home: &Path, script: &str) -> Result<Command> {
    let home = home.display();
    let mut command = Command::new("env");

    // The tests may run under `nohup`.
    command.arg("--default-signal=HUP");
    command.args([
        "--ignore-environment",
        &format!("--chdir={home}/work"),
        &format!("HOME={home}"),
    ]);

    command
        .arg(format!("PATH={home}/bin:{}", std::env::var("PATH")?))
        .args(["bash", "-c", script]);
    Ok(command)
}

//! The packages work on machines that have nothing but them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end, said};
use dohle_integration_tests::requirement::{Missing, skip};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};
use serde_json::Value;
use tempfile::TempDir;

use crate::containers;
use crate::released_data::{contents, expected, unpack};
use crate::stage::trial_with_brokers;

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers("packages::install_and_serve", || {
        if said("id", &["-u"])?.trim() != "0" {
            return skip(&Missing("root, needed by the tests of packages".to_owned()));
        }
        if let Err(missing) = java::check_toolchain("the tests of packages") {
            return skip(&missing);
        }

        install_and_serve().map(|()| Completion::Completed)
    })]
}

fn install_and_serve() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let packages = folder.path().join("packages");

    // Hardened machines have such a mask, and CI services ask for colours.
    let mut pack = Command::new("sh");
    pack.args(["-c", "umask 077 && exec \"$0\" \"$@\""])
        .env("CARGO_TERM_COLOR", "always");
    pack.arg(package_folder().join("../scripts/package"));

    // Compression takes a minute.
    pack.arg(binary()?)
        .arg(&packages)
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    run_to_end(pack)?;
    checksums_and_bills_are_right(&packages)?;
    later_glibc_is_refused(&folder.path().join("refused"))?;

    static_cpp_library_needs_no_later_glibc(&folder.path().join("libraries"))
        .context("the C++ library")?;
    tarball_runs(&find(&packages, ".tar.gz")?, folder.path()).context("the tarball")?;
    containers::manifests_lead_to_brokers(&packages.join("container")).context("the container")?;

    let debian_package = find(&packages, ".deb")?;
    debian_package_runs(&debian_package).context("the Debian package")?;
    upgrade_keeps_the_settings(&debian_package).context("an upgrade of the Debian package")?;
    only_a_standalone_node_is_formatted(&debian_package)
        .context("the Debian package on a prepared machine")
}

fn checksums_and_bills_are_right(packages: &Path) -> Result<()> {
    let mut check = Command::new("sha256sum");
    check
        .args(["--check", "--strict", "SHA256SUMS"])
        .current_dir(packages);

    let checked = Running::start("sha256sum", check)?
        .succeed(PATIENCE)?
        .output;
    ensure!(
        checked.len() == 9,
        "six packages, the sources of the jar and two bills should have checksums: {checked:?}"
    );

    let bill: Value = serde_json::from_slice(&fs::read(
        packages.join("container/root/licenses/dohle.cdx.json"),
    )?)?;
    let components = bill["components"]
        .as_array()
        .context("the bill has no components")?;
    let named = |name: &str| components.iter().find(|it| it["name"] == name);
    for name in [
        "rustls",
        "librocksdb-sys",
        "libc6",
        "bash",
        "ca-certificates",
    ] {
        ensure!(named(name).is_some(), "the bill of the image lacks {name}");
    }

    let has_source = named("libc6").is_some_and(|it| it["properties"][0]["value"] == "glibc");
    let has_system = components.iter().any(|it| it["type"] == "operating-system");
    ensure!(
        has_source && has_system,
        "scanners need the system and the source packages to find advisories"
    );
    ensure!(
        named("proptest").is_none(),
        "the bill has a crate that only tests use"
    );

    for it in components.iter().filter(|it| {
        it["purl"]
            .as_str()
            .is_some_and(|url| url.starts_with("pkg:cargo/"))
    }) {
        let has_hash = it["hashes"][0]["content"]
            .as_str()
            .is_some_and(|hash| hash.len() == 64);
        ensure!(
            has_hash && it["licenses"][0]["expression"].is_string(),
            "a checksum or licence is missing: {it}"
        );
    }

    Ok(())
}

fn later_glibc_is_refused(out: &Path) -> Result<()> {
    let mut pack = Command::new(package_folder().join("../scripts/package"));
    let output = pack.arg(binary()?).arg(out).env("GLIBC", "2.9").output()?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(
        !output.status.success() && message.contains("the packages are for glibc 2.9"),
        "not refused: {message}"
    );

    Ok(())
}

/// `scripts/package` has checked the symbols of the binary under test. The released one also contains the C++ library,
/// so this links all of that, and compares its symbols with the manual, too.
fn static_cpp_library_needs_no_later_glibc(folder: &Path) -> Result<()> {
    let mut make = Command::new(package_folder().join("../scripts/static-libraries"));
    make.arg(folder);
    run_to_end(make)?;

    let source = "#include <random>\nint main() { std::random_device device; return device() == device() && device() == device(); }";
    fs::write(folder.join("probe.cc"), source)?;

    let mut link = Command::new("c++");
    link.args(
        "probe.cc -o probe -L . -Wl,--whole-archive libstdc++.a -Wl,--no-whole-archive".split(' '),
    );
    link.current_dir(folder);
    run_to_end(link)?;
    run_to_end(Command::new(folder.join("probe")))?;

    let symbols = said(
        "objdump",
        &[
            "--dynamic-syms",
            &folder.join("probe").display().to_string(),
        ],
    )?;

    let minor = |text: &str| {
        text.split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse::<u32>()
            .ok()
    };

    let needed = symbols
        .split("GLIBC_2.")
        .skip(1)
        .filter_map(minor)
        .max()
        .context("no symbols of glibc")?;

    let manual = fs::read_to_string(package_folder().join("../docs/installation.md"))?;
    let promise = manual
        .lines()
        .find(|line| line.starts_with("The binary needs "));
    let promised = promise
        .and_then(|line| minor(line.split_once("glibc 2.")?.1))
        .context("the manual names no glibc")?;
    ensure!(
        needed <= promised && !symbols.contains("GLIBCXX"),
        "it needs more than glibc 2.{promised}:\n{symbols}"
    );

    Ok(())
}

fn find(folder: &Path, ending: &str) -> Result<PathBuf> {
    let entries = fs::read_dir(folder)?.filter_map(|entry| Some(entry.ok()?.path()));
    entries
        .into_iter()
        .find(|path| path.to_string_lossy().ends_with(ending))
        .with_context(|| format!("no {ending} in {}", folder.display()))
}

/// Settings for ports that no other test uses.
fn ports() -> (u16, Vec<String>) {
    let port = free_port();
    let controller = free_port();
    let settings = [
        format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"),
        format!(
            "advertised.listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"
        ),
        format!("controller.quorum.bootstrap.servers=localhost:{controller}"),
        "monitoring.listener=".to_owned(),
    ];

    (
        port,
        settings
            .into_iter()
            .flat_map(|setting| ["--override".to_owned(), setting])
            .collect(),
    )
}

/// Checks that a broker takes and returns records, and stops it.
pub(crate) fn use_broker(server: &mut Running, port: u16) -> Result<()> {
    wait_until_listening(server, port)?;

    let observer = Observer::new(&format!("localhost:{port}"))?;
    observer.create_topic("orders", 1, &[])?;
    observer.send_numbered("orders", 0, "order", 3)?;
    ensure!(
        observer.records("orders")?.len() == 3,
        "three records were sent"
    );

    stop(server)
}

fn stop(server: &mut Running) -> Result<()> {
    server.terminate();
    ensure!(
        server.wait(PATIENCE)?.success(),
        "no clean shutdown\n{}",
        server.last_words()
    );

    Ok(())
}

fn tarball_runs(tarball: &Path, folder: &Path) -> Result<()> {
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(tarball).arg("-C").arg(folder);
    run_to_end(unpack)?;

    let name = tarball
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .replace(".tar.gz", "");
    let unpacked = folder.join(name);
    for file in [
        "config/server.properties",
        "LICENSE",
        "dohle.cdx.json",
        "dohle.service",
        "bin/kafka-run-class",
    ] {
        ensure!(unpacked.join(file).exists(), "{file} is missing");
    }

    for tool in [
        "kafka-acls",
        "kafka-reassign-partitions",
        "kafka-transactions",
        "kafka-topics.sh",
    ] {
        let mut version = Command::new(unpacked.join("bin").join(tool));
        version.arg("--version");
        run_to_end(version)?;
    }

    let licences = fs::read_to_string(unpacked.join("THIRD-PARTY-LICENSES.txt"))?;
    for library in ["tokio-", "librocksdb-sys-", "openraft-"] {
        ensure!(
            licences.contains(library),
            "the licence of {library} is missing"
        );
    }

    let port = free_port();
    let mut command = Command::new(unpacked.join("dohle"));
    command.args([
        "server",
        "--data",
        "data",
        "--listen",
        &format!("localhost:{port}"),
    ]);

    command
        .args(["--override", "monitoring.listener="])
        .current_dir(&unpacked);
    use_broker(
        &mut Running::start("server from the tarball", command)?,
        port,
    )
}

/// A copy of this machine's system, whose changes are kept in memory. It disappears with the process.
struct Machine(Running);

impl Machine {
    fn start(folder: &Path) -> Result<Self> {
        let script = "mount -t tmpfs none \"$PWD\" && cd \"$PWD\" && mkdir changes work root && \
                      mount -t overlay overlay -o lowerdir=/,upperdir=changes,workdir=work root && \
                      mount --rbind /proc root/proc && mount --rbind /dev root/dev && mount -t tmpfs none root/run && \
                      echo mounted && cat";
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", script])
            .current_dir(folder);

        let machine = Running::start("a copy of the system", command)?;
        machine.wait_for_line("mounted", PATIENCE)?;
        Ok(Self(machine))
    }

    /// A command that will run on this machine as root.
    fn command(&self, folder: &Path, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--mount", "--target", &self.0.id().to_string(), "chroot"])
            .arg(folder.join("root"));
        command
            .arg(program)
            .args(arguments)
            .env("DEBIAN_FRONTEND", "noninteractive");

        command
    }
}

fn debian_package_runs(package: &Path) -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let released = TempDir::with_prefix("dohle-test-")?;
    let state = package_folder().join("released/e840f18");

    // The copy of the system shows only what existed before it.
    let node = unpack(&state, "stopped", released.path())?.remove(0);
    let machine = Machine::start(folder.path())?;
    let run = |program: &str, arguments: &[&str]| {
        run_to_end(machine.command(folder.path(), program, arguments))
    };

    let output = |program: &str, arguments: &[&str]| -> Result<Vec<String>> {
        Ok(
            Running::start(program, machine.command(folder.path(), program, arguments))?
                .succeed(PATIENCE)?
                .output,
        )
    };

    let package = package.display().to_string();
    let install = ["--install", package.as_str()];

    let server = |settings: &[String]| {
        let as_service = [
            "--reuid=dohle",
            "--regid=dohle",
            "--init-groups",
            "/usr/bin/dohle",
            "server",
        ];

        let mut command = machine.command(folder.path(), "setpriv", &as_service);
        command
            .args(["--config", "/etc/dohle/server.properties"])
            .args(settings);

        Running::start("server from the Debian package", command)
    };

    let notice = output("dpkg", &install)?.join(" ");
    ensure!(
        notice.contains("only on this machine") && notice.contains("advertised.listeners"),
        "the installation says: {notice}"
    );

    let listeners = output("grep", &["^listeners=", "/etc/dohle/server.properties"])?;
    ensure!(
        listeners == ["listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"],
        "a new node has {listeners:?}"
    );

    let access = output(
        "stat",
        &["--format", "%a %U:%G", "/etc/dohle/server.properties"],
    )?;
    ensure!(
        access == ["640 root:dohle"],
        "the settings have the mode and owner {access:?}"
    );

    run(
        "systemd-analyze",
        &["verify", "/usr/lib/systemd/system/dohle.service"],
    )?;

    run(
        "test",
        &[
            "-L",
            "/etc/systemd/system/multi-user.target.wants/dohle.service",
        ],
    )
    .context("enable the service")?;

    let (port, settings) = ports();
    use_broker(&mut server(&settings)?, port)?;
    run("dpkg", &install).context("upgrade")?;

    let mut restarted = server(&settings)?;
    wait_until_listening(&mut restarted, port)?;

    let kept = Observer::new(&format!("localhost:{port}"))?
        .records("orders")?
        .len();
    ensure!(kept == 3, "an upgrade keeps {kept} of 3 records");

    stop(&mut restarted)?;
    run("dpkg", &["--purge", "dohle"])?;
    run("test", &["-e", "/var/lib/dohle/meta.properties"])
        .context("the data survives a removal")?;
    run("test", &["!", "-e", "/etc/dohle"]).context("a purge removes the settings")?;

    // Data that is already there stays as it is.
    run("rm", &["-r", "/var/lib/dohle"])?;
    run("cp", &["-r", &node.display().to_string(), "/var/lib/dohle"])?;
    run("dpkg", &install).context("with released data")?;
    run("chown", &["-R", "dohle:", "/var/lib/dohle"])?;

    let (port, mut settings) = ports();
    let released = [
        "log.dirs=/var/lib/dohle/one,/var/lib/dohle/two",
        "log.retention.ms=-1",
        "offsets.retention.minutes=5256000",
    ];
    settings.extend(
        released
            .iter()
            .flat_map(|setting| ["--override".to_owned(), (*setting).to_owned()]),
    );

    let mut with_released = server(&settings)?;
    wait_until_listening(&mut with_released, port)?;

    let found = contents(&Observer::new(&format!("localhost:{port}"))?)?;
    ensure!(
        Some(found) == expected(&state.join("contents.json"))?,
        "the released data differs"
    );

    stop(&mut with_released)
}

/// Up to version 0.4.0, the settings were a conffile, with listeners on all interfaces.
fn upgrade_keeps_the_settings(package: &Path) -> Result<()> {
    let upgrade = r#"
        settings=/etc/dohle/server.properties
        cd "$(mktemp -d)"
        mkdir -p -m 755 earlier/DEBIAN earlier/etc/dohle
        echo listeners=PLAINTEXT://:9092,CONTROLLER://:9093 >earlier$settings
        echo $settings >earlier/DEBIAN/conffiles
        printf '%s\n' 'Package: dohle' 'Version: 0.0.1' 'Architecture: all' >earlier/DEBIAN/control
        dpkg-deb --build earlier
        dpkg --install earlier.deb

        printf %s "$1" >>$settings
        cp $settings before
        # Without input, dpkg fails if it has a question.
        dpkg --install "$0" </dev/null
        cmp before $settings"#;

    let package = package.display().to_string();
    for change in ["", "num.partitions=3\n"] {
        let folder = TempDir::with_prefix("dohle-test-")?;
        let machine = Machine::start(folder.path())?;
        let command = machine.command(folder.path(), "sh", &["-ec", upgrade, &package, change]);
        let notice = Running::start("dpkg", command)?
            .succeed(PATIENCE)
            .context(change)?
            .output
            .join(" ");
        ensure!(
            notice.contains("all interfaces") && notice.contains("no login"),
            "the upgrade says: {notice}"
        );
    }

    Ok(())
}

/// Provisioning tools write the settings and mount a new disk before they install the package.
fn only_a_standalone_node_is_formatted(package: &Path) -> Result<()> {
    let common = "node.id=2\nprocess.roles=broker,controller\nlog.dirs=/var/lib/dohle\n\
                  controller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                  advertised.listeners=PLAINTEXT://host2:9092,CONTROLLER://host2:9093\n";
    let install = "mkdir -p /etc/dohle /var/lib/dohle/lost+found && \
                   printf %s \"$1\" >/etc/dohle/server.properties && dpkg --install \"$0\"";

    let package = package.display().to_string();
    for (quorum, is_standalone) in [
        ("controller.quorum.bootstrap.servers=localhost:9093", true),
        (
            " controller.quorum.bootstrap.servers = host2:9093\r\n",
            true,
        ),
        ("controller.quorum.bootstrap.servers: host1:9093", false),
        (
            "controller.quorum.bootstrap.servers=host2:9093,\\\n host1:9093,host3:9093",
            false,
        ),
        (
            "controller.quorum.voters=1@host1:9093,2@host2:9093,3@host3:9093",
            false,
        ),
    ] {
        let folder = TempDir::with_prefix("dohle-test-")?;
        let machine = Machine::start(folder.path())?;
        let command = machine.command(
            folder.path(),
            "sh",
            &["-c", install, &package, &format!("{common}{quorum}")],
        );
        let notice = Running::start("dpkg", command)?
            .succeed(PATIENCE)
            .context(quorum)?
            .output
            .join(" ");

        let mut look = machine.command(
            folder.path(),
            "test",
            &["-e", "/var/lib/dohle/meta.properties"],
        );
        let is_formatted = look.status()?.success();
        ensure!(
            is_formatted == is_standalone,
            "{quorum}: formatted is {is_formatted}"
        );
        ensure!(
            notice.contains("neither formatted") != is_formatted,
            "{quorum}: the installation says: {notice}"
        );
    }

    Ok(())
}

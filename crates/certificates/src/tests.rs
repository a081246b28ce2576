//! Tests of whole runs, each in a folder of its own.

mod companies;
mod connections;
mod input;
mod interruptions;
mod renewal;
mod tools;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Parser;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use tempfile::TempDir;

use crate::certificate::Certificate;
use crate::{CertificatesOptions, run};

#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct Line {
    #[command(flatten)]
    options: CertificatesOptions,
}

/// A folder of certificates.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// A folder with two nodes and two users.
    fn filled() -> Self {
        let folder = Self::new();
        folder.run(0, FULL).unwrap();
        folder
    }

    /// Runs the command some days from now. Returns its report or its error.
    fn run(&self, days: i64, options: &str) -> Result<String, String> {
        let options = options.split_whitespace();
        let line = ["certificates", "--out", self.0.path().to_str().unwrap()]
            .into_iter()
            .chain(options);
        let line = Line::try_parse_from(line).map_err(|error| error.to_string())?;
        let mut out = Vec::new();
        run(
            &line.options,
            LiveClock.now_ms() + days * 86_400_000,
            &mut out,
        )
        .map_err(|error| error.to_string())?;

        Ok(String::from_utf8(out).unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    #[expect(clippy::disallowed_methods, reason = "the files are real")]
    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    #[expect(clippy::disallowed_methods, reason = "the files are real")]
    fn write(&self, name: &str, bytes: &[u8]) {
        std::fs::write(self.path(name), bytes).unwrap();
    }

    #[expect(clippy::disallowed_methods, reason = "the files are real")]
    fn remove(&self, name: &str) {
        std::fs::remove_file(self.path(name)).unwrap();
    }

    fn certificate(&self, name: &str) -> Certificate {
        Certificate::first(&self.read(name)).unwrap()
    }

    fn properties(&self, name: &str) -> BTreeMap<String, String> {
        let text = String::from_utf8(self.read(name)).unwrap();
        let lines = text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .map(|line| line.split_once('=').unwrap());

        lines
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    /// All files with their contents and permissions.
    #[expect(clippy::disallowed_methods, reason = "the files are real")]
    fn content(&self) -> BTreeMap<PathBuf, (Vec<u8>, u32)> {
        let mut content = BTreeMap::new();
        let mut folders = vec![self.0.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }

                let name = path.strip_prefix(self.0.path()).unwrap().to_owned();
                content.insert(
                    name.clone(),
                    (self.read(name.to_str().unwrap()), mode(&path)),
                );
            }
        }

        content
    }
}

const FULL: &str =
    "--node broker-1.example.com,10.0.0.1,::1 --node broker-2.example.com --user alice --user bob";

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// The part of the report about one certificate.
#[track_caller]
fn line<'a>(report: &'a str, name: &str) -> &'a str {
    let start = format!("  {name} ");
    report
        .lines()
        .find(|line| line.starts_with(&start))
        .unwrap_or_else(|| panic!("{name} is missing: {report}"))
}

#[test]
fn files_with_keys_and_passwords_are_for_their_owner_only() {
    let folder = Folder::filled();
    let content = folder.content();
    let names = |folder: &str| {
        let names = content
            .keys()
            .filter_map(|path| path.strip_prefix(folder).ok());
        names
            .map(|name| name.to_str().unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    };

    assert_eq!(names("ca"), "ca.key ca.pem");
    assert_eq!(
        names("broker-1.example.com"),
        "ca.p12 ca.pem node.key node.p12 node.pem password tls.properties"
    );
    assert_eq!(
        names("alice"),
        "ca.p12 ca.pem client.properties librdkafka.properties password user.key user.p12 user.pem"
    );
    assert_eq!(
        names("trust"),
        "ca.p12 ca.pem client.properties librdkafka.properties password"
    );

    for (path, (bytes, mode)) in &content {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_public = ["ca.pem", "ca.p12", "node.pem", "user.pem"].contains(&name)
            || path.starts_with("trust");
        assert_eq!(mode & 0o077 == 0, !is_public, "{} {mode:o}", path.display());
        assert_eq!(
            String::from_utf8_lossy(bytes).contains("PRIVATE KEY"),
            name.ends_with(".key"),
            "{}",
            path.display()
        );
    }

    assert_eq!(mode(&folder.path("ca")), 0o700);
}

#[test]
fn the_report_has_the_settings_of_each_node() {
    let folder = Folder::new();
    let report = folder.run(0, FULL).unwrap();
    for node in ["broker-1.example.com", "broker-2.example.com"] {
        let name = format!("{node}/tls.properties");
        assert!(
            report.contains(&String::from_utf8(folder.read(&name)).unwrap()),
            "{report}"
        );

        let settings = folder.properties(&name);
        assert_eq!(
            settings["advertised.listeners"],
            format!("SSL://{node}:9092,CONTROLLER://{node}:9093")
        );
        assert_eq!(
            settings["super.users"],
            "User:broker-1.example.com;User:broker-2.example.com"
        );
        assert_eq!(
            settings["ssl.keystore.location"],
            folder.path(node).join("node.p12").to_str().unwrap()
        );
    }

    assert!(
        report.contains("alice/client.properties --list"),
        "{report}"
    );

    let report = folder.run(0, "--node-folder /etc/dohle/tls").unwrap();
    assert_eq!(
        report
            .matches("ssl.keystore.location=/etc/dohle/tls/node.p12\n")
            .count(),
        2,
        "{report}"
    );
}

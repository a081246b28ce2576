//! A store for tiered topics that a test can take away: one with the protocol of S3 or of Azure, or a directory.

mod azurite;
mod minio;
mod seaweedfs;

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use self::azurite::Azurite;
use self::minio::Minio;
use self::seaweedfs::SeaweedFs;
use crate::nodes::temporary_folder;
use crate::requirement::{Missing, skip};
use crate::waiting::PATIENCE;

const BUCKET: &str = "records";
const KEY_ID: &str = "broker";
const SECRET: &str = "broker-secret";

/// A store with one bucket.
pub trait Store {
    /// The lines of properties that name the bucket.
    fn settings(&self) -> String;

    /// Makes the bucket unavailable without warning.
    ///
    /// # Errors
    /// It is unavailable already.
    fn kill(&mut self) -> Result<()>;

    /// Makes it available with the objects that it had.
    ///
    /// # Errors
    /// The store does not start.
    fn start(&mut self) -> Result<()>;

    /// The paths of all objects.
    ///
    /// # Errors
    /// They cannot be listed.
    fn objects(&self) -> Result<Vec<String>>;
}

/// The stores that `scripts/setup bucket` installs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreKind {
    /// A store with the protocol of S3.
    SeaweedFs,
    /// So has this one.
    Minio,
    /// A store with the protocol of Azure Blob Storage.
    Azurite,
}

/// Starts a store if it is installed. Otherwise it says so, and returns a directory.
///
/// # Errors
/// It does not start, or it is missing and everything is required.
pub fn start(kind: StoreKind) -> Result<Box<dyn Store>> {
    start_on(kind, "127.0.0.1")
}

/// The same on another address of this machine.
///
/// # Errors
/// Same as [`start`].
#[expect(
    clippy::print_stderr,
    reason = "a run must say that it tests another store"
)]
pub fn start_on(kind: StoreKind, host: &'static str) -> Result<Box<dyn Store>> {
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .filter(|value| !value.is_empty())
        .map(PathBuf::from);
    let cache = cache
        .or_else(|| Some(std::env::home_dir()?.join(".cache")))
        .context("there is no home folder")?;
    let program = cache.join("dohle").join(match kind {
        StoreKind::SeaweedFs => "seaweedfs-4.18/bin/weed",
        StoreKind::Minio => "minio-2025.01.20/bin/minio",
        StoreKind::Azurite => "azurite-3.35.0/node_modules/.bin/azurite-blob",
    });
    let folder = temporary_folder()?;

    if program.is_file() {
        return Ok(match kind {
            StoreKind::SeaweedFs => Box::new(SeaweedFs::create(program, folder, host)?),
            StoreKind::Minio => Box::new(Minio::create(program, folder, host)?),
            StoreKind::Azurite => Box::new(Azurite::create(program, folder, host)?),
        });
    }

    skip(&Missing(format!(
        "{kind:?}, which `scripts/setup bucket` installs"
    )))?;
    eprintln!(
        "Testing tiered storage with a directory instead of {kind:?}, which `scripts/setup bucket` installs."
    );

    let directory = Directory {
        root: folder.path().join(BUCKET),
        folder,
    };
    fs::create_dir(&directory.root)?;

    Ok(Box::new(directory))
}

/// The lines of properties that name the bucket of a store with the protocol of S3.
fn s3_settings(address: &str) -> String {
    format!(
        "rsm.config.storage.s3.bucket.name={BUCKET}\n\
         rsm.config.storage.s3.endpoint.url=http://{address}\n\
         rsm.config.storage.aws.access.key.id={KEY_ID}\n\
         rsm.config.storage.aws.secret.access.key={SECRET}"
    )
}

/// Sends a method and a path without a body. Returns the body of the response, or `None` if nothing is there.
fn ask(address: &str, request: &str) -> Result<Option<BufReader<TcpStream>>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(
        stream,
        "{request} HTTP/1.0\r\nHost: {address}\r\nAccept: application/json\r\nContent-Length: 0\r\n\r\n"
    )?;

    let mut stream = BufReader::new(stream);
    let mut response = String::new();
    while !response.ends_with("\r\n\r\n") {
        ensure!(
            stream.read_line(&mut response)? > 0,
            "{request}: the response ends after {response:?}"
        );
    }

    let status = response.split(' ').nth(1).unwrap_or_default();
    ensure!(
        status == "404" || status.starts_with("20"),
        "{request}: {response}"
    );

    Ok((status != "404").then_some(stream))
}

struct Directory {
    folder: TempDir,
    root: PathBuf,
}

impl Store for Directory {
    fn settings(&self) -> String {
        format!("rsm.config.storage.root={}", self.root.display())
    }

    fn kill(&mut self) -> Result<()> {
        fs::rename(&self.root, self.folder.path().join("away")).context("take the directory away")
    }

    fn start(&mut self) -> Result<()> {
        fs::rename(self.folder.path().join("away"), &self.root).context("put the directory back")
    }

    fn objects(&self) -> Result<Vec<String>> {
        files_below(&self.root)
    }
}

/// Leaves out temporary files, whose names begin with a dot.
fn files_below(folder: &Path) -> Result<Vec<String>> {
    let (entries, mut files) = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => (entries?, Vec::new()),
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(files_below(&entry.path())?);
        } else if !entry.file_name().to_string_lossy().starts_with('.') {
            files.push(entry.path().display().to_string());
        }
    }

    Ok(files)
}

//! A store for tiered topics that a test can take away: SeaweedFS with the protocol of S3, or a directory.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::nodes::temporary_folder;
use crate::ports::free_port;
use crate::process::Running;
use crate::requirement::{Missing, skip};
use crate::waiting::{PATIENCE, wait_for};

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

/// Starts SeaweedFS if `scripts/setup bucket` has installed it. Otherwise it says so, and returns a directory.
///
/// # Errors
/// It does not start, or it is missing and everything is required.
pub fn start() -> Result<Box<dyn Store>> {
    start_on("127.0.0.1")
}

/// The same on another address of this machine.
///
/// # Errors
/// Same as [`start`].
#[expect(clippy::print_stderr, reason = "a run must say that it tests another store")]
pub fn start_on(host: &'static str) -> Result<Box<dyn Store>> {
    let cache = std::env::var_os("XDG_CACHE_HOME").filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache"))).context("there is no home folder")?;
    let (program, folder) = (cache.join("dohle/seaweedfs-4.18/bin/weed"), temporary_folder()?);
    if program.is_file() {
        return Ok(Box::new(SeaweedFs::create(program, folder, host)?));
    }
    skip(&Missing("SeaweedFS, which `scripts/setup bucket` installs".to_owned()))?;
    eprintln!("Testing tiered storage with a directory instead of SeaweedFS, which `scripts/setup bucket` installs.");
    let directory = Directory { root: folder.path().join(BUCKET), folder };
    fs::create_dir(&directory.root)?;
    Ok(Box::new(directory))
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

/// One of the servers in the process of SeaweedFS.
struct Service {
    name: &'static str,
    port: u16,
    /// Its default would lie among the ports of outgoing connections.
    grpc_port: u16,
}

impl Drop for Service {
    /// SeaweedFS puts Unix sockets at fixed paths, and only some services have the first.
    fn drop(&mut self) {
        for socket in [self.port.to_string(), format!("grpc-{}", self.grpc_port)] {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{}-{socket}.sock", self.name));
        }
    }
}

struct SeaweedFs {
    process: Option<Running>,
    program: PathBuf,
    folder: TempDir,
    host: &'static str,
    services: [Service; 4],
}

impl SeaweedFs {
    fn create(program: PathBuf, folder: TempDir, host: &'static str) -> Result<Self> {
        let key = json!({"accessKey": KEY_ID, "secretKey": SECRET});
        let identity = json!({"name": KEY_ID, "credentials": [key], "actions": ["Read", "Write", "List"]});
        fs::write(folder.path().join("s3.json"), json!({"identities": [identity]}).to_string())?;
        let service = |name| Service { name, port: free_port(), grpc_port: free_port() };
        let mut store =
            Self { process: None, program, folder, host, services: ["s3", "filer", "master", "volume"].map(service) };
        store.start()?;
        let create = format!("POST /buckets/{BUCKET}/");
        wait_for("SeaweedFS to create a bucket", PATIENCE, || store.ask_filer(&create).ok())?;
        Ok(store)
    }

    fn s3_address(&self) -> String {
        format!("{}:{}", self.host, self.services[0].port)
    }

    /// The filer has the buckets as folders, and needs no signature. A missing folder is null.
    fn ask_filer(&self, request: &str) -> Result<Value> {
        let (mut stream, mut response) = (TcpStream::connect((self.host, self.services[1].port))?, String::new());
        stream.set_read_timeout(Some(PATIENCE))?;
        write!(stream, "{request} HTTP/1.0\r\nAccept: application/json\r\nContent-Length: 0\r\n\r\n")?;
        let mut stream = BufReader::new(stream);
        while !response.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut response)? > 0, "{request}: the response ends after {response:?}");
        }
        if response.starts_with("HTTP/1.0 404") {
            return Ok(Value::Null);
        }
        ensure!(response.starts_with("HTTP/1.0 20"), "{request}: {response}");
        // This does not wait for the end of the connection, which may come many seconds later.
        Ok(Value::deserialize(&mut serde_json::Deserializer::from_reader(stream))?)
    }
}

impl Store for SeaweedFs {
    fn settings(&self) -> String {
        format!(
            "rsm.config.storage.s3.bucket.name={BUCKET}\n\
             rsm.config.storage.s3.endpoint.url=http://{}\n\
             rsm.config.storage.aws.access.key.id={KEY_ID}\n\
             rsm.config.storage.aws.secret.access.key={SECRET}",
            self.s3_address()
        )
    }

    fn kill(&mut self) -> Result<()> {
        self.process.take().map(|mut process| process.kill()).context("SeaweedFS is not running")
    }

    fn start(&mut self) -> Result<()> {
        let mut command = Command::new(&self.program);
        // It would take credentials and proxies from the environment.
        command.env_clear().current_dir(&self.folder);
        command.args(["-logtostderr", "server", "-dir=.", &format!("-ip={}", self.host), "-master.telemetry=false"]);
        command.args(["-master.peers=none", "-volume.max=64", "-volume.minFreeSpace=0"]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        for Service { name, port, grpc_port } in &self.services {
            command.args([format!("-{name}.port={port}"), format!("-{name}.port.grpc={grpc_port}")]);
        }
        let address = self.s3_address();
        self.process.insert(Running::start("SeaweedFS", command)?).wait_until_listening(&address)
    }

    fn objects(&self) -> Result<Vec<String>> {
        /// Marks a folder in a file mode of Go.
        const FOLDER: u64 = 1 << 31;
        let (mut folders, mut objects) = (vec![format!("/buckets/{BUCKET}")], Vec::new());
        while let Some(folder) = folders.pop() {
            let listing = self.ask_filer(&format!("GET {folder}/?limit=100000"))?;
            for entry in listing["Entries"].as_array().into_iter().flatten() {
                let (path, mode) =
                    entry["FullPath"].as_str().zip(entry["Mode"].as_u64()).with_context(|| entry.to_string())?;
                let kind = if mode & FOLDER == 0 { &mut objects } else { &mut folders };
                kind.push(path.to_owned());
            }
        }
        Ok(objects)
    }
}

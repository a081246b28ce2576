//! SeaweedFS, with all its servers in one process.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{BUCKET, KEY_ID, SECRET, Store, ask, s3_settings};
use crate::ports::free_port;
use crate::process::Running;
use crate::waiting::{PATIENCE, wait_for};

/// One of the servers in the process of SeaweedFS.
struct Service {
    name: &'static str,
    port: u16,
    /// The port for gRPC, whose default would lie among the ports of outgoing connections.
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

pub(super) struct SeaweedFs {
    process: Option<Running>,
    program: PathBuf,
    folder: TempDir,
    host: &'static str,
    services: [Service; 4],
}

impl SeaweedFs {
    pub(super) fn create(program: PathBuf, folder: TempDir, host: &'static str) -> Result<Self> {
        let key = json!({"accessKey": KEY_ID, "secretKey": SECRET});
        let identity =
            json!({"name": KEY_ID, "credentials": [key], "actions": ["Read", "Write", "List"]});
        fs::write(
            folder.path().join("s3.json"),
            json!({"identities": [identity]}).to_string(),
        )?;

        let service = |name| Service {
            name,
            port: free_port(),
            grpc_port: free_port(),
        };
        let mut store = Self {
            process: None,
            program,
            folder,
            host,
            services: ["s3", "filer", "master", "volume"].map(service),
        };

        store.start()?;
        let create = format!("POST /buckets/{BUCKET}/");
        wait_for("SeaweedFS to create a bucket", PATIENCE, || {
            store.ask_filer(&create).ok()
        })?;

        Ok(store)
    }

    fn s3_address(&self) -> String {
        format!("{}:{}", self.host, self.services[0].port)
    }

    /// The filer has the buckets as folders, and needs no signature. A missing folder is null.
    fn ask_filer(&self, request: &str) -> Result<Value> {
        let address = format!("{}:{}", self.host, self.services[1].port);
        let Some(stream) = ask(&address, request)? else {
            return Ok(Value::Null);
        };

        // This does not wait for the end of the connection, which may come many seconds later.
        Ok(Value::deserialize(
            &mut serde_json::Deserializer::from_reader(stream),
        )?)
    }
}

impl Store for SeaweedFs {
    fn settings(&self) -> String {
        s3_settings(&self.s3_address())
    }

    fn kill(&mut self) -> Result<()> {
        self.process
            .take()
            .map(|mut process| process.kill())
            .context("SeaweedFS is not running")
    }

    fn start(&mut self) -> Result<()> {
        let mut command = Command::new(&self.program);
        // It would take credentials and proxies from the environment.
        command.env_clear().current_dir(&self.folder);

        command.args([
            "-logtostderr",
            "server",
            "-dir=.",
            &format!("-ip={}", self.host),
            "-master.telemetry=false",
        ]);

        command.args([
            "-master.peers=none",
            "-volume.max=64",
            "-volume.minFreeSpace=0",
        ]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);

        for Service {
            name,
            port,
            grpc_port,
        } in &self.services
        {
            command.args([
                format!("-{name}.port={port}"),
                format!("-{name}.port.grpc={grpc_port}"),
            ]);
        }

        let address = self.s3_address();
        self.process
            .insert(Running::start("SeaweedFS", command)?)
            .wait_until_listening(&address)
    }

    fn objects(&self) -> Result<Vec<String>> {
        /// Marks a folder in a file mode of Go.
        const FOLDER: u64 = 1 << 31;

        let mut folders = vec![format!("/buckets/{BUCKET}")];
        let mut objects = Vec::new();
        while let Some(folder) = folders.pop() {
            let listing = self.ask_filer(&format!("GET {folder}/?limit=100000"))?;
            for entry in listing["Entries"].as_array().into_iter().flatten() {
                let (path, mode) = entry["FullPath"]
                    .as_str()
                    .zip(entry["Mode"].as_u64())
                    .with_context(|| entry.to_string())?;
                let kind = if mode & FOLDER == 0 {
                    &mut objects
                } else {
                    &mut folders
                };
                kind.push(path.to_owned());
            }
        }

        Ok(objects)
    }
}

//! MinIO, with one drive.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::{BUCKET, KEY_ID, SECRET, Store, ask, files_below, s3_settings};
use crate::ports::free_port;
use crate::process::Running;
use crate::waiting::{PATIENCE, wait_for};

pub(super) struct Minio {
    process: Option<Running>,
    program: PathBuf,
    folder: TempDir,
    address: String,
}

impl Minio {
    pub(super) fn create(program: PathBuf, folder: TempDir, host: &str) -> Result<Self> {
        let mut store = Self {
            process: None,
            program,
            folder,
            address: format!("{host}:{}", free_port()),
        };

        fs::create_dir_all(store.bucket_folder())?;
        store.start()?;
        Ok(store)
    }

    /// Each folder of the drive is a bucket.
    fn bucket_folder(&self) -> PathBuf {
        self.folder.path().join("drive").join(BUCKET)
    }
}

impl Store for Minio {
    fn settings(&self) -> String {
        s3_settings(&self.address)
    }

    fn kill(&mut self) -> Result<()> {
        self.process
            .take()
            .map(|mut process| process.kill())
            .context("MinIO is not running")
    }

    fn start(&mut self) -> Result<()> {
        let mut command = Command::new(&self.program);
        command
            .env_clear()
            .current_dir(&self.folder)
            .env("HOME", self.folder.path());
        command
            .env("MINIO_ROOT_USER", KEY_ID)
            .env("MINIO_ROOT_PASSWORD", SECRET);

        // It would look for updates, and listen for browsers on all addresses.
        command
            .env("MINIO_UPDATE", "off")
            .env("MINIO_BROWSER", "off");
        command.args(["server", "--quiet", "--address", &self.address, "drive"]);
        self.process
            .insert(Running::start("MinIO", command)?)
            .wait_until_listening(&self.address)?;

        wait_for("MinIO to be ready", PATIENCE, || {
            ask(&self.address, "GET /minio/health/cluster")
                .ok()?
                .map(drop)
        })
    }

    fn objects(&self) -> Result<Vec<String>> {
        let files = files_below(&self.bucket_folder())?;
        Ok(files
            .iter()
            .filter_map(|file| file.strip_suffix("/xl.meta"))
            .map(str::to_owned)
            .collect())
    }
}

//! What a node that is only a broker keeps of the metadata, in two files of `metadata.log.dir`. It starts from neither,
//! but checks by both that it follows the same history as before.
//!
//! `quorum-founding` has the cluster id and the founding that the broker follows, on one line each. `metadata-copy` is
//! for `dohle recover`: the CRC-32C of the rest, then the cluster id, the point in the history, and the records.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::Image;
use dohle_metadata::founding::Founding;
use dohle_seams::Disk;

use crate::consensus::codec;
use crate::following::subscription::MetadataProvenance;
use crate::store::folder::{BEFORE_RECOVERY, last_recovery};
use crate::store::snapshot_space::SnapshotSpace;

const FOUNDING_FILE: &str = "quorum-founding";
const COPY_FILE: &str = "metadata-copy";

/// The files of one broker. Those of another cluster count as missing: the folder was formatted again. All methods
/// block, and their errors name the file.
#[derive(Clone, Debug)]
pub(crate) struct BrokerFiles {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) cluster_id: String,
}

impl BrokerFiles {
    pub(crate) fn read_founding(&self) -> io::Result<Option<Founding>> {
        let path = self.directory.join(FOUNDING_FILE);
        let Some(bytes) = self.read(&path)? else {
            return Ok(None);
        };

        let text = String::from_utf8_lossy(&bytes);
        match text
            .split_once('\n')
            .and_then(|(cluster_id, rest)| Some((cluster_id, Founding::parse(rest)?)))
        {
            Some((cluster_id, founding)) => {
                Ok((cluster_id.trim() == self.cluster_id).then_some(founding))
            }
            None => Err(damaged(
                &path,
                "run `dohle recover join` to let this broker follow any quorum of its cluster",
            )),
        }
    }

    pub(crate) fn write_founding(&self, founding: Option<Founding>) -> io::Result<()> {
        let path = self.directory.join(FOUNDING_FILE);
        let written = match founding {
            Some(founding) => self.disk.replace_file(
                &path,
                format!("{}\n{founding}\n", self.cluster_id).as_bytes(),
            ),
            None if self.disk.facts(&path)?.is_none() => Ok(()),
            None => self
                .disk
                .remove_file(&path)
                .and_then(|()| self.disk.sync_directory(&self.directory)),
        };

        written.map_err(|error| named(&path, &error))
    }

    pub(crate) fn read_copy(&self) -> io::Result<Option<(Image, MetadataProvenance)>> {
        self.read_copy_at(&self.directory.join(COPY_FILE))
    }

    /// Like [`read_copy`](Self::read_copy), for one that may have been set aside.
    pub(crate) fn read_copy_at(
        &self,
        path: &Path,
    ) -> io::Result<Option<(Image, MetadataProvenance)>> {
        let Some((point, records)) = self.read_verified(path)? else {
            return Ok(None);
        };
        let image = Image::from_records(point.offset, &codec::decode_records(&records)?);
        let image = image.map_err(|error| damaged(path, &error.to_string()))?;
        Ok(Some((image, point)))
    }

    /// The point in the history at which the copy ends.
    pub(crate) fn read_copy_end(&self) -> io::Result<Option<MetadataProvenance>> {
        Ok(self
            .read_verified(&self.directory.join(COPY_FILE))?
            .map(|(point, _)| point))
    }

    /// The end of a copy, and its encoded records.
    fn read_verified(&self, path: &Path) -> io::Result<Option<(MetadataProvenance, Bytes)>> {
        let Some(bytes) = self.read(path)?.map(Bytes::from) else {
            return Ok(None);
        };

        if bytes
            .split_first_chunk()
            .is_none_or(|(crc, rest)| u32::from_be_bytes(*crc) != crc32c::crc32c(rest))
        {
            return Err(damaged(path, "its checksum is wrong"));
        }

        let (cluster_id, point, records) = codec::decode(&bytes.slice(4..), COPY_FILE, |reader| {
            let cluster_id = reader.bytes(true)?;
            let point = MetadataProvenance {
                offset: reader.int64()?,
                epoch: reader.int64()?,
                decided_at_ms: reader.int64()?,
            };
            Ok((cluster_id, point, reader.bytes(true)?))
        })?;

        Ok((cluster_id == self.cluster_id).then_some((point, records)))
    }

    /// Writes the copy of the metadata, and returns the size of the file in bytes.
    pub(crate) fn write_copy(&self, image: &Image, point: MetadataProvenance) -> io::Result<u64> {
        let path = self.directory.join(COPY_FILE);

        let body = codec::encode(|writer| {
            writer.bytes(self.cluster_id.as_bytes(), true);
            [point.offset, point.epoch, point.decided_at_ms]
                .into_iter()
                .for_each(|number| writer.int64(number));
            writer.bytes(&codec::encode_records(image.records()), true);
        });

        let bytes = [&crc32c::crc32c(&body).to_be_bytes(), &body[..]].concat();
        let has_room =
            SnapshotSpace::of(&self.disk, &self.directory).and_then(|room| room.check(bytes.len()));
        has_room
            .and_then(|()| self.disk.replace_file(&path, &bytes))
            .map_err(|error| named(&path, &error))?;

        Ok(bytes.len() as u64)
    }

    /// Keeps the copy under another name, and forgets the founding.
    pub(crate) fn set_aside(&self) -> io::Result<()> {
        self.set_copy_aside()?;
        self.write_founding(None)
    }

    /// Keeps the copy from being replaced by metadata that may be older.
    pub(crate) fn set_copy_aside(&self) -> io::Result<()> {
        let copy = self.directory.join(COPY_FILE);
        if self.disk.facts(&copy)?.is_some() {
            let number = last_recovery(&*self.disk, &self.directory)? + 1;
            self.disk.rename(
                &copy,
                &self
                    .directory
                    .join(format!("{COPY_FILE}.{BEFORE_RECOVERY}{number}")),
            )?;

            self.disk.sync_directory(&self.directory)?;
        }

        Ok(())
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match self.disk.read_to_end(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            other => other.map(Some).map_err(|error| named(path, &error)),
        }
    }
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn damaged(path: &Path, reason: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{} is damaged: {reason}", path.display()),
    )
}

//! Metadata snapshots in Kafka's own format: a file `<end offset>-<epoch>.checkpoint` of record batches, with control
//! records as header and footer, and between them the records that make up the image. Kafka's tools can read it.
//!
//! The exact membership and the position of its entry have no place in Kafka's format. They are stored in a tagged
//! field of the header record, which Kafka's tools skip.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::{Image, Replay};
use dohle_model::DirectoryId;
use dohle_protocol::record_batch::{self, BatchBuilder, BatchHeader};
use dohle_protocol::records::control::voters_record::{Endpoint, KRaftVersionFeature, Voter};
use dohle_protocol::records::control::{
    KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_protocol::{Message, Reader, Writer};
use dohle_seams::{Disk, DiskFile, OpenMode};

use crate::consensus::codec;
use crate::consensus::replica::{self, Endpoints, Member, ReplicaKey};
use crate::consensus::types::{LogId, SnapshotMeta, StoredMembership, log_id};
use crate::kraft::translation::KafkaQuorum;
use crate::store::snapshot_space::SnapshotSpace;

const SUFFIX: &str = ".checkpoint";
/// The suffix of the name while a snapshot is being written.
const UNFINISHED: &str = ".part";
/// The suffix of the name of a snapshot that was found damaged. Nothing reads or deletes such a file.
const DAMAGED: &str = ".damaged";
/// The file for a snapshot that another replica is sending, in the folder of the snapshots.
pub(crate) const RECEIVED: &str = "received-snapshot";
/// The tag of the membership in the header record, far above those assigned by Kafka.
const MEMBERSHIP_TAG: u32 = 10_000;
/// The size at which a batch is finished.
const BATCH_BYTES: usize = 256 * 1024;
/// The maximum size of a valid batch. It leaves ample room: even the largest record fits many times.
const BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The level of the feature `kraft.version` in a quorum whose replicas have directory ids (KIP-853).
const KRAFT_VERSION: i16 = 1;

/// The voters with which a quorum begins.
pub(crate) type InitialVoters = Vec<(ReplicaKey, Endpoints)>;

/// A completed snapshot on disk.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
}

/// The contents of a snapshot: what the log up to it results in.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotContents {
    pub(crate) image: Arc<Image>,
    pub(crate) membership: StoredMembership,
    /// When the last included record was decided.
    pub(crate) last_decided_at_ms: i64,
}

/// The name of the snapshot with everything up to and including `last`. As in Kafka, an empty snapshot is named `0-0`.
pub(crate) fn file_name(last: Option<&LogId>) -> String {
    let (end, epoch) = last.map_or((0, 0), |last| (last.index + 1, last.leader_id.term));
    format!("{end:020}-{epoch:010}{SUFFIX}")
}

/// The last position in the snapshot with this name, or `None` if it is empty or the name is not that of a snapshot.
fn parse_file_name(name: &str) -> Option<LogId> {
    let (end, epoch) = parse_position(name)?;
    Some(log_id(epoch, end.checked_sub(1)?))
}

/// The end offset and the epoch of the snapshot with this name, or `None` if the name is not that of a snapshot.
pub(crate) fn parse_position(name: &str) -> Option<(u64, u64)> {
    let (end, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    if end.len() != 20 || epoch.len() < 10 {
        return None;
    }
    Some((end.parse().ok()?, epoch.parse().ok()?))
}

/// Finds the newest snapshot in a folder, and deletes older and unfinished ones. Blocks.
///
/// If `is_needed` is false, the log contains everything in the snapshot, and a damaged snapshot is ignored.
pub(crate) fn newest(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    is_needed: bool,
) -> io::Result<Option<(SnapshotMeta, SnapshotFile)>> {
    let names: Vec<String> = disk
        .list(folder)?
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    let newest = names.iter().filter_map(|name| parse_file_name(name)).max();
    let found = newest.map(|last| {
        let file = SnapshotFile {
            disk: Arc::clone(disk),
            path: folder.join(file_name(Some(&last))),
        };
        let last_membership = file.check()?;

        io::Result::Ok((
            SnapshotMeta {
                last_log_id: Some(last),
                last_membership,
            },
            file,
        ))
    });

    let found = match found.transpose() {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && !is_needed => {
            tracing::warn!(%error, "the metadata is read from its log instead");
            return Ok(None);
        }
        other => other?,
    };

    for name in names
        .iter()
        .filter(|name| parse_file_name(name).is_some_and(|last| Some(last) != newest))
    {
        disk.remove_file(&folder.join(name))?;
    }

    delete_unfinished(&**disk, folder)?;
    Ok(found)
}

/// A complete and durable snapshot that does not have its final name yet.
#[derive(Debug)]
pub(crate) struct PreparedSnapshot {
    unfinished: PathBuf,
    path: PathBuf,
}

impl PreparedSnapshot {
    /// Takes a complete and durable file in the same folder for the snapshot that ends with `last`.
    pub(crate) fn received(file: &SnapshotFile, folder: &Path, last: &LogId) -> Self {
        Self {
            unfinished: file.path.clone(),
            path: folder.join(file_name(Some(last))),
        }
    }

    /// Gives the snapshot its name, which is atomic with respect to crashes, and deletes older ones. Blocks.
    pub(crate) fn finish(self, disk: &Arc<dyn Disk>, folder: &Path) -> io::Result<SnapshotFile> {
        disk.rename(&self.unfinished, &self.path)?;
        disk.sync_directory(folder)?;
        delete_older(&**disk, folder, &self.path)?;
        Ok(SnapshotFile {
            disk: Arc::clone(disk),
            path: self.path,
        })
    }

    /// Deletes a snapshot that is not needed any more. Blocks.
    pub(crate) fn discard(self, disk: &dyn Disk) -> io::Result<()> {
        disk.remove_file(&self.unfinished)
    }
}

/// Writes a snapshot under a temporary name. After an error, nothing is left of it. Blocks.
pub(crate) fn prepare(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    last: Option<&LogId>,
    contents: &SnapshotContents,
) -> io::Result<PreparedSnapshot> {
    let path = folder.join(file_name(last));
    let epoch = last.map_or(0, |last| last.leader_id.term);
    let room = SnapshotSpace::of(disk, folder)?;
    let unfinished = write_unfinished(&**disk, &path, |file| {
        let mut writer = SnapshotWriter {
            file,
            position: 0,
            next_offset: 0,
            epoch,
            room: Some(room),
        };

        writer.write(contents)
    })?;

    Ok(PreparedSnapshot { unfinished, path })
}

/// Writes a snapshot atomically with respect to crashes, and deletes older ones. Blocks.
pub(crate) fn write(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    last: Option<&LogId>,
    contents: &SnapshotContents,
) -> io::Result<SnapshotFile> {
    prepare(disk, folder, last, contents)?.finish(disk, folder)
}

/// Writes the first records of a new cluster in the format of Kafka's `bootstrap.checkpoint`, with the founding voters,
/// if they are given. Blocks.
pub(crate) fn write_bootstrap(
    disk: &dyn Disk,
    path: &Path,
    records: impl Iterator<Item = MetadataRecord>,
    founders: Option<&[(ReplicaKey, Endpoints)]>,
) -> io::Result<()> {
    write_file(disk, path, |file| {
        let mut writer = SnapshotWriter {
            file,
            position: 0,
            next_offset: 0,
            epoch: 0,
            room: None,
        };

        let mut header = BatchBuilder::default().control();
        let value = encode(&SnapshotHeaderRecord {
            version: 0,
            last_contained_log_timestamp: 0,
        });
        control_record(&mut header, 0, SnapshotHeaderRecord::TYPE, &value);

        if let Some(founders) = founders {
            let voters = founders
                .iter()
                .map(|(key, endpoints)| voter(key, endpoints))
                .collect();
            control_record(
                &mut header,
                0,
                VotersRecord::TYPE,
                &encode(&VotersRecord { version: 0, voters }),
            );
        }

        writer.batch(header)?;
        writer.records(0, records)?;
        writer.footer(0)
    })
}

/// Writes a checkpoint for an Apache Kafka with everything up to and including `last`. `records` are its metadata
/// records in their frames. Blocks.
pub(crate) fn write_for_kafka(
    disk: &dyn Disk,
    folder: &Path,
    last: &LogId,
    last_decided_at_ms: i64,
    quorum: &KafkaQuorum,
    records: &[Bytes],
) -> io::Result<()> {
    write_file(disk, &folder.join(file_name(Some(last))), |file| {
        let mut writer = SnapshotWriter {
            file,
            position: 0,
            next_offset: 0,
            epoch: last.leader_id.term,
            room: None,
        };

        let mut header = BatchBuilder::default().control();
        let value = encode(&SnapshotHeaderRecord {
            version: 0,
            last_contained_log_timestamp: last_decided_at_ms,
        });
        control_record(
            &mut header,
            last_decided_at_ms,
            SnapshotHeaderRecord::TYPE,
            &value,
        );

        if quorum.kraft_version > 0 {
            let version = KRaftVersionRecord {
                version: 0,
                k_raft_version: quorum.kraft_version,
            };
            control_record(
                &mut header,
                last_decided_at_ms,
                KRaftVersionRecord::TYPE,
                &encode(&version),
            );
        }

        if let Some(voters) = &quorum.voters {
            control_record(
                &mut header,
                last_decided_at_ms,
                VotersRecord::TYPE,
                &encode(voters),
            );
        }

        writer.batch(header)?;
        writer.frames(last_decided_at_ms, records.iter().cloned())?;
        writer.footer(last_decided_at_ms)
    })
}

fn write_file(
    disk: &dyn Disk,
    path: &Path,
    write: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
) -> io::Result<()> {
    let unfinished = write_unfinished(disk, path, write)?;
    disk.rename(&unfinished, path)?;
    path.parent()
        .map_or(Ok(()), |folder| disk.sync_directory(folder))
}

/// Writes and syncs a file under a temporary name, which it returns. After an error, nothing is left of the file: it
/// could take the room that the log needs.
fn write_unfinished(
    disk: &dyn Disk,
    path: &Path,
    write: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
) -> io::Result<PathBuf> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(UNFINISHED);

    let unfinished = PathBuf::from(unfinished);
    let file = disk.open(&unfinished, OpenMode::CreateOrOpen)?;
    let written = file
        .set_size(0)
        .and_then(|()| write(&*file))
        .and_then(|()| file.sync());
    drop(file);

    if let Err(error) = written {
        // A start deletes what cannot be deleted now.
        let _ = disk.remove_file(&unfinished);
        return Err(error);
    }

    Ok(unfinished)
}

/// Deletes the snapshots that the one at `path` replaces, once it is durable.
fn delete_older(disk: &dyn Disk, folder: &Path, path: &Path) -> io::Result<()> {
    let newest = path
        .file_name()
        .and_then(|name| name.to_str())
        .and_then(parse_file_name);
    for entry in disk.list(folder)? {
        if parse_file_name(&entry.name).is_some_and(|last| Some(last) < newest) {
            disk.remove_file(&folder.join(&entry.name))?;
        }
    }

    Ok(())
}

/// Deletes the remains of snapshots that were being written or received when the node ended. They may take the room
/// that the log needs. Blocks.
pub(crate) fn delete_unfinished(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    for entry in disk.list(folder)? {
        let is_written = entry
            .name
            .strip_suffix(UNFINISHED)
            .is_some_and(|name| parse_position(name).is_some());
        if is_written || entry.name == RECEIVED {
            disk.remove_file(&folder.join(&entry.name))?;
        }
    }

    Ok(())
}

struct SnapshotWriter<'a> {
    file: &'a dyn DiskFile,
    position: u64,
    next_offset: i64,
    epoch: u64,
    /// The room for the file on the disk. `None` if the file must be written, whatever it takes.
    room: Option<SnapshotSpace>,
}

impl SnapshotWriter<'_> {
    fn write(&mut self, contents: &SnapshotContents) -> io::Result<()> {
        let timestamp = contents.last_decided_at_ms;
        let mut header = BatchBuilder::default().control();
        control_record(
            &mut header,
            timestamp,
            SnapshotHeaderRecord::TYPE,
            &encode_header(contents),
        );

        let version = KRaftVersionRecord {
            version: 0,
            k_raft_version: KRAFT_VERSION,
        };
        control_record(
            &mut header,
            timestamp,
            KRaftVersionRecord::TYPE,
            &encode(&version),
        );

        control_record(
            &mut header,
            timestamp,
            VotersRecord::TYPE,
            &encode(&voters(&contents.membership)),
        );

        self.batch(header)?;
        self.records(timestamp, contents.image.records())?;
        self.footer(timestamp)
    }

    fn records(
        &mut self,
        timestamp: i64,
        records: impl Iterator<Item = MetadataRecord>,
    ) -> io::Result<()> {
        let frame = |record: MetadataRecord| {
            let mut frame = Writer::new();
            record.encode_frame(&mut frame);
            frame.into_bytes()
        };
        self.frames(timestamp, records.map(frame))
    }

    fn frames(&mut self, timestamp: i64, frames: impl Iterator<Item = Bytes>) -> io::Result<()> {
        let mut batch = BatchBuilder::default();
        for frame in frames {
            batch.record(timestamp, None, Some(&frame), &[]);
            if batch.size_bytes() >= BATCH_BYTES {
                self.batch(std::mem::take(&mut batch))?;
            }
        }

        if batch.count() > 0 {
            self.batch(batch)?;
        }

        Ok(())
    }

    fn footer(&mut self, timestamp: i64) -> io::Result<()> {
        let mut footer = BatchBuilder::default().control();
        control_record(
            &mut footer,
            timestamp,
            SnapshotFooterRecord::TYPE,
            &encode(&SnapshotFooterRecord { version: 0 }),
        );

        self.batch(footer)
    }

    fn batch(&mut self, batch: BatchBuilder) -> io::Result<()> {
        let count = batch.count();
        let batch = batch.build();

        if let Some(room) = &self.room {
            room.check(batch.len())?;
        }

        let header = BatchHeader::decode(&batch).map_err(io::Error::other)?;
        let epoch = i32::try_from(self.epoch).map_err(io::Error::other)?;
        let prefix = header.patched_prefix(self.next_offset, epoch);
        let parts = [
            IoSlice::new(&prefix),
            IoSlice::new(&batch[BatchHeader::PREFIX_BYTES..]),
        ];
        self.file.write_vectored_at(&parts, self.position)?;
        self.position += batch.len() as u64;
        self.next_offset += i64::from(count);

        Ok(())
    }
}

fn control_record(batch: &mut BatchBuilder, timestamp: i64, kind: i16, value: &[u8]) {
    let mut key = Writer::new();
    key.int16(0);
    key.int16(kind);
    batch.record(timestamp, Some(key.as_slice()), Some(value), &[]);
}

fn encode(message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, 0);
    writer.into_bytes()
}

/// The header record, with one more tagged field than in Kafka's schema.
fn encode_header(contents: &SnapshotContents) -> Bytes {
    let header = SnapshotHeaderRecord {
        version: 0,
        last_contained_log_timestamp: contents.last_decided_at_ms,
    };
    let known = encode(&header);
    let mut writer = Writer::new();

    // Everything except the number of tagged fields, which is 0.
    writer.raw(&known[..known.len() - 1]);
    writer.unsigned_varint(1);
    writer.tagged_field(MEMBERSHIP_TAG, |field| {
        field.raw(&codec::encode_stored_membership(&contents.membership))
    });

    writer.into_bytes()
}

fn voters(membership: &StoredMembership) -> VotersRecord {
    let unknown = Member::default();
    let voter = |key| {
        let member = membership.get_node(&key).unwrap_or(&unknown);
        voter(&member.identify(key), &member.endpoints)
    };

    VotersRecord {
        version: 0,
        voters: membership.voter_ids().map(voter).collect(),
    }
}

pub(crate) fn voter(key: &ReplicaKey, Endpoints(endpoints): &Endpoints) -> Voter {
    let endpoints = endpoints.iter().map(|endpoint| Endpoint {
        name: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
    });

    Voter {
        voter_id: key.id,
        voter_directory_id: key.directory.0,
        endpoints: endpoints.collect(),
        k_raft_version_feature: KRaftVersionFeature {
            min_supported_version: 0,
            max_supported_version: KRAFT_VERSION,
        },
    }
}

pub(crate) fn founder(voter: Voter) -> (ReplicaKey, Endpoints) {
    let endpoints = voter
        .endpoints
        .into_iter()
        .map(|endpoint| replica::Endpoint {
            listener: endpoint.name,
            host: endpoint.host,
            port: endpoint.port,
        });

    let key = ReplicaKey {
        id: voter.voter_id,
        directory: DirectoryId(voter.voter_directory_id),
    };
    (key, Endpoints(endpoints.collect()))
}

/// The type and value of a control record.
pub(crate) fn parse_control_record(record: &record_batch::Record) -> Option<(i16, &Bytes)> {
    let key = record.key.as_ref()?;
    let mut reader = Reader::new(key);
    reader.int16().ok()?;
    Some((reader.int16().ok()?, record.value.as_ref()?))
}

impl SnapshotFile {
    /// Reads the whole snapshot. Blocks.
    pub(crate) fn read(&self, last: &LogId) -> io::Result<SnapshotContents> {
        let offset = i64::try_from(last.index).map_err(io::Error::other)?;
        let mut batches = self.batches()?;
        let (last_decided_at_ms, membership) = self.read_header(&mut batches)?;
        let mut replay = Replay::new(Arc::default(), offset);
        while let Some((header, batch)) = batches.next()? {
            if header.is_control() {
                let records =
                    record_batch::records(&batch).map_err(|error| self.damaged(&error))?;
                let kind = records
                    .first()
                    .and_then(parse_control_record)
                    .map(|(kind, _)| kind);
                return if kind == Some(SnapshotFooterRecord::TYPE) && batches.next()?.is_none() {
                    Ok(SnapshotContents {
                        image: replay.finish().to,
                        membership,
                        last_decided_at_ms,
                    })
                } else {
                    Err(self.damaged(&"unexpected control record"))
                };
            }

            for record in self.metadata_records(&batch)? {
                replay
                    .apply(&record)
                    .map_err(|error| self.damaged(&error))?;
            }
        }

        Err(self.damaged(&"it has no footer"))
    }

    /// Reads the records and the founding voters written by [`write_bootstrap`]. Blocks.
    pub(crate) fn read_bootstrap(
        &self,
    ) -> io::Result<(Vec<MetadataRecord>, Option<InitialVoters>)> {
        let mut batches = self.batches()?;
        let mut records = Vec::new();
        let mut founders = None;
        while let Some((header, batch)) = batches.next()? {
            if !header.is_control() {
                records.extend(self.metadata_records(&batch)?);
                continue;
            }

            for record in record_batch::records(&batch).map_err(|error| self.damaged(&error))? {
                if let Some((VotersRecord::TYPE, value)) = parse_control_record(&record) {
                    let record = VotersRecord::decode(&mut Reader::new(value), 0)
                        .map_err(|error| self.damaged(&error))?;
                    founders = Some(record.voters.into_iter().map(founder).collect());
                }
            }
        }

        Ok((records, founders))
    }

    fn metadata_records(&self, batch: &Bytes) -> io::Result<Vec<MetadataRecord>> {
        let records = record_batch::records(batch).map_err(|error| self.damaged(&error))?;

        let decode = |record: record_batch::Record| {
            let value = record.value.unwrap_or_default();
            let mut reader = Reader::new(&value);
            let record = MetadataRecord::decode_frame(&mut reader).and_then(|record| {
                reader.finish()?;
                Ok(record)
            });
            record.map_err(|error| self.damaged(&error))
        };

        records.into_iter().map(decode).collect()
    }

    /// Verifies all batches and returns the membership at the time of the snapshot. Blocks.
    pub(crate) fn check(&self) -> io::Result<StoredMembership> {
        let mut batches = self.batches()?;
        let (_, membership) = self.read_header(&mut batches)?;

        let mut ends_with_footer = false;
        while let Some((header, _)) = batches.next()? {
            ends_with_footer = header.is_control();
        }

        if ends_with_footer {
            Ok(membership)
        } else {
            Err(self.damaged(&"it has no footer"))
        }
    }

    /// Gives the file a name under which no newer snapshot deletes it, if it still exists. Blocks.
    pub(crate) fn set_aside(&self) -> io::Result<()> {
        let mut name = self.path.as_os_str().to_owned();
        name.push(DAMAGED);
        match self.disk.rename(&self.path, Path::new(&name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn read_header(&self, batches: &mut Batches<'_>) -> io::Result<(i64, StoredMembership)> {
        let Some((_, batch)) = batches.next()? else {
            return Err(self.damaged(&"it is empty"));
        };

        let records = record_batch::records(&batch).map_err(|error| self.damaged(&error))?;
        let header = records.first().and_then(parse_control_record);
        let Some((_, value)) = header.filter(|(kind, _)| *kind == SnapshotHeaderRecord::TYPE)
        else {
            return Err(self.damaged(&"it has no header"));
        };

        let mut reader = Reader::new(value);
        let mut membership = None;
        let timestamp = reader
            .int16()
            .and_then(|_version| reader.int64())
            .and_then(|timestamp| {
                reader.tagged_fields(|tag, field| {
                    if tag == MEMBERSHIP_TAG {
                        membership = Some(field.take_bytes(field.remaining())?);
                    }

                    Ok(tag == MEMBERSHIP_TAG)
                })?;

                Ok(timestamp)
            });

        let timestamp = timestamp.map_err(|error| self.damaged(&error))?;
        let membership = membership.ok_or_else(|| self.damaged(&"the voters are missing"))?;
        Ok((
            timestamp,
            codec::decode_stored_membership(&membership).map_err(|error| self.damaged(&error))?,
        ))
    }

    /// Reads the file batch by batch. Segments of Apache Kafka's metadata log have the same format.
    pub(crate) fn batches(&self) -> io::Result<Batches<'_>> {
        let file = self.disk.open(&self.path, OpenMode::Read)?;
        let size_bytes = file.size_bytes()?;
        Ok(Batches {
            snapshot: self,
            file,
            position: 0,
            size_bytes,
        })
    }

    fn damaged(&self, reason: &dyn std::fmt::Display) -> io::Error {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} is damaged: {reason}", self.path.display()),
        )
    }
}

/// Reads a snapshot batch by batch, and verifies their checksums.
pub(crate) struct Batches<'a> {
    snapshot: &'a SnapshotFile,
    file: Arc<dyn DiskFile>,
    position: u64,
    size_bytes: u64,
}

impl Batches<'_> {
    pub(crate) fn next(&mut self) -> io::Result<Option<(BatchHeader, Bytes)>> {
        if self.position == self.size_bytes {
            return Ok(None);
        }

        let mut front = [0; BatchHeader::SIZE_BYTES];
        let read = self.file.read_at(&mut front, self.position)?;
        let header =
            BatchHeader::decode(&front[..read]).map_err(|error| self.snapshot.damaged(&error))?;
        let size = header.size_bytes();
        if size > BATCH_BYTES_MAX || size as u64 > self.size_bytes - self.position {
            return Err(self.snapshot.damaged(&"a batch is truncated"));
        }

        let mut batch = vec![0; size];
        let read = self.file.read_at(&mut batch, self.position)?;
        if read < size || !record_batch::crc_is_right(&batch) {
            return Err(self.snapshot.damaged(&format!(
                "wrong checksum of the batch at byte {}",
                self.position
            )));
        }

        self.position += size as u64;
        Ok(Some((header, batch.into())))
    }
}

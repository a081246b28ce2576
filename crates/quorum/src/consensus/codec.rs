//! The encoding of entries, votes, log ids and memberships, on disk and between replicas. The formats are our own, so
//! that changes in releases of the consensus library cannot affect them.
//!
//! Every value starts with its format version. Numbers are big-endian. Strings, bytes and arrays have Kafka's compact
//! lengths, which are checked against the number of remaining bytes.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use dohle_model::{DirectoryId, Uuid};
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_protocol::{DecodeError, Reader, Writer};

use crate::consensus::batch::Batch;
use crate::consensus::replica::{Endpoint, Endpoints, Member, ReplicaKey};
use crate::consensus::types::{
    Entry, LogId, Membership, Payload, StoredMembership, Vote, has_recorded_directories, log_id,
};

/// The only version of all formats.
const VERSION: i8 = 0;
const BLANK: i8 = 0;
const RECORDS: i8 = 1;
const MEMBERSHIP: i8 = 2;
/// The code of a membership that is followed by the directory ids of its members. Earlier releases cannot read it.
const MEMBERSHIP_WITH_DIRECTORIES: i8 = 3;

/// Decodes a complete value. Errors mention `what`.
pub(crate) fn decode<T>(
    bytes: &Bytes,
    what: &str,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> io::Result<T> {
    let mut reader = Reader::new(bytes);
    let value = version(&mut reader)
        .and_then(|()| read(&mut reader))
        .and_then(|value| {
            reader.finish()?;
            Ok(value)
        });

    value.map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{what} is damaged: {error}"),
        )
    })
}

fn version(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    match reader.int8()? {
        VERSION => Ok(()),
        other => Err(DecodeError::Version(i16::from(other))),
    }
}

pub(crate) fn encode(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::new();
    writer.int8(VERSION);
    write(&mut writer);
    writer.into_bytes()
}

fn unsigned(value: i64) -> Result<u64, DecodeError> {
    u64::try_from(value).map_err(|_| DecodeError::Length(value))
}

fn write_unsigned(writer: &mut Writer, value: u64) {
    writer.int64(i64::try_from(value).expect("terms and indexes fit in 63 bits"));
}

pub(crate) fn write_log_id(writer: &mut Writer, log_id: &LogId) {
    write_unsigned(writer, log_id.leader_id.term);
    write_unsigned(writer, log_id.index);
}

pub(crate) fn read_log_id(reader: &mut Reader<'_>) -> Result<LogId, DecodeError> {
    Ok(log_id(
        unsigned(reader.int64()?)?,
        unsigned(reader.int64()?)?,
    ))
}

pub(crate) fn write_replica(writer: &mut Writer, replica: &ReplicaKey) {
    writer.int32(replica.id);
    writer.uuid(replica.directory.0);
}

pub(crate) fn read_replica(reader: &mut Reader<'_>) -> Result<ReplicaKey, DecodeError> {
    Ok(ReplicaKey {
        id: reader.int32()?,
        directory: DirectoryId(reader.uuid()?),
    })
}

pub(crate) fn encode_log_id(log_id: &LogId) -> Bytes {
    encode(|writer| write_log_id(writer, log_id))
}

pub(crate) fn decode_log_id(bytes: &Bytes) -> io::Result<LogId> {
    decode(bytes, "a stored log position", read_log_id)
}

pub(crate) fn write_vote(writer: &mut Writer, vote: &Vote) {
    write_unsigned(writer, vote.leader_id.term);
    write_replica(writer, &vote.leader_id.voted_for);
    writer.bool(vote.committed);
}

pub(crate) fn read_vote(reader: &mut Reader<'_>) -> Result<Vote, DecodeError> {
    let term = unsigned(reader.int64()?)?;
    let voted_for = read_replica(reader)?;
    Ok(if reader.bool()? {
        Vote::new_committed(term, voted_for)
    } else {
        Vote::new(term, voted_for)
    })
}

pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    encode(|writer| write_vote(writer, vote))
}

pub(crate) fn decode_vote(bytes: &Bytes) -> io::Result<Vote> {
    decode(bytes, "the stored vote", read_vote)
}

pub(crate) fn encode_entry(entry: &Entry) -> Bytes {
    encode(|writer| {
        write_log_id(writer, &entry.log_id);

        match &entry.payload {
            Payload::Blank => writer.int8(BLANK),
            Payload::Normal(batch) => {
                writer.int8(RECORDS);
                write_batch(writer, batch);
            }
            Payload::Membership(membership) => {
                writer.int8(if has_recorded_directories(membership) {
                    MEMBERSHIP_WITH_DIRECTORIES
                } else {
                    MEMBERSHIP
                });
                write_membership(writer, membership);
            }
        }
    })
}

pub(crate) fn decode_entry(bytes: &Bytes) -> io::Result<Entry> {
    decode(bytes, "an entry of the metadata log", |reader| {
        let log_id = read_log_id(reader)?;

        let payload = match reader.int8()? {
            BLANK => Payload::Blank,
            RECORDS => Payload::Normal(read_batch(reader)?),
            MEMBERSHIP => Payload::Membership(read_membership(reader, |_| false)?),
            MEMBERSHIP_WITH_DIRECTORIES => Payload::Membership(read_membership(reader, |_| true)?),
            _ => {
                return Err(DecodeError::Malformed(
                    "a metadata log entry has an unknown kind",
                ));
            }
        };

        Ok(Entry { log_id, payload })
    })
}

/// The encoded size of an entry.
pub(crate) fn entry_size_bytes(entry: &Entry) -> usize {
    encode_entry(entry).len()
}

/// The log id of an encoded entry.
pub(crate) fn decode_entry_log_id(bytes: &Bytes) -> io::Result<LogId> {
    let mut reader = Reader::new(bytes);
    let log_id = version(&mut reader).and_then(|()| read_log_id(&mut reader));
    log_id.map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("an entry of the metadata log is damaged: {error}"),
        )
    })
}

fn write_batch(writer: &mut Writer, batch: &Batch) {
    write_unsigned(writer, batch.decided_in);
    writer.int64(batch.decided_at_ms);
    writer.array_length(batch.records.len(), true);
    write_records(writer, &batch.records);
}

fn write_records(writer: &mut Writer, records: impl IntoIterator<Item: Borrow<MetadataRecord>>) {
    let mut frame = Writer::new();
    for record in records {
        frame.clear();
        record.borrow().encode_frame(&mut frame);
        writer.bytes(frame.as_slice(), true);
    }
}

fn read_batch(reader: &mut Reader<'_>) -> Result<Batch, DecodeError> {
    let decided_in = unsigned(reader.int64()?)?;
    let decided_at_ms = reader.int64()?;
    let records = reader.array(true, read_record)?;
    let records = records.ok_or(DecodeError::Null("records"))?;

    Ok(Batch {
        decided_in,
        decided_at_ms,
        records,
    })
}

/// Encodes records for a broker that follows the metadata. Their number is not written, and so has no limit.
pub(crate) fn encode_records(records: impl IntoIterator<Item: Borrow<MetadataRecord>>) -> Bytes {
    encode(|writer| write_records(writer, records))
}

pub(crate) fn decode_records(bytes: &Bytes) -> io::Result<Vec<MetadataRecord>> {
    let mut records = Vec::new();
    visit_records(bytes, |record| records.push(record))?;
    Ok(records)
}

/// Like [`decode_records`], for more records than should be in memory at a time.
pub(crate) fn visit_records(
    bytes: &Bytes,
    mut visit: impl FnMut(MetadataRecord),
) -> io::Result<()> {
    decode(bytes, "metadata from the controller", |reader| {
        while reader.remaining() > 0 {
            visit(read_record(reader)?);
        }

        Ok(())
    })
}

fn read_record(reader: &mut Reader<'_>) -> Result<MetadataRecord, DecodeError> {
    let frame = reader.bytes(true)?;
    let mut frame = Reader::new(&frame);
    let record = MetadataRecord::decode_frame(&mut frame)?;
    frame.finish()?;
    Ok(record)
}

fn write_membership(writer: &mut Writer, membership: &Membership) {
    let configs = membership.get_joint_config();
    writer.array_length(configs.len(), true);

    for config in configs {
        writer.array_length(config.len(), true);
        for replica in config {
            write_replica(writer, replica);
        }
    }

    let nodes: Vec<_> = membership.nodes().collect();
    writer.array_length(nodes.len(), true);

    for (replica, member) in &nodes {
        write_replica(writer, replica);
        write_endpoints(writer, &member.endpoints);
    }

    if has_recorded_directories(membership) {
        for (_, member) in &nodes {
            writer.uuid(member.directory.map_or(Uuid::ZERO, |directory| directory.0));
        }
    }
}

pub(crate) fn write_endpoints(writer: &mut Writer, Endpoints(endpoints): &Endpoints) {
    writer.array_length(endpoints.len(), true);
    for endpoint in endpoints {
        writer.string(&endpoint.listener, true);
        writer.string(&endpoint.host, true);
        writer.uint16(endpoint.port);
    }
}

pub(crate) fn read_endpoints(reader: &mut Reader<'_>) -> Result<Endpoints, DecodeError> {
    let endpoints = reader.array(true, |reader| {
        Ok(Endpoint {
            listener: reader.string(true)?,
            host: reader.string(true)?,
            port: reader.uint16()?,
        })
    })?;

    Ok(Endpoints(endpoints.ok_or(DecodeError::Null("endpoints"))?))
}

/// Reads a membership. `has_directories` is asked at the place where the directory ids would begin.
fn read_membership(
    reader: &mut Reader<'_>,
    has_directories: fn(&Reader<'_>) -> bool,
) -> Result<Membership, DecodeError> {
    let configs = reader.array(true, |reader| {
        let config = reader
            .array(true, read_replica)?
            .ok_or(DecodeError::Null("voters"))?;
        Ok(BTreeSet::from_iter(config))
    })?;

    let nodes = reader.array(true, |reader| {
        let replica = read_replica(reader)?;
        Ok((replica, Member::from(read_endpoints(reader)?)))
    })?;
    let configs = configs.ok_or(DecodeError::Null("configurations"))?;
    let mut nodes: BTreeMap<_, _> = nodes
        .ok_or(DecodeError::Null("replicas"))?
        .into_iter()
        .collect();

    if has_directories(reader) {
        for member in nodes.values_mut() {
            member.directory = Some(reader.uuid()?)
                .filter(|id| !id.is_zero())
                .map(DirectoryId);
        }
    }

    Membership::new(configs, nodes)
        .map_err(|_| DecodeError::Malformed("a membership contradicts itself"))
}

/// Encodes a membership together with the position of its entry.
pub(crate) fn encode_stored_membership(stored: &StoredMembership) -> Bytes {
    encode(|writer| {
        writer.bool(stored.log_id().is_some());
        if let Some(log_id) = stored.log_id() {
            write_log_id(writer, log_id);
        }

        write_membership(writer, stored.membership());
    })
}

pub(crate) fn decode_stored_membership(bytes: &Bytes) -> io::Result<StoredMembership> {
    decode(bytes, "the membership in a snapshot", |reader| {
        let log_id = if reader.bool()? {
            Some(read_log_id(reader)?)
        } else {
            None
        };
        let membership = read_membership(reader, |rest| rest.remaining() > 0)?;

        // An empty membership is valid: before the first entry there are no voters.
        Ok(StoredMembership::new(log_id, membership))
    })
}

//! The encoding of the messages between replicas.

use std::io;

use bytes::Bytes;
use dohle_protocol::{DecodeError, Reader, Writer};

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::consensus::codec::{
    decode, decode_entry, decode_stored_membership, encode, encode_entry, encode_stored_membership,
    read_endpoints, read_log_id, read_replica, read_vote, write_endpoints, write_log_id,
    write_replica, write_vote,
};
use crate::consensus::replica::Endpoints;
use crate::consensus::types::{LogId, SnapshotMeta, Types, Vote};

/// The kinds of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Append,
    Vote,
    PreVote,
    Transfer,
    Snapshot,
    /// A controller asks the leader for the log.
    Observe,
}

impl Kind {
    const ALL: [Self; 6] = [
        Self::Append,
        Self::Vote,
        Self::PreVote,
        Self::Transfer,
        Self::Snapshot,
        Self::Observe,
    ];

    pub(crate) fn code(self) -> i8 {
        self as i8
    }

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// A part of a snapshot file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SnapshotPart {
    /// The leader's vote.
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// The position of the part in the file.
    pub(crate) position: u64,
    pub(crate) part: Bytes,
    pub(crate) is_last: bool,
}

fn write_option(writer: &mut Writer, log_id: Option<&LogId>) {
    writer.bool(log_id.is_some());
    if let Some(log_id) = log_id {
        write_log_id(writer, log_id);
    }
}

fn read_option(reader: &mut Reader<'_>) -> Result<Option<LogId>, DecodeError> {
    if reader.bool()? {
        read_log_id(reader).map(Some)
    } else {
        Ok(None)
    }
}

fn malformed(error: io::Error) -> DecodeError {
    drop(error);
    DecodeError::Malformed("a message contains a malformed value")
}

pub(crate) fn encode_append(request: &AppendEntriesRequest<Types>) -> Bytes {
    encode(|writer| {
        write_vote(writer, &request.vote);
        write_option(writer, request.prev_log_id.as_ref());
        write_option(writer, request.leader_commit.as_ref());
        writer.array_length(request.entries.len(), true);

        for entry in &request.entries {
            writer.bytes(&encode_entry(entry), true);
        }
    })
}

pub(crate) fn decode_append(bytes: &Bytes) -> io::Result<AppendEntriesRequest<Types>> {
    decode(bytes, "a message with entries", |reader| {
        let vote = read_vote(reader)?;
        let prev_log_id = read_option(reader)?;
        let leader_commit = read_option(reader)?;
        let entries = reader.array(true, |reader| {
            decode_entry(&reader.bytes(true)?).map_err(malformed)
        })?;
        let entries = entries.ok_or(DecodeError::Null("entries"))?;

        Ok(AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        })
    })
}

const SUCCESS: i8 = 0;
const PARTIAL_SUCCESS: i8 = 1;
const CONFLICT: i8 = 2;
const HIGHER_VOTE: i8 = 3;

pub(crate) fn encode_append_response(response: &AppendEntriesResponse<Types>) -> Bytes {
    encode(|writer| match response {
        AppendEntriesResponse::Success => writer.int8(SUCCESS),
        AppendEntriesResponse::PartialSuccess(last) => {
            writer.int8(PARTIAL_SUCCESS);
            write_option(writer, last.as_ref());
        }
        AppendEntriesResponse::Conflict => writer.int8(CONFLICT),
        AppendEntriesResponse::HigherVote(vote) => {
            writer.int8(HIGHER_VOTE);
            write_vote(writer, vote);
        }
    })
}

pub(crate) fn decode_append_response(bytes: &Bytes) -> io::Result<AppendEntriesResponse<Types>> {
    decode(bytes, "the response to entries", |reader| {
        match reader.int8()? {
            SUCCESS => Ok(AppendEntriesResponse::Success),
            PARTIAL_SUCCESS => Ok(AppendEntriesResponse::PartialSuccess(read_option(reader)?)),
            CONFLICT => Ok(AppendEntriesResponse::Conflict),
            HIGHER_VOTE => Ok(AppendEntriesResponse::HigherVote(read_vote(reader)?)),
            _ => Err(DecodeError::Malformed("unknown result")),
        }
    })
}

pub(crate) fn encode_vote_request(request: &VoteRequest<Types>) -> Bytes {
    encode(|writer| {
        write_vote(writer, &request.vote);
        write_option(writer, request.last_log_id.as_ref());
        writer.bool(request.leadership_transfer);
    })
}

pub(crate) fn decode_vote_request(bytes: &Bytes) -> io::Result<VoteRequest<Types>> {
    decode(bytes, "a request for a vote", |reader| {
        let mut request = VoteRequest::new(read_vote(reader)?, read_option(reader)?);
        request.leadership_transfer = reader.bool()?;
        Ok(request)
    })
}

pub(crate) fn encode_vote_response(response: &VoteResponse<Types>) -> Bytes {
    encode(|writer| {
        write_vote(writer, &response.vote);
        write_option(writer, response.last_log_id.as_ref());
        writer.bool(response.vote_granted);
    })
}

pub(crate) fn decode_vote_response(bytes: &Bytes) -> io::Result<VoteResponse<Types>> {
    decode(bytes, "the response to a request for a vote", |reader| {
        let vote = read_vote(reader)?;
        let last = read_option(reader)?;
        Ok(VoteResponse::new(vote, last, reader.bool()?))
    })
}

pub(crate) fn encode_transfer(request: &TransferLeaderRequest<Types>) -> Bytes {
    encode(|writer| {
        write_vote(writer, request.from_leader());
        write_replica(writer, request.to_node_id());
        write_option(writer, request.last_log_id());
    })
}

pub(crate) fn decode_transfer(bytes: &Bytes) -> io::Result<TransferLeaderRequest<Types>> {
    decode(bytes, "a handover of leadership", |reader| {
        Ok(TransferLeaderRequest::new(
            read_vote(reader)?,
            read_replica(reader)?,
            read_option(reader)?,
        ))
    })
}

const ACCEPTED: i8 = 0;
const VOTE_CHANGED: i8 = 1;
const LOG_NOT_FLUSHED: i8 = 2;

pub(crate) fn encode_transfer_response(response: &TransferLeaderResponse<Types>) -> Bytes {
    encode(|writer| match response {
        Ok(()) => writer.int8(ACCEPTED),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            writer.int8(VOTE_CHANGED);
            write_vote(writer, expected);
            write_vote(writer, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            writer.int8(LOG_NOT_FLUSHED);
            write_option(writer, expected.as_ref());
            write_option(writer, actual.as_ref());
        }
    })
}

pub(crate) fn decode_transfer_response(bytes: &Bytes) -> io::Result<TransferLeaderResponse<Types>> {
    decode(
        bytes,
        "the response to a handover of leadership",
        |reader| match reader.int8()? {
            ACCEPTED => Ok(Ok(())),
            VOTE_CHANGED => {
                let expected = read_vote(reader)?;
                let actual = read_vote(reader)?;
                Ok(Err(TransferLeaderError::VoteChanged { expected, actual }))
            }
            LOG_NOT_FLUSHED => {
                let expected = read_option(reader)?;
                let actual = read_option(reader)?;
                Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual }))
            }
            _ => Err(DecodeError::Malformed("unknown result")),
        },
    )
}

pub(crate) fn encode_snapshot(part: &SnapshotPart) -> Bytes {
    encode(|writer| {
        write_vote(writer, &part.vote);
        write_option(writer, part.meta.last_log_id.as_ref());
        writer.bytes(&encode_stored_membership(&part.meta.last_membership), true);
        writer.int64(i64::try_from(part.position).expect("files are smaller than 2^63 bytes"));
        writer.bool(part.is_last);
        writer.bytes(&part.part, true);
    })
}

pub(crate) fn decode_snapshot(bytes: &Bytes) -> io::Result<SnapshotPart> {
    decode(bytes, "a part of a snapshot", |reader| {
        let vote = read_vote(reader)?;
        let last_log_id = read_option(reader)?;
        let last_membership = decode_stored_membership(&reader.bytes(true)?).map_err(malformed)?;
        let position = reader.int64()?;
        let position = u64::try_from(position).map_err(|_| DecodeError::Length(position))?;
        let is_last = reader.bool()?;
        let part = reader.bytes(true)?;

        Ok(SnapshotPart {
            vote,
            meta: SnapshotMeta {
                last_log_id,
                last_membership,
            },
            position,
            part,
            is_last,
        })
    })
}

pub(crate) fn encode_endpoints(endpoints: &Endpoints) -> Bytes {
    encode(|writer| write_endpoints(writer, endpoints))
}

pub(crate) fn decode_endpoints(bytes: &Bytes) -> io::Result<Endpoints> {
    decode(bytes, "the addresses of a controller", read_endpoints)
}

pub(crate) fn encode_snapshot_response(vote: &Vote) -> Bytes {
    encode(|writer| write_vote(writer, vote))
}

pub(crate) fn decode_snapshot_response(bytes: &Bytes) -> io::Result<Vote> {
    decode(bytes, "the response to a snapshot", read_vote)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::Membership;

    use super::*;
    use crate::consensus::replica::ReplicaKey;
    use crate::consensus::types::{Entry, Payload, StoredMembership, log_id};

    #[test]
    fn messages_are_read_again() {
        let vote = Vote::new_committed(3, ReplicaKey::from(2));
        let last = Some(log_id(2, 7));
        let entry = Entry {
            log_id: log_id(3, 8),
            payload: Payload::Blank,
        };
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: last,
            entries: vec![entry],
            leader_commit: None,
        };

        let decoded = decode_append(&encode_append(&request)).unwrap();
        assert_eq!(
            (decoded.vote, decoded.prev_log_id, decoded.entries),
            (vote, last, request.entries)
        );

        for response in [
            AppendEntriesResponse::Success,
            AppendEntriesResponse::PartialSuccess(last),
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::HigherVote(vote),
        ] {
            assert_eq!(
                decode_append_response(&encode_append_response(&response)).unwrap(),
                response
            );
        }

        let request = VoteRequest {
            leadership_transfer: true,
            ..VoteRequest::new(vote, last)
        };
        assert_eq!(
            decode_vote_request(&encode_vote_request(&request)).unwrap(),
            request
        );

        let response = VoteResponse::new(vote, None, true);
        assert_eq!(
            decode_vote_response(&encode_vote_response(&response)).unwrap(),
            response
        );

        let request = TransferLeaderRequest::new(vote, ReplicaKey::from(1), last);
        assert_eq!(
            decode_transfer(&encode_transfer(&request)).unwrap(),
            request
        );

        for response in [
            Ok(()),
            Err(TransferLeaderError::VoteChanged {
                expected: vote,
                actual: vote,
            }),
            Err(TransferLeaderError::LogNotFlushed {
                expected: last,
                actual: None,
            }),
        ] {
            assert_eq!(
                decode_transfer_response(&encode_transfer_response(&response)).unwrap(),
                response
            );
        }

        let voter = ReplicaKey::from(1);
        let membership = Membership::new(
            vec![BTreeSet::from([voter])],
            BTreeMap::from([(voter, Endpoints::default().into())]),
        );
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: StoredMembership::new(Some(log_id(1, 0)), membership.unwrap()),
        };
        let part = SnapshotPart {
            vote,
            meta,
            position: 5,
            part: Bytes::from_static(b"abc"),
            is_last: true,
        };

        assert_eq!(decode_snapshot(&encode_snapshot(&part)).unwrap(), part);
        assert_eq!(
            decode_snapshot_response(&encode_snapshot_response(&vote)).unwrap(),
            vote
        );
    }
}

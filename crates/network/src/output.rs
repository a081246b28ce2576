//! Responses waiting to be sent, in order, with few system calls.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes};
use dohle_seams::DiskFile;
use dohle_seams::workers::DiskAccess;

use crate::byte_stream::{ByteStream, WriteHint};
use crate::response::{Response, ResponsePart};

/// The size below which a region is read and sent together with the surrounding bytes, which is cheaper than separate
/// system calls.
const REGION_READ_BELOW_BYTES: usize = 64 * 1024;
/// The maximum number of bytes sent from a file at once, so that one connection does not occupy a thread for long.
const REGION_SLICE_BYTES: usize = 1024 * 1024;
/// The maximum number of bytes read from a file at once, for streams that cannot send from files.
const REGION_READ_BYTES: usize = 128 * 1024;
/// A large slice is read from this much earlier, so that it does not begin at a page of memory. TLS copies each record
/// to 5 bytes after the start of a page, and AMD's processors copy many times slower if the target is just ahead of the
/// source within its page.
const LEAD_BYTES: usize = 512;
/// The target size of one gathered write.
const GATHER_BYTES: usize = 256 * 1024;
/// The size of a read from a file, and the target size of a write, while memory is short.
const SPARING_BYTES: usize = 8 * 1024;
/// Several parts of at most this total size are copied into one: cheaper than passing each to the kernel.
const COPIED_BYTES: usize = 1024;
/// The maximum number of parts in one gathered write.
const GATHER_PARTS: usize = 128;

/// Why a response could not be sent. Part of it may have been sent already, so the connection cannot continue.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The connection failed.
    Stream(io::Error),
    /// Reading the file failed.
    Region(String),
}

impl SendError {
    /// One system call uses both the socket and the file. Only these errors come from the file.
    fn of_sending(file: &dyn DiskFile, error: io::Error) -> Self {
        let disk =
            [rustix::io::Errno::IO, rustix::io::Errno::NXIO].map(rustix::io::Errno::raw_os_error);
        let is_of_disk = error
            .raw_os_error()
            .is_some_and(|code| disk.contains(&code));
        if is_of_disk {
            Self::of_region(file, &error)
        } else {
            Self::Stream(error)
        }
    }

    /// An error that names the file.
    fn of_region(file: &dyn DiskFile, error: &io::Error) -> Self {
        Self::Region(format!("{error}: {file:?}"))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    parts: VecDeque<ResponsePart>,
    size_bytes: usize,
    /// The part of `size_bytes` that is in memory.
    memory_bytes: usize,
    /// Whether the stream could not send the last large region from its file, as with TLS.
    reads_regions: bool,
    /// Whether files are read in small pieces, because the responses of all connections take too much memory.
    pub(crate) is_short_of_memory: bool,
    /// Whether parts that are in memory are then written in small pieces, too.
    pub(crate) cuts_parts: bool,
    /// What the stream has not taken of the last write. The next one must not be shorter, because TLS may have
    /// encrypted it.
    offered_bytes: usize,
    /// Whether all responses since the output was last empty are for replication.
    is_replication: bool,
    disk: DiskAccess,
}

impl Output {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The number of bytes still to be sent.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The number of unsent bytes that are in memory, not in files.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Whether the last response with records was for a follower, or all that is being sent is. The first response of a
    /// follower's session lists all its partitions, so it can be large before there are any records.
    pub(crate) fn serves_follower(&self) -> bool {
        self.disk.serves_follower || self.is_replication
    }

    pub(crate) fn push(&mut self, first: Bytes, rest: Vec<ResponsePart>) {
        for part in std::iter::once(ResponsePart::Bytes(first)).chain(rest) {
            let size_bytes = part.size_bytes();
            if size_bytes > 0 {
                self.size_bytes += size_bytes;
                if let ResponsePart::Bytes(bytes) = &part {
                    self.memory_bytes += bytes.len();
                }
                self.parts.push_back(part);
            }
        }
    }

    pub(crate) fn push_response(&mut self, response: Response) {
        self.is_replication = response.is_replication && (self.is_replication || self.is_empty());

        // Only records count beyond their own response: any client can claim to be a follower in a fetch that is
        // refused.
        if !response.rest.is_empty() {
            self.disk.serves_follower = response.is_replication;
        }

        self.push(response.first, response.rest);
    }

    /// Sends some of the output and returns the number of bytes sent. The output must not be empty.
    pub(crate) fn poll_send(
        &mut self,
        stream: &mut dyn ByteStream,
        context: &mut Context<'_>,
    ) -> Poll<Result<usize, SendError>> {
        if self.memory_bytes == self.size_bytes {
            return self.poll_write(stream, context);
        }

        // Regions were in memory when the response was built, but may have left it since.
        let mut disk = std::mem::take(&mut self.disk);
        let sent = disk.poll_use(context, |context| {
            self.poll_send_with_regions(stream, context)
        });
        self.disk = disk;

        sent
    }

    fn poll_send_with_regions(
        &mut self,
        stream: &mut dyn ByteStream,
        context: &mut Context<'_>,
    ) -> Poll<Result<usize, SendError>> {
        if let Some(ResponsePart::Region {
            file,
            position,
            size_bytes,
        }) = self.parts.front_mut()
            && *size_bytes >= REGION_READ_BELOW_BYTES
        {
            let slice = (*size_bytes).min(REGION_SLICE_BYTES);
            let result = ready!(stream.poll_send_region(context, file.as_ref(), *position, slice));
            let sent = result.map_err(|error| SendError::of_sending(file.as_ref(), error))?;
            if let Some(sent) = sent {
                if sent == 0 {
                    return Poll::Ready(Err(cut_off(file.as_ref())));
                }

                self.reads_regions = false;
                *position += sent as u64;
                *size_bytes -= sent;
                if *size_bytes == 0 {
                    self.parts.pop_front();
                }

                self.size_bytes -= sent;
                return Poll::Ready(Ok(sent));
            }

            self.reads_regions = true;
        }

        self.poll_write(stream, context)
    }

    /// Replaces the start of the part at `index` with its bytes, if it is a region.
    fn read_part(&mut self, index: usize) -> Result<(), SendError> {
        let ResponsePart::Region {
            file,
            position,
            size_bytes,
        } = &mut self.parts[index]
        else {
            return Ok(());
        };

        let read_max = if self.is_short_of_memory {
            SPARING_BYTES
        } else {
            REGION_READ_BYTES
        };
        let bytes = read_region(file.as_ref(), *position, (*size_bytes).min(read_max))?;

        *position += bytes.len() as u64;
        *size_bytes -= bytes.len();
        self.memory_bytes += bytes.len();

        if *size_bytes == 0 {
            self.parts[index] = ResponsePart::Bytes(bytes);
        } else {
            self.parts.insert(index, ResponsePart::Bytes(bytes));
        }

        Ok(())
    }

    fn poll_write(
        &mut self,
        stream: &mut dyn ByteStream,
        context: &mut Context<'_>,
    ) -> Poll<Result<usize, SendError>> {
        let wanted = if self.is_short_of_memory {
            SPARING_BYTES
        } else {
            GATHER_BYTES
        };
        let target = wanted.max(self.offered_bytes);

        let mut gathered = 0;
        let mut count = 0;
        while count < self.parts.len().min(GATHER_PARTS) {
            if let ResponsePart::Region { size_bytes, .. } = self.parts[count] {
                // The head of a response leaves together with the first slice of its records.
                let joins = self.reads_regions && gathered < REGION_READ_BELOW_BYTES;
                if size_bytes >= REGION_READ_BELOW_BYTES && !joins {
                    break;
                }

                self.read_part(count)?;
            }

            gathered += self.parts[count].size_bytes();
            count += 1;

            if gathered >= target {
                break;
            }
        }

        // TLS keeps an encrypted copy of what the peer does not read.
        let is_cut = self.cuts_parts && self.is_short_of_memory && gathered > target;
        if is_cut {
            gathered = target;
        }
        self.offered_bytes = gathered;

        let mut left = gathered;
        let mut slices = [IoSlice::new(&[]); GATHER_PARTS];
        for (slice, part) in slices.iter_mut().zip(self.parts.range(..count)) {
            if let ResponsePart::Bytes(bytes) = part {
                *slice = IoSlice::new(&bytes[..bytes.len().min(left)]);
                left -= slice.len();
            }
        }

        let following = if is_cut || count < self.parts.len() {
            WriteHint::More
        } else {
            WriteHint::Flush
        };
        let sent = if count > 1 && gathered <= COPIED_BYTES {
            let mut copied = [0; COPIED_BYTES];
            let mut rest = &mut copied[..];
            for slice in &slices[..count] {
                rest.put_slice(slice);
            }
            stream.poll_write(context, &[IoSlice::new(&copied[..gathered])], following)
        } else {
            stream.poll_write(context, &slices[..count], following)
        };

        let sent = ready!(sent).map_err(SendError::Stream)?;
        if sent == 0 {
            return Poll::Ready(Err(SendError::Stream(io::ErrorKind::WriteZero.into())));
        }

        self.advance(sent);
        Poll::Ready(Ok(sent))
    }

    fn advance(&mut self, sent: usize) {
        self.size_bytes -= sent;
        self.memory_bytes -= sent;
        self.offered_bytes -= sent;

        let mut left = sent;
        while left > 0 {
            let Some(ResponsePart::Bytes(bytes)) = self.parts.front_mut() else {
                unreachable!("only bytes were written");
            };
            if bytes.len() > left {
                bytes.advance(left);
                return;
            }

            left -= bytes.len();
            self.parts.pop_front();
        }
    }
}

fn read_region(file: &dyn DiskFile, position: u64, size_bytes: usize) -> Result<Bytes, SendError> {
    let lead = if size_bytes >= REGION_READ_BELOW_BYTES && position >= LEAD_BYTES as u64 {
        LEAD_BYTES
    } else {
        0
    };

    let bytes = file.read_region(position - lead as u64, lead + size_bytes);
    let mut bytes = Bytes::from(bytes.map_err(|error| SendError::of_region(file, &error))?);
    if bytes.len() < lead + size_bytes {
        return Err(cut_off(file));
    }

    bytes.advance(lead);
    Ok(bytes)
}

/// The error for a file that ends before its region does. The peer has already received a size that can no longer be
/// honoured.
fn cut_off(file: &dyn DiskFile) -> SendError {
    let message = "the file ended before the end of the region to send";
    SendError::of_region(file, &io::Error::new(io::ErrorKind::UnexpectedEof, message))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use bytes::BytesMut;

    use super::*;

    /// Accepts a few bytes at a time and records how many parts each write had.
    #[derive(Debug)]
    struct Taking {
        bytes_max: usize,
        taken: Vec<u8>,
        parts: Vec<usize>,
    }

    impl ByteStream for Taking {
        fn peer_address(&self) -> SocketAddr {
            ([127, 0, 0, 1], 1).into()
        }

        fn local_address(&self) -> SocketAddr {
            self.peer_address()
        }

        fn poll_readable(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll_read(
            &mut self,
            _: &mut Context<'_>,
            _: &mut BytesMut,
            _: usize,
        ) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn poll_reset(&mut self, _: &mut Context<'_>) -> Poll<()> {
            Poll::Pending
        }

        fn poll_write(
            &mut self,
            _: &mut Context<'_>,
            parts: &[IoSlice<'_>],
            _: WriteHint,
        ) -> Poll<io::Result<usize>> {
            let bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
            let count = bytes.len().min(self.bytes_max);
            self.taken.extend_from_slice(&bytes[..count]);
            self.parts.push(parts.len());
            Poll::Ready(Ok(count))
        }
    }

    fn send(responses: &[Vec<u8>], bytes_max: usize) -> Taking {
        let mut output = Output::default();
        responses
            .iter()
            .for_each(|response| output.push(Bytes::from(response.clone()), Vec::new()));

        let mut stream = Taking {
            bytes_max,
            taken: Vec::new(),
            parts: Vec::new(),
        };

        let mut context = Context::from_waker(std::task::Waker::noop());
        while !output.is_empty() {
            assert!(matches!(
                output.poll_send(&mut stream, &mut context),
                Poll::Ready(Ok(1..))
            ));
        }

        assert_eq!(stream.taken, responses.concat());
        assert_eq!((output.size_bytes(), output.memory_bytes()), (0, 0));

        stream
    }

    #[test]
    fn shortage_makes_writes_small_once_the_earlier_one_is_complete() {
        let mut output = Output {
            cuts_parts: true,
            ..Output::default()
        };
        (0..3).for_each(|_| output.push(Bytes::from(vec![1; GATHER_BYTES / 2]), Vec::new()));

        let mut stream = Taking {
            bytes_max: 1000,
            taken: Vec::new(),
            parts: Vec::new(),
        };

        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut sizes = Vec::new();
        for _ in 0..3 {
            let Poll::Ready(Ok(sent)) = output.poll_send(&mut stream, &mut context) else {
                panic!("not sent")
            };

            sizes.push(sent);
            output.is_short_of_memory = true;
            stream.bytes_max = usize::MAX;
        }

        assert_eq!(sizes, [1000, GATHER_BYTES - 1000, SPARING_BYTES]);
    }

    #[test]
    fn connection_serves_a_follower_only_while_it_carries_records_for_one() {
        let with_records = || Response {
            rest: vec![ResponsePart::Bytes(Bytes::from_static(b"r"))],
            ..Response::default()
        };
        let mut output = Output::default();

        let responses = [
            Response::default().for_replication(),
            with_records().for_replication(),
            with_records(),
        ];
        let lines = responses.map(|response| {
            output.push_response(response);
            output.disk.serves_follower
        });
        assert_eq!(lines, [false, true, false]);
    }

    #[test]
    fn response_without_records_serves_a_follower_only_on_its_own() {
        let client = || Response {
            first: Bytes::from_static(b"r"),
            ..Response::default()
        };
        let follower = || client().for_replication();
        let mut output = Output::default();
        let mut serves = |responses: Vec<Response>| {
            responses
                .into_iter()
                .for_each(|response| output.push_response(response));

            let serves = output.serves_follower();
            let mut stream = Taking {
                bytes_max: usize::MAX,
                taken: Vec::new(),
                parts: Vec::new(),
            };
            assert!(
                output
                    .poll_send(
                        &mut stream,
                        &mut Context::from_waker(std::task::Waker::noop())
                    )
                    .is_ready()
            );

            serves
        };

        let turns = [
            vec![follower()],
            vec![client()],
            vec![client(), follower()],
            vec![follower(), client()],
            vec![follower()],
        ];

        assert_eq!(turns.map(&mut serves), [true, false, false, false, true]);
    }

    #[test]
    fn small_responses_are_sent_as_one_part() {
        let small: Vec<_> = (0..5_u8).map(|n| vec![n; 60]).collect();
        assert_eq!(send(&small, usize::MAX).parts, [1]);
        assert_eq!(send(&small, 70).parts, [1; 5]);

        let filling = vec![vec![1; COPIED_BYTES - 1], vec![2; 1]];
        assert_eq!(send(&filling, usize::MAX).parts, [1]);

        let large = vec![vec![1; COPIED_BYTES], vec![2; 1]];
        assert_eq!(send(&large, usize::MAX).parts, [2]);
        assert_eq!(send(&large, 1000).parts, [2, 1]);
    }
}

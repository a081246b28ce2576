//! A non-blocking connection to a broker. It sends as much of a frame as the socket accepts, and receives as much of
//! each response as is needed. Without TLS, the kernel discards the rest.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};

use anyhow::{Context, Result, bail, ensure};
use rustix::net::{RecvFlags, recv};

use crate::socket::{Socket, Target};

/// Buffer size for responses that are read completely.
const BUFFER_BYTES: usize = 64 * 1024;
/// The maximum number of bytes discarded by one call.
const DISCARD_BYTES: usize = 1 << 20;
/// The maximum size of a response. The load generator expects none that is larger.
const RESPONSE_BYTES_MAX: usize = 512 << 20;

/// A connection.
#[derive(Debug)]
pub(crate) struct Link {
    stream: Socket,
    /// How much of the current frame has been sent.
    sent: usize,
    buffer: Vec<u8>,
    filled: usize,
    /// Unneeded bytes of the current response that are still to come.
    discard: usize,
    /// Whether only the heads of responses are kept.
    heads_only: bool,
    /// Target for discarded bytes. Without TLS, nothing writes to it, so it occupies no physical memory.
    sink: Vec<u8>,
}

impl Link {
    /// Connects to a broker. Keeps the first `head_bytes` bytes of each response, including its length prefix, or all
    /// of it if there is no limit.
    ///
    /// # Errors
    /// If nothing listens on the address, or the socket cannot be configured.
    pub(crate) fn connect(target: impl Into<Target>, head_bytes: Option<usize>) -> Result<Self> {
        let stream = Socket::connect(target.into())?;
        stream.tcp().set_nonblocking(true)?;

        let sink = if head_bytes.is_some() {
            vec![0; DISCARD_BYTES]
        } else {
            Vec::new()
        };

        Ok(Self {
            stream,
            sent: 0,
            buffer: vec![0; head_bytes.unwrap_or(BUFFER_BYTES)],
            filled: 0,
            discard: 0,
            heads_only: head_bytes.is_some(),
            sink,
        })
    }

    /// Sends `frame`, or the rest of it. Returns `true` once the frame has been sent completely. Until then, the next
    /// call must pass the same frame.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(crate) fn send(&mut self, frame: &[u8]) -> Result<bool> {
        match self.write(frame) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error).context("send a request"),
        }
    }

    fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        while self.sent < frame.len() {
            self.sent += self.stream.write(&frame[self.sent..])?;
        }

        self.stream.flush()?;
        self.sent = 0;
        Ok(())
    }

    /// Receives up to `count` bytes that are not needed.
    fn skip(&mut self, count: usize) -> io::Result<usize> {
        if self.stream.has_tls() {
            return self.stream.read(&mut self.sink[..count]);
        }

        Ok(recv(self.stream.tcp(), &mut self.sink[..count], RecvFlags::TRUNC)?.1)
    }

    /// Whether a frame has been sent partially.
    pub(crate) fn is_sending(&self) -> bool {
        self.sent > 0
    }

    /// Receives data and calls `on_response` for each complete response or its head, without the length prefix.
    ///
    /// # Errors
    /// If the connection has ended, or `on_response` fails.
    pub(crate) fn receive(
        &mut self,
        mut on_response: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        loop {
            let (wanted, received) = if self.discard > 0 {
                let wanted = self.discard.min(self.sink.len());
                (wanted, self.skip(wanted))
            } else {
                let wanted = self.buffer.len() - self.filled;
                let free = &mut self.buffer[self.filled..];
                (wanted, self.stream.read(free))
            };

            let count = match received {
                Ok(0) => bail!("the broker has closed the connection"),
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error).context("receive a response"),
            };

            if self.discard > 0 {
                self.discard -= count;
                if self.discard == 0 {
                    on_response(&self.buffer[4..self.filled])?;
                    self.filled = 0;
                }
            } else {
                self.filled += count;
                self.deliver(&mut on_response)?;
            }

            // A short read means that the socket is empty. epoll reports data that arrives later.
            if count < wanted {
                return Ok(());
            }
        }
    }

    /// Passes the responses in the buffer to `on_response`.
    fn deliver(&mut self, on_response: &mut impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut start = 0;
        while let Some(length) = self.buffer[start..self.filled].first_chunk::<4>() {
            let length =
                usize::try_from(i32::from_be_bytes(*length)).context("negative response length")?;
            ensure!(
                length <= RESPONSE_BYTES_MAX,
                "the response is too large: {length} bytes"
            );

            let end = start + 4 + length;
            if end <= self.filled {
                on_response(&self.buffer[start + 4..end])?;
                start = end;
                continue;
            }

            if !self.heads_only && end - start > self.buffer.len() {
                self.buffer.resize(end - start, 0);
            } else if self.heads_only && start == 0 && self.filled == self.buffer.len() {
                self.discard = end - self.filled;
            }

            break;
        }

        self.buffer.copy_within(start..self.filled, 0);
        self.filled -= start;
        Ok(())
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.tcp().as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::load::poller::{Interest, Poller};
    use crate::tls::{TlsListener, server_config};

    /// Receives until `count` responses have arrived from a server that writes `pieces` one after another.
    fn received(head_bytes: Option<usize>, pieces: Vec<Vec<u8>>, count: usize) -> Vec<Vec<u8>> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut link = Link::connect(listener.local_addr().unwrap(), head_bytes).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        let writer = std::thread::spawn(move || {
            for piece in pieces {
                peer.write_all(&piece).unwrap();
            }
            peer
        });

        let responses = collect(&mut link, count);
        drop(writer.join().unwrap());
        responses
    }

    fn collect(link: &mut Link, count: usize) -> Vec<Vec<u8>> {
        let poller = Poller::new().unwrap();
        poller.add(&*link, 0, Interest::Read).unwrap();

        let mut events = Vec::new();
        let mut responses = Vec::new();
        while responses.len() < count {
            poller.wait(&mut events, None).unwrap();
            link.receive(|response| {
                responses.push(response.to_vec());
                Ok(())
            })
            .unwrap();
        }

        responses
    }

    fn response(size: u8, fill: u8) -> Vec<u8> {
        let mut bytes = i32::from(size).to_be_bytes().to_vec();
        bytes.extend(vec![fill; size.into()]);
        bytes
    }

    #[test]
    fn responses_are_reassembled_from_any_pieces() {
        let all = [response(3, 1), response(200, 2), response(0, 3)].concat();
        let expected = vec![vec![1; 3], vec![2; 200], vec![]];
        assert_eq!(received(None, vec![all.clone()], 3), expected);
        assert_eq!(
            received(None, all.chunks(1).map(<[u8]>::to_vec).collect(), 3),
            expected
        );
    }

    #[test]
    fn buffer_grows_for_large_responses() {
        let mut large = 1_000_000_i32.to_be_bytes().to_vec();
        large.resize(1_000_004, 7);
        assert_eq!(received(None, vec![large], 1), [vec![7; 1_000_000]]);
    }

    #[test]
    fn rest_of_response_is_discarded_if_only_heads_are_kept() {
        let mut large = 3_000_000_i32.to_be_bytes().to_vec();
        large.resize(3_000_004, 7);

        let pieces = vec![large, response(10, 8), response(100, 9)];
        assert_eq!(
            received(Some(40), pieces, 3),
            [vec![7; 36], vec![8; 10], vec![9; 36]]
        );
    }

    #[test]
    fn large_frames_pass_through_tls_in_both_directions() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let folder = tempfile::tempdir().unwrap();
        let tls = TlsListener::new(folder.path(), listener.local_addr().unwrap()).unwrap();
        let frame = [
            &9_000_000_i32.to_be_bytes()[..],
            &vec![7; 9_000_000],
            &response(10, 8),
        ]
        .concat();

        let mut echoed = vec![0; frame.len()];
        let echo = std::thread::spawn(move || {
            let config = server_config(&tls.key_store).unwrap();
            let mut peer = Socket::accept(listener.accept().unwrap().0, Some(config)).unwrap();
            peer.read_exact(&mut echoed).unwrap();
            peer.write_all(&echoed).and_then(|()| peer.flush()).unwrap();
            peer
        });

        let mut link = Link::connect(tls.target, Some(40)).unwrap();
        while !link.send(&frame).unwrap() {
            std::thread::yield_now();
        }

        assert_eq!(collect(&mut link, 2), [vec![7; 36], vec![8; 10]]);
        drop(echo.join().unwrap());
    }

    #[test]
    fn large_frames_are_sent_in_several_parts() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut link = Link::connect(listener.local_addr().unwrap(), None).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        let frame: Vec<u8> = (0..20_000_000_u32)
            .map(|index| index.to_le_bytes()[0])
            .collect();

        let reader = std::thread::spawn(move || {
            let mut received = vec![0; 20_000_000];
            peer.read_exact(&mut received).unwrap();
            received
        });
        let poller = Poller::new().unwrap();
        poller.add(&link, 0, Interest::ReadAndWrite).unwrap();

        let mut events = Vec::new();
        while !link.send(&frame).unwrap() {
            assert!(link.is_sending());
            poller.wait(&mut events, None).unwrap();
        }

        assert!(!link.is_sending());
        assert!(reader.join().unwrap() == frame);
    }
}

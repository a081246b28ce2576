//! The memory for the buffers of sockets, which counts towards the limit of a container with version 2 of cgroups.
//!
//! The kernel enlarges the buffers of a busy connection to megabytes, and they fill when one end is slower than the
//! other. It may do so until the sizes add up to half of the budget. From then on, a buffer that outgrows its part of
//! what is left is fixed at that size. Connections that only carry small messages take no part.
//!
//! A buffer for receiving must not become smaller than what the peer was told it may send. The kernel would drop bytes,
//! and the peer would stall for about as long as it had to wait. So among many connections, a new one gets a small
//! buffer before it is used.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::byte_stream::{ByteStream, SocketBuffer};

/// The size below which reads and responses do not fill a buffer.
pub(crate) const BULK_BYTES: usize = 32 * 1024;
/// The size with which Linux starts a buffer for receiving.
const RECEIVE_INITIAL_BYTES: usize = 128 * 1024;
/// What a peer may send as soon as it has connected.
const RECEIVE_MIN_BYTES: usize = 64 * 1024;
const SEND_MIN_BYTES: usize = 32 * 1024;

/// A budget for the sizes of buffers, beyond the minimum size that each one gets.
#[derive(Debug)]
pub(crate) struct SocketMemory {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
    buffer_count: AtomicUsize,
}

impl SocketMemory {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            used_bytes: AtomicUsize::new(0),
            buffer_count: AtomicUsize::new(0),
        }
    }

    /// Returns the shares of a new connection for receiving and for sending. `connections` is the number of open ones.
    pub(crate) fn admit(
        self: &Arc<Self>,
        stream: &mut dyn ByteStream,
        connections: usize,
    ) -> [SocketShare; 2] {
        let [mut receiving, sending] =
            [SocketBuffer::Receive, SocketBuffer::Send].map(|buffer| SocketShare {
                memory: Arc::clone(self),
                buffer,
                size_bytes: 0,
                until_check_bytes: 0,
                is_fixed: false,
            });

        if connections > self.limit_bytes / RECEIVE_INITIAL_BYTES {
            stream.fix_buffer_size(SocketBuffer::Receive, RECEIVE_MIN_BYTES);
            receiving.is_fixed = true;
        }

        [receiving, sending]
    }
}

/// The part of one buffer in the budget.
#[derive(Debug)]
pub(crate) struct SocketShare {
    memory: Arc<SocketMemory>,
    buffer: SocketBuffer,
    /// The size of the buffer as last seen; 0 before the first check.
    size_bytes: usize,
    /// The traffic until the next check. The kernel enlarges a buffer in proportion to the traffic.
    until_check_bytes: usize,
    is_fixed: bool,
}

impl SocketShare {
    fn size_min_bytes(&self) -> usize {
        match self.buffer {
            SocketBuffer::Receive => RECEIVE_INITIAL_BYTES,
            SocketBuffer::Send => SEND_MIN_BYTES,
        }
    }

    fn counted_bytes(&self) -> usize {
        self.size_bytes.saturating_sub(self.size_min_bytes())
    }

    /// Whether the buffer was fixed at about its minimum size, so that it takes only small writes.
    pub(crate) fn is_small(&self) -> bool {
        self.is_fixed && self.size_bytes < 3 * SEND_MIN_BYTES
    }

    /// Notes that `count_bytes` pass through the buffer, and keeps its size within the budget.
    pub(crate) fn carries(&mut self, count_bytes: usize, stream: &mut dyn ByteStream) {
        if count_bytes < BULK_BYTES || self.is_fixed {
            return;
        }

        self.until_check_bytes = self.until_check_bytes.saturating_sub(count_bytes);
        if self.until_check_bytes > 0 {
            return;
        }

        let Some(mut size_bytes) = stream.buffer_size(self.buffer) else {
            return;
        };
        self.until_check_bytes = size_bytes / 2;
        if size_bytes <= self.size_bytes {
            return;
        }

        let SocketMemory {
            limit_bytes,
            used_bytes,
            buffer_count,
        } = &*self.memory;
        let is_new = usize::from(self.size_bytes == 0);
        let count = buffer_count.fetch_add(is_new, Relaxed) + is_new;

        let before = self.counted_bytes();
        let used = used_bytes.load(Relaxed);
        let part = self.size_min_bytes() + before + limit_bytes.saturating_sub(used) / (count + 1);
        if used + size_bytes - before > limit_bytes / 2 && size_bytes > part {
            // The result is smaller if `net.core.rmem_max` or `wmem_max` is. By default, they allow twice the size that
            // Kafka uses.
            stream.fix_buffer_size(self.buffer, part);
            size_bytes = stream.buffer_size(self.buffer).unwrap_or(part);
            self.is_fixed = true;
        }

        self.size_bytes = size_bytes;
        used_bytes.fetch_add(self.counted_bytes(), Relaxed);
        used_bytes.fetch_sub(before, Relaxed);
    }
}

impl Drop for SocketShare {
    fn drop(&mut self) {
        self.memory
            .used_bytes
            .fetch_sub(self.counted_bytes(), Relaxed);
        self.memory
            .buffer_count
            .fetch_sub(usize::from(self.size_bytes > 0), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::tcp::TcpByteStream;

    #[tokio::test]
    async fn buffer_below_its_part_is_left_to_the_kernel() {
        let memory = Arc::new(SocketMemory::new(1 << 30));
        memory.used_bytes.store(600 << 20, Relaxed);

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut stream =
            TcpByteStream::new(TcpStream::connect(address).await.unwrap(), address).unwrap();
        for mut share in memory.admit(&mut stream, 100) {
            share.carries(BULK_BYTES, &mut stream);
            assert!(share.size_bytes > 0 && !share.is_fixed, "{share:?}");
        }
    }

    #[tokio::test]
    async fn buffers_keep_their_size_until_half_of_the_budget_is_used_and_never_exceed_it() {
        const LARGE_BYTES: usize = 256 * 1024;

        let memory = Arc::new(SocketMemory::new(4 * LARGE_BYTES));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let address = listener.local_addr().unwrap();
        let mut shares = Vec::new();
        let mut sizes = Vec::new();
        for connections in 1..=30 {
            let mut stream =
                TcpByteStream::new(TcpStream::connect(address).await.unwrap(), address).unwrap();
            stream.fix_buffer_size(SocketBuffer::Send, LARGE_BYTES);

            let [_, mut share] = memory.admit(&mut stream, connections);
            assert_eq!(
                stream.buffer_size(SocketBuffer::Receive) == Some(RECEIVE_MIN_BYTES),
                connections > 8
            );

            share.carries(100, &mut stream);
            assert_eq!(
                stream.buffer_size(SocketBuffer::Send),
                Some(LARGE_BYTES),
                "small responses do not count"
            );

            share.carries(BULK_BYTES, &mut stream);
            sizes.push(stream.buffer_size(SocketBuffer::Send).unwrap());
            shares.push(share);
        }

        assert_eq!(sizes[..2], [LARGE_BYTES; 2]);
        assert!(
            sizes[2] < LARGE_BYTES && sizes[29] >= 32 * 1024,
            "{sizes:?}"
        );
        assert!(
            sizes.iter().sum::<usize>() <= 4 * LARGE_BYTES + 30 * 32 * 1024,
            "{sizes:?}"
        );

        shares.clear();

        assert_eq!(
            (
                memory.used_bytes.load(Relaxed),
                memory.buffer_count.load(Relaxed)
            ),
            (0, 0)
        );
    }
}

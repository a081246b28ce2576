//! A byte stream that encrypts what it sends over another one.
//!
//! An idle stream owns no buffer for received bytes. Sent bytes are encrypted from the caller's slices, a limited
//! number at a time, and count as written once the other stream has taken them. So the caller's limits on unsent bytes
//! also hold here.

use std::fmt;
use std::future::{Future, poll_fn};
use std::io::{self, BufRead, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use dohle_network::{ByteStream, SocketBuffer, WriteHint};
use rustls::pki_types::CertificateDer;
use rustls::{Connection, ProtocolVersion};

use crate::{PrincipalRules, distinguished_name, trust};

/// The limits of one read from the other stream.
const RECEIVED_BYTES_MIN: usize = 4 * 1024;
const RECEIVED_BYTES_MAX: usize = 128 * 1024;
/// The limit of one write to the other stream. A slice of a file and the bytes around it fit, and so take one system
/// call.
const ENCRYPTED_BYTES_MAX: usize = 192 * 1024;
/// Room for the additions of encryption to a small read.
const OVERHEAD_BYTES: usize = 512;
/// The first byte of a handshake and of a refusal. Nothing else can be the first byte from a peer that speaks TLS.
const FIRST_BYTES: [u8; 2] = [22, 21];

/// The state of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    /// Before the handshake is complete.
    Handshake,
    Open,
    /// Nothing more can be received. The text gives the reason.
    Failed(String),
}

pub(crate) struct TlsStream {
    stream: Box<dyn ByteStream>,
    connection: Connection,
    stage: Stage,
    peer_name: Option<String>,
    /// The bytes that have been received, but not decrypted yet.
    received: BytesMut,
    /// Whether anything was ever received.
    has_received: bool,
    /// The number of decrypted bytes that the caller has not read.
    decrypted_bytes: usize,
    /// Whether the peer has sent its last byte.
    is_ended: bool,
    /// The number of bytes at the start of the caller's next write that are already encrypted.
    encrypted_bytes: usize,
    /// Whether the session tickets of TLS 1.3 wait for the first response. kafka-python closes a connection that
    /// becomes readable without a request in flight; Java's tickets are merely slow enough to arrive after the
    /// request.
    holds_tickets: bool,
    is_abandoned: bool,
    /// The rules that turn the name in the peer's certificate into the name of its principal.
    rules: Option<Arc<PrincipalRules>>,
}

impl fmt::Debug for TlsStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsStream")
            .field("stream", &self.stream)
            .field("stage", &self.stage)
            .finish_non_exhaustive()
    }
}

/// Writes to the other stream, in the form that the library expects.
struct StreamWriter<'a, 'c, 'w> {
    stream: &'a mut dyn ByteStream,
    context: &'c mut Context<'w>,
    following: WriteHint,
}

impl Write for StreamWriter<'_, '_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.stream.poll_write(self.context, parts, self.following) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that never has any bytes.
struct EmptyReader;

impl Read for EmptyReader {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

impl TlsStream {
    pub(crate) fn new(stream: Box<dyn ByteStream>, mut connection: Connection) -> Self {
        connection.set_buffer_limit(Some(ENCRYPTED_BYTES_MAX));

        Self {
            stream,
            connection,
            stage: Stage::Handshake,
            peer_name: None,
            received: BytesMut::new(),
            has_received: false,
            decrypted_bytes: 0,
            is_ended: false,
            encrypted_bytes: 0,
            holds_tickets: false,
            is_abandoned: false,
            rules: None,
        }
    }

    /// Applies these rules to the name in the peer's certificate. Without a matching one, there is no connection.
    pub(crate) fn with_rules(mut self, rules: Option<Arc<PrincipalRules>>) -> Self {
        self.rules = rules;
        self
    }

    fn name_of_peer(&self, certificate: &CertificateDer<'_>) -> io::Result<String> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let certificate = trust::parse(certificate).map_err(|error| invalid(error.to_string()))?;
        let name = distinguished_name::text(certificate.subject());

        match &self.rules {
            None => Ok(name),
            Some(rules) => rules.apply(&name).ok_or_else(|| {
                invalid(format!(
                    "no rule in ssl.principal.mapping.rules matches {name}"
                ))
            }),
        }
    }

    fn fail(&mut self, error: &io::Error) {
        self.received = BytesMut::new();
        self.stage = Stage::Failed(error.to_string());
    }

    /// Ready when everything encrypted is sent.
    fn poll_flush(
        &mut self,
        context: &mut Context<'_>,
        following: WriteHint,
    ) -> Poll<io::Result<()>> {
        while self.connection.wants_write() {
            let mut sending = StreamWriter {
                stream: self.stream.as_mut(),
                context,
                following,
            };

            match self.connection.write_tls(&mut sending) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }

        Poll::Ready(Ok(()))
    }

    /// Sends the protocol's own messages: alerts, and answers to new keys. The next call sends those for which there is
    /// no room now. A broken connection is noticed by reading.
    fn send_own(&mut self, context: &mut Context<'_>) {
        if !self.holds_tickets {
            let _ = self.poll_flush(context, WriteHint::Flush);
        }
    }

    /// Receives bytes, about as many as are needed to decrypt `wanted_bytes`. Returns their number, 0 at the end.
    fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        wanted_bytes: usize,
    ) -> Poll<io::Result<usize>> {
        let limit = wanted_bytes
            .saturating_add(OVERHEAD_BYTES)
            .clamp(RECEIVED_BYTES_MIN, RECEIVED_BYTES_MAX);
        self.received.reserve(limit);

        let result = self.stream.poll_read(context, &mut self.received, limit);
        if result.is_pending() && self.received.is_empty() {
            self.release();
        }

        result
    }

    /// Frees the buffers, because nothing may arrive for a long time.
    fn release(&mut self) {
        if self.received.capacity() > 0 {
            self.received = BytesMut::new();
            // The library keeps room for a whole record, until it is asked to read into an empty buffer.
            let _ = self.connection.read_tls(&mut EmptyReader);
        }
    }

    /// Decrypts received bytes until there is something for the caller.
    fn decrypt(&mut self) -> io::Result<()> {
        while self.received.has_remaining() && self.decrypted_bytes == 0 && !self.is_ended {
            let taken = self.connection.read_tls(&mut &self.received[..])?;
            self.received.advance(taken);

            let state = self
                .connection
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, reason(&error)))?;
            self.decrypted_bytes = state.plaintext_bytes_to_read();
            self.is_ended = state.peer_has_closed();
        }

        Ok(())
    }

    /// Moves decrypted bytes to the caller's buffer. Returns their number.
    fn move_decrypted(&mut self, buffer: &mut BytesMut, limit: usize) -> io::Result<usize> {
        let mut reader = self.connection.reader();
        let mut taken = 0;
        while taken < limit && self.decrypted_bytes > 0 {
            let decrypted = reader.fill_buf()?;
            let count = decrypted.len().min(limit - taken);
            buffer.extend_from_slice(&decrypted[..count]);
            reader.consume(count);
            taken += count;
            self.decrypted_bytes -= count;
        }

        Ok(taken)
    }

    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_flush(context, WriteHint::Flush))?;

            if !self.connection.is_handshaking() {
                return Poll::Ready(Ok(()));
            }

            if self.received.is_empty() && ready!(self.poll_receive(context, 0))? == 0 {
                return Poll::Ready(Err(if self.has_received {
                    io::Error::new(
                        io::ErrorKind::UnexpectedEof,
                        "the peer closed the connection in the middle of it",
                    )
                } else {
                    io::ErrorKind::ConnectionReset.into()
                }));
            }

            if !self.has_received
                && !self
                    .received
                    .first()
                    .is_some_and(|first| FIRST_BYTES.contains(first))
            {
                // An alert could be mistaken for the size of a response.
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the peer does not speak TLS",
                )));
            }

            self.has_received = true;

            if let Err(error) = self.decrypt() {
                self.send_own(context);
                return Poll::Ready(Err(error));
            }

            // With TLS 1.3, the client sends the last message.
            let is_complete = !self.connection.is_handshaking();
            let is_tls13 = self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_3);
            if is_complete && is_tls13 && matches!(self.connection, Connection::Server(_)) {
                self.holds_tickets = true;
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Encrypts some of the bytes after the first `skipped` ones. Returns their number.
    fn encrypt(&mut self, parts: &[IoSlice<'_>], skipped: usize) -> io::Result<usize> {
        let mut writer = self.connection.writer();
        let encrypted_bytes = if let [part] = parts {
            writer.write(&part[skipped..])?
        } else {
            let mut parts = parts.to_vec();
            let mut rest = &mut parts[..];
            IoSlice::advance_slices(&mut rest, skipped);
            writer.write_vectored(rest)?
        };

        if encrypted_bytes == 0 {
            Err(io::ErrorKind::WriteZero.into())
        } else {
            Ok(encrypted_bytes)
        }
    }
}

/// Describes an error for the log. Most come from certificates, and concern an operator.
pub(crate) fn reason(error: &rustls::Error) -> String {
    match error {
        rustls::Error::AlertReceived(alert) => format!("the peer refused: {alert:?}"),
        rustls::Error::InvalidCertificate(rustls::CertificateError::Other(error)) => {
            format!("invalid peer certificate: {}", error.0)
        }
        rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer) => {
            "invalid peer certificate: no certificate of the trust store has signed it".to_owned()
        }
        error => error.to_string(),
    }
}

impl ByteStream for TlsStream {
    fn peer_address(&self) -> SocketAddr {
        self.stream.peer_address()
    }

    fn local_address(&self) -> SocketAddr {
        self.stream.local_address()
    }

    fn poll_established(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.stage {
            Stage::Handshake => {}
            Stage::Open => return Poll::Ready(Ok(())),
            Stage::Failed(reason) => {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    reason.clone(),
                )));
            }
        }

        let mut result = ready!(self.poll_handshake(context));
        if result.is_ok()
            && let Some(certificate) = self.connection.peer_certificates().and_then(<[_]>::first)
        {
            match self.name_of_peer(certificate) {
                Ok(name) => self.peer_name = Some(name),
                Err(error) => result = Err(error),
            }
        }

        match &result {
            Ok(()) => self.stage = Stage::Open,
            Err(error) => self.fail(error),
        }

        Poll::Ready(result)
    }

    fn peer_certificate_name(&self) -> Option<&str> {
        self.peer_name.as_deref()
    }

    fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_established(context))?;
        self.send_own(context);
        if self.decrypted_bytes > 0 || self.received.has_remaining() || self.is_ended {
            return Poll::Ready(Ok(()));
        }

        self.stream.poll_readable(context)
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(context))?;

        let mut count = 0;
        while count < limit {
            if self.decrypted_bytes > 0 {
                count += self.move_decrypted(buffer, limit - count)?;
                continue;
            }
            if self.is_ended {
                break;
            }

            if self.received.is_empty() {
                match self.poll_receive(context, limit - count) {
                    // Kafka's frames show whether something is missing, so an end without notice does no harm.
                    Poll::Ready(Ok(0)) => self.is_ended = true,
                    Poll::Ready(Ok(_)) => {}
                    Poll::Ready(Err(_)) | Poll::Pending if count > 0 => break,
                    other => return other,
                }
            }

            let decrypted = self.decrypt();
            // An alert does not wait.
            self.holds_tickets &= decrypted.is_ok();
            self.send_own(context);

            if let Err(error) = decrypted {
                self.fail(&error);

                // The bytes decrypted so far are good. The next read reports the error.
                if count == 0 {
                    return Poll::Ready(Err(error));
                }

                break;
            }
        }

        Poll::Ready(Ok(count))
    }

    fn poll_reset(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.stream.poll_reset(context)
    }

    fn abandon(&mut self) {
        self.is_abandoned = true;
        self.stream.abandon();
    }

    fn pause_reading(&mut self) {
        // A buffer that is well filled has little to free.
        if self.received.len() <= RECEIVED_BYTES_MAX / 4 {
            self.received = BytesMut::from(&self.received[..]);
        }
    }

    fn buffer_size(&self, buffer: SocketBuffer) -> Option<usize> {
        self.stream.buffer_size(buffer)
    }

    fn fix_buffer_size(&mut self, buffer: SocketBuffer, size_bytes: usize) {
        self.stream.fix_buffer_size(buffer, size_bytes);
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
        following: WriteHint,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(context))?;

        let total: usize = parts.iter().map(|part| part.len()).sum();
        debug_assert!(
            self.encrypted_bytes <= total,
            "a pending write is repeated with the same bytes"
        );

        // The tickets leave in the same write as these bytes.
        if total > 0 && std::mem::take(&mut self.holds_tickets) {
            self.encrypted_bytes = self.encrypt(parts, 0)?;
        }

        let mut written = 0;
        loop {
            let is_last = written + self.encrypted_bytes >= total;
            match self.poll_flush(context, if is_last { following } else { WriteHint::More }) {
                Poll::Ready(Ok(())) => written += std::mem::take(&mut self.encrypted_bytes),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending if written > 0 => return Poll::Ready(Ok(written)),
                Poll::Pending => return Poll::Pending,
            }

            if written >= total {
                return Poll::Ready(Ok(written));
            }

            self.encrypted_bytes = self.encrypt(parts, written)?;
        }
    }
}

/// Tells the peer that nothing more follows. Otherwise some libraries report an error at the end of every connection.
impl Drop for TlsStream {
    fn drop(&mut self) {
        if self.stage != Stage::Open || self.is_abandoned {
            return;
        }

        self.connection.send_close_notify();

        // One attempt: a peer that reads nothing need not know. It must not depend on the task's remaining budget.
        let sending = tokio::task::unconstrained(poll_fn(|context| {
            self.poll_flush(context, WriteHint::Flush)
        }));
        let _ = pin!(sending).poll(&mut Context::from_waker(Waker::noop()));
    }
}

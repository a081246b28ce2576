//! One end of an HTTP connection. Bodies have a known length, and may be limited to a rate.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::fs::sendfile;
use rustix::net::{RecvFlags, recv};

/// A body passes in pieces of this size.
const PIECE_BYTES: usize = 512 << 10;

/// The first line and the headers of a request or a response.
pub(super) struct Head(String);

impl Head {
    /// A word of the first line.
    pub(super) fn word(&self, index: usize) -> &str {
        self.0.split_whitespace().nth(index).unwrap_or_default()
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.0.lines().filter_map(|line| line.split_once(':'));
        headers
            .find(|(found, _)| found.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
    }

    pub(super) fn body_bytes(&self) -> Result<usize> {
        ensure!(
            self.header("transfer-encoding").is_none(),
            "a body has no length"
        );
        Ok(self.header("content-length").map_or(Ok(0), str::parse)?)
    }
}

pub(super) struct Link {
    stream: BufReader<TcpStream>,
    bytes_per_second: Option<f64>,
    piece: Vec<u8>,
}

impl Link {
    pub(super) fn new(stream: TcpStream, bytes_per_second: Option<f64>) -> Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            bytes_per_second,
            piece: vec![0; PIECE_BYTES],
        })
    }

    pub(super) fn read_head(&mut self) -> Result<Head> {
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") {
            ensure!(
                self.stream.read_line(&mut text)? > 0,
                "the connection has ended"
            );
        }

        Ok(Head(text))
    }

    pub(super) fn read_body(&mut self, size_bytes: usize, into: &mut impl Write) -> Result<()> {
        self.transfer(size_bytes, |stream, piece| {
            stream.read_exact(piece)?;
            Ok(into.write_all(piece).map(|()| piece.len())?)
        })
    }

    /// Receives a body without the cost of copying it.
    pub(super) fn skip_body(&mut self, size_bytes: usize) -> Result<()> {
        self.transfer(size_bytes, |stream, piece| match stream.buffer() {
            [] => Ok(recv(
                stream.get_ref(),
                piece,
                RecvFlags::TRUNC | RecvFlags::WAITALL,
            )?
            .1),
            _ => Ok(stream.read(piece)?),
        })
    }

    pub(super) fn write(&mut self, text: &str) -> Result<()> {
        Ok(self.stream.get_mut().write_all(text.as_bytes())?)
    }

    pub(super) fn write_body(&mut self, size_bytes: usize, from: &File) -> Result<()> {
        let mut position = 0;
        self.transfer(size_bytes, |stream, piece| {
            Ok(sendfile(
                stream.get_ref(),
                from,
                Some(&mut position),
                piece.len(),
            )?)
        })
    }

    /// Calls `step` when the rate allows the next piece. It returns how many bytes it has moved.
    fn transfer(
        &mut self,
        size_bytes: usize,
        mut step: impl FnMut(&mut BufReader<TcpStream>, &mut [u8]) -> Result<usize>,
    ) -> Result<()> {
        let began = Instant::now();
        let mut done = 0;
        while done < size_bytes {
            let end = size_bytes.min(done + PIECE_BYTES);

            if let Some(rate) = self.bytes_per_second {
                std::thread::sleep(
                    Duration::from_secs_f64(end as f64 / rate).saturating_sub(began.elapsed()),
                );
            }

            let moved = step(&mut self.stream, &mut self.piece[..end - done])?;
            ensure!(moved > 0, "a body ends after {done} of {size_bytes} bytes");

            done += moved;
        }

        Ok(())
    }
}

//! A blocking connection that handles one request at a time.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result};
use bytes::Bytes;
use dohle_nodes::waiting::PATIENCE;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::{Message, Reader, Request, Writer};

/// A connection to a node.
pub(crate) struct Connection(TcpStream);

impl Connection {
    pub(crate) fn open(address: &str) -> Result<Self> {
        let stream =
            TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Self(stream))
    }

    /// Sends a request, and returns the frame of its response.
    pub(crate) fn exchange<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Bytes> {
        let mut writer = Writer::new();
        writer.int32(0);

        RequestHeader {
            api_key: Q::KEY.code(),
            api_version: version,
            correlation_id: 0,
            client_id: None,
        }
        .encode(&mut writer);

        request.encode(&mut writer, version);

        let mut length = u32::try_from(writer.len() - 4)?.to_be_bytes();
        writer.as_mut_slice()[..4].copy_from_slice(&length);
        self.0.write_all(writer.as_slice())?;

        self.0
            .read_exact(&mut length)
            .with_context(|| format!("wait for the response to {:?}", Q::KEY))?;

        let mut response = vec![0; usize::try_from(u32::from_be_bytes(length))?];
        self.0.read_exact(&mut response)?;
        Ok(response.into())
    }

    /// Sends a request in a flexible version, and returns its response.
    pub(crate) fn call<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Q::Response> {
        let frame = self.exchange(version, request)?;
        let mut reader = Reader::new(&frame);
        reader.int32()?;
        reader.skip_tagged_fields()?;
        Ok(Q::Response::decode(&mut reader, version)?)
    }

    /// Like [`Self::call`], but fails if the response has an error anywhere.
    pub(crate) fn succeed<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Q::Response> {
        let response = self.call(version, request)?;
        let mut error = None;
        response.visit_errors(&mut |code| error = error.or((code != 0).then_some(code)));
        error.map_or(Ok(response), |code| {
            Err(anyhow::anyhow!("{:?} has failed with error {code}", Q::KEY))
        })
    }
}

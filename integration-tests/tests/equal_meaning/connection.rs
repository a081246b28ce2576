//! A blocking connection to a controller of Apache Kafka.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result};
use bytes::Bytes;
use dohle_integration_tests::waiting::PATIENCE;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use dohle_protocol::{ApiKey, Message, Reader, Request, Writer};
use dohle_quorum::{ControllerCall, ControllerResponse};

/// The latest version of ApiVersions that all releases have.
const API_VERSIONS_VERSION: i16 = 4;

pub(crate) struct Connection {
    stream: TcpStream,
    pub(crate) versions: ApiVersionsResponse,
}

impl Connection {
    pub(crate) fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_nodelay(true)?;

        let mut connection = Self {
            stream,
            versions: ApiVersionsResponse::default(),
        };
        let client_software_name = "test".to_owned();
        let client_software_version = "1".to_owned();
        let request = ApiVersionsRequest {
            client_software_name,
            client_software_version,
            ..Default::default()
        };
        let body =
            connection.exchange(&ControllerCall::new(request, None), API_VERSIONS_VERSION)?;
        connection.versions =
            ApiVersionsResponse::decode(&mut Reader::new(&body), API_VERSIONS_VERSION)?;

        Ok(connection)
    }

    pub(crate) fn call(&mut self, call: &ControllerCall) -> Result<ControllerResponse> {
        let api = self
            .versions
            .api_keys
            .iter()
            .find(|api| api.api_key == call.api_key.code());
        let version = api
            .with_context(|| format!("the controller lacks {call:?}"))?
            .max_version
            .min(call.versions.max);

        Ok(ControllerResponse {
            body: self.exchange(call, version)?,
            version,
            metadata_offset: None,
            is_repeated: false,
        })
    }

    /// Kafka may refuse the request: only what it writes to its log matters.
    pub(crate) fn send(&mut self, request: impl Request) -> Result<()> {
        self.call(&ControllerCall::new(request, None)).map(drop)
    }

    fn exchange(&mut self, call: &ControllerCall, api_version: i16) -> Result<Bytes> {
        let mut header = Writer::new();
        RequestHeader {
            api_key: call.api_key.code(),
            api_version,
            correlation_id: 0,
            client_id: None,
        }
        .encode(&mut header);

        let request = [header.as_slice(), &call.body(api_version)].concat();
        self.stream
            .write_all(&[&u32::try_from(request.len())?.to_be_bytes()[..], &request].concat())?;

        let mut size = [0; 4];
        self.stream
            .read_exact(&mut size)
            .with_context(|| format!("the response to {call:?}"))?;

        let mut response = vec![0; usize::try_from(u32::from_be_bytes(size))?];
        self.stream.read_exact(&mut response)?;

        // The correlation id, and in all but ApiVersions an empty list of tagged fields.
        Ok(
            Bytes::from(response).split_off(if call.api_key == ApiKey::ApiVersions {
                4
            } else {
                5
            }),
        )
    }
}

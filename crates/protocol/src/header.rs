//! Request and response headers.

use crate::api_key::ApiKey;
use crate::wire::{DecodeError, Reader, Writer};

/// The tag in request headers that distinguishes the nodes of a cluster from clients. Far above those assigned by
/// Kafka. Its content is empty if the node asks for itself, and otherwise names the client whose request it forwards.
const FROM_NODE_TAG: u32 = 10_000;

/// The client whose request a node forwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedClient {
    /// The kind of the client's principal.
    pub principal_kind: String,
    /// The name of the client's principal.
    pub principal_name: String,
    /// The IP address of the client.
    pub address: String,
    /// The name that the client has chosen for itself.
    pub client_id: Option<String>,
    /// Whether the client's request may be refused with THROTTLING_QUOTA_EXCEEDED. False if an earlier release has
    /// forwarded the request.
    pub knows_quota_errors: bool,
}

impl ForwardedClient {
    fn encode(&self, field: &mut Writer) {
        field.string(&self.principal_kind, true);
        field.string(&self.principal_name, true);
        field.string(&self.address, true);

        match &self.client_id {
            Some(client_id) => field.string(client_id, true),
            None => field.null_string(true),
        }

        field.int8(self.knows_quota_errors.into());
    }

    /// Decodes the client, and ignores what later releases may add.
    fn decode(field: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            principal_kind: field.string(true)?,
            principal_name: field.string(true)?,
            address: field.string(true)?,
            client_id: field.nullable_string(true)?,
            knows_quota_errors: field.remaining() > 0 && field.int8()? != 0,
        })
    }
}

/// The sender of a request, as its header says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A client.
    Client,
    /// A node of the cluster, for itself or for a client.
    Node(Option<ForwardedClient>),
}

/// The header of a request (header version 1, or 2 if the request version is flexible).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API key, which may be unknown.
    pub api_key: i16,
    /// The version of the body.
    pub api_version: i16,
    /// The id that the response repeats.
    pub correlation_id: i32,
    /// The name that the client chose for itself.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Decodes a header. If the API key is unknown, the tagged fields of header version 2 are not read, because it
    /// is unclear whether there are any.
    ///
    /// # Errors
    /// If the bytes are not a valid header.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::decode_with_sender(reader).map(|(header, _)| header)
    }

    /// Like [`decode`](Self::decode), but also returns the sender.
    ///
    /// # Errors
    /// Same as [`decode`](Self::decode).
    pub fn decode_with_sender(reader: &mut Reader<'_>) -> Result<(Self, Sender), DecodeError> {
        let api_key = reader.int16()?;
        let api_version = reader.int16()?;
        let correlation_id = reader.int32()?;

        // The client id has a two-byte length even in header version 2, so it can always be decoded.
        let client_id = reader.nullable_string(false)?;
        let mut sender = Sender::Client;

        if ApiKey::from_code(api_key).is_some_and(|key| key.is_flexible(api_version)) {
            reader.tagged_fields(|tag, field| {
                if tag == FROM_NODE_TAG {
                    let client = (field.remaining() > 0)
                        .then(|| ForwardedClient::decode(field))
                        .transpose()?;
                    sender = Sender::Node(client);
                }

                Ok(false)
            })?;
        }

        Ok((
            Self {
                api_key,
                api_version,
                correlation_id,
                client_id,
            },
            sender,
        ))
    }

    /// Encodes the header as a client would.
    pub fn encode(&self, writer: &mut Writer) {
        self.encode_fields(writer, |writer| writer.unsigned_varint(0));
    }

    /// Encodes the header of a request from one node of a cluster to another, on behalf of a client if there is one.
    pub fn encode_as_node(&self, client: Option<&ForwardedClient>, writer: &mut Writer) {
        self.encode_fields(writer, |writer| {
            writer.unsigned_varint(1);
            writer.tagged_field(FROM_NODE_TAG, |field| {
                if let Some(client) = client {
                    client.encode(field);
                }
            });
        });
    }

    fn encode_fields(&self, writer: &mut Writer, tagged: impl FnOnce(&mut Writer)) {
        writer.int16(self.api_key);
        writer.int16(self.api_version);
        writer.int32(self.correlation_id);

        match &self.client_id {
            Some(client_id) => writer.string(client_id, false),
            None => writer.null_string(false),
        }

        if ApiKey::from_code(self.api_key).is_some_and(|key| key.is_flexible(self.api_version)) {
            tagged(writer);
        }
    }
}

/// Encodes the header of a response: version 1 if the API version is flexible, version 0 otherwise. `ApiVersions`
/// always uses version 0, because the client does not know yet which versions the broker supports.
pub fn encode_response_header(
    writer: &mut Writer,
    api_key: ApiKey,
    api_version: i16,
    correlation_id: i32,
) {
    writer.int32(correlation_id);
    if api_key != ApiKey::ApiVersions && api_key.is_flexible(api_version) {
        writer.unsigned_varint(0);
    }
}

/// The tag in response headers by which a controller that is not the active one names the active one. Far above those
/// assigned by Kafka, whose clients skip it.
const ACTIVE_CONTROLLER_TAG: u32 = 10_000;

/// The tag in response headers by which the active controller tells a node how much of the metadata a response is based
/// on.
const METADATA_OFFSET_TAG: u32 = 10_001;

/// The host and port of the active controller. `None` if it is not known.
pub type ActiveController = Option<(String, u16)>;

/// What the header of a response says about its sender, beyond Kafka's fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponderRole {
    /// A broker, or the active controller.
    Active {
        /// The offset in the metadata that includes everything that the response reveals or promises. `None` if the
        /// sender does not report it: only the active controller does, and only nodes learn it.
        metadata_offset: Option<i64>,
    },
    /// A controller that is not the active one, and the one that is.
    Inactive(ActiveController),
}

/// Writes a response header with what it says about its sender, if the version has room for it.
pub fn encode_response_header_of(
    writer: &mut Writer,
    api_key: ApiKey,
    api_version: i16,
    correlation_id: i32,
    responder: &ResponderRole,
) {
    let has_room = api_key != ApiKey::ApiVersions && api_key.is_flexible(api_version);

    match responder {
        ResponderRole::Inactive(active) if has_room => {
            writer.int32(correlation_id);
            writer.unsigned_varint(1);

            writer.tagged_field(ACTIVE_CONTROLLER_TAG, |field| {
                let (host, port) = active
                    .as_ref()
                    .map_or(("", 0), |(host, port)| (host.as_str(), *port));
                field.string(host, true);
                field.uint16(port);
            });
        }
        ResponderRole::Active {
            metadata_offset: Some(offset),
        } if has_room => {
            writer.int32(correlation_id);
            writer.unsigned_varint(1);
            writer.tagged_field(METADATA_OFFSET_TAG, |field| field.int64(*offset));
        }
        _ => encode_response_header(writer, api_key, api_version, correlation_id),
    }
}

/// Reads the part of a response header after the correlation id.
///
/// # Errors
/// The header is malformed.
pub fn decode_responder(
    reader: &mut Reader<'_>,
    api_key: ApiKey,
    api_version: i16,
) -> Result<ResponderRole, DecodeError> {
    let mut responder = ResponderRole::Active {
        metadata_offset: None,
    };

    if api_key != ApiKey::ApiVersions && api_key.is_flexible(api_version) {
        reader.tagged_fields(|tag, field| {
            responder = match tag {
                ACTIVE_CONTROLLER_TAG => {
                    let host = field.string(true)?;
                    let port = field.uint16()?;
                    ResponderRole::Inactive((!host.is_empty()).then_some((host, port)))
                }
                METADATA_OFFSET_TAG => ResponderRole::Active {
                    metadata_offset: Some(field.int64()?),
                },
                _ => return Ok(false),
            };

            Ok(true)
        })?;
    }

    Ok(responder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_told_from_clients_where_the_version_has_room() {
        for (api_version, has_room) in [(2, true), (1, false)] {
            let header = RequestHeader {
                api_key: ApiKey::AlterConfigs.code(),
                api_version,
                correlation_id: 7,
                client_id: Some("node-1".to_owned()),
            };

            let client = ForwardedClient {
                principal_kind: "User".to_owned(),
                principal_name: "alice".to_owned(),
                address: "192.0.2.1".to_owned(),
                knows_quota_errors: true,
                client_id: None,
            };

            for sender in [
                Sender::Client,
                Sender::Node(None),
                Sender::Node(Some(client)),
            ] {
                let mut writer = Writer::new();

                match &sender {
                    Sender::Client => header.encode(&mut writer),
                    Sender::Node(client) => header.encode_as_node(client.as_ref(), &mut writer),
                }

                let bytes = writer.into_bytes();
                let mut reader = Reader::new(&bytes);
                let decoded = RequestHeader::decode_with_sender(&mut reader).unwrap();
                assert_eq!(
                    decoded,
                    (
                        header.clone(),
                        if has_room { sender } else { Sender::Client }
                    )
                );

                reader.finish().unwrap();
            }
        }
    }

    #[test]
    fn responder_is_read_again_where_the_version_has_room() {
        let unknown = ResponderRole::Active {
            metadata_offset: None,
        };
        for responder in [
            ResponderRole::Inactive(None),
            ResponderRole::Inactive(Some(("controller-2".to_owned(), 9093))),
            ResponderRole::Active {
                metadata_offset: Some(1 << 40),
            },
            unknown.clone(),
        ] {
            for (api_key, version, has_room) in [
                (ApiKey::BrokerHeartbeat, 2, true),
                (ApiKey::AlterConfigs, 1, false),
                (ApiKey::ApiVersions, 4, false),
            ] {
                let mut writer = Writer::new();
                encode_response_header_of(&mut writer, api_key, version, 7, &responder);

                let bytes = writer.into_bytes();
                let mut reader = Reader::new(&bytes);
                assert_eq!(reader.int32().unwrap(), 7);

                let expected = if has_room { &responder } else { &unknown };
                assert_eq!(
                    &decode_responder(&mut reader, api_key, version).unwrap(),
                    expected
                );

                reader.finish().unwrap();
            }
        }
    }
}

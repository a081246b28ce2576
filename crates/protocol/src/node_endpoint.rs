//! Endpoints of the leaders that a response refers to, which save the client a metadata request (KIP-951).

use crate::wire::Writer;

/// The endpoint of a broker for clients of one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// The id of the broker.
    pub node_id: i32,
    /// The host.
    pub host: String,
    /// The port.
    pub port: i32,
    /// The rack of the broker, if it has one.
    pub rack: Option<String>,
}

/// Writes the tagged fields at the end of a response: the endpoints, if there are any.
pub(crate) fn encode_last_section(writer: &mut Writer, endpoints: &[NodeEndpoint]) {
    if endpoints.is_empty() {
        writer.unsigned_varint(0);
        return;
    }

    writer.unsigned_varint(1);

    writer.tagged_field(0, |writer| {
        writer.array_length(endpoints.len(), true);

        for endpoint in endpoints {
            writer.int32(endpoint.node_id);
            writer.string(&endpoint.host, true);
            writer.int32(endpoint.port);

            match &endpoint.rack {
                Some(rack) => writer.string(rack, true),
                None => writer.null_string(true),
            }

            writer.unsigned_varint(0);
        }
    });
}

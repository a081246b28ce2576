//! The content of the metadata's backup: the cluster id, and the records that make sense on other nodes.

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_metadata::features::KRAFT_VERSION;
use dohle_metadata::remote_storage::{REMOTE_STORAGE_RESOURCE, former_default_record};
use dohle_metadata::{ConfigResource, Image};
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord};
use dohle_protocol::{Reader, Writer};

/// How the names of the settings of listeners begin. They name addresses and files, and contain passwords.
const LISTENER_SETTINGS: [&str; 4] = ["listener", "advertised.", "ssl.", "sasl."];

fn is_portable_setting(record: &ConfigRecord) -> bool {
    match ConfigResource::from_type_and_name(record.resource_type, &record.resource_name) {
        Some(resource @ ConfigResource::Broker(Some(_))) => resource == REMOTE_STORAGE_RESOURCE,
        _ if record.name.contains(".replication.throttled.") => false,
        _ => !LISTENER_SETTINGS
            .iter()
            .any(|start| record.name.starts_with(start)),
    }
}

fn is_portable(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::RegisterBroker(_)
        | MetadataRecord::UnregisterBroker(_)
        | MetadataRecord::RegisterController(_)
        | MetadataRecord::DohleState(_) => false,
        // A restored cluster has a later generation, and begins its own tokens.
        MetadataRecord::Bucket(_) => false,
        MetadataRecord::FeatureLevel(feature) => feature.name != KRAFT_VERSION,
        MetadataRecord::Config(setting) => is_portable_setting(setting),
        _ => true,
    }
}

/// The limits of retention in a broker's `defaults` for topics, with the names of their properties. -1 means none.
#[must_use]
pub fn retention_defaults(defaults: &TopicConfig) -> [(&'static str, i64); 2] {
    [
        ("log.retention.ms", defaults.retention_ms),
        ("log.retention.bytes", defaults.retention_bytes),
    ]
}

/// Encodes the metadata without the nodes, their settings and their quorum, and notes the [`retention_defaults`]. This
/// takes long for a large image.
#[must_use]
pub fn encode_metadata(cluster_id: &str, image: &Image, defaults: &TopicConfig) -> Bytes {
    let mut writer = Writer::new();
    let mut frame = Writer::new();
    writer.bytes(cluster_id.as_bytes(), true);

    let notes =
        retention_defaults(defaults).map(|(name, limit)| former_default_record(name, limit));
    let portable = image.to_records().into_iter().filter(is_portable);
    for record in portable.chain(notes) {
        frame.clear();
        record.encode_frame(&mut frame);
        writer.bytes(frame.as_slice(), true);
    }

    writer.into_bytes()
}

/// Returns the cluster id and the metadata. `None` if this release cannot replay a record.
#[must_use]
pub fn decode_metadata(content: &Bytes, metadata_offset: i64) -> Option<(String, Image)> {
    let mut reader = Reader::new(content);
    let mut records = Vec::new();
    let cluster_id = String::from_utf8(reader.bytes(true).ok()?.to_vec()).ok()?;

    while reader.remaining() > 0 {
        let frame = reader.bytes(true).ok()?;
        records.push(MetadataRecord::decode_frame(&mut Reader::new(&frame)).ok()?);
    }

    let image = Image::from_records(metadata_offset, &records).ok()?;
    Some((cluster_id, image))
}

//! What the records of all modern groups have in common. A value of `None` is a tombstone.

use std::sync::Arc;

use bytes::Bytes;
use dohle_protocol::records::decode_versioned;
use dohle_protocol::{DecodeError, Message, Writer};
use rpds::RedBlackTreeMapSync as Map;

/// Writes a value in version 0. Returns `false` for a tombstone.
pub(crate) fn write<M: Message>(message: Option<&M>, value: &mut Writer) -> bool {
    let Some(message) = message else { return false };
    value.int16(0);
    message.encode(value, 0);
    true
}

/// Reads a value of any version.
pub(crate) fn read<M: Message>(value: Option<&Bytes>) -> Result<Option<M>, DecodeError> {
    value.map(decode_versioned).transpose()
}

/// Sets or removes an entry, and returns the former value.
pub(crate) fn replace<V>(
    map: &mut Map<Arc<str>, Arc<V>>,
    key: &Arc<str>,
    value: Option<&Arc<V>>,
) -> Option<Arc<V>> {
    let former = map.get(key).cloned();
    match value {
        Some(value) => map.insert_mut(Arc::clone(key), Arc::clone(value)),
        None => {
            map.remove_mut(key);
        }
    }
    former
}

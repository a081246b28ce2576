//! ConsumerGroupHeartbeat on the floor server: every member is stable, and has no partitions.

use anyhow::Result;

use super::produce::{put_varint, set_length};
use crate::frames::cursor::Cursor;

const EPOCH: i32 = 1;
/// Kafka's default interval of heartbeats.
const INTERVAL_MS: i32 = 5000;

/// Reads the body of a request up to the member's id, and appends the response.
///
/// # Errors
/// If the request is too short.
pub(super) fn respond(
    out: &mut Vec<u8>,
    correlation_id: i32,
    cursor: &mut Cursor<'_>,
) -> Result<()> {
    // The group.
    cursor.compact()?;

    let member_id = cursor.compact()?;
    let start = out.len();
    out.extend([0; 4]);
    out.extend(correlation_id.to_be_bytes());

    // Tags; throttle time, error, no message.
    out.extend([0; 1 + 4 + 2 + 1]);
    put_varint(out, member_id.len() + 1);
    out.extend(member_id);
    out.extend(EPOCH.to_be_bytes());
    out.extend(INTERVAL_MS.to_be_bytes());

    // No assignment; tags.
    out.extend([0xff, 0]);
    set_length(out, start);
    Ok(())
}

//! Requests beyond the limits.

use anyhow::{Result, ensure};
use serde_json::json;

use super::servers::Dev;

const TOO_LARGE: i64 = 42209;

/// The client sends the whole body before it reads, as most do.
pub(super) fn oversized_body() -> Result<()> {
    let dev = Dev::start()?;
    let answer = dev
        .api
        .send("POST /subjects/a/versions", &json!(" ".repeat(20_000_000)))?;
    ensure!(answer.has_code(TOO_LARGE), "{answer:?}");
    Ok(())
}

//! Reads the bodies of requests, within limits for memory and time, and limits the memory of long answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::error::{ApiError, Code};

/// The largest schema, with the escapes of JSON.
const BYTES_MAX: usize = 3 * dohle_schemas::limits::TEXT_BYTES_MAX;
/// The part of each body that needs no share of the common memory, so that large uploads cannot keep ordinary requests
/// out.
const OWN_BYTES: usize = 64 * 1024;
/// The memory for the rest of all bodies. Further ones are refused.
const COMMON_BYTES: usize = 16 * BYTES_MAX;
const TIME_MAX: Duration = Duration::from_secs(30);
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// The memory for the bodies of all requests, and for the lists that their callers have not read yet.
pub(crate) struct Bodies {
    requests: Semaphore,
    lists: Arc<Semaphore>,
}

/// The text of an answer, which has its share of the memory until it is sent.
struct List {
    text: String,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for List {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl Bodies {
    pub(crate) fn new() -> Self {
        Self {
            requests: Semaphore::new(COMMON_BYTES),
            lists: Arc::new(Semaphore::new(COMMON_BYTES)),
        }
    }

    /// Takes memory for the text of a list. Only lists are refused, so that they cannot keep a schema from a consumer.
    /// One of any size fits by itself.
    pub(crate) fn hold_list(&self, text: String) -> Result<Bytes, ApiError> {
        let size_bytes = text.len().saturating_sub(OWN_BYTES).min(COMMON_BYTES);
        let share = Arc::clone(&self.lists)
            .try_acquire_many_owned(u32::try_from(size_bytes).unwrap_or(u32::MAX));
        let share = share
            .map_err(|_| Code::TooManyRequests.because("Too many long lists are under way."))?;

        Ok(Bytes::from_owner(List {
            text,
            _share: share,
        }))
    }

    /// Returns the body, and its share of the memory. Only bytes that have arrived count.
    pub(crate) async fn read(
        &self,
        body: &mut (impl Body<Data = Bytes> + Unpin),
    ) -> Result<(Bytes, SemaphorePermit<'_>), ApiError> {
        let incomplete = |_| Code::RequestTimeout.because("The body is incomplete.");
        timeout(TIME_MAX, self.read_to_end(body))
            .await
            .map_err(incomplete)?
    }

    async fn read_to_end(
        &self,
        body: &mut (impl Body<Data = Bytes> + Unpin),
    ) -> Result<(Bytes, SemaphorePermit<'_>), ApiError> {
        let mut bytes = Vec::new();
        let mut share = self.take_share(0)?;
        loop {
            if bytes.len() as u64 + body.size_hint().lower() > BYTES_MAX as u64 {
                return Err(
                    Code::TooLarge.because(format!("The body has more than {BYTES_MAX} bytes."))
                );
            }

            let Some(frame) = body.frame().await else {
                return Ok((bytes.into(), share));
            };

            let frame = frame.map_err(|_| Code::BadRequest.because("The body is incomplete."))?;
            let Ok(part) = frame.into_data() else {
                continue;
            };

            share.merge(self.take_share(
                (bytes.len() + part.len()).saturating_sub(OWN_BYTES) - share.num_permits(),
            )?);
            bytes.extend_from_slice(&part);
        }
    }

    fn take_share(&self, size_bytes: usize) -> Result<SemaphorePermit<'_>, ApiError> {
        let taken = self
            .requests
            .try_acquire_many(u32::try_from(size_bytes).unwrap_or(u32::MAX));
        taken.map_err(|_| Code::TooManyRequests.because("Too many large requests are under way."))
    }
}

/// Receives the rest of a refused body. Otherwise a client that is still sending gets a reset instead of the answer.
pub(crate) async fn discard(body: &mut (impl Body + Unpin)) {
    let _ = timeout(DISCARD_TIME_MAX, async {
        while let Some(Ok(_)) = body.frame().await {}
    })
    .await;
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[test]
    fn long_list_is_refused_until_the_others_are_sent() {
        let bodies = Bodies::new();
        let hold = |size_bytes| {
            bodies
                .hold_list(" ".repeat(size_bytes))
                .map_err(|error| error.code)
        };
        let longest = hold(COMMON_BYTES + 2 * OWN_BYTES).unwrap();

        assert_eq!(hold(OWN_BYTES + 1).err(), Some(Code::TooManyRequests));
        assert!(hold(OWN_BYTES).is_ok());
        drop(longest);
        assert!(hold(OWN_BYTES + 1).is_ok());
    }

    #[tokio::test]
    async fn small_body_is_read_while_large_ones_have_all_memory() {
        let bodies = Bodies::new();
        let read = async |size_bytes| {
            bodies
                .read(&mut Full::new(Bytes::from(vec![b' '; size_bytes])))
                .await
        };

        let mut held = Vec::new();
        for _ in 0..16 {
            held.push(read(BYTES_MAX).await.unwrap());
        }

        held.push(
            read(OWN_BYTES + bodies.requests.available_permits())
                .await
                .unwrap(),
        );

        assert_eq!(
            read(OWN_BYTES + 1).await.unwrap_err().code,
            Code::TooManyRequests
        );
        assert_eq!(read(OWN_BYTES).await.unwrap().0.len(), OWN_BYTES);

        held.pop();
        assert!(read(OWN_BYTES + 1).await.is_ok());
    }
}

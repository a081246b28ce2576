//! Record batches of a given shape. Their content is the same in every run, except for the timestamps.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchBuilder;

/// The timestamp of all records, in milliseconds: when the first batch was built. With a fixed timestamp, retention
/// could delete the records during a measurement.
static TIMESTAMP_MS: LazyLock<i64> = LazyLock::new(|| {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
});

/// The contents of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Number of records.
    pub(crate) records: usize,
    /// Size of each record's value in bytes.
    pub(crate) value_bytes: usize,
    /// Compression codec.
    pub(crate) compression: Compression,
}

impl Shape {
    /// Creates a shape for uncompressed records.
    pub(crate) const fn plain(records: usize, value_bytes: usize) -> Self {
        Self {
            records,
            value_bytes,
            compression: Compression::None,
        }
    }

    /// Builds the batch.
    pub(crate) fn build(self) -> Batch {
        self.build_for(None)
    }

    /// Builds the batch for an idempotent producer, with sequence number 0.
    pub(crate) fn build_for(self, producer: Option<Producer>) -> Batch {
        let builder = BatchBuilder::new(self.compression);
        let builder = match producer {
            Some(Producer {
                producer_id,
                producer_epoch,
            }) => builder.producer(producer_id, producer_epoch, 0),
            None => builder,
        };

        self.fill(builder, None)
    }

    /// Builds a batch whose records have the keys from `first_key` on.
    pub(crate) fn build_keyed(self, first_key: u64) -> Batch {
        self.fill(BatchBuilder::new(self.compression), Some(first_key))
    }

    /// Builds a batch of a transaction.
    pub(crate) fn build_transactional(self, producer: Producer, sequence: i32) -> Batch {
        let Producer {
            producer_id,
            producer_epoch,
        } = producer;
        let builder =
            BatchBuilder::new(self.compression).producer(producer_id, producer_epoch, sequence);
        self.fill(builder.transactional(), None)
    }

    fn fill(self, mut builder: BatchBuilder, first_key: Option<u64>) -> Batch {
        let mut words = Words::default();
        for number in 0..self.records as u64 {
            let value = words.value(self.value_bytes);
            let key = first_key.map(|first| (first + number).to_be_bytes());
            builder.record(
                *TIMESTAMP_MS,
                key.as_ref().map(<[u8; 8]>::as_slice),
                Some(&value),
                &[],
            );
        }

        let uncompressed_bytes = builder.size_bytes();
        Batch {
            bytes: builder.build(),
            records: self.records,
            uncompressed_bytes,
        }
    }
}

/// An idempotent producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Producer {
    /// The producer's id.
    pub(crate) producer_id: i64,
    /// The producer's epoch.
    pub(crate) producer_epoch: i16,
}

/// An encoded batch.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The bytes, as sent over the wire and stored in the log.
    pub(crate) bytes: Bytes,
    /// Number of records.
    pub(crate) records: usize,
    /// Size before compression, in bytes.
    pub(crate) uncompressed_bytes: usize,
}

/// Builds a compressed batch of about `target_bytes`, from as many records of `value_bytes` as needed.
pub(crate) fn compressed_to(
    compression: Compression,
    value_bytes: usize,
    target_bytes: usize,
) -> Batch {
    let shape = |records| Shape {
        records,
        value_bytes,
        compression,
    };
    let trial = shape(512).build();
    let records = (512 * target_bytes / trial.bytes.len()).max(1);
    shape(records).build()
}

/// Generates text that resembles events, with repeating field names and varying numbers. It compresses by a factor of
/// three to five.
#[derive(Debug)]
struct Words(u64);

impl Default for Words {
    fn default() -> Self {
        Self(0x9e37_79b9_7f4a_7c15)
    }
}

impl Words {
    /// The next number of an xorshift64 generator with a fixed seed.
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn value(&mut self, size: usize) -> Vec<u8> {
        const KINDS: [&str; 6] = ["view", "click", "purchase", "login", "logout", "search"];

        let mut text = String::with_capacity(size + 128);
        while text.len() < size {
            let number = self.next();
            let kind = KINDS[(number % 6) as usize];
            let user = number >> 8 & 0xff_ffff;
            let page = number >> 32 & 0xffff;
            text += &format!(
                r#"{{"event":"{kind}","user":{user},"page":"/items/{page}","agent":"Mozilla/5.0"}},"#
            );
        }

        text.truncate(size);
        text.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::record_batch::{BatchHeader, crc_is_right};

    use super::*;

    #[test]
    fn batch_matches_its_shape() {
        let batch = Shape::plain(16, 1024).build();
        let header = BatchHeader::decode(&batch.bytes).unwrap();
        assert_eq!(
            (header.record_count, header.size_bytes()),
            (16, batch.bytes.len())
        );
        assert!(crc_is_right(&batch.bytes));
        assert_eq!(batch.uncompressed_bytes, batch.bytes.len());
        assert_eq!(
            batch.bytes,
            Shape::plain(16, 1024).build().bytes,
            "batches are reproducible"
        );
        assert!((16 * 1024..17 * 1024).contains(&batch.bytes.len()));
    }

    #[test]
    fn compressed_batches_are_close_to_their_target_size() {
        for compression in [Compression::Lz4, Compression::Zstd] {
            let batch = compressed_to(compression, 100, 64 * 1024);
            assert!(
                (48 * 1024..80 * 1024).contains(&batch.bytes.len()),
                "{compression:?} {}",
                batch.bytes.len()
            );

            let ratio = batch.uncompressed_bytes as f64 / batch.bytes.len() as f64;
            assert!((2.0..8.0).contains(&ratio), "{compression:?} {ratio}");
        }
    }
}

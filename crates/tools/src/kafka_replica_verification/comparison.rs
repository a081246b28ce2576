//! Compares the batches that the replicas of a partition return for the same offset.

use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};

/// The answer of each replica, after the id of its broker.
pub(super) type Copies = Vec<(i32, PartitionData)>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The offset after the last batch that all have. `None` if the batches do not line up, so that nothing more can
    /// be compared.
    pub(super) next_offset: Option<i64>,
    /// The differences. Each is the rest of a line that begins with the partition.
    pub(super) findings: Vec<String>,
}

/// Compares the committed batches that all copies contain. They begin at `offset`.
pub(super) fn compare(copies: &Copies, mut offset: i64) -> Comparison {
    let mut rests: Vec<&[u8]> = copies
        .iter()
        .map(|(_, data)| data.records.as_deref().unwrap_or_default())
        .collect();
    let mut findings = Vec::new();
    loop {
        let mut batches = Vec::new();
        for ((broker, data), rest) in copies.iter().zip(&mut rests) {
            match BatchHeader::decode_complete(rest) {
                Ok(Some(header)) if header.last_offset() < data.high_watermark => {
                    let (batch, later) = rest.split_at(header.size_bytes());
                    batches.push((broker, header.last_offset(), header.crc, batch));
                    *rest = later;
                }
                Ok(_) => {
                    return Comparison {
                        next_offset: Some(offset),
                        findings,
                    };
                }
                Err(error) => {
                    findings.push(format!(
                        ": replica {broker} cannot be read at offset {offset}: {error}"
                    ));
                    return Comparison {
                        next_offset: None,
                        findings,
                    };
                }
            }
        }

        let (first, last_offset, checksum, _) = batches[0];
        for (broker, its_offset, its_checksum, batch) in batches {
            if its_offset != last_offset {
                findings.push(format!(
                    ": replica {first}'s offset {last_offset} doesn't match replica {broker}'s offset {its_offset}"
                ));
                return Comparison {
                    next_offset: None,
                    findings,
                };
            }

            let unmatched = |detail: String| {
                format!(" has unmatched checksum at offset {last_offset}; {detail}")
            };

            if its_checksum != checksum {
                findings.push(unmatched(format!(
                    "replica {first}'s checksum {checksum}; replica {broker}'s checksum {its_checksum}"
                )));
            } else if !crc_is_right(batch) {
                // A damaged disk leaves the stored checksum as it was.
                findings.push(unmatched(format!("replica {broker}'s records are damaged")));
            }
        }

        offset = last_offset + 1;
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    fn batch(values: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        values
            .iter()
            .for_each(|value| builder.record(7, None, Some(value.as_bytes()), &[]));
        builder.build().to_vec()
    }

    fn check(
        second: Vec<u8>,
        high_watermark: i64,
        next_offset: Option<i64>,
        finding: Option<&str>,
    ) {
        let data = |bytes: Vec<u8>| PartitionData {
            records: Some(bytes.into()),
            high_watermark,
            ..Default::default()
        };
        let comparison = compare(&vec![(1, data(batch(&["a", "b"]))), (2, data(second))], 0);
        assert_eq!(
            (comparison.next_offset, comparison.findings.len()),
            (next_offset, finding.iter().len())
        );
        assert!(
            finding.is_none_or(|words| comparison.findings[0].contains(words)),
            "{comparison:?}"
        );
    }

    #[test]
    fn only_committed_batches_that_all_replicas_have_are_passed() {
        check(batch(&["a", "b"]), 2, Some(2), None);
        check(batch(&["a", "c"]), 1, Some(0), None);
        check(Vec::new(), 2, Some(0), None);
    }

    #[test]
    fn other_records_other_offsets_and_damage_are_reported() {
        check(
            batch(&["a", "c"]),
            2,
            Some(2),
            Some("unmatched checksum at offset 1; replica 1's checksum"),
        );

        check(
            batch(&["a"]),
            2,
            None,
            Some("replica 1's offset 1 doesn't match replica 2's offset 0"),
        );

        let mut damaged = batch(&["a", "b"]);
        *damaged.last_mut().unwrap() ^= 1;
        check(damaged, 2, Some(2), Some("replica 2's records are damaged"));
    }
}

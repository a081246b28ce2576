//! The parts of the benchmark, each of which can be run alone.

use clap::ValueEnum;

/// A part. They run in this order: the README's rows come first, and neighbors share their warm servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Part {
    /// Java producers and a group on three nodes, and raw requests.
    Cluster,
    /// Three nodes with TLS and 6,000 partitions, of which few are busy.
    Idle,
    /// Kafka's Java tools and librdkafka, on one node.
    Clients,
    /// Start, idling and shutdown, and a cluster for one test.
    Start,
    /// A leader is killed.
    Failover,
    /// Raw produce requests.
    Produce,
    /// Latency, and raw fetch requests.
    Fetch,
    /// Restart after kill -9.
    Recovery,
    /// Transactions, share groups and TLS.
    Features,
    /// Many partitions, connections, groups and members.
    Scale,
    /// Tiered storage, which only Dohle runs.
    Tiered,
    /// A mirror, beside MirrorMaker 2.
    Mirror,
}

impl Part {
    /// The rows of the part, in the order in which they run.
    pub(crate) fn rows(self) -> &'static [u32] {
        match self {
            Self::Cluster => &[38, 45, 39, 40, 41, 8],
            Self::Idle => &[32],
            Self::Clients => &[27, 20],
            Self::Start => &[18, 37],
            Self::Failover => &[30],
            Self::Produce => &[1, 2, 3, 4, 5, 6, 7, 9],
            Self::Fetch => &[10, 11, 12, 13, 14],
            Self::Recovery => &[19],
            Self::Features => &[21, 31, 23],
            Self::Scale => &[15, 16, 17, 24],
            Self::Tiered => &[33, 34, 35],
            Self::Mirror => &[36],
        }
    }

    /// The name on the command line.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// All rows with their parts, in the order in which they run.
    pub(crate) fn all_rows() -> impl Iterator<Item = (Self, u32)> {
        Self::value_variants()
            .iter()
            .flat_map(|part| part.rows().iter().map(|row| (*part, *row)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::all;

    #[test]
    fn every_row_is_in_exactly_one_part() {
        for case in all() {
            let row = case.spec().row;
            assert_eq!(
                Part::all_rows().filter(|(_, other)| *other == row).count(),
                1,
                "row {row}"
            );
        }
    }
}

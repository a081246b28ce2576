//! Chooses the offsets from which the application reads its input again.

use std::collections::BTreeSet;

use dohle_client::PartitionName;
use dohle_client::admin::{OffsetReset, Offsets, ResetScope, ResetTarget, only};

use super::Reset;
use crate::java;
use crate::offset_plan::{read_plan, reset_target, warn_of_other_groups};
use crate::tool::Failure;

impl Reset<'_> {
    /// The new offsets of these partitions. Says where they are not those that were asked for.
    pub(super) async fn input_offsets(
        &mut self,
        partitions: BTreeSet<PartitionName>,
    ) -> Result<Offsets, Failure> {
        let target = self.target(&partitions)?;
        let scope = ResetScope::Partitions(partitions);
        let plan = only(
            self.admin
                .plan_offset_reset(&[self.group.to_owned()], &scope, &target)
                .await,
        )?;

        for (
            (topic, index),
            OffsetReset {
                start,
                end,
                wanted,
                offset,
                ..
            },
        ) in &plan
        {
            let (wanted, relation) = match (&target, wanted) {
                (_, None) => {
                    let finding = format!(
                        "Partition {index} from topic {topic} is empty, without a committed record"
                    );
                    writeln!(self.out, "{finding}. Falling back to latest known offset.")?;
                    continue;
                }
                (ResetTarget::Earliest | ResetTarget::Latest | ResetTarget::Timestamp(_), _) => {
                    continue;
                }
                // Kafka's tool says this at the ends themselves, too.
                (_, Some(wanted)) if wanted >= end => (wanted, "higher than latest"),
                (_, Some(wanted)) if wanted <= start => (wanted, "lower than earliest"),
                _ => continue,
            };

            writeln!(
                self.out,
                "New offset ({wanted}) is {relation} offset. Value will be set to {offset}"
            )?;
        }

        Ok(plan
            .into_iter()
            .map(|(partition, reset)| (partition, reset.offset))
            .collect())
    }

    fn target(&self, partitions: &BTreeSet<PartitionName>) -> Result<ResetTarget, Failure> {
        let Some(path) = self.options.value("from-file")? else {
            return Ok(reset_target(self.options)?.unwrap_or(ResetTarget::Earliest));
        };

        let plan = read_plan(path, Some(self.group))?;
        warn_of_other_groups(&plan, |group| group == self.group);

        if !plan
            .get(self.group)
            .is_some_and(|offsets| offsets.keys().eq(partitions))
        {
            let names = java::list(partitions.iter().map(java::partition));
            return Err(Failure::text(format!(
                "{path} must list exactly the partitions of the input topics: {names}"
            )));
        }

        Ok(ResetTarget::Listed(plan))
    }
}

//! Chooses the offsets from which the application reads its input again.

use dohle_client::{CoordinatorKind, offsets_from, start_offsets};

use super::Reset;
use crate::groups::{self, Offsets};
use crate::java;
use crate::offset_plan::{read_plan, require_leaders, start_time, warn_of_other_groups};
use crate::tool::Failure;

impl Reset<'_> {
    /// The new offsets of the partitions that end at `ends`.
    pub(super) async fn input_offsets(&mut self, ends: Offsets) -> Result<Offsets, Failure> {
        let partitions = ends.keys().cloned().collect();
        if self.options.has("to-latest") {
            return Ok(ends);
        }
        if let Some(timestamp_ms) = start_time(self.options)? {
            let found = offsets_from(&mut self.cluster, &partitions, timestamp_ms).await?;
            for (topic, index) in ends.keys().filter(|partition| !found.contains_key(partition)) {
                let finding = format!("Partition {index} from topic {topic} is empty, without a committed record");
                writeln!(self.out, "{finding}. Falling back to latest known offset.")?;
            }
            return Ok(ends.into_iter().chain(found).collect());
        }
        let starts = start_offsets(&mut self.cluster, &partitions).await?;
        require_leaders(&starts, &partitions)?;
        let Some(mut wanted) = self.wanted(&ends).await? else { return Ok(starts) };
        for (partition, offset) in &mut wanted {
            let (relation, limit) = match (starts[partition], ends[partition]) {
                (_, end) if *offset >= end => ("higher than latest", end),
                (start, _) if *offset <= start => ("lower than earliest", start),
                _ => continue,
            };
            writeln!(self.out, "New offset ({offset}) is {relation} offset. Value will be set to {limit}")?;
            *offset = limit;
        }
        Ok(wanted)
    }

    /// The offsets that the options give as numbers, which may be outside of the logs.
    async fn wanted(&mut self, ends: &Offsets) -> Result<Option<Offsets>, Failure> {
        if let Some(offset) = self.options.number("to-offset")? {
            return Ok(Some(ends.keys().map(|partition| (partition.clone(), offset)).collect()));
        }
        if let Some(count) = self.options.number("shift-by")? {
            let route = self.cluster.coordinator(CoordinatorKind::Group, self.group).await?;
            let committed = groups::committed(&mut self.cluster, route, self.group).await?;
            let shifted = ends.iter().map(|(name, end)| {
                (name.clone(), committed.get(name).map_or(*end, |it| it.offset).saturating_add(count))
            });
            return Ok(Some(shifted.collect()));
        }
        let Some(path) = self.options.value("from-file")? else { return Ok(None) };
        let mut plan = read_plan(path, Some(self.group))?;
        warn_of_other_groups(&plan, |group| group == self.group);
        let planned = plan.remove(self.group).unwrap_or_default();
        if !planned.keys().eq(ends.keys()) {
            let names = java::list(ends.keys().map(java::partition));
            return Err(Failure::text(format!("{path} must list exactly the partitions of the input topics: {names}")));
        }
        Ok(Some(planned))
    }
}

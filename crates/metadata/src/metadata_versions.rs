//! The levels of `metadata.version`, which have names of their own.

use crate::features::FeatureRange;

/// A level of `metadata.version`.
struct Level {
    number: i16,
    /// The release and a counter: `4.0-IV1`.
    name: &'static str,
    /// Whether metadata at this level may contain records that lower levels do not know.
    adds_records: bool,
}

const fn level(number: i16, name: &'static str, adds_records: bool) -> Level {
    Level {
        number,
        name,
        adds_records,
    }
}

const LEVELS: [Level; 27] = [
    level(7, "3.3-IV3", true),
    level(8, "3.4-IV0", true),
    level(9, "3.5-IV0", false),
    level(10, "3.5-IV1", false),
    level(11, "3.5-IV2", true),
    level(12, "3.6-IV0", false),
    level(13, "3.6-IV1", true),
    level(14, "3.6-IV2", true),
    level(15, "3.7-IV0", true),
    level(16, "3.7-IV1", false),
    level(17, "3.7-IV2", true),
    level(18, "3.7-IV3", false),
    level(19, "3.7-IV4", false),
    level(20, "3.8-IV0", false),
    level(21, "3.9-IV0", false),
    level(22, "4.0-IV0", false),
    level(23, "4.0-IV1", true),
    level(24, "4.0-IV2", false),
    level(25, "4.0-IV3", false),
    level(26, "4.1-IV0", false),
    level(27, "4.1-IV1", false),
    level(28, "4.2-IV0", false),
    level(29, "4.2-IV1", false),
    level(30, "4.3-IV0", true),
    level(31, "4.4-IV0", false),
    level(32, "4.4-IV1", true),
    level(33, "4.4-IV2", true),
];

/// The supported levels.
pub(crate) const RANGE: FeatureRange = FeatureRange {
    min: LEVELS[0].number,
    max: LEVELS[LEVELS.len() - 1].number,
};

/// The name of a level, such as `4.3-IV0`. `None` if it is not supported.
#[must_use]
pub fn level_name(number: i16) -> Option<&'static str> {
    LEVELS
        .iter()
        .find(|level| level.number == number)
        .map(|level| level.name)
}

/// The names of the supported levels, lowest first.
pub fn level_names() -> impl Iterator<Item = &'static str> {
    LEVELS.iter().map(|level| level.name)
}

/// The level of a release (`4.0` or `4.0.1`), or the level with this name (`4.0-IV1`). `None` if it is not supported.
#[must_use]
pub fn level_of(release: &str) -> Option<i16> {
    let is_meant = |level: &&Level| match release.contains("-IV") {
        true => level.name == release,
        false => level
            .name
            .split(['.', '-'])
            .take(2)
            .eq(release.split(['.', '-']).take(2)),
    };

    LEVELS.iter().rev().find(is_meant).map(|level| level.number)
}

/// Whether metadata at the level `from` may contain records that the lower level `to` does not know.
#[must_use]
pub fn may_lose_records(from: i16, to: i16) -> bool {
    LEVELS
        .iter()
        .any(|level| level.adds_records && to < level.number && level.number <= from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_stand_for_their_last_level() {
        let levels = ["3.3", "3.7", "3.9.1", "4.0", "4.0-IV1", "4.3", "4.4"].map(level_of);
        assert_eq!(levels, [7, 19, 21, 25, 23, 30, 33].map(Some));
        assert_eq!(["4.5", "3.2", "4", "4.3-IV9", "x"].map(level_of), [None; 5]);
        assert_eq!((level_name(30), level_name(6)), (Some("4.3-IV0"), None));
        assert!(LEVELS.is_sorted_by_key(|level| level.number));
    }

    #[test]
    fn records_are_lost_only_across_levels_that_add_some() {
        assert!(may_lose_records(30, 29) && may_lose_records(25, 22) && may_lose_records(8, 7));
        assert!(may_lose_records(33, 32) && may_lose_records(32, 31) && !may_lose_records(31, 30));
        assert!(!may_lose_records(29, 23) && !may_lose_records(30, 30) && !may_lose_records(10, 8));
    }
}

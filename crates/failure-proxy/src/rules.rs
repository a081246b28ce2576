//! All rules, and how often each has fired.

use std::collections::BTreeMap;

use dohle_protocol::ApiKey;

use crate::rule::{Rule, RuleError};

/// The number of a rule, from 1. No number is given out twice, so a test cannot mistake another's rule for its own.
pub type RuleId = u64;

/// The rules since the last reset.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// The rules that can still fire. The oldest comes first.
    active: BTreeMap<RuleId, Rule>,
    histories: BTreeMap<RuleId, History>,
    last_id: RuleId,
}

/// What is known of a rule, also after its end.
#[derive(Debug, Default)]
struct History {
    fired: u64,
    is_removed: bool,
}

impl Rules {
    pub(crate) fn add(&mut self, rule: Rule) -> RuleId {
        self.last_id += 1;
        self.active.insert(self.last_id, rule);
        self.histories.insert(self.last_id, History::default());
        self.last_id
    }

    pub(crate) fn remove(&mut self, id: RuleId) -> Result<(), RuleError> {
        let history = self.histories.get_mut(&id);
        history.ok_or(RuleError::UnknownRule(id))?.is_removed = true;

        self.active.remove(&id);
        Ok(())
    }

    pub(crate) fn clear(&mut self) {
        self.active.clear();
        self.histories.clear();
    }

    /// The rules of an API that can still fire, the oldest first.
    pub(crate) fn of_api(&self, api: ApiKey) -> impl Iterator<Item = (RuleId, &Rule)> {
        self.active
            .iter()
            .filter(move |(_, rule)| rule.api == api)
            .map(|(id, rule)| (*id, rule))
    }

    /// Counts that a rule has fired, and ends it if it is used up.
    pub(crate) fn count(&mut self, id: RuleId) {
        let (Some(rule), Some(history)) = (self.active.get(&id), self.histories.get_mut(&id))
        else {
            return;
        };

        history.fired += 1;

        if rule.scope.times.map(|times| u64::from(times.get())) == Some(history.fired) {
            self.active.remove(&id);
        }
    }

    pub(crate) fn fired(&self, id: RuleId) -> Result<u64, RuleError> {
        let history = self.histories.get(&id).ok_or(RuleError::UnknownRule(id))?;
        Ok(history.fired)
    }

    /// Whether a test has removed the rule. One that is used up does not count, because its last delay still lasts.
    pub(crate) fn is_removed(&self, id: RuleId) -> bool {
        self.histories.get(&id).is_none_or(|it| it.is_removed)
    }
}

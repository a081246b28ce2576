//! Message indexes, by which a record says which message of its schema it is.

use super::model::{Message, OWN_FILE, Schema, Scope};
use super::names::joined;

impl Schema {
    /// The message at a path of message indexes.
    ///
    /// Serializers disagree on whether the entry of a `map<>` in a text counts. It only does if the path leads nowhere
    /// without it.
    #[must_use]
    pub fn message_at(&self, indexes: &[usize]) -> Option<&Message> {
        self.follow(indexes, |message| !message.is_implicit).or_else(|| self.follow(indexes, |_| true))
    }

    fn follow(&self, indexes: &[usize], counts: fn(&Message) -> bool) -> Option<&Message> {
        let mut found: Option<&Message> = None;
        for index in indexes {
            let scope = found.map_or(&self.files[OWN_FILE].scope, |outer| &outer.scope);
            found = Some(self.messages_in(scope).filter(|it| counts(it)).nth(*index)?);
        }
        found
    }

    /// The [message indexes](Self::message_at) of a message in the schema's own file. The name may lack the package.
    #[must_use]
    pub fn indexes_of(&self, name: &str) -> Option<Vec<usize>> {
        let file = &self.files[OWN_FILE];
        let name = name.trim_start_matches('.');
        let within_package = name.strip_prefix(&file.package).and_then(|it| it.strip_prefix('.'));
        within_package.into_iter().chain([name]).find_map(|path| {
            let mut indexes = Vec::new();
            let mut scope = &file.scope;
            let mut full_name = file.package.clone();
            for part in path.split('.') {
                full_name = joined(&full_name, part);
                let mut declared = self.messages_in(scope).filter(|it| !it.is_implicit).enumerate();
                let (index, message) = declared.find(|(_, it)| it.full_name == full_name)?;
                indexes.push(index);
                scope = &message.scope;
            }
            Some(indexes)
        })
    }

    pub(super) fn messages_in<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Message> {
        scope.messages.iter().map(|id| &self.messages[*id])
    }
}

//! Message indexes, by which a record says which message of its schema it is.

use std::collections::BTreeMap;

use super::model::{Message, OWN_FILE, Schema, Scope};
use super::names::joined;

impl Schema {
    /// The messages that a path of message indexes may mean. Serializers disagree on whether the entry of a map
    /// counts. The first message is that of Java's, which counts what the text declares. The others count in the
    /// descriptor, where each `map<>` has an entry, or in a normalized text, where none has.
    #[must_use]
    pub fn messages_at(&self, indexes: &[usize]) -> Vec<&Message> {
        let ways: [fn(&Message) -> bool; 3] =
            [|it| !it.is_implicit, |_| true, |it| !it.is_map_entry];
        let mut found: Vec<&Message> = Vec::new();
        for message in ways
            .into_iter()
            .filter_map(|counts| self.follow(indexes, counts))
        {
            if !message.is_map_entry
                && !found
                    .iter()
                    .any(|other| other.full_name == message.full_name)
            {
                found.push(message);
            }
        }

        found
    }

    /// Whether a message is nested after a `map<>` field, so that serializers and deserializers disagree on its index.
    #[must_use]
    pub fn has_ambiguous_index(&self) -> bool {
        let mut own = self.messages.iter().filter(|it| it.file == OWN_FILE);
        own.any(|it| it.is_implicit && it.shifts_indexes)
    }

    /// The full name of the first such message, and the name of the map before it.
    #[must_use]
    pub fn ambiguous_message(&self) -> Option<(&str, &str)> {
        let mut own = self.messages.iter().filter(|it| it.file == OWN_FILE);
        own.find_map(|outer| {
            let mut nested = self.messages_in(&outer.scope);
            let entry = nested.find(|it| it.is_implicit && it.shifts_indexes)?;
            let message = nested.find(|it| !it.is_map_entry)?;

            let is_map = |kind| self.full_name_of(kind) == Some(entry.full_name.as_str());
            let map = outer.fields.iter().find(|field| is_map(field.kind))?;
            Some((message.full_name.as_str(), map.name.as_str()))
        })
    }

    /// Whether the descriptors of two schemas with the same [lookup text](crate::Schema::lookup_text) give each message
    /// the same index. That text ignores where a `map<>` field or a group stands among the nested messages.
    #[must_use]
    pub fn has_indexes_of(&self, other: &Self) -> bool {
        self.places() == other.places()
    }

    /// The place of each message among those of its scope in the descriptor. No record is the entry of a map.
    fn places(&self) -> BTreeMap<&str, usize> {
        let own = self.messages.iter().filter(|it| it.file == OWN_FILE);
        let scopes = own.map(|it| &it.scope).chain([&self.files[OWN_FILE].scope]);

        scopes
            .flat_map(|scope| self.messages_in(scope).enumerate())
            .filter(|(_, message)| !message.is_map_entry)
            .map(|(place, message)| (message.full_name.as_str(), place))
            .collect()
    }

    fn follow(&self, indexes: &[usize], counts: fn(&Message) -> bool) -> Option<&Message> {
        let mut found: Option<&Message> = None;
        for index in indexes {
            let scope = found.map_or(&self.files[OWN_FILE].scope, |outer| &outer.scope);
            found = Some(
                self.messages_in(scope)
                    .filter(|it| counts(it))
                    .nth(*index)?,
            );
        }

        found
    }

    /// The [message indexes](Self::messages_at) of a message in the schema's own file, as Java counts them. The name
    /// may lack the package.
    #[must_use]
    pub fn indexes_of(&self, name: &str) -> Option<Vec<usize>> {
        let file = &self.files[OWN_FILE];
        let name = name.trim_start_matches('.');
        let within_package = name
            .strip_prefix(&file.package)
            .and_then(|it| it.strip_prefix('.'));

        within_package.into_iter().chain([name]).find_map(|path| {
            let mut indexes = Vec::new();
            let mut scope = &file.scope;
            let mut full_name = file.package.clone();
            for part in path.split('.') {
                full_name = joined(&full_name, part);

                let mut declared = self
                    .messages_in(scope)
                    .filter(|it| !it.is_implicit)
                    .enumerate();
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

//! What the records of the topic say. Only [`State::apply`] changes its schemas and settings.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::content::{Content, StoredSchema};
use crate::continuity::{Site, Writer};
use crate::parsing::normalized_text;
use crate::records::{Indexes, Key, Record, SchemaValue};
use crate::subject::{DEFAULT_CONTEXT, Subject};

/// How a record has come into the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An instance of this registry has committed it.
    Own,
    /// Another registry, or a program that copies topics, has written it.
    Foreign,
    /// The record's transaction was aborted.
    Aborted,
}

/// A subject and the number of one of its versions.
pub(crate) type VersionName = (Subject, i32);
/// The versions of a subject by their numbers, including those that are softly deleted.
pub(crate) type Versions = BTreeMap<i32, Version>;

#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) id: i32,
    pub(crate) is_deleted: bool,
    /// See [`SchemaValue::is_variant`].
    pub(crate) is_variant: bool,
    pub(crate) indexes: Option<Indexes>,
    pub(crate) schema: Rc<StoredSchema>,
    /// See [`SchemaValue::unknown`].
    pub(crate) unknown: Option<Box<Map<String, Value>>>,
    /// The offset of the version's latest record.
    offset: i64,
}

impl Version {
    /// The value of the version's record, for writing it again.
    pub(crate) fn value(&self) -> SchemaValue {
        SchemaValue {
            id: self.id,
            is_deleted: self.is_deleted,
            is_variant: self.is_variant,
            indexes: self.indexes,
            content: self.schema.content.clone(),
            unknown: self.unknown.as_deref().cloned().unwrap_or_default(),
        }
    }
}

/// A version with its name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) number: i32,
    pub(crate) version: &'a Version,
}

/// The latest among versions in ascending order. It is a variant only if all are, because producers that use the latest
/// version would go on writing the indexes of another text.
pub(crate) fn latest_of<'a>(
    versions: impl DoubleEndedIterator<Item = Entry<'a>>,
) -> Option<Entry<'a>> {
    let mut newest_first = versions.rev().peekable();
    let newest = newest_first.peek().copied();

    newest_first
        .find(|entry| !entry.version.is_variant)
        .or(newest)
}

/// The ids of a context. Other registries, and version 0.4.0, have counted them in each context.
#[derive(Debug, Default)]
struct Context {
    /// The highest id that was given out. It never falls.
    highest_id: i32,
    /// The highest id in the topic. It is lower if the topic has lost records that this instance has seen.
    recorded_id: i32,
    /// The versions that have an id, by that id and the offset of their record.
    holders: BTreeMap<(i32, i64), VersionName>,
    ids: BTreeSet<(Uuid, i32)>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    subjects: BTreeMap<Subject, Versions>,
    contexts: BTreeMap<String, Context>,
    /// The versions that refer to a version.
    referrers: HashMap<VersionName, BTreeSet<VersionName>>,
    configs: HashMap<Subject, Map<String, Value>>,
    modes: HashMap<Subject, String>,
    /// The bytes with which other registries have written a key. Each spelling needs a tombstone of its own, or
    /// compaction would keep its record.
    spellings: HashMap<Key, BTreeSet<Bytes>>,
    last_foreign_offset: Option<i64>,
    taken_over_before: i64,
    /// The offset after the last record that has counted.
    end_offset: i64,
    /// The records that were unreadable, or invalid at their offset.
    skipped_records: u64,
    first_skipped_offset: Option<i64>,
    /// The ids, with their contexts, that this instance has seen with different schemas.
    ambiguous_ids: BTreeSet<(String, i32)>,
    /// The start offset of the topic. Compaction leaves it at zero, so any other value means that records are lost.
    log_start_offset: i64,
    /// The log start offset at which an operator has last chosen the next id.
    accepted_start_offset: i64,
    /// Whether the guard topic existed before the records were read.
    has_guard: bool,
    /// Whether the topic has the note for the guard topic, or an operator has chosen the next id in its place.
    matches_guard: bool,
    /// No context gives out an id up to this one.
    skipped_id: i32,
    /// Whether the topic was another registry's before it lost its records, and has had none of ours since.
    was_foreign: bool,
    /// Where the last change was written.
    last_writer: Option<Writer>,
    /// Rises with each record that a decision may depend on.
    revision: u64,
}

impl State {
    /// An empty state for reading the topic again. It gives out no id that this one has seen.
    pub(crate) fn successor(&self, log_start_offset: i64) -> Self {
        let emptied = |name: &str| {
            (
                name.to_owned(),
                Context {
                    highest_id: self.highest_id(name),
                    ..Context::default()
                },
            )
        };

        let contexts = self
            .contexts
            .keys()
            .map(String::as_str)
            .chain([DEFAULT_CONTEXT])
            .map(emptied)
            .collect();

        let was_foreign = self.was_foreign || self.foreign_offset().is_some();
        let ambiguous_ids = self.ambiguous_ids.clone();
        Self {
            contexts,
            ambiguous_ids,
            log_start_offset,
            was_foreign,
            revision: self.revision + 1,
            ..Self::default()
        }
    }

    /// Notes whether the guard topic existed before the latest records were read.
    pub(crate) fn set_guard(&mut self, exists: bool) {
        self.has_guard = exists;
    }

    /// Notes where a record was written that is not aborted.
    pub(crate) fn note_writer(&mut self, record: &Record, writer: Writer) {
        // These notes may be written without a change, and so without skipping ids.
        let key = Key::decode(&record.key).map(|(key, _)| key);
        if !matches!(key, Some(Key::End | Key::Guard | Key::HighestId(_))) {
            self.last_writer = Some(writer);
        }
    }

    /// Notes the ids that mean another schema than they did in an earlier state.
    pub(crate) fn compare_ids(&mut self, earlier: &Self) {
        let entries = self
            .subjects
            .keys()
            .flat_map(|subject| self.versions(subject));
        let changed: Vec<_> = entries
            .filter_map(|entry| self.changed_id(earlier, entry))
            .collect();
        self.ambiguous_ids.extend(changed);
    }

    /// Like [`Self::compare_ids`], for the id of one version.
    pub(crate) fn compare_version(&mut self, earlier: &Self, subject: &Subject, number: i32) {
        let changed = self
            .version(subject, number)
            .and_then(|entry| self.changed_id(earlier, entry));
        self.ambiguous_ids.extend(changed);
    }

    fn changed_id(&self, earlier: &Self, entry: Entry<'_>) -> Option<(String, i32)> {
        let Version { id, schema, .. } = entry.version;
        let has_changed = earlier.means_another(*id, self, entry.subject, &schema.content);
        has_changed.then(|| (entry.subject.context().to_owned(), *id))
    }

    /// Whether an id means another schema here than `content`, which `subject` has in `state`. Registries print a
    /// schema differently, so its layout does not count.
    fn means_another(&self, id: i32, state: &Self, subject: &Subject, content: &Content) -> bool {
        let Some(holder) = self.holders(subject.context(), id).next() else {
            return false;
        };

        let known = &holder.version.schema.content;
        let says_the_same = || {
            let text = normalized_text(self, holder.subject, known);
            text.is_some() && text == normalized_text(state, subject, content)
        };

        known.type_name != content.type_name
            || named_targets(subject, known) != named_targets(subject, content)
            || (known.text != content.text && !says_the_same())
    }

    /// Whether all direct and indirect references of a version lead to the same schemas in `other` as here.
    pub(crate) fn has_same_references(&self, entry: Entry<'_>, other: &Self) -> bool {
        let mut pending = vec![entry];
        let mut seen = BTreeSet::new();
        while let Some(Entry {
            subject, version, ..
        }) = pending.pop()
        {
            for name in
                targets(subject, &version.schema.content).filter(|name| seen.insert(name.clone()))
            {
                match self
                    .version(&name.0, name.1)
                    .zip(other.version(&name.0, name.1))
                {
                    Some((own, same))
                        if own.version.schema.content == same.version.schema.content =>
                    {
                        pending.push(own)
                    }
                    _ => return false,
                }
            }
        }

        true
    }

    /// Applies the next record of the topic.
    pub(crate) fn apply(&mut self, offset: i64, record: &Record, origin: Origin) {
        let decoded = Key::decode(&record.key);
        if matches!(decoded, Some((Key::End, _))) {
            return;
        }

        self.revision += 1;
        self.end_offset = offset + 1;
        self.was_foreign &= origin != Origin::Own;

        if origin == Origin::Foreign {
            self.last_foreign_offset = Some(offset);
        }

        // Redpanda treats an empty value as a tombstone.
        let value = record.value.as_ref().filter(|value| !value.is_empty());
        let applied = decoded.and_then(|(key, valid_at)| match value {
            Some(value) => {
                let value: Value = serde_json::from_slice(value).ok()?;
                self.note_id(&key, &value, origin);

                if origin == Origin::Aborted {
                    return Some(());
                }

                self.note_spelling(&key, record);
                valid_at
                    .is_none_or(|expected| expected == offset)
                    .then(|| self.put(key, value, offset, origin))?
            }
            None if origin == Origin::Aborted => Some(()),
            None => {
                self.note_spelling(&key, record);
                self.remove(key);
                Some(())
            }
        });

        if applied.is_none() {
            self.skipped_records += 1;
            self.first_skipped_offset.get_or_insert(offset);
        }
    }

    /// Notes the id in a record. Even the id of a record that does not count is never given out, because other
    /// registries may have served it.
    fn note_id(&mut self, key: &Key, value: &Value, origin: Origin) {
        let context = match key {
            Key::Schema(subject, _) => subject.context(),
            Key::HighestId(context) => context,
            _ => return,
        };

        let id = value["id"]
            .as_i64()
            .and_then(|id| i32::try_from(id).ok())
            .unwrap_or(0);
        let context = self.contexts.entry(context.to_owned()).or_default();
        context.highest_id = context.highest_id.max(id);

        // An aborted schema has no id that anybody must remember, but an aborted note has recorded nothing.
        if origin != Origin::Aborted || matches!(key, Key::Schema(..)) {
            context.recorded_id = context.recorded_id.max(id);
        }
    }

    fn note_spelling(&mut self, key: &Key, record: &Record) {
        if *key == Key::Other || key.encode() == record.key {
            return;
        }

        let spellings = self.spellings.entry(key.clone()).or_default();

        if record.value.is_some() {
            // The key is part of a whole response.
            spellings.insert(Bytes::copy_from_slice(&record.key));
        } else if spellings.remove(&record.key) && spellings.is_empty() {
            self.spellings.remove(key);
        }
    }

    /// Applies a record with a value. `None` if the value is unreadable.
    fn put(&mut self, key: Key, value: Value, offset: i64, origin: Origin) -> Option<()> {
        match key {
            Key::Schema(subject, number) => {
                self.put_version((subject, number), SchemaValue::decode(value)?, offset)
            }
            Key::Config(scope) => {
                let members = value
                    .as_object()?
                    .iter()
                    .filter(|(name, value)| *name != "subject" && !value.is_null());
                self.configs.insert(
                    scope,
                    members
                        .map(|(name, value)| (name.clone(), value.clone()))
                        .collect(),
                );
            }
            Key::Mode(scope) => {
                self.modes.insert(scope, value["mode"].as_str()?.to_owned());
            }
            Key::DeleteSubject(subject) => {
                // Redpanda names no version, and means all.
                let last = value
                    .get("version")
                    .map_or(Some(i32::MAX), |it| it.as_i64()?.try_into().ok())?;
                let versions = self
                    .subjects
                    .get_mut(&subject)
                    .into_iter()
                    .flat_map(|it| it.range_mut(..=last));
                versions.for_each(|(_, version)| version.is_deleted = true);
            }
            Key::TakeOver if origin == Origin::Own => {
                self.taken_over_before = value["offset"].as_i64()?
            }
            Key::NextId => {
                let next = i32::try_from(value["id"].as_i64()?).ok()?;
                self.skipped_id = self.skipped_id.max(next.saturating_sub(1));
                self.accepted_start_offset = value["log_start_offset"].as_i64()?;
                self.matches_guard = true;
            }
            Key::Guard => self.matches_guard = true,
            Key::TakeOver | Key::HighestId(_) | Key::End | Key::Other => {}
        }

        Some(())
    }

    fn remove(&mut self, key: Key) {
        match key {
            Key::Schema(subject, number) => self.remove_version(&(subject, number)),
            Key::Config(scope) => {
                self.configs.remove(&scope);
            }
            Key::Mode(scope) => {
                self.modes.remove(&scope);
            }
            Key::DeleteSubject(_)
            | Key::HighestId(_)
            | Key::NextId
            | Key::TakeOver
            | Key::Guard
            | Key::End
            | Key::Other => {}
        }
    }

    fn put_version(&mut self, name: VersionName, value: SchemaValue, offset: i64) {
        if self.means_another(value.id, self, &name.0, &value.content) {
            self.ambiguous_ids
                .insert((name.0.context().to_owned(), value.id));
        }

        self.remove_version(&name);

        let guid = value.guid();
        let SchemaValue {
            id,
            is_deleted,
            is_variant,
            indexes,
            content,
            unknown,
        } = value;

        let known = self
            .holders(name.0.context(), id)
            .next()
            .map(|entry| &entry.version.schema);
        let schema = match known.filter(|known| known.content == content) {
            Some(known) => Rc::clone(known),
            None => Rc::new(StoredSchema {
                content,
                guid,
                lookup_digests: Default::default(),
                has_ambiguous_index: Default::default(),
            }),
        };

        for target in targets(&name.0, &schema.content) {
            self.referrers
                .entry(target)
                .or_default()
                .insert(name.clone());
        }

        let context = self
            .contexts
            .entry(name.0.context().to_owned())
            .or_default();
        context.holders.insert((id, offset), name.clone());
        context.ids.insert((schema.guid, id));

        let unknown = (!unknown.is_empty()).then(|| Box::new(unknown));
        self.subjects.entry(name.0).or_default().insert(
            name.1,
            Version {
                id,
                is_deleted,
                is_variant,
                indexes,
                schema,
                unknown,
                offset,
            },
        );
    }

    fn remove_version(&mut self, name: &VersionName) {
        let (subject, number) = name;
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Some(version) = versions.remove(number) else {
            return;
        };

        if versions.is_empty() {
            self.subjects.remove(subject);
        }

        for target in targets(subject, &version.schema.content) {
            let referrers = self.referrers.entry(target.clone()).or_default();
            referrers.remove(name);
            if referrers.is_empty() {
                self.referrers.remove(&target);
            }
        }

        let context = self
            .contexts
            .entry(subject.context().to_owned())
            .or_default();
        context.holders.remove(&(version.id, version.offset));

        if context
            .holders
            .range((version.id, 0)..=(version.id, i64::MAX))
            .next()
            .is_none()
        {
            context.ids.remove(&(version.schema.guid, version.id));
        }
    }

    /// The subjects that begin with `first`'s text, in order.
    pub(crate) fn subjects_from(
        &self,
        first: &Subject,
    ) -> impl Iterator<Item = (&Subject, &Versions)> + use<'_> {
        let prefix = first.clone();
        self.subjects
            .range(first..)
            .take_while(move |(subject, _)| subject.as_str().starts_with(prefix.as_str()))
    }

    /// The versions of a subject, the oldest first, including those that are softly deleted.
    pub(crate) fn versions(
        &self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> + use<'_> {
        let found = self.subjects.get_key_value(subject).into_iter();
        found.flat_map(|(subject, all)| {
            all.iter().map(move |(&number, version)| Entry {
                subject,
                number,
                version,
            })
        })
    }

    /// Like [`versions`](Self::versions), without the deleted ones.
    pub(crate) fn live_versions(
        &self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> + use<'_> {
        self.versions(subject)
            .filter(|entry| !entry.version.is_deleted)
    }

    /// The [latest](latest_of) of the live versions.
    pub(crate) fn latest(&self, subject: &Subject) -> Option<Entry<'_>> {
        latest_of(self.live_versions(subject))
    }

    pub(crate) fn version(&self, subject: &Subject, number: i32) -> Option<Entry<'_>> {
        let (subject, versions) = self.subjects.get_key_value(subject)?;
        Some(Entry {
            subject,
            number,
            version: versions.get(&number)?,
        })
    }

    /// The versions that have an id, the last one that was written first.
    pub(crate) fn holders(
        &self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = Entry<'_>> + use<'_> {
        let names = self
            .contexts
            .get(context)
            .into_iter()
            .flat_map(move |it| it.holders.range((id, 0)..=(id, i64::MAX)));

        names
            .rev()
            .filter_map(|(_, (subject, number))| self.version(subject, *number))
    }

    /// The version that says what an id means. Confluent lets an import reuse the id of a softly deleted one.
    pub(crate) fn by_id(&self, context: &str, id: i32) -> Option<Entry<'_>> {
        self.holders(context, id)
            .find(|entry| !entry.version.is_deleted)
            .or_else(|| self.holders(context, id).next())
    }

    /// A version for each id whose schema has this GUID.
    pub(crate) fn by_guid<'a>(
        &'a self,
        context: &'a str,
        guid: Uuid,
    ) -> impl Iterator<Item = Entry<'a>> {
        let ids = self
            .contexts
            .get(context)
            .into_iter()
            .flat_map(move |it| it.ids.range((guid, 0)..=(guid, i32::MAX)));

        ids.filter_map(|(_, id)| self.by_id(context, *id))
            .filter(move |entry| entry.version.schema.guid == guid)
    }

    /// The contexts that have schemas.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts
            .iter()
            .filter(|(_, context)| !context.holders.is_empty())
            .map(|(name, _)| name.as_str())
    }

    /// The highest id that was given out in a context, or skipped.
    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.contexts
            .get(context)
            .map_or(0, |context| context.highest_id)
            .max(self.skipped_id)
    }

    /// The highest id that any context has given out, or that a lost end of the topic may have. No context gives out
    /// the id of another, because a consumer that names no context would get the wrong schema.
    pub(crate) fn highest_possible_id(&self, site: &Site) -> i32 {
        let highest = self.highest_known_id();
        let last_writer = self.last_writer.as_ref();
        last_writer.map_or(highest, |writer| site.highest_id_since(writer, highest))
    }

    fn highest_known_id(&self) -> i32 {
        let highest = self.contexts.values().map(|context| context.highest_id);
        highest.fold(self.skipped_id, i32::max)
    }

    /// The note that skips the ids which may be lost, if there are any.
    pub(crate) fn skip_note(&self, site: &Site) -> Option<Record> {
        let id = self.highest_possible_id(site);
        let key = Key::HighestId(DEFAULT_CONTEXT.to_owned());
        (id > self.highest_known_id()).then(|| key.with(&json!({"id": id})))
    }

    /// The versions that refer to this one, including those that are softly deleted.
    pub(crate) fn referrers(&self, entry: Entry<'_>) -> impl Iterator<Item = Entry<'_>> + use<'_> {
        let names = self
            .referrers
            .get(&(entry.subject.clone(), entry.number))
            .into_iter()
            .flatten();
        names.filter_map(|(subject, number)| self.version(subject, *number))
    }

    /// The settings of exactly this scope.
    pub(crate) fn config(&self, scope: &Subject) -> Option<&Map<String, Value>> {
        self.configs.get(scope)
    }

    /// The mode of exactly this scope.
    pub(crate) fn mode(&self, scope: &Subject) -> Option<&str> {
        self.modes.get(scope).map(String::as_str)
    }

    /// The records that remove a key for good.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let spellings = self.spellings.get(key).into_iter().flatten().cloned();
        spellings
            .chain([key.encode()])
            .map(|key| Record { key, value: None })
            .collect()
    }

    /// The offset of the last record of another registry, unless an operator has taken the topic over since.
    pub(crate) fn foreign_offset(&self) -> Option<i64> {
        self.last_foreign_offset
            .filter(|offset| *offset >= self.taken_over_before)
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// Whether a version is from the time in which another registry has written the topic.
    pub(crate) fn is_inherited(&self, version: &Version) -> bool {
        self.last_foreign_offset
            .is_some_and(|last| version.offset <= last)
    }

    pub(crate) fn skipped_records(&self) -> u64 {
        self.skipped_records
    }

    pub(crate) fn first_skipped_offset(&self) -> Option<i64> {
        self.first_skipped_offset
    }

    pub(crate) fn ambiguous_ids(&self) -> &BTreeSet<(String, i32)> {
        &self.ambiguous_ids
    }

    pub(crate) fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// Whether ids may have been given out of which no trace is left.
    pub(crate) fn has_forgotten_ids(&self) -> bool {
        self.log_start_offset > self.accepted_start_offset
            || (self.has_guard && !self.matches_guard)
    }

    /// Whether the registry may write without a request.
    pub(crate) fn is_own(&self) -> bool {
        !self.was_foreign && self.foreign_offset().is_none()
    }

    /// The notes with the highest ids that only this instance knows, because the topic has lost them.
    pub(crate) fn id_notes(&self) -> Vec<Record> {
        let lost = self
            .contexts
            .iter()
            .filter(|(_, it)| it.highest_id > it.recorded_id.max(self.skipped_id));
        lost.map(id_note).collect()
    }

    /// The notes with the highest ids of all contexts.
    pub(crate) fn all_id_notes(&self) -> Vec<Record> {
        self.contexts.iter().map(id_note).collect()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }
}

fn id_note((name, context): (&String, &Context)) -> Record {
    Key::HighestId(name.clone()).with(&json!({"id": context.highest_id}))
}

/// The versions that a schema of `subject` refers to.
fn targets<'a>(
    subject: &'a Subject,
    content: &'a Content,
) -> impl Iterator<Item = VersionName> + 'a {
    content
        .references
        .iter()
        .map(|it| (Subject::within(subject.context(), &it.subject), it.version))
}

/// Like [`targets`], with the names by which the schema knows the versions.
pub(crate) fn named_targets<'a>(
    subject: &'a Subject,
    content: &'a Content,
) -> BTreeSet<(&'a str, VersionName)> {
    content
        .references
        .iter()
        .map(|it| it.name.as_str())
        .zip(targets(subject, content))
        .collect()
}

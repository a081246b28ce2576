//! The schema in the body of a request, and the version of a subject that it matches.

use dohle_schemas::{Schema, SchemaType, Strictness};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::forms::{folded_text, have_same_imports, lookup_digest, parse_in_form};
use super::reading::Filter;
use super::request::ClientFamily;
use super::{ApiRequest, settings};
use crate::content::{Content, LookupForm, Metadata, Reference, digest};
use crate::error::{ApiError, Code};
use crate::lenient::{optional_integer, or_default};
use crate::parsing::{Dependencies, missing_reference, parse_stored};
use crate::records::Indexes;
use crate::state::{Entry, State, named_targets};
use crate::subject::Subject;

/// The members of a request that we refuse unless they are empty.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("ruleSet", "rule sets (ruleSet)"),
    ("schemaTagsToAdd", "changing tags (schemaTagsToAdd)"),
    ("schemaTagsToRemove", "changing tags (schemaTagsToRemove)"),
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    #[serde(default, deserialize_with = "or_default")]
    schema: String,
    #[serde(default, deserialize_with = "or_default")]
    schema_type: String,
    #[serde(default, deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Box<Metadata>>,
    #[serde(default, deserialize_with = "optional_integer")]
    id: Option<i32>,
    #[serde(default, deserialize_with = "optional_integer")]
    version: Option<i32>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// Whether a value says nothing. Clients send such values for features that they do not use.
pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_empty),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

/// Whether a Protobuf schema matches a version that has its nested messages elsewhere among the `map<>` fields and
/// groups, so that their indexes in the descriptor differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moves {
    Match,
    /// They match only in a version of a former registry, which may have stored all fields first.
    Differ,
}

/// A schema that a caller wants to register, look up or test.
pub(super) struct Candidate {
    /// The content, with the canonical text, or the normalized one. The metadata is that of the request.
    pub(super) content: Content,
    pub(super) schema: Schema,
    /// The text as it was sent, unless its sender counts the messages of another one.
    pub(super) original_text: String,
    /// The id and the version that the request asks for.
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
    is_normalized: bool,
    /// Whether the schema came as a Protobuf descriptor.
    pub(super) is_descriptor: bool,
    /// The reduced lookup text of a descriptor as it was sent, if its entries of maps were removed.
    unfolded: Option<String>,
    /// Whether the entries of maps were removed, which also normalizes a schema.
    is_folded: bool,
    /// Whether the messages were then moved before the maps.
    is_moved: bool,
    /// Whether the sender only asks for the version, and registers nothing.
    is_looked_up: bool,
    client: ClientFamily,
}

impl Candidate {
    /// Reads the schema with [`Strictness::Stored`], because it may match a version that another registry has accepted.
    pub(super) fn of(
        state: &State,
        request: &ApiRequest,
        subject: &Subject,
    ) -> Result<Self, ApiError> {
        let body: Body = request.body()?;
        let is_used = |name: &str| body.others.get(name).is_some_and(|value| !is_empty(value));
        if let Some((_, feature)) = UNSUPPORTED.iter().find(|(name, _)| is_used(name)) {
            return Err(ApiError::unsupported(feature));
        }

        let type_name = if body.schema_type.is_empty() {
            SchemaType::Avro.name().to_owned()
        } else {
            body.schema_type
        };

        let text = body.schema;
        let references = body.references;
        let metadata = body.metadata;
        let mut content = Content {
            type_name,
            text,
            references,
            metadata,
            rule_set: None,
        };

        if content.text.trim().is_empty() {
            // New metadata may come without its schema.
            let latest = if content.metadata.is_some() {
                state.latest(subject)
            } else {
                None
            };
            let empty = || {
                Code::InvalidSchema
                    .because("Empty schema: the member \"schema\" must have its text.")
            };
            let latest = &latest.ok_or_else(empty)?.version.schema.content;
            content = Content {
                metadata: content.metadata,
                rule_set: None,
                ..latest.clone()
            };
        }

        for reference in content
            .references
            .iter_mut()
            .filter(|reference| reference.version == -1)
        {
            let target = Subject::within(subject.context(), &reference.subject);
            let latest = state.latest(&target);
            reference.version = latest.ok_or_else(|| missing_reference(&target, -1))?.number;
        }

        let is_normalized = request.flag("normalize")? || settings::normalizes(state, subject);
        let dependencies = Dependencies::of(state, subject, &content)?;
        let mut schema =
            dependencies.parse(&content.type_name, &content.text, Strictness::Stored)?;

        let is_descriptor = matches!(&schema, Schema::Protobuf(model) if model.is_descriptor());
        let mut original_text = content.text.clone();
        let mut unfolded = None;
        let mut source_text = None;

        if let Schema::Protobuf(model) = &schema
            && !counts_entries(request, is_descriptor)?
            && let Some(folded) = model.folded_text()
        {
            unfolded = is_descriptor.then(|| model.reduced_lookup_text());
            source_text = model.source_text();
            schema = dependencies.parse(&content.type_name, &folded, Strictness::Stored)?;
            original_text = folded;
        }

        let is_folded = source_text.is_some();

        // Folding sorts the maps, but Go's consumer counts them in the stored text.
        let text = if is_normalized {
            schema.normalized_text()
        } else {
            source_text.unwrap_or_else(|| schema.canonical_text())
        };

        if is_normalized {
            schema = dependencies.parse(&content.type_name, &text, Strictness::Stored)?;
            content.references.sort();
            content.references.dedup();
        }

        content.text = text;

        // Clients send 0 or -1 for none.
        let positive = |number: Option<i32>| number.filter(|number| *number > 0);
        Ok(Self {
            content,
            schema,
            original_text,
            id: positive(body.id),
            version: positive(body.version),
            is_normalized,
            is_descriptor,
            unfolded,
            is_folded,
            is_moved: false,
            is_looked_up: false,
            client: request.client,
        })
    }

    /// The form in which the schema is stored, if its sender counts no entries. Then no consumer can count them either.
    pub(super) fn with_messages_first(
        &self,
        state: &State,
        subject: &Subject,
    ) -> Result<Option<Self>, ApiError> {
        if !self.is_folded {
            return Ok(None);
        }

        let dependencies = Dependencies::of(state, subject, &self.content)?;
        let parse = |text| dependencies.parse(&self.content.type_name, text, Strictness::Stored);
        let Schema::Protobuf(model) = parse(&self.content.text)? else {
            return Ok(None);
        };

        let moved = model.text_with_messages_first();
        let schema = parse(&moved)?;
        let text = if self.is_normalized {
            schema.normalized_text()
        } else {
            schema.canonical_text()
        };

        Ok(Some(Self {
            content: Content {
                text,
                ..self.content.clone()
            },
            original_text: moved.clone(),
            schema,
            unfolded: None,
            is_moved: true,
            ..*self
        }))
    }

    /// Why consumers could decode another message than was written, and how to mend that. No record has the indexes of
    /// an import.
    pub(super) fn ambiguity(&self, subject: &Subject) -> Option<String> {
        let Schema::Protobuf(model) = &self.schema else {
            return None;
        };
        let (message, map) = model.ambiguous_message().filter(|_| !is_import(subject))?;

        Some(format!(
            "The schema is ambiguous: the message {message} is nested after the map {map}, so clients disagree on \
             its index, and can decode its records as another message. Move the nested messages before the maps, and \
             stop all producers that have the former file. Then register the file's own text, because the clients for \
             Go and Java print all fields first. If records are only outer messages, set \
             registry.protobuf.allow.ambiguous.indexes=true."
        ))
    }

    /// What a new version notes about its indexes.
    pub(super) fn indexes(&self) -> Option<Indexes> {
        match &self.schema {
            _ if self.is_moved => Some(Indexes::Moved),
            Schema::Protobuf(model) if model.declares_shifting_entry() => {
                Some(Indexes::CountEntries)
            }
            _ => None,
        }
    }

    /// Whether this is the text of a file, which no client's printer has changed.
    pub(super) fn is_file_itself(&self) -> bool {
        self.client == ClientFamily::Other && !self.is_descriptor && !self.is_moved
    }

    /// The same schema for a lookup.
    pub(super) fn for_lookup(self) -> Self {
        Self {
            is_looked_up: true,
            ..self
        }
    }

    /// Confluent's lookup finds a text wherever its messages stand, and Java looks up what it has printed anew. But a
    /// producer that counts in a descriptor would write indexes that mean other messages.
    pub(super) fn moves_in_lookup(&self) -> Moves {
        if self.is_descriptor && self.client != ClientFamily::JavaScript {
            Moves::Differ
        } else {
            Moves::Match
        }
    }

    /// A move makes a new version, unless the sender's printer may have made it. That would replace the order of the
    /// sender's own file by an ambiguous one.
    pub(super) fn moves_in_registration(&self) -> Moves {
        let prints_fields_first = matches!(self.client, ClientFamily::Java | ClientFamily::Go);

        if self.has_ambiguous_index() && prints_fields_first {
            Moves::Match
        } else {
            Moves::Differ
        }
    }

    /// Whether the schema is a descriptor, or a text that has the entries of one.
    pub(super) fn is_made_by_serializer(&self) -> bool {
        self.is_descriptor
            || matches!(&self.schema, Schema::Protobuf(model) if model.declares_shifting_entry())
    }

    /// Refuses the schema unless it keeps all rules, and refers only to live versions.
    pub(super) fn check_new(&self, state: &State, subject: &Subject) -> Result<(), ApiError> {
        for reference in &self.content.references {
            let target = Subject::within(subject.context(), &reference.subject);
            if state
                .version(&target, reference.version)
                .is_none_or(|entry| entry.version.is_deleted)
            {
                return Err(missing_reference(&target, reference.version));
            }
        }

        if self.content.text.is_empty() {
            return Err(Code::InvalidSchema.because("Empty schema: it declares nothing."));
        }

        let strictness = match self.is_normalized {
            true => Strictness::New,
            false => Strictness::NewWithAnyDefaults,
        };

        let dependencies = Dependencies::of(state, subject, &self.content)?;
        dependencies.parse(&self.content.type_name, &self.original_text, strictness)?;

        // It is of no use to store a text that later requests cannot read, such as one that has grown too large.
        dependencies
            .parse(
                &self.content.type_name,
                &self.content.text,
                Strictness::Stored,
            )
            .map(drop)
    }

    /// The version of the subject that is this schema: the newest one with its text, or else one that says the same.
    pub(super) fn find<'a>(
        &self,
        state: &'a State,
        subject: &Subject,
        filter: Filter,
        moves: Moves,
    ) -> Option<Entry<'a>> {
        let has_same_text = |entry: &Entry<'_>| {
            let stored = &entry.version.schema.content;
            stored.references.len() == self.content.references.len()
                && (stored.text == self.content.text || stored.text == self.original_text)
        };

        let form = if self.is_normalized || self.is_folded {
            LookupForm::Normalized
        } else {
            LookupForm::Whole
        };
        let with_text = |text: String| {
            let equal = self.with_text(state, subject, filter, form, &text);
            self.choose(state, equal, form, moves)
        };

        let same_text = newest_first(state, subject, filter).filter(has_same_text);

        let found = self
            .related(state, subject, same_text)
            .next()
            .or_else(|| with_text(self.schema.lookup_text()))
            .or_else(|| with_text(self.sorted(state, subject)?.lookup_text()))
            .or_else(|| self.find_as_import(state, subject, filter));

        // A later form of the file must not change what the indexes of an unchanged producer mean.
        let is_inherited = found.is_some_and(|entry| state.is_inherited(entry.version));
        if self.hides_its_indexes(subject) && !is_inherited {
            return self.find_first_form(state, subject, filter).or(found);
        }

        found
    }

    /// The version that only Confluent's registry would take for this schema, because it changes descriptors.
    pub(super) fn find_as_confluent<'a>(
        &self,
        state: &'a State,
        subject: &Subject,
        filter: Filter,
        moves: Moves,
    ) -> Option<Entry<'a>> {
        let with_text = |text: &str| {
            let equal = self.with_text(state, subject, filter, LookupForm::Reduced, text);
            self.choose(state, equal, LookupForm::Reduced, moves)
        };

        // Confluent has given this sender the id of a text that counts otherwise. Its producers go on as before.
        let with_other_entries = || {
            let text = self
                .unfolded
                .clone()
                .or_else(|| self.folded_by_confluent(state, subject))?;
            with_text(&text).filter(|entry| state.is_inherited(entry.version))
        };

        with_text(&self.reduced_text()?).or_else(with_other_entries)
    }

    /// The live version of which this schema is a variant: the same Protobuf file, with other indexes of its nested
    /// messages. Only a producer's form is a variant of the latest version, because a move is how a file is mended.
    pub(super) fn original<'a>(&self, state: &'a State, subject: &Subject) -> Option<Entry<'a>> {
        let Schema::Protobuf(own) = &self.schema else {
            return None;
        };

        let text = self.folded_lookup_text(state, subject)?;
        let newest = self
            .with_text(state, subject, Filter::Live, LookupForm::Folded, &text)
            .find(|entry| !entry.version.is_variant)?;
        let Schema::Protobuf(stored) = parse_stored(state, newest).ok()? else {
            return None;
        };

        let is_latest = state.latest(subject)?.number == newest.number;
        let is_variant = match (
            own.declares_shifting_entry(),
            stored.declares_shifting_entry(),
        ) {
            _ if self.is_moved => true,
            (true, false) => true,
            (false, true) => !is_latest,
            _ => !is_latest && !own.has_indexes_of(&stored),
        };

        is_variant.then_some(newest)
    }

    /// The reduced lookup text of a descriptor whose entries Confluent removes, because it normalizes the schema.
    fn folded_by_confluent(&self, state: &State, subject: &Subject) -> Option<String> {
        let folded = match &self.schema {
            Schema::Protobuf(model) if self.is_normalized => model.folded_text()?,
            _ => return None,
        };

        match self.parse(state, subject, &folded)? {
            Schema::Protobuf(model) => Some(model.reduced_lookup_text()),
            Schema::Avro(_) | Schema::Json(_) => None,
        }
    }

    /// Whether this is a text of Go's serializer, which prints all fields first but counts in its descriptor.
    fn hides_its_indexes(&self, subject: &Subject) -> bool {
        self.client == ClientFamily::Go && self.has_ambiguous_index() && !is_import(subject)
    }

    fn has_ambiguous_index(&self) -> bool {
        matches!(&self.schema, Schema::Protobuf(model) if model.has_ambiguous_index())
    }

    /// The newest version that has this file in the form in which the subject has got it first.
    fn find_first_form<'a>(
        &self,
        state: &'a State,
        subject: &Subject,
        filter: Filter,
    ) -> Option<Entry<'a>> {
        let text = self.folded_lookup_text(state, subject)?;
        let forms =
            Vec::from_iter(self.with_text(state, subject, filter, LookupForm::Folded, &text));

        let oldest = forms.iter().min_by_key(|entry| entry.number)?;
        let first_text = &oldest.version.schema.content.text;

        forms
            .iter()
            .find(|entry| entry.version.schema.content.text == *first_text)
            .copied()
    }

    /// The version that a serializer means if it sends a file that its own one imports. It does so only to refer to
    /// the version. No record has these indexes, so they do not count.
    fn find_as_import<'a>(
        &self,
        state: &'a State,
        subject: &Subject,
        filter: Filter,
    ) -> Option<Entry<'a>> {
        let Schema::Protobuf(model) = &self.schema else {
            return None;
        };
        if !is_import(subject) {
            return None;
        }

        // Any other text may be the mended file.
        if !self.is_descriptor && !model.declares_entry() && !model.has_ambiguous_index() {
            return None;
        }

        // An importer's text is registered anew for another reference, so a version with referrers goes first.
        let text = self.folded_lookup_text(state, subject)?;
        self.with_text(state, subject, filter, LookupForm::Folded, &text)
            .min_by_key(|entry| {
                let is_unused = state.referrers(*entry).next().is_none();
                let is_moved = !self.has_indexes_of(state, *entry, LookupForm::Whole);
                (is_unused, is_moved)
            })
    }

    /// Among versions with the same lookup text, the first with the same indexes, or else the first whose move matches.
    fn choose<'a>(
        &self,
        state: &'a State,
        equal: impl Iterator<Item = Entry<'a>>,
        form: LookupForm,
        moves: Moves,
    ) -> Option<Entry<'a>> {
        let mut moved = None;
        for entry in equal {
            if self.has_indexes_of(state, entry, form) {
                return Some(entry);
            }

            if moves == Moves::Match || state.is_inherited(entry.version) {
                moved.get_or_insert(entry);
            }
        }

        moved
    }

    fn has_indexes_of(&self, state: &State, entry: Entry<'_>, form: LookupForm) -> bool {
        let Schema::Protobuf(own) = &self.schema else {
            return true;
        };

        let stored = parse_in_form(state, entry, form);
        matches!(stored, Some(Schema::Protobuf(stored)) if own.has_indexes_of(&stored))
    }

    /// The [related](Self::related) versions with a lookup text.
    fn with_text<'a>(
        &self,
        state: &'a State,
        subject: &Subject,
        filter: Filter,
        form: LookupForm,
        text: &str,
    ) -> impl Iterator<Item = Entry<'a>> {
        let own = Some(digest(text.as_bytes()));
        self.related(state, subject, newest_first(state, subject, filter))
            .filter(move |entry| lookup_digest(state, *entry, form) == own)
    }

    /// Those of `versions` that agree in all but the text. Those that refer to other forms of the imported files come
    /// last, because finding them parses each version of these files.
    fn related<'a>(
        &self,
        state: &'a State,
        subject: &Subject,
        versions: impl Iterator<Item = Entry<'a>>,
    ) -> impl Iterator<Item = Entry<'a>> {
        // Go counts in its own file, whose order such a version does not have.
        let hides_its_indexes = self.hides_its_indexes(subject);
        let (exact, others): (Vec<_>, Vec<_>) = versions
            .filter(|entry| !hides_its_indexes || entry.version.indexes != Some(Indexes::Moved))
            .filter(|entry| self.has_type_and_metadata_of(*entry))
            .partition(|entry| self.has_references_of(subject, *entry));

        let others = others
            .into_iter()
            .filter(move |entry| self.has_imports_of(state, subject, *entry));

        exact.into_iter().chain(others)
    }

    fn folded_lookup_text(&self, state: &State, subject: &Subject) -> Option<String> {
        let folded = self.parse(state, subject, &folded_text(&self.schema))?;
        Some(folded.lookup_text())
    }

    fn reduced_text(&self) -> Option<String> {
        match &self.schema {
            Schema::Protobuf(model) => Some(model.reduced_lookup_text()),
            Schema::Avro(_) | Schema::Json(_) => None,
        }
    }

    /// A JSON Schema as Karapace stores it, whatever order its clients send.
    fn sorted(&self, state: &State, subject: &Subject) -> Option<Schema> {
        let text = matches!(self.schema, Schema::Json(_)).then(|| self.schema.normalized_text())?;
        self.parse(state, subject, &text)
    }

    /// Parses another form of this schema.
    fn parse(&self, state: &State, subject: &Subject, text: &str) -> Option<Schema> {
        Dependencies::of(state, subject, &self.content)
            .ok()?
            .parse(&self.content.type_name, text, Strictness::Stored)
            .ok()
    }

    /// Serializers do not know the metadata of their schema.
    fn has_type_and_metadata_of(&self, entry: Entry<'_>) -> bool {
        let own = &self.content;
        let stored = &entry.version.schema.content;
        let has_metadata =
            |wanted: &Metadata| wanted.matches(stored.metadata.as_deref(), entry.number);

        own.type_name == stored.type_name && own.metadata.as_deref().is_none_or(has_metadata)
    }

    /// Serializers for Avro do not know the references. A client may have got them with their context.
    fn has_references_of(&self, subject: &Subject, entry: Entry<'_>) -> bool {
        let own = &self.content;
        let stored = &entry.version.schema.content;

        own.references.is_empty() || named_targets(subject, own) == named_targets(subject, stored)
    }

    /// A serializer refers to whichever form of an imported Protobuf file it has found, so that choice must not decide
    /// whether its own file is found. Who registers a text has chosen its references, and gets a version for them.
    fn has_imports_of(&self, state: &State, subject: &Subject, entry: Entry<'_>) -> bool {
        let has_chosen = !self.is_looked_up && !self.is_made_by_serializer();
        if has_chosen || !matches!(self.schema, Schema::Protobuf(_)) {
            return false;
        }

        // Confluent has dropped the custom options of the files that serializers have sent.
        let form = if state.is_inherited(entry.version) {
            LookupForm::FoldedAndReduced
        } else {
            LookupForm::Folded
        };

        let stored = &entry.version.schema.content;
        have_same_imports(state, subject, &self.content, stored, form)
    }
}

/// Whether a subject is named after a file, as serializers do for those that their own one imports.
fn is_import(subject: &Subject) -> bool {
    subject.name().ends_with(".proto")
}

fn newest_first<'a>(
    state: &'a State,
    subject: &Subject,
    filter: Filter,
) -> impl Iterator<Item = Entry<'a>> {
    let versions = state.versions(subject).rev();
    versions.filter(move |entry| filter.includes(entry.version))
}

/// Whether the sender of a Protobuf schema counts the entries of maps that it declares among its messages.
fn counts_entries(request: &ApiRequest, is_descriptor: bool) -> Result<bool, ApiError> {
    Ok(match (request.client, is_descriptor) {
        (ClientFamily::JavaScript, true) => false,
        // Only Java declares them in a text. It normalizes a schema itself before it counts.
        (ClientFamily::Java, true) | (_, false) => !request.flag("normalize")?,
        (ClientFamily::Go | ClientFamily::Other, true) => true,
    })
}

//! The forms in which clients send the same file, and whether stored versions are forms of one file.

use std::collections::BTreeSet;

use dohle_schemas::{Schema, Strictness};

use crate::content::{Content, Digest, LookupForm, digest};
use crate::parsing::{Dependencies, parse_stored};
use crate::state::{Entry, State, named_targets};
use crate::subject::Subject;

/// Whether two schemas of `subject` import the same files, also indirectly. Two versions of one subject are the same
/// file if they have the same text in `form`.
pub(super) fn have_same_imports(
    state: &State,
    subject: &Subject,
    one: &Content,
    other: &Content,
    form: LookupForm,
) -> bool {
    let mut pending = vec![(named_targets(subject, one), named_targets(subject, other))];
    let mut compared = BTreeSet::new();

    while let Some((left, right)) = pending.pop() {
        if left.len() != right.len() {
            return false;
        }

        for ((name, (target, number)), (other_name, (other_target, other_number))) in
            left.into_iter().zip(right)
        {
            if name != other_name || target != other_target {
                return false;
            }

            if number == other_number || !compared.insert((target.clone(), number, other_number)) {
                continue;
            }

            let Some(file) = state.version(&target, number) else {
                return false;
            };
            let Some(other_file) = state.version(&target, other_number) else {
                return false;
            };

            if !have_same_text(state, file, other_file, form) {
                return false;
            }

            pending.push((
                named_targets(file.subject, &file.version.schema.content),
                named_targets(file.subject, &other_file.version.schema.content),
            ));
        }
    }

    true
}

fn have_same_text(state: &State, one: Entry<'_>, other: Entry<'_>, form: LookupForm) -> bool {
    let own = lookup_digest(state, one, form);
    own.is_some() && own == lookup_digest(state, other, form)
}

/// The digest of a version's lookup text. `None` if the version does not parse.
pub(super) fn lookup_digest(state: &State, entry: Entry<'_>, form: LookupForm) -> Option<Digest> {
    let stored = &entry.version.schema;
    *stored.lookup_digests[form as usize].get_or_init(|| {
        let schema = parse_in_form(state, entry, form)?;
        let is_reduced = matches!(form, LookupForm::Reduced | LookupForm::FoldedAndReduced);
        let text = match &schema {
            Schema::Protobuf(model) if is_reduced => model.reduced_lookup_text(),
            _ => schema.lookup_text(),
        };
        Some(digest(text.as_bytes()))
    })
}

pub(super) fn parse_in_form(state: &State, entry: Entry<'_>, form: LookupForm) -> Option<Schema> {
    let schema = parse_stored(state, entry).ok()?;
    let text = match form {
        LookupForm::Whole | LookupForm::Reduced => return Some(schema),
        LookupForm::Normalized => schema.normalized_text(),
        LookupForm::Folded | LookupForm::FoldedAndReduced => folded_text(&schema),
    };

    let content = &entry.version.schema.content;
    Dependencies::of(state, entry.subject, content)
        .ok()?
        .parse(&content.type_name, &text, Strictness::Stored)
        .ok()
}

/// The text of [`LookupForm::Folded`].
pub(super) fn folded_text(schema: &Schema) -> String {
    let folded = match schema {
        Schema::Protobuf(model) => model.folded_text(),
        Schema::Avro(_) | Schema::Json(_) => None,
    };

    folded.unwrap_or_else(|| schema.normalized_text())
}

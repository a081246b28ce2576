//! The rules of the language that the schema's own file must keep if it is new.
//!
//! They are those without which Java's clients cannot use the schema. `protoc` has more, but Confluent's registry does
//! not apply them, and the schemas of Kafka Connect break some.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use super::linker::{file_of, is_plain_map_entry};
use super::model::{
    Enum, Extension, Field, ImportKind, Label, Message, OWN_FILE, Schema, Scope, Syntax, TypeName,
    Visibility,
};
use super::names::{joined, parent, simple};
use super::options;
use super::types::Type;
use super::wire::FIELD_NUMBER_MAX;
use crate::SchemaError;

const FIELD_NUMBERS: RangeInclusive<i64> = 1..=FIELD_NUMBER_MAX.cast_signed();

type Checked = Result<(), SchemaError>;

pub(super) fn check(schema: &Schema) -> Checked {
    let mut extension_ranges = HashMap::new();
    for extension in schema.extensions.iter().filter(|it| it.file == OWN_FILE) {
        if let Type::Message(id) = extension.extendee.kind {
            let ranges = schema.messages[id]
                .extension_ranges
                .iter()
                .map(|(range, _)| range);
            extension_ranges
                .entry(id)
                .or_insert_with(|| Ranges::new(ranges));
        }
    }

    let checker = Checker {
        schema,
        syntax: schema.syntax(OWN_FILE),
        extension_ranges,
    };

    checker.file()?;
    schema
        .messages
        .iter()
        .filter(|it| it.file == OWN_FILE)
        .try_for_each(|it| checker.message(it))?;

    schema
        .enums
        .iter()
        .filter(|it| it.file == OWN_FILE)
        .try_for_each(|it| checker.enumeration(it))?;

    for (id, extension) in schema
        .extensions
        .iter()
        .enumerate()
        .filter(|(_, it)| it.file == OWN_FILE)
    {
        checker.extension(id, extension)?;
    }

    checker.options()
}

fn refuse(path: &str, problem: &str) -> Checked {
    Err(SchemaError::Invalid(format!("{path} {problem}")))
}

/// Refuses the declaration at `path` if a rule is broken.
fn refuse_if(is_broken: bool, path: &str, problem: &str) -> Checked {
    if is_broken {
        refuse(path, problem)
    } else {
        Ok(())
    }
}

fn check_distinct<'a>(scope: &str, names: impl IntoIterator<Item = &'a str>) -> Checked {
    let mut seen = HashSet::new();
    match names.into_iter().find(|name| !seen.insert(*name)) {
        Some(name) => refuse(&joined(scope, name), "is declared twice"),
        None => Ok(()),
    }
}

fn check_ranges<'a>(
    path: &str,
    ranges: impl IntoIterator<Item = &'a RangeInclusive<i64>>,
) -> Checked {
    let is_reversed = ranges.into_iter().any(RangeInclusive::is_empty);
    refuse_if(is_reversed, path, "has a range that ends before its start")
}

fn check_numbers(message: &Message) -> Checked {
    let path = &message.full_name;
    let extension_ranges = message.extension_ranges.iter().map(|(range, _)| range);
    let mut ranges = extension_ranges.chain(&message.reserved.ranges);
    check_ranges(path, ranges.clone())?;

    let are_valid =
        ranges.all(|it| FIELD_NUMBERS.contains(it.start()) && FIELD_NUMBERS.contains(it.end()));
    refuse_if(
        !are_valid,
        path,
        "has a range beyond the numbers from 1 to 536870911",
    )?;

    let mut numbers = HashSet::new();
    match message.fields.iter().find(|it| !numbers.insert(it.number)) {
        Some(field) => refuse(
            &joined(path, &field.name),
            "has the number of another field",
        ),
        None => Ok(()),
    }
}

/// Ranges of numbers, sorted by their starts.
struct Ranges<'a>(Vec<&'a RangeInclusive<i64>>);

impl<'a> Ranges<'a> {
    fn new(ranges: impl IntoIterator<Item = &'a RangeInclusive<i64>>) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().collect();
        ranges.sort_by_key(|range| range.start());
        Self(ranges)
    }

    fn contains(&self, number: i64) -> bool {
        let count_before = self.0.partition_point(|range| *range.start() <= number);
        self.0[..count_before]
            .last()
            .is_some_and(|range| range.contains(&number))
    }
}

struct Checker<'a> {
    schema: &'a Schema,
    syntax: Syntax,
    /// The extension ranges, by the ids of the messages that the file extends.
    extension_ranges: HashMap<usize, Ranges<'a>>,
}

impl<'a> Checker<'a> {
    fn is_before_2024(&self) -> bool {
        matches!(
            self.syntax,
            Syntax::Proto2 | Syntax::Proto3 | Syntax::Edition("2023", _)
        )
    }

    /// The names in a scope. For Java, the values of an enum are not among them.
    fn names_in(&self, scope: &'a Scope) -> impl Iterator<Item = &'a str> {
        let schema = self.schema;
        let messages = schema.messages_in(scope).map(|it| simple(&it.full_name));
        let enums = scope.enums.iter().map(|id| &schema.enums[*id]);
        let extensions = scope
            .extensions
            .iter()
            .map(|id| schema.extensions[*id].field.name.as_str());

        messages
            .chain(enums.map(|it| simple(&it.full_name)))
            .chain(extensions)
    }

    fn file(&self) -> Checked {
        let file = &self.schema.files[OWN_FILE];
        for (kind, path) in &file.imports {
            let is_too_new = *kind == ImportKind::Option && self.is_before_2024();
            refuse_if(
                is_too_new,
                path,
                "is imported with `import option`, which needs the edition 2024",
            )?;
        }

        let services = file.services.iter().map(|it| it.name.as_str());
        check_distinct(&file.package, self.names_in(&file.scope).chain(services))?;
        self.check_imported_names()?;

        for service in &file.services {
            let path = joined(&file.package, &service.name);
            check_distinct(&path, service.methods.iter().map(|it| it.name.as_str()))?;

            for method in &service.methods {
                let path = joined(&path, &method.name);
                method
                    .messages
                    .iter()
                    .try_for_each(|(name, _)| self.message_name(&path, name))?;
            }
        }

        Ok(())
    }

    fn check_imported_names(&self) -> Checked {
        let messages = self
            .schema
            .messages
            .iter()
            .map(|it| (it.file, &it.full_name));

        let enums = self.schema.enums.iter().map(|it| (it.file, &it.full_name));
        for (file, name) in messages.chain(enums).filter(|(file, _)| *file != OWN_FILE) {
            let is_also_own = file_of(self.schema, self.schema.types[name]) == Some(OWN_FILE);
            let file = &self.schema.files[file];
            if is_also_own && file.is_visible {
                return refuse(name, &format!("is also declared in {}", file.name));
            }
        }

        Ok(())
    }

    fn type_name(&self, path: &str, kind: Type, written: &str) -> Checked {
        if kind == Type::Unknown {
            return Err(match self.schema.missing_imports.first() {
                Some(import) => SchemaError::Invalid(format!(
                    "the type {written:.200} is not defined: the import \"{import:.200}\" is not built in, and no \
                     reference has this name"
                )),
                None => SchemaError::UndefinedType(written.to_owned()),
            });
        }

        match file_of(self.schema, kind)
            .map(|file| &self.schema.files[file])
            .filter(|file| !file.is_visible)
        {
            Some(file) => refuse(
                path,
                &format!("uses {written}, which needs `import \"{}\";`", file.name),
            ),
            None => Ok(()),
        }
    }

    fn message_name(&self, path: &str, name: &TypeName) -> Checked {
        self.type_name(path, name.kind, &name.written)?;
        refuse_if(
            !matches!(name.kind, Type::Message(_)),
            path,
            &format!("needs a message, not {}", name.written),
        )
    }

    fn visibility(&self, path: &str, visibility: Visibility) -> Checked {
        let is_too_new = visibility != Visibility::Unset && self.is_before_2024();
        refuse_if(
            is_too_new,
            path,
            "is marked as `export` or `local`, which needs the edition 2024",
        )
    }

    fn message(&self, message: &'a Message) -> Checked {
        let path = &message.full_name;
        self.visibility(path, message.visibility)?;

        let members = message
            .fields
            .iter()
            .map(|it| &it.name)
            .chain(message.oneofs.iter().map(|it| &it.name));
        check_distinct(
            path,
            self.names_in(&message.scope)
                .chain(members.map(String::as_str)),
        )?;

        let filled: HashSet<usize> = message.fields.iter().filter_map(|it| it.oneof).collect();
        refuse_if(
            filled.len() < message.oneofs.len(),
            path,
            "has a oneof without fields",
        )?;

        let is_set = options::word(
            self.schema.settings(message.options),
            "message_set_wire_format",
        ) == Some("true");
        refuse_if(
            is_set,
            path,
            "has the option message_set_wire_format, which is not supported",
        )?;
        check_numbers(message)?;

        for field in &message.fields {
            let path = joined(path, &field.name);
            let needs_label =
                self.syntax == Syntax::Proto2 && field.oneof.is_none() && !message.is_map_entry;
            self.label(&path, field, needs_label)?;
            self.field(&path, field)?;
        }

        if message.is_map_entry {
            let is_plain = is_plain_map_entry(self.schema, message);
            refuse_if(
                !is_plain,
                path,
                "is the entry of a map, so it must have only `key = 1` and `value = 2`",
            )?;

            let has_valid_key = message.field(1).is_some_and(|key| key.kind.is_map_key());
            refuse_if(
                !has_valid_key,
                path,
                "is the entry of a map, whose keys must be integers, booleans or strings",
            )?;
        }

        Ok(())
    }

    fn label(&self, path: &str, field: &Field, needs_label: bool) -> Checked {
        let problem = match (field.label, self.syntax) {
            (None, _) if needs_label => {
                "needs `optional`, `required` or `repeated`, because the syntax is proto2"
            }
            (Some(_), _) if field.oneof.is_some() => {
                "is in a oneof, so it cannot have a label or be a map"
            }
            (Some(Label::Required), Syntax::Proto3) => "is required, which proto3 does not allow",
            (Some(Label::Optional | Label::Required), Syntax::Edition(..)) => {
                "has a label that the editions replace with features.field_presence"
            }
            _ => return Ok(()),
        };

        refuse(path, problem)
    }

    fn field(&self, path: &str, field: &Field) -> Checked {
        let is_valid = FIELD_NUMBERS.contains(&field.number.cast_signed());
        refuse_if(!is_valid, path, "needs a number from 1 to 536870911")?;
        self.type_name(path, field.kind, &field.type_name)?;

        if field.is_group {
            refuse_if(
                self.syntax != Syntax::Proto2,
                path,
                "is a group, which only proto2 has",
            )?;

            let is_capitalized =
                simple(&field.type_name).starts_with(|it: char| it.is_ascii_uppercase());
            refuse_if(
                !field.is_inline || !is_capitalized,
                path,
                "is a group, so it needs its own capitalized name",
            )?;
        }

        if let Some(entry) = self
            .schema
            .message_of(field.kind)
            .filter(|it| it.is_map_entry)
        {
            let is_misused = !field.is_repeated() || (entry.is_implicit && !field.is_inline);
            refuse_if(is_misused, path, "uses the entry of a map as its type")?;
        }

        let is_packed =
            options::word(self.schema.settings(field.options), "packed") == Some("true");
        refuse_if(
            is_packed && !field.is_packed,
            path,
            "is packed, which only repeated numbers can be",
        )?;

        self.default(path, field)
    }

    fn default(&self, path: &str, field: &Field) -> Checked {
        let Some(default) = &field.default else {
            return Ok(());
        };

        let can_have_default = self.syntax != Syntax::Proto3 && field.has_presence;
        refuse_if(
            !can_have_default,
            path,
            "cannot have a default, because it is repeated, implicit or in proto3",
        )?;

        let fits = match field.kind {
            Type::Enum(id) => default
                .as_word()
                .and_then(|name| self.schema.enums[id].number_of(name))
                .is_some(),
            kind => default.encode(self.schema, kind).is_some(),
        };

        refuse_if(
            !fits,
            path,
            &format!("has a default that is no {}", field.type_name),
        )
    }

    fn extension(&self, id: usize, extension: &Extension) -> Checked {
        let path = &extension.full_name;
        let field = &extension.field;
        self.message_name(path, &extension.extendee)?;
        self.label(path, field, self.syntax == Syntax::Proto2)?;
        self.field(path, field)?;

        let is_map = field.is_inline && !field.is_group;
        let is_special = field.is_required || is_map || field.oneof.is_some();
        refuse_if(
            is_special,
            path,
            "is an extension, so it cannot be required, a map, or in a oneof",
        )?;

        let Type::Message(extendee) = extension.extendee.kind else {
            return Ok(());
        };

        let name = &self.schema.messages[extendee].full_name;
        let is_option = parent(name) == "google.protobuf" && name.ends_with("Options");
        refuse_if(
            self.syntax == Syntax::Proto3 && !is_option,
            path,
            "is in proto3, so it can only extend options",
        )?;

        let is_in_range = self.extension_ranges[&extendee].contains(field.number.cast_signed());
        refuse_if(
            !is_in_range,
            path,
            &format!("has a number that {name} does not offer for extensions"),
        )?;

        let is_first = self.schema.extensions_by_number[&(extendee, field.number)] == id;
        refuse_if(
            !is_first,
            path,
            &format!("has the number of another extension of {name}"),
        )
    }

    fn enumeration(&self, declared: &Enum) -> Checked {
        let path = &declared.full_name;
        self.visibility(path, declared.visibility)?;

        refuse_if(declared.values.is_empty(), path, "has no values")?;
        check_ranges(path, &declared.reserved.ranges)?;
        check_distinct(path, declared.values.iter().map(|it| it.name.as_str()))
    }

    fn options(&self) -> Checked {
        for list in self
            .schema
            .option_lists
            .iter()
            .filter(|it| it.file == OWN_FILE)
        {
            let encoded = options::encode(self.schema, list);
            options::decode(self.schema, list, &encoded.bytes)?;

            let has_features = list.settings.iter().any(|it| it.path[0] == "features");
            refuse_if(
                has_features && !self.syntax.is_edition(),
                "the option features",
                "needs an edition",
            )?;
        }

        Ok(())
    }
}

//! The declarations of a file and of the files that it imports.
//!
//! They lie in flat lists and name each other by their places there, which are called ids. Full names have no leading
//! dot.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use super::constant::{Constant, Setting};
use super::names::{camel_case, full_name};
use super::types::Type;
use crate::SchemaError;
use crate::limits::DECLARATIONS_MAX;

/// The id of the schema's own file.
pub(super) const OWN_FILE: usize = 0;

/// A schema with its references.
#[derive(Debug, Default)]
pub struct Schema {
    pub(super) files: Vec<File>,
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    pub(super) extensions: Vec<Extension>,
    pub(super) option_lists: Vec<OptionList>,
    /// The messages and enums, by their full names. The first declaration of a name counts.
    pub(super) types: HashMap<String, Type>,
    pub(super) extensions_by_name: HashMap<String, usize>,
    /// The extensions, by the id of the extended message, and the number.
    pub(super) extensions_by_number: HashMap<(usize, u64), usize>,
    /// The imports of the schema's own file that are neither built in nor among its references.
    pub(super) missing_imports: BTreeSet<String>,
    pub(super) declaration_count: usize,
}

#[derive(Debug, Default)]
pub(super) struct File {
    /// The path by which the file is imported. The schema's own file only has one if it came as a descriptor.
    pub(super) name: String,
    /// The syntax. `None` if the text has no such statement, which means proto2.
    pub(super) syntax: Option<Syntax>,
    pub(super) package: String,
    pub(super) imports: Vec<(ImportKind, String)>,
    pub(super) options: Options,
    pub(super) scope: Scope,
    pub(super) services: Vec<Service>,
    /// Whether the schema's own file may use its types.
    pub(super) is_visible: bool,
    /// Whether the file came as a descriptor.
    pub(super) is_descriptor: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Proto2,
    Proto3,
    /// The year, and the number in descriptors.
    Edition(&'static str, u64),
}

impl Syntax {
    pub(super) fn unsupported(name: &str) -> SchemaError {
        SchemaError::Invalid(format!(
            "the syntax or edition \"{name:.50}\" is not supported, only proto2, proto3 and the editions 2023 and 2024"
        ))
    }

    pub(super) fn is_edition(self) -> bool {
        matches!(self, Self::Edition(..))
    }
}

pub(super) const EDITIONS: [(&str, u64); 2] = [("2023", 1000), ("2024", 1001)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
    Option,
}

/// The ids of the declarations directly within a file or a message.
#[derive(Debug, Default)]
pub(super) struct Scope {
    /// The messages, in the order of a descriptor, with groups and the entries of maps.
    pub(super) messages: Vec<usize>,
    pub(super) enums: Vec<usize>,
    pub(super) extensions: Vec<usize>,
}

/// The keyword before a type, with its number in descriptors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Visibility {
    #[default]
    Unset = 0,
    Local = 1,
    Export = 2,
}

/// The declaration of a message.
#[derive(Debug, Default)]
pub struct Message {
    /// The name with the package and the outer messages.
    pub full_name: String,
    /// The fields, in the order of their declaration, with the members of oneofs.
    pub fields: Vec<Field>,
    /// Whether the message holds a key and a value of a map.
    pub is_map_entry: bool,
    /// Whether the message is the entry of a `map<>` in a text, which has no declaration of its own.
    pub(super) is_implicit: bool,
    /// Whether the message is printed as a part of a field, as a map or a group.
    pub(super) is_inline: bool,
    /// Whether the message is the entry of a map, and precedes a message whose index depends on whether it counts.
    pub(super) shifts_indexes: bool,
    pub(super) file: usize,
    pub(super) visibility: Visibility,
    /// The oneofs, without the hidden ones that a descriptor has for each `optional` field of proto3.
    pub(super) oneofs: Vec<Oneof>,
    pub(super) scope: Scope,
    pub(super) extension_ranges: Vec<(RangeInclusive<i64>, Options)>,
    pub(super) reserved: Reserved,
    pub(super) options: Options,
    /// The places in `fields`, by number, by name and by JSON name.
    pub(super) by_number: BTreeMap<u64, usize>,
    pub(super) by_name: HashMap<String, usize>,
    pub(super) by_json_name: HashMap<String, usize>,
    pub(super) without_presence: Vec<usize>,
    pub(super) required: Vec<usize>,
}

/// The declaration of a field.
#[derive(Debug, Default)]
pub struct Field {
    /// The name of the field.
    pub name: String,
    /// The number of the field.
    pub number: u64,
    /// The type of the field. The type of a map is the message of its entries.
    pub kind: Type,
    /// The place of the field's oneof among the oneofs of the message.
    pub oneof: Option<usize>,
    /// Whether a message can distinguish the default value from a missing one.
    pub has_presence: bool,
    /// Whether a message must have the field.
    pub is_required: bool,
    /// Whether serializers write all values of the field after one tag.
    pub is_packed: bool,
    /// Whether serializers write the field's message between two tags.
    pub is_delimited: bool,
    /// The label, as it is written.
    pub(super) label: Option<Label>,
    /// The name of the type, as it is written.
    pub(super) type_name: String,
    pub(super) is_group: bool,
    /// Whether the field is printed with the message that is its type, as a map or a group.
    pub(super) is_inline: bool,
    pub(super) default: Option<Constant>,
    pub(super) json_name: Option<String>,
    pub(super) options: Options,
}

/// The label of a field, with its number in descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

impl Label {
    pub(super) const ALL: [Self; 3] = [Self::Optional, Self::Required, Self::Repeated];

    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

#[derive(Debug)]
pub(super) struct Oneof {
    pub(super) name: String,
    pub(super) options: Options,
}

#[derive(Debug, Default)]
pub(super) struct Reserved {
    pub(super) ranges: Vec<RangeInclusive<i64>>,
    pub(super) names: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Extension {
    pub(super) full_name: String,
    pub(super) file: usize,
    pub(super) extendee: TypeName,
    pub(super) field: Field,
}

/// The name of a message as it is written, and what it means.
#[derive(Debug)]
pub(super) struct TypeName {
    pub(super) written: String,
    pub(super) kind: Type,
}

impl From<String> for TypeName {
    fn from(written: String) -> Self {
        Self {
            written,
            kind: Type::Unknown,
        }
    }
}

/// The declaration of an enum.
#[derive(Debug, Default)]
pub struct Enum {
    /// The name with the package and the outer messages.
    pub full_name: String,
    pub(super) file: usize,
    pub(super) visibility: Visibility,
    pub(super) values: Vec<EnumValue>,
    pub(super) reserved: Reserved,
    pub(super) options: Options,
    /// The places in `values`, by number and by name.
    pub(super) by_number: HashMap<i32, usize>,
    pub(super) by_name: HashMap<String, usize>,
}

#[derive(Debug)]
pub(super) struct EnumValue {
    pub(super) name: String,
    pub(super) number: i32,
    pub(super) options: Options,
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) methods: Vec<Method>,
    pub(super) options: Options,
}

#[derive(Debug)]
pub(super) struct Method {
    pub(super) name: String,
    /// The request and the response, and whether each is a stream.
    pub(super) messages: [(TypeName, bool); 2],
    pub(super) options: Options,
}

/// The id of the options of a declaration, if it has any.
pub(super) type Options = Option<usize>;

#[derive(Debug)]
pub(super) struct OptionList {
    /// The message of `descriptor.proto` whose fields they set, such as `FieldOptions`.
    pub(super) target: &'static str,
    pub(super) file: usize,
    /// Where the names of extensions are looked up.
    pub(super) scope: String,
    pub(super) settings: Vec<Setting>,
    /// The options of a descriptor, until the extensions are known and they become settings.
    pub(super) encoded: Vec<u8>,
}

impl Schema {
    /// The message with the id in a [`Type`] of this schema.
    #[must_use]
    pub fn message(&self, id: usize) -> &Message {
        &self.messages[id]
    }

    /// The enum with the id in a [`Type`] of this schema.
    #[must_use]
    pub fn enumeration(&self, id: usize) -> &Enum {
        &self.enums[id]
    }

    /// The message with a full name, in any file.
    #[must_use]
    pub fn message_named(&self, full_name: &str) -> Option<&Message> {
        self.message_of(*self.types.get(full_name)?)
    }

    /// The message that a type is.
    #[must_use]
    pub fn message_of(&self, kind: Type) -> Option<&Message> {
        if let Type::Message(id) = kind {
            Some(&self.messages[id])
        } else {
            None
        }
    }

    /// The full name of a message or an enum.
    pub(super) fn full_name_of(&self, kind: Type) -> Option<&str> {
        match kind {
            Type::Message(id) => Some(&self.messages[id].full_name),
            Type::Enum(id) => Some(&self.enums[id].full_name),
            _ => None,
        }
    }

    pub(super) fn syntax(&self, file: usize) -> Syntax {
        self.files[file].syntax.unwrap_or_default()
    }

    pub(super) fn settings(&self, options: Options) -> &[Setting] {
        options.map_or(&[], |id| &self.option_lists[id].settings)
    }

    /// Counts declarations towards their limit.
    pub(super) fn count(&mut self, declarations: usize) -> Result<(), SchemaError> {
        self.declaration_count += declarations;

        if self.declaration_count > DECLARATIONS_MAX {
            return Err(SchemaError::TooLarge {
                limit: DECLARATIONS_MAX,
                unit: "declarations and values of options",
            });
        }

        Ok(())
    }

    /// Adds a message to the file that is being read, and returns its id.
    pub(super) fn add_message(&mut self, mut message: Message) -> Result<usize, SchemaError> {
        self.count(1)?;
        message.file = self.files.len();
        self.types
            .entry(message.full_name.clone())
            .or_insert(Type::Message(self.messages.len()));
        self.messages.push(message);

        Ok(self.messages.len() - 1)
    }

    /// Adds an enum to the file that is being read, and returns its id.
    pub(super) fn add_enum(&mut self, mut declared: Enum) -> Result<usize, SchemaError> {
        self.count(1)?;
        declared.file = self.files.len();
        self.types
            .entry(declared.full_name.clone())
            .or_insert(Type::Enum(self.enums.len()));
        self.enums.push(declared);

        Ok(self.enums.len() - 1)
    }

    /// Adds an extension to the file that is being read, and returns its id.
    pub(super) fn add_extension(
        &mut self,
        scope: &str,
        extendee: &str,
        field: Field,
    ) -> Result<usize, SchemaError> {
        let full_name = full_name(scope, &field.name)?;
        self.extensions_by_name
            .entry(full_name.clone())
            .or_insert(self.extensions.len());

        let extendee = extendee.to_owned().into();
        self.extensions.push(Extension {
            full_name,
            file: self.files.len(),
            extendee,
            field,
        });

        Ok(self.extensions.len() - 1)
    }

    /// Adds an empty list of options, and returns its id.
    pub(super) fn add_options(&mut self, target: &'static str, scope: &str) -> usize {
        let file = self.files.len();
        let scope = scope.to_owned();
        self.option_lists.push(OptionList {
            target,
            file,
            scope,
            settings: Vec::new(),
            encoded: Vec::new(),
        });

        self.option_lists.len() - 1
    }
}

impl Message {
    /// The field with a number.
    #[must_use]
    pub fn field(&self, number: u64) -> Option<&Field> {
        self.by_number
            .get(&number)
            .map(|place| &self.fields[*place])
    }

    /// The field with a name.
    #[must_use]
    pub fn field_named(&self, name: &str) -> Option<&Field> {
        self.by_name.get(name).map(|place| &self.fields[*place])
    }

    /// The field with a name in Protobuf's JSON.
    #[must_use]
    pub fn field_with_json_name(&self, name: &str) -> Option<&Field> {
        self.by_json_name
            .get(name)
            .map(|place| &self.fields[*place])
    }

    /// The fields that a message must have.
    pub fn required_fields(&self) -> impl Iterator<Item = &Field> {
        self.required.iter().map(|place| &self.fields[*place])
    }

    /// The fields that have a value even if a message leaves them out, in the order of their numbers.
    pub fn fields_without_presence(&self) -> impl Iterator<Item = &Field> {
        self.without_presence
            .iter()
            .map(|place| &self.fields[*place])
    }
}

impl Field {
    /// Whether the field is a list or a map.
    #[must_use]
    pub fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    /// The field's name in Protobuf's JSON.
    #[must_use]
    pub fn json_name(&self) -> String {
        self.json_name
            .clone()
            .unwrap_or_else(|| camel_case(&self.name))
    }
}

impl Enum {
    /// The name of the first value, which is the default.
    #[must_use]
    pub fn default_name(&self) -> Option<&str> {
        Some(&self.values.first()?.name)
    }

    /// The first of the names of a number.
    #[must_use]
    pub fn name_of(&self, number: i32) -> Option<&str> {
        self.by_number
            .get(&number)
            .map(|place| self.values[*place].name.as_str())
    }

    /// The number with a name.
    #[must_use]
    pub fn number_of(&self, name: &str) -> Option<i32> {
        self.by_name
            .get(name)
            .map(|place| self.values[*place].number)
    }
}

//! Reads a `FileDescriptorProto`. The numbers of the fields are those of `descriptor.proto`.
//!
//! Names are checked here, because they get into the printed text. Comments and source locations are dropped.

use std::ops::RangeInclusive;

use super::constant::{self, Constant};
use super::model::{
    EDITIONS, Enum, EnumValue, Field, File, ImportKind, Label, Message, Method, Oneof, Options,
    Reserved, Schema, Scope, Service, Syntax, Visibility,
};
use super::names::{camel_case, check_length, full_name, is_dotted_name, is_identifier, parent};
use super::types::{SCALARS, TYPE_GROUP};
use super::wire::{self, Entry, FieldCount, Value, WireError};
use crate::SchemaError;

/// Adds the declarations of a file to a schema. The caller adds the file itself.
pub(super) fn parse(schema: &mut Schema, bytes: &[u8]) -> Result<File, SchemaError> {
    let descriptor = Descriptor::new(bytes)?;
    Reader {
        schema,
        syntax: syntax(&descriptor)?,
    }
    .file(&descriptor)
}

pub(super) fn malformed(problem: impl std::fmt::Display) -> SchemaError {
    SchemaError::Invalid(format!(
        "the schema is Base64, but no valid FileDescriptorProto: {problem}"
    ))
}

/// One of the messages of `descriptor.proto`.
struct Descriptor<'a>(Vec<Entry<'a>>);

impl<'a> Descriptor<'a> {
    fn new(bytes: &'a [u8]) -> Result<Self, SchemaError> {
        wire::entries(bytes, &mut FieldCount::default())
            .map(Self)
            .map_err(malformed)
    }

    fn all_bytes(&self, number: u64) -> impl Iterator<Item = Result<&'a [u8], SchemaError>> {
        self.0
            .iter()
            .filter(move |entry| entry.0 == number)
            .map(|(_, value)| match value {
                Value::Bytes(bytes) => Ok(*bytes),
                _ => Err(malformed("a field has the wrong type")),
            })
    }

    fn children(&self, number: u64) -> impl Iterator<Item = Result<Self, SchemaError>> {
        self.all_bytes(number).map(|bytes| Self::new(bytes?))
    }

    fn strings(&self, number: u64) -> impl Iterator<Item = Result<String, SchemaError>> {
        self.all_bytes(number)
            .map(|bytes| String::from_utf8(bytes?.to_vec()).map_err(malformed))
    }

    fn string(&self, number: u64) -> Result<String, SchemaError> {
        self.strings(number).last().unwrap_or(Ok(String::new()))
    }

    fn integers(&self, number: u64) -> Result<Vec<i32>, WireError> {
        let mut values = Vec::new();
        for (_, value) in self.0.iter().filter(|entry| entry.0 == number) {
            let Value::Bytes(mut packed) = *value else {
                values.push(*value);
                continue;
            };

            while !packed.is_empty() {
                values.push(wire::packed_element(Value::Varint(0), &mut packed)?);
            }
        }

        let integer = |value| match value {
            Value::Varint(number) => Ok(number as i32),
            _ => Err(WireError::Malformed("a field has the wrong type")),
        };
        values.into_iter().map(integer).collect()
    }

    fn integer(&self, number: u64) -> Result<Option<i32>, SchemaError> {
        Ok(self.integers(number).map_err(malformed)?.pop())
    }

    fn name(&self) -> Result<String, SchemaError> {
        let name = self.string(1)?;
        check_length(&name)?;

        if is_identifier(&name) {
            Ok(name)
        } else {
            Err(malformed(format_args!("\"{name}\" is no valid name")))
        }
    }

    fn type_name(&self, number: u64) -> Result<String, SchemaError> {
        let name = self.string(number)?;
        let without_dot = name.strip_prefix('.').unwrap_or(&name);
        check_length(without_dot)?;

        if is_dotted_name(without_dot) {
            Ok(name)
        } else {
            Err(malformed(format_args!(
                "\"{name}\" is no valid name of a type"
            )))
        }
    }

    fn visibility(&self, number: u64) -> Result<Visibility, SchemaError> {
        match self.integer(number)? {
            None | Some(0) => Ok(Visibility::Unset),
            Some(1) => Ok(Visibility::Local),
            Some(2) => Ok(Visibility::Export),
            Some(_) => Err(malformed("a type has an unknown visibility")),
        }
    }

    /// The ranges of a message end after their last number, so `excess` is 1 for them, and 0 for an enum.
    fn range(&self, excess: i64) -> Result<RangeInclusive<i64>, SchemaError> {
        let start = i64::from(self.integer(1)?.unwrap_or(0));
        let end = i64::from(self.integer(2)?.unwrap_or(0));
        Ok(start..=end - excess)
    }
}

fn syntax(file: &Descriptor<'_>) -> Result<Syntax, SchemaError> {
    match file.string(12)?.as_str() {
        "" | "proto2" => Ok(Syntax::Proto2),
        "proto3" => Ok(Syntax::Proto3),
        "editions" => {
            let wanted = file.integer(14)?.unwrap_or(0);
            let edition = EDITIONS
                .into_iter()
                .find(|(_, number)| Ok(*number) == u64::try_from(wanted));
            let (year, number) =
                edition.ok_or_else(|| Syntax::unsupported(&format!("number {wanted}")))?;
            Ok(Syntax::Edition(year, number))
        }
        other => Err(Syntax::unsupported(other)),
    }
}

struct Reader<'a> {
    schema: &'a mut Schema,
    syntax: Syntax,
}

impl Reader<'_> {
    fn file(&mut self, descriptor: &Descriptor<'_>) -> Result<File, SchemaError> {
        let package = full_name("", &descriptor.string(2)?)?;
        if !package.is_empty() && !is_dotted_name(&package) {
            return Err(malformed(format_args!("\"{package}\" is no valid package")));
        }

        let services = descriptor
            .children(6)
            .map(|service| self.service(&service?, &package));
        Ok(File {
            services: services.collect::<Result<_, _>>()?,
            name: descriptor.string(1)?,
            syntax: Some(self.syntax),
            imports: self.imports(descriptor)?,
            options: self.options(descriptor, 8, "FileOptions", &package)?,
            scope: self.scope(descriptor, [4, 5, 7], &package)?,
            package,
            is_visible: false,
            is_descriptor: true,
        })
    }

    fn imports(&mut self, file: &Descriptor<'_>) -> Result<Vec<(ImportKind, String)>, SchemaError> {
        let mut imports = Vec::new();
        for (number, kind) in [(3, ImportKind::Plain), (15, ImportKind::Option)] {
            for path in file.strings(number) {
                self.schema.count(1)?;
                imports.push((kind, path?));
            }
        }

        for (number, kind) in [(10, ImportKind::Public), (11, ImportKind::Weak)] {
            for index in file.integers(number).map_err(malformed)? {
                let import = usize::try_from(index)
                    .ok()
                    .and_then(|index| imports.get_mut(index));
                import
                    .ok_or_else(|| malformed("the index of an import is out of range"))?
                    .0 = kind;
            }
        }

        Ok(imports)
    }

    fn options(
        &mut self,
        descriptor: &Descriptor<'_>,
        number: u64,
        target: &'static str,
        scope: &str,
    ) -> Result<Options, SchemaError> {
        let encoded = descriptor
            .all_bytes(number)
            .collect::<Result<Vec<_>, _>>()?
            .concat();
        if encoded.is_empty() {
            return Ok(None);
        }

        let id = self.schema.add_options(target, scope);
        self.schema.option_lists[id].encoded = encoded;
        Ok(Some(id))
    }

    fn scope(
        &mut self,
        descriptor: &Descriptor<'_>,
        numbers: [u64; 3],
        name: &str,
    ) -> Result<Scope, SchemaError> {
        let [messages, enums, extensions] = numbers;
        let mut scope = Scope::default();
        for message in descriptor.children(messages) {
            scope.messages.push(self.message(&message?, name)?);
        }

        for declared in descriptor.children(enums) {
            scope.enums.push(self.enumeration(&declared?, name)?);
        }

        for extension in descriptor.children(extensions) {
            let extension = extension?;
            let field = self.field(&extension, name)?;
            scope.extensions.push(self.schema.add_extension(
                name,
                &extension.type_name(2)?,
                field,
            )?);
        }

        Ok(scope)
    }

    fn message(&mut self, descriptor: &Descriptor<'_>, scope: &str) -> Result<usize, SchemaError> {
        let full_name = full_name(scope, &descriptor.name()?)?;
        let mut message = Message {
            visibility: descriptor.visibility(11)?,
            scope: self.scope(descriptor, [3, 4, 6], &full_name)?,
            reserved: self.reserved(descriptor, [9, 10], 1)?,
            options: self.options(descriptor, 7, "MessageOptions", scope)?,
            full_name,
            ..Message::default()
        };

        for field in descriptor.children(2) {
            message
                .fields
                .push(self.field(&field?, &message.full_name)?);
        }

        for range in descriptor.children(5) {
            self.schema.count(1)?;

            let range = range?;
            let options = self.options(
                &range,
                3,
                "ExtensionRangeOptions",
                parent(&message.full_name),
            )?;

            message.extension_ranges.push((range.range(1)?, options));
        }

        self.oneofs(descriptor, &mut message)?;
        self.schema.add_message(message)
    }

    /// Keeps the oneofs that have members. The oneofs of `optional` fields have lost theirs.
    fn oneofs(
        &mut self,
        descriptor: &Descriptor<'_>,
        message: &mut Message,
    ) -> Result<(), SchemaError> {
        let declared: Vec<&[u8]> = descriptor.all_bytes(8).collect::<Result<_, _>>()?;
        let mut used: Vec<usize> = message
            .fields
            .iter()
            .filter_map(|field| field.oneof)
            .collect();
        used.sort_unstable();
        used.dedup();

        for index in &used {
            self.schema.count(1)?;

            let oneof = declared
                .get(*index)
                .ok_or_else(|| malformed("the index of a oneof is out of range"))?;
            let oneof = Descriptor::new(oneof)?;
            let options = self.options(&oneof, 2, "OneofOptions", &message.full_name)?;
            message.oneofs.push(Oneof {
                name: oneof.name()?,
                options,
            });
        }

        for field in &mut message.fields {
            field.oneof = field
                .oneof
                .and_then(|index| used.binary_search(&index).ok());
        }

        Ok(())
    }

    fn field(&mut self, descriptor: &Descriptor<'_>, scope: &str) -> Result<Field, SchemaError> {
        self.schema.count(1)?;

        let name = descriptor.name()?;
        let type_number = descriptor.integer(5)?.and_then(|it| u64::try_from(it).ok());
        let type_name = match SCALARS
            .iter()
            .find(|(_, number, _)| Some(*number) == type_number)
        {
            Some((name, ..)) => (*name).to_owned(),
            None => descriptor.type_name(6)?,
        };

        let is_proto3_optional = descriptor.integer(17)? == Some(1);
        let declared_oneof = descriptor.integer(9)?;
        let oneof = if is_proto3_optional {
            None
        } else {
            declared_oneof
        };
        let has_label = is_proto3_optional || (self.syntax == Syntax::Proto2 && oneof.is_none());
        let label = match descriptor.integer(4)? {
            None | Some(1) => has_label.then_some(Label::Optional),
            Some(2) => Some(Label::Required),
            Some(3) => Some(Label::Repeated),
            Some(_) => return Err(malformed("a field has an unknown label")),
        };

        let default = descriptor.all_bytes(7).last().transpose()?;
        Ok(Field {
            number: u64::try_from(descriptor.integer(3)?.unwrap_or(0)).map_err(malformed)?,
            oneof: oneof.map(usize::try_from).transpose().map_err(malformed)?,
            label,
            is_group: type_number == Some(TYPE_GROUP) && !self.syntax.is_edition(),
            default: default
                .map(|bytes| default_value(bytes, &type_name))
                .transpose()?,
            json_name: descriptor
                .strings(10)
                .last()
                .transpose()?
                .filter(|it| *it != camel_case(&name)),
            options: self.options(descriptor, 8, "FieldOptions", scope)?,
            name,
            type_name,
            ..Field::default()
        })
    }

    fn reserved(
        &mut self,
        descriptor: &Descriptor<'_>,
        numbers: [u64; 2],
        excess: i64,
    ) -> Result<Reserved, SchemaError> {
        let [ranges, names] = numbers;
        self.schema
            .count(descriptor.all_bytes(ranges).count() + descriptor.all_bytes(names).count())?;

        Ok(Reserved {
            ranges: descriptor
                .children(ranges)
                .map(|range| range?.range(excess))
                .collect::<Result<_, _>>()?,
            names: descriptor.strings(names).collect::<Result<_, _>>()?,
        })
    }

    fn enumeration(
        &mut self,
        descriptor: &Descriptor<'_>,
        scope: &str,
    ) -> Result<usize, SchemaError> {
        let mut declared = Enum {
            full_name: full_name(scope, &descriptor.name()?)?,
            visibility: descriptor.visibility(6)?,
            reserved: self.reserved(descriptor, [4, 5], 0)?,
            options: self.options(descriptor, 3, "EnumOptions", scope)?,
            ..Enum::default()
        };

        for value in descriptor.children(2) {
            self.schema.count(1)?;

            let value = value?;
            let options = self.options(&value, 3, "EnumValueOptions", scope)?;
            declared.values.push(EnumValue {
                name: value.name()?,
                number: value.integer(2)?.unwrap_or(0),
                options,
            });
        }

        self.schema.add_enum(declared)
    }

    fn service(
        &mut self,
        descriptor: &Descriptor<'_>,
        package: &str,
    ) -> Result<Service, SchemaError> {
        self.schema.count(1)?;

        let mut methods = Vec::new();
        for method in descriptor.children(2) {
            self.schema.count(1)?;

            let method = method?;
            let request = (method.type_name(2)?.into(), method.integer(5)? == Some(1));
            let response = (method.type_name(3)?.into(), method.integer(6)? == Some(1));
            let options = self.options(&method, 4, "MethodOptions", package)?;
            methods.push(Method {
                name: method.name()?,
                messages: [request, response],
                options,
            });
        }

        let options = self.options(descriptor, 3, "ServiceOptions", package)?;
        Ok(Service {
            name: descriptor.name()?,
            methods,
            options,
        })
    }
}

fn default_value(bytes: &[u8], type_name: &str) -> Result<Constant, SchemaError> {
    let text = str::from_utf8(bytes).ok();
    let is_word = |text: &&str| {
        is_identifier(text) || (constant::float(text).is_some() && !text.starts_with('+'))
    };
    let value = match type_name {
        "string" => Some(Constant::String(bytes.to_vec())),
        "bytes" => text.and_then(constant::unescaped).map(Constant::String),
        _ => text
            .filter(is_word)
            .map(|word| Constant::Word(word.to_owned())),
    };

    value.ok_or_else(|| malformed("a field has an invalid default"))
}

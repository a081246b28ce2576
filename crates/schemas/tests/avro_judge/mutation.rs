//! Changes a schema as its author might, or by mistake.

use dohle_schemas::json::Json;

use crate::generator::{Generator, Members, NAMESPACES, PRIMITIVES, VALUES, member};

/// Changes one type in a schema.
pub(crate) fn mutate(generator: &mut Generator, json: &mut Json) {
    let mut inner = inner_types(json);
    if !inner.is_empty() && !generator.random.one_in(3) {
        let chosen = inner.swap_remove(generator.random.below(inner.len()));
        return mutate(generator, chosen);
    }

    match (generator.random.below(10), &mut *json) {
        (0, _) => *json = generator.any("", 1),
        (_, Json::Array(branches)) => {
            change_list(generator, branches, |generator| generator.any("", 0))
        }
        (1, _) => *json = Json::Array(vec![Json::from("null"), json.clone()]),
        (2, Json::Object(members)) => damage(generator, members),
        (_, Json::Object(members)) => change_object(generator, members),
        _ => *json = Json::from(*generator.random.pick(&PRIMITIVES)),
    }
}

fn inner_types(json: &mut Json) -> Vec<&mut Json> {
    let members = match json {
        Json::Array(branches) => return branches.iter_mut().collect(),
        Json::Object(members) => members,
        _ => return Vec::new(),
    };

    let mut types = Vec::new();
    for (name, value) in members {
        match (name.as_str(), value) {
            ("items" | "values", value) => types.push(value),
            ("fields", Json::Array(fields)) => {
                types.extend(
                    fields
                        .iter_mut()
                        .filter_map(|field| attribute(members_of(field)?, "type")),
                );
            }
            _ => {}
        }
    }

    types
}

fn members_of(json: &mut Json) -> Option<&mut Members> {
    if let Json::Object(members) = json {
        Some(members)
    } else {
        None
    }
}

fn attribute<'a>(members: &'a mut Members, name: &str) -> Option<&'a mut Json> {
    members
        .iter_mut()
        .find(|(it, _)| it == name)
        .map(|(_, value)| value)
}

fn set(members: &mut Members, name: &str, value: Json) {
    members.retain(|(it, _)| it != name);
    members.push(member(name, value));
}

fn change_list(
    generator: &mut Generator,
    items: &mut Vec<Json>,
    new_item: impl Fn(&mut Generator) -> Json,
) {
    match generator.random.below(5) {
        0 => items.reverse(),
        1 | 2 if !items.is_empty() => {
            items.remove(generator.random.below(items.len()));
        }
        _ => items.push(new_item(generator)),
    }
}

fn change_object(generator: &mut Generator, members: &mut Members) {
    let is_named = attribute(members, "name").is_some();
    if is_named && generator.random.one_in(4) {
        rename(generator, members);
    } else if is_named && generator.random.one_in(8) {
        set(
            members,
            "namespace",
            Json::from(*generator.random.pick(&NAMESPACES)),
        );
    } else if let Some(Json::Array(fields)) = attribute(members, "fields") {
        change_fields(generator, fields);
    } else if let Some(Json::Array(symbols)) = attribute(members, "symbols") {
        change_list(generator, symbols, |generator| {
            generator.random.item(r#"["E", "F", "G", "A", "no good"]"#)
        });
    } else if let Some(size) = attribute(members, "size") {
        *size = generator.random.item("[1, 2, 4, 16, -1, 4.0]");
    } else {
        set(
            members,
            "type",
            Json::from(*generator.random.pick(&PRIMITIVES)),
        );
    }
}

fn change_fields(generator: &mut Generator, fields: &mut Vec<Json>) {
    if fields.is_empty() || generator.random.one_in(2) {
        return change_list(generator, fields, |generator| generator.field("", 1));
    }

    let first_name = fields[0].get("name").cloned().unwrap_or(Json::Null);
    let position = generator.random.below(fields.len());
    let Some(field) = members_of(&mut fields[position]) else {
        return;
    };

    match generator.random.below(8) {
        0 => set(field, "default", generator.random.item(VALUES)),
        1 => damage(generator, field),
        2 if position > 0 => set(field, "aliases", Json::Array(vec![first_name])),
        3 if position > 0 => set(field, "name", first_name),
        _ => rename(generator, field),
    }
}

/// Gives a type or a field another name, and often the old one as an alias.
fn rename(generator: &mut Generator, members: &mut Members) {
    let Some(name) = attribute(members, "name") else {
        return;
    };

    let old_name = std::mem::replace(name, Json::String(generator.fresh_name()));
    let has_leading_dot = old_name.as_str().is_some_and(|it| it.starts_with('.'));
    if !has_leading_dot && !generator.random.one_in(3) {
        set(members, "aliases", Json::Array(vec![old_name]));
    }
}

/// Removes an attribute, or sets one to any value.
fn damage(generator: &mut Generator, members: &mut Members) {
    let names = [
        "type",
        "name",
        "namespace",
        "aliases",
        "fields",
        "symbols",
        "size",
        "items",
        "order",
        "default",
    ];

    let name = *generator.random.pick(&names);

    if generator.random.one_in(3) {
        members.retain(|(it, _)| it != name);
    } else {
        set(members, name, generator.random.item(VALUES));
    }
}

//! What the clients and scripts of Confluent's registry rely on.

use dohle_schemas::{Schema, SchemaType, Strictness};
use hyper::{HeaderMap, Method};
use serde_json::{Value, json};

use super::{Registry, record};
use crate::api::{Answer, ApiRequest, decide};

pub(super) const WITH_MAP: &str =
    "syntax = 'proto3'; message M { map<bool, bool> a = 1; message Paid {} }";
const WITH_ENTRY: &str = "syntax = 'proto3'; message M { repeated AEntry a = 1;
    message AEntry { option map_entry = true; bool key = 1; bool value = 2; } message Paid {} }";
pub(super) const MAP_LAST: &str =
    "syntax = 'proto3'; message M { message Paid {} map<bool, bool> a = 1; }";

pub(super) fn protobuf(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": text})
}

pub(super) fn model(text: &str) -> dohle_schemas::protobuf::Schema {
    match Schema::parse(SchemaType::Protobuf, text, &[], Strictness::Stored) {
        Ok(Schema::Protobuf(model)) => model,
        other => panic!("{other:?}"),
    }
}

pub(super) fn descriptor(text: &str) -> Value {
    protobuf(&model(text).serialized())
}

/// A request with one header.
fn request_with(
    method: Method,
    (name, value): (&str, &str),
    path: &str,
    body: &Value,
) -> ApiRequest {
    let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
    let request = ApiRequest::new(method, &path.parse().unwrap(), body.to_string().into());
    request.unwrap().sent_with(&headers)
}

/// The answer to a POST with one header.
fn answer_with(registry: &Registry, header: (&str, &str), path: &str, body: &Value) -> Value {
    json_of(registry, &request_with(Method::POST, header, path, body))
}

fn json_of(registry: &Registry, request: &ApiRequest) -> Value {
    let decision = decide(&registry.state, &registry.site, request).unwrap();
    match decision.answer {
        Answer::Json(answer) => answer,
        Answer::Text(text) => panic!("{text}"),
    }
}

fn version_of(registry: &mut Registry, line: &str, body: &Value) -> Option<i64> {
    registry.send(line, body).ok()?["version"].as_i64()
}

fn taken_over_with(text: &str) -> Registry {
    let mut registry = Registry::default();
    let key = json!({"keytype": "SCHEMA", "subject": "a", "version": 1, "magic": 1});
    let value =
        json!({"subject": "a", "version": 1, "id": 1, "schemaType": "PROTOBUF", "schema": text});
    registry.append_foreign(&key.to_string(), Some(value));
    registry.call("POST /dohle/take-over").unwrap();

    registry
}

#[test]
fn a_consumer_counts_messages_as_their_producer_does() {
    let mut registry = Registry::default();
    registry
        .send("POST /subjects/a/versions", &protobuf(WITH_MAP))
        .unwrap();
    assert_eq!(
        registry.send("POST /subjects/a", &protobuf(WITH_ENTRY)),
        Err(40403)
    );

    // Java's serializer counts no entries if it asks for normalization. Python's always does.
    for (query, body, index) in [
        ("", protobuf(WITH_ENTRY), 1),
        ("", descriptor(WITH_MAP), 1),
        ("?normalize=true", descriptor(WITH_MAP), 1),
        ("?normalize=true", protobuf(WITH_ENTRY), 0),
    ] {
        let answer = registry
            .send(&format!("POST /subjects/a/versions{query}"), &body)
            .unwrap();
        let stored = model(answer["schema"].as_str().unwrap());
        assert_eq!(
            stored.indexes_of("M.Paid"),
            Some(vec![0, index]),
            "{query} {body}"
        );
    }

    assert_eq!(registry.call("GET /subjects/a/versions"), Ok(json!([1, 2])));
    assert_eq!(
        registry.call("GET /dohle/status").unwrap()["ambiguous_indexes"],
        json!([{"subject": "a", "version": 1, "id": 1}, {"subject": "a", "version": 2, "id": 2}])
    );
}

#[test]
fn a_variant_does_not_become_the_latest_version() {
    const REGISTER: &str = "POST /subjects/a/versions";

    for variant in [descriptor(WITH_MAP), protobuf(WITH_ENTRY)] {
        let mut registry = Registry::default();
        let mut described = protobuf(WITH_MAP);
        described["metadata"] = json!({"properties": {"team": "x"}});
        assert_eq!(version_of(&mut registry, REGISTER, &described), Some(1));
        assert_eq!(version_of(&mut registry, REGISTER, &variant), Some(2));
        registry.compact();

        for line in [
            "GET /subjects/a/versions/latest",
            "GET /subjects/a/metadata?key=team&value=x",
        ] {
            assert_eq!(registry.call(line).unwrap()["version"], 1, "{line}");
        }

        let listed = registry.call("GET /schemas?latestOnly=true").unwrap();
        assert_eq!(listed.as_array().unwrap().len(), 1);
        assert_eq!(listed[0]["version"], 1);

        registry.call("DELETE /subjects/a/versions/1").unwrap();
        let latest = registry.call("GET /subjects/a/versions/latest").unwrap();
        assert_eq!(latest["version"], 2);
    }
}

/// Registers the descriptor of a version of `a`. Returns the variant's number, or an error code.
fn register_variant(registry: &mut Registry, version: i32) -> Result<i64, u16> {
    let line = format!("GET /subjects/a/versions/{version}?format=serialized");
    let stored = registry.call(&line).unwrap();

    let body = protobuf(stored["schema"].as_str().unwrap());
    let answer = registry.send("POST /subjects/a/versions", &body)?;
    Ok(answer["version"].as_i64().unwrap())
}

#[test]
fn an_operator_registers_the_variant_that_serializers_look_up() {
    const REGISTER: &str = "POST /subjects/a/versions";

    let mut registry = Registry::default();
    registry.send(REGISTER, &protobuf(WITH_MAP)).unwrap();

    for version in [1, 1, 2] {
        assert_eq!(register_variant(&mut registry, version), Ok(2));
    }

    registry
        .send("PUT /mode", &json!({"mode": "READONLY"}))
        .unwrap();

    for line in ["POST /subjects/a", REGISTER] {
        for body in [descriptor(WITH_MAP), protobuf(WITH_ENTRY)] {
            let found = version_of(&mut registry, line, &body);
            assert_eq!(found, Some(2), "{line} {body}");
        }
    }
}

#[test]
fn the_order_of_adjacent_maps_does_not_hide_a_variant() {
    let file = "syntax = 'proto3'; message M { map<bool, bool> b = 2; map<bool, bool> a = 1; message Paid {} }";
    let mut registry = Registry::default();
    registry
        .send("POST /subjects/a/versions?normalize=true", &protobuf(file))
        .unwrap();
    register_variant(&mut registry, 1).unwrap();

    let found = version_of(&mut registry, "POST /subjects/a", &descriptor(file));
    assert_eq!(found, Some(2));
}

/// A file whose maps are not in the order of their numbers, and have a message between them.
const BETWEEN_MAPS: &str = "syntax = 'proto3'; message M { map<bool, bool> b = 2; message Paid {} map<bool, bool> a = 1; }";

#[test]
fn go_keeps_the_first_form_of_its_file_and_reads_it_with_its_own_indexes() {
    const REGISTER: &str = "POST /subjects/a/versions";
    let printed = "syntax = 'proto3'; message M { map<bool, bool> b = 2; map<bool, bool> a = 1; message Paid {} }";
    let mended = "syntax = 'proto3'; message M { message Paid {} map<bool, bool> b = 2; map<bool, bool> a = 1; }";

    for (query, first) in [
        ("", protobuf(BETWEEN_MAPS)),
        ("", descriptor(BETWEEN_MAPS)),
        ("?normalize=true", descriptor(BETWEEN_MAPS)),
    ] {
        let mut registry = Registry::default();
        registry
            .send(&format!("{REGISTER}{query}"), &first)
            .unwrap();

        for later in [&first, &protobuf(mended), &protobuf(printed)] {
            registry.send(REGISTER, later).unwrap();

            for path in ["/subjects/a", "/subjects/a/versions"] {
                let header = ("user-agent", "Go-http-client/1.1");
                let answer = answer_with(&registry, header, path, &protobuf(printed));
                assert_eq!(answer["version"], 1, "{path} {query} {first} {later}");

                let read = model(answer["schema"].as_str().unwrap());
                assert!(!read.declares_entry(), "{answer}");
                assert!(read.has_indexes_of(&model(BETWEEN_MAPS)), "{answer}");
            }
        }
    }
}

#[test]
fn java_finds_an_import_that_go_has_printed_with_its_fields_first() {
    let of_java = "syntax = 'proto3'; message M { repeated AEntry a = 1; message Paid {}
        message AEntry { option map_entry = true; bool key = 1; bool value = 2; } }";
    let path = "/subjects/m.proto/versions";
    let mut registry = Registry::default();
    registry
        .send(&format!("POST {path}"), &protobuf(WITH_MAP))
        .unwrap();

    let header = ("user-agent", "Java/17");
    let answer = answer_with(&registry, header, path, &protobuf(of_java));
    assert_eq!(answer["version"], 1);
}

#[test]
fn the_producer_of_an_old_version_gets_its_variant_and_changes_nothing_else() {
    const REGISTER: &str = "POST /subjects/a/versions";
    let grown = format!("{WITH_MAP} message Added {{}}");
    let mended = format!("{MAP_LAST} message Added {{}}");
    let changed = WITH_MAP.replace("Paid {}", "Paid { bool b = 1; }");

    let mut registry = Registry::default();
    for (body, version, latest) in [
        (protobuf(WITH_MAP), Some(1), 1),
        (protobuf(&grown), Some(2), 2),
        // Both lack a message of the latest version, but only the second is a change.
        (descriptor(WITH_MAP), Some(3), 2),
        (descriptor(&changed), None, 2),
        (protobuf(&changed), None, 2),
        (protobuf(&mended), Some(4), 4),
        (descriptor(&grown), Some(5), 4),
        // A printer may have put the fields of version 1 first.
        (descriptor(MAP_LAST), Some(6), 4),
    ] {
        assert_eq!(
            version_of(&mut registry, REGISTER, &body),
            version,
            "{body}"
        );

        let found = registry.call("GET /subjects/a/versions/latest").unwrap();
        assert_eq!(found["version"], latest, "{body}");
    }
}

#[test]
fn the_file_itself_replaces_a_serializers_form_only_of_the_latest_version() {
    const REGISTER: &str = "POST /subjects/a/versions";
    let grown = format!("{WITH_MAP} message Added {{}}");

    let mut registry = Registry::default();
    for (body, latest) in [
        (descriptor(WITH_MAP), 1),
        (descriptor(&grown), 2),
        (protobuf(WITH_MAP), 2),
        (protobuf(&grown), 4),
    ] {
        registry.send(REGISTER, &body).unwrap();

        let found = registry.call("GET /subjects/a/versions/latest").unwrap();
        assert_eq!(found["version"], latest, "{body}");
    }
}

#[test]
fn javascript_sends_the_entries_of_maps_and_does_not_count_them() {
    let registry = taken_over_with(WITH_ENTRY);

    for header in [
        ("confluent-client-version", "javascript/1.10.1"),
        ("user-agent", "axios/1.7.3"),
    ] {
        let answer = |path: &str| answer_with(&registry, header, path, &descriptor(WITH_MAP));

        let registered = answer("/subjects/b/versions");
        let stored = model(registered["schema"].as_str().unwrap());
        assert_eq!(stored.indexes_of("M.Paid"), Some(vec![0, 0]));

        // Confluent's registry has stored the entries for this client, too.
        assert_eq!(answer("/subjects/a")["version"], 1);
    }
}

#[test]
fn javascript_does_not_find_a_version_of_ours_that_counts_the_entries() {
    let mut registry = Registry::default();
    registry
        .send("POST /subjects/a/versions", &descriptor(WITH_MAP))
        .unwrap();

    let request = request_with(
        Method::POST,
        ("user-agent", "axios/1.7.3"),
        "/subjects/a",
        &descriptor(WITH_MAP),
    );
    assert!(decide(&registry.state, &registry.site, &request).is_err());
}

#[test]
fn java_does_not_count_the_entries_of_a_descriptor_that_it_normalizes() {
    for (path, index) in [
        ("/subjects/a/versions", 1),
        ("/subjects/a/versions?normalize=true", 0),
    ] {
        let answer = answer_with(
            &Registry::default(),
            ("user-agent", "Java/17"),
            path,
            &descriptor(WITH_MAP),
        );
        let stored = model(answer["schema"].as_str().unwrap());
        assert_eq!(stored.indexes_of("M.Paid"), Some(vec![0, index]), "{path}");
    }
}

#[test]
fn producers_of_a_former_registry_that_has_normalized_keep_their_id() {
    let mut registry = taken_over_with(WITH_MAP);

    for line in [
        "POST /subjects/a?normalize=true",
        "POST /subjects/a/versions?normalize=true",
    ] {
        assert_eq!(
            version_of(&mut registry, line, &descriptor(WITH_MAP)),
            Some(1),
            "{line}"
        );
    }

    assert_eq!(
        version_of(&mut registry, "POST /subjects/a", &descriptor(WITH_MAP)),
        None
    );
}

#[test]
fn go_reads_a_text_without_declared_entries_and_with_the_same_indexes() {
    let file = "syntax = 'proto3'; message M { map<bool, bool> b = 2; message A {} map<bool, bool> a = 1; message B {} }";
    let mut registry = Registry::default();
    registry
        .send("POST /subjects/a/versions", &descriptor(file))
        .unwrap();

    for (agent, declares_entries) in [("Go-http-client/1.1", false), ("Java/17", true)] {
        let request = request_with(
            Method::GET,
            ("user-agent", agent),
            "/schemas/ids/1",
            &Value::Null,
        );
        let answer = json_of(&registry, &request);
        let text = answer["schema"].as_str().unwrap();

        assert_eq!(text.contains("map_entry"), declares_entries, "{text}");
        assert!(model(text).has_indexes_of(&model(file)), "{text}");
    }
}

#[test]
fn avro_default_must_fit_its_type_only_to_be_normalized() {
    let schema = json!({"type": "record", "name": "R", "fields": [{"name": "a", "type": "string", "default": null}]});
    let body = json!({"schema": schema.to_string()});
    let mut registry = Registry::default();

    assert_eq!(
        version_of(&mut registry, "POST /subjects/a/versions", &body),
        Some(1)
    );
    assert_eq!(
        version_of(
            &mut registry,
            "POST /subjects/b/versions?normalize=true",
            &body
        ),
        None
    );
}

#[test]
fn moving_a_nested_message_makes_a_version() {
    let group = "optional group G = 1 {}";
    let group_first = format!("message M {{ {group} message Paid {{}} }}");
    let group_last = format!("message M {{ message Paid {{}} {group} }}");

    for (first, second) in [
        (WITH_MAP, MAP_LAST),
        (MAP_LAST, WITH_MAP),
        (&group_first, &group_last),
    ] {
        for query in ["", "?normalize=true"] {
            let mut registry = Registry::default();
            let line = format!("POST /subjects/a/versions{query}");

            for (text, version) in [(first, 1), (second, 2), (first, 1), (second, 2)] {
                let found = version_of(&mut registry, &line, &protobuf(text));
                assert_eq!(found, Some(version), "{text} {query}");
            }
        }
    }
}

#[test]
fn a_descriptor_finds_only_a_version_with_its_indexes() {
    let mut registry = Registry::default();
    for (line, body, version) in [
        ("POST /subjects/a/versions", protobuf(WITH_MAP), Some(1)),
        ("POST /subjects/a", descriptor(MAP_LAST), None),
        ("POST /subjects/a", protobuf(MAP_LAST), Some(1)),
        ("POST /subjects/a/versions", protobuf(MAP_LAST), Some(2)),
        ("POST /subjects/a", descriptor(MAP_LAST), Some(2)),
        ("POST /subjects/a/versions", descriptor(MAP_LAST), Some(2)),
    ] {
        let found = version_of(&mut registry, line, &body);
        assert_eq!(found, version, "{line} {body}");
    }
}

#[test]
fn a_move_that_a_printer_has_made_is_no_change() {
    let mut inherited = taken_over_with(WITH_MAP);
    for line in ["POST /subjects/a", "POST /subjects/a/versions"] {
        for body in [protobuf(MAP_LAST), descriptor(MAP_LAST)] {
            let found = version_of(&mut inherited, line, &body);
            assert_eq!(found, Some(1), "{line} {body}");
        }
    }

    let mut registry = Registry::default();
    for (line, text) in [
        ("POST /subjects/last/versions", MAP_LAST),
        ("POST /subjects/first/versions", WITH_MAP),
    ] {
        registry.send(line, &protobuf(text)).unwrap();
    }

    for agent in ["Java/21.0.5", "Go-http-client/1.1"] {
        let register = |path, text| {
            answer_with(&registry, ("user-agent", agent), path, &protobuf(text))["version"].clone()
        };

        assert_eq!(register("/subjects/last/versions", WITH_MAP), 1);
        assert_eq!(register("/subjects/first/versions", MAP_LAST), 2);
    }
}

#[test]
fn javascript_finds_a_file_whose_maps_are_not_in_the_order_of_their_numbers() {
    let file = BETWEEN_MAPS;
    let mut registry = Registry::default();
    registry
        .send("POST /subjects/a/versions", &protobuf(file))
        .unwrap();

    let header = ("user-agent", "axios/1.7.3");
    let answer = answer_with(&registry, header, "/subjects/a/versions", &descriptor(file));
    assert_eq!(answer["version"], 1);
}

#[test]
fn the_indexes_of_an_import_do_not_count() {
    let mut registry = Registry::default();
    for subject in ["m.proto", "m-value", "unused.proto"] {
        let line = format!("POST /subjects/{subject}/versions");
        registry.send(&line, &protobuf(WITH_MAP)).unwrap();
    }

    for subject in ["m.proto", "m-value"] {
        let importer = json!({
            "schemaType": "PROTOBUF",
            "schema": "syntax = 'proto3'; import 'm.proto'; message Ship { M m = 1; }",
            "references": [{"name": "m.proto", "subject": subject, "version": 1}],
        });
        let line = format!("POST /subjects/importer-of-{subject}/versions");
        registry.send(&line, &importer).unwrap();
    }

    for body in [
        descriptor(WITH_MAP),
        descriptor(MAP_LAST),
        protobuf(WITH_ENTRY),
    ] {
        for (line, version) in [
            ("POST /subjects/m.proto", Some(1)),
            ("POST /subjects/m.proto/versions", Some(1)),
            ("POST /subjects/m-value", None),
            ("POST /subjects/unused.proto", Some(1)),
        ] {
            let found = version_of(&mut registry, line, &body);
            assert_eq!(found, version, "{line} {body}");
        }
    }
}

#[test]
fn an_import_that_a_serializer_has_registered_is_found_by_its_text() {
    let register = "POST /subjects/m.proto/versions";

    let mut registry = Registry::default();
    registry.send(register, &descriptor(WITH_MAP)).unwrap();

    for (line, text, version) in [
        ("POST /subjects/m.proto", WITH_MAP, 1),
        (register, WITH_MAP, 1),
        (register, MAP_LAST, 2),
    ] {
        let found = version_of(&mut registry, line, &protobuf(text));
        assert_eq!(found, Some(version), "{line} {text}");
    }
}

const IMPORTER: &str = "syntax = 'proto3'; import 'm.proto'; message Ship { M m = 1; }";

/// Adds a reference to a version of the subject that is named after the file.
fn importing(mut body: Value, file: &str, version: i32) -> Value {
    body["references"] = json!([{"name": file, "subject": file, "version": version}]);
    body
}

/// The descriptor of [`IMPORTER`], with a reference to a version of `m.proto`.
fn descriptor_of_importer(registry: &mut Registry, version: i32) -> Value {
    let line = "GET /subjects/a/versions/1?format=serialized";
    let stored = registry.call(line).unwrap();
    importing(
        protobuf(stored["schema"].as_str().unwrap()),
        "m.proto",
        version,
    )
}

#[test]
fn an_importer_is_found_with_any_form_of_its_import() {
    const REGISTER: &str = "POST /subjects/a/versions";
    const LOOK_UP: &str = "POST /subjects/a";

    let changed = MAP_LAST.replace("a = 1;", "a = 1; bool b = 2;");
    let text = |version| importing(protobuf(IMPORTER), "m.proto", version);

    let mut registry = Registry::default();
    for file in [WITH_MAP, MAP_LAST, &changed] {
        let line = "POST /subjects/m.proto/versions";
        registry.send(line, &protobuf(file)).unwrap();
    }

    registry.send(REGISTER, &text(1)).unwrap();

    for (line, body, version) in [
        (LOOK_UP, text(2), Some(1)),
        (REGISTER, descriptor_of_importer(&mut registry, 2), Some(1)),
        (LOOK_UP, descriptor_of_importer(&mut registry, 3), None),
        (REGISTER, text(2), Some(2)),
        (LOOK_UP, text(1), Some(1)),
    ] {
        let found = version_of(&mut registry, line, &body);
        assert_eq!(found, version, "{line} {body}");
    }

    // Now both forms have importers.
    let found = version_of(
        &mut registry,
        "POST /subjects/m.proto",
        &protobuf(WITH_ENTRY),
    );
    assert_eq!(found, Some(1));
}

#[test]
fn an_importer_is_found_if_it_reaches_a_file_in_two_forms() {
    let middle = "syntax = 'proto3'; import 'm.proto'; message N { M m = 1; }";
    let importer = |dot: &str, version: i32| {
        let mut body = protobuf(&format!(
            "syntax = 'proto3'; import 'm.proto'; import 'n.proto'; message O {{ {dot}M m = 1; N n = 2; }}"
        ));
        body["references"] = json!([
            {"name": "m.proto", "subject": "m.proto", "version": version},
            {"name": "n.proto", "subject": "n.proto", "version": 1},
        ]);
        body
    };

    let mut registry = Registry::default();
    for (subject, body) in [
        ("m.proto", protobuf(WITH_MAP)),
        ("n.proto", importing(protobuf(middle), "m.proto", 1)),
        ("a", importer("", 1)),
        ("m.proto", protobuf(MAP_LAST)),
    ] {
        let line = format!("POST /subjects/{subject}/versions");
        registry.send(&line, &body).unwrap();
    }

    // A descriptor has qualified names, so its text is not the stored one.
    let found = version_of(&mut registry, "POST /subjects/a", &importer(".", 2));
    assert_eq!(found, Some(1));
}

#[test]
fn an_import_whose_own_import_has_changed_is_another_file() {
    let middle = "syntax = 'proto3'; import 'n.proto'; message M { N n = 1; }";

    let mut registry = Registry::default();
    for (version, fields) in [(1, ""), (2, "bool b = 1;")] {
        let inner = protobuf(&format!("syntax = 'proto3'; message N {{ {fields} }}"));
        let middle = importing(protobuf(middle), "n.proto", version);

        for (file, body) in [("n.proto", inner), ("m.proto", middle)] {
            let line = format!("POST /subjects/{file}/versions");
            registry.send(&line, &body).unwrap();
        }
    }

    let text = |version| importing(protobuf(IMPORTER), "m.proto", version);
    registry
        .send("POST /subjects/a/versions", &text(1))
        .unwrap();

    assert_eq!(registry.send("POST /subjects/a", &text(2)), Err(40403));
}

#[test]
fn only_an_importer_of_a_former_registry_ignores_the_custom_options_of_its_import() {
    let [marked, plain] = ["[(personal) = true]", ""].map(|it| protobuf(&with_options(it)));
    let importer = importing(protobuf(IMPORTER), "m.proto", 2);

    for (is_inherited, expected) in [(true, 1), (false, 2)] {
        let mut registry = Registry::default();
        let versions = [
            ("m.proto", 1, &marked),
            ("m.proto", 2, &plain),
            ("a", 1, &importer),
        ];

        for (id, (subject, version, body)) in (1..).zip(versions) {
            if is_inherited {
                let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1});
                let mut value = body.clone();
                value["subject"] = json!(subject);
                value["version"] = json!(version);
                value["id"] = json!(id);
                registry.append_foreign(&key.to_string(), Some(value));
            } else {
                let line = format!("POST /subjects/{subject}/versions");
                registry.send(&line, body).unwrap();
            }
        }

        let with_own_option = protobuf(&IMPORTER.replace("= 1;", "= 1 [(personal) = true];"));
        let body = importing(with_own_option, "m.proto", 1);
        let found = version_of(&mut registry, "POST /subjects/a", &body);
        assert_eq!(found, is_inherited.then_some(1));

        let body = descriptor_of_importer(&mut registry, 1);
        let found = version_of(&mut registry, "POST /subjects/a/versions", &body);
        assert_eq!(found, Some(expected));
    }
}

fn with_options(options: &str) -> String {
    format!(
        "syntax = 'proto3'; import 'google/protobuf/descriptor.proto';
         extend google.protobuf.FieldOptions {{ bool personal = 50001; }} message M {{ bool a = 1 {options}; }}"
    )
}

#[test]
fn custom_options_do_not_hide_a_schema() {
    let [plain, marked] = ["", "[(personal) = true]"].map(with_options);

    let mut registry = taken_over_with(&plain);
    for (line, body, version) in [
        ("POST /subjects/a/versions", descriptor(&marked), 1),
        ("POST /subjects/a/versions", protobuf(&marked), 2),
        ("POST /subjects/a", descriptor(&marked), 2),
        ("POST /subjects/b/versions", descriptor(&marked), 1),
        ("POST /subjects/b", protobuf(&plain), 1),
        ("POST /subjects/b/versions", descriptor(&plain), 2),
    ] {
        assert_eq!(
            registry.send(line, &body).unwrap()["version"],
            version,
            "{line} {body}"
        );
    }
}

#[test]
fn a_lookup_need_not_know_the_version_in_the_metadata() {
    let with =
        |properties: Value| json!({"schema": "\"int\"", "metadata": {"properties": properties}});
    let mut registry = Registry::default();
    registry
        .send(
            "POST /subjects/a/versions",
            &with(json!({"a": "b", "confluent:version": "1"})),
        )
        .unwrap();

    for (properties, is_found) in [
        (json!({"a": "b"}), true),
        (json!({"a": "b", "confluent:version": "1"}), true),
        (json!({"a": "b", "confluent:version": "2"}), false),
        (json!({"a": "c"}), false),
    ] {
        assert_eq!(
            registry.send("POST /subjects/a", &with(properties)).is_ok(),
            is_found
        );
    }
}

#[test]
fn scalars_may_have_another_type() {
    let mut registry = Registry::default();
    registry.register("7", &record(&[])).unwrap();

    let body = |version: Value| {
        json!({
            "schema": "[\"Order\"]",
            "id": "",
            "version": "1",
            "references": [{"name": "Order", "subject": 7, "version": version}],
            "metadata": {"properties": {"major": 2, "draft": true, "owner": null}, "tags": {"a": [1]}},
        })
    };

    for version in [json!("1"), json!(1.0), json!("-1")] {
        let answer = registry
            .send("POST /subjects/a/versions", &body(version))
            .unwrap();
        assert_eq!(
            answer["references"],
            json!([{"name": "Order", "subject": "7", "version": 1}])
        );
        assert_eq!(
            answer["metadata"],
            json!({"properties": {"major": "2", "draft": "true"}, "tags": {"a": ["1"]}})
        );
    }

    assert!(
        registry
            .send("POST /subjects/a/versions", &body(json!("one")))
            .is_err()
    );
    assert_eq!(
        registry.send("PUT /config", &json!({"normalize": "true"})),
        Ok(json!({"normalize": true}))
    );
}

#[test]
fn each_parameter_is_served_or_refused_by_name() {
    let mut registry = Registry::default();
    registry.register("a", &record(&[])).unwrap();
    registry.register(":.team:a", &record(&[])).unwrap();

    let referrer = json!({"schema": "[\"Order\"]", "references": [{"name": "Order", "subject": "a", "version": 1}]});
    registry
        .send("POST /subjects/b/versions", &referrer)
        .unwrap();
    registry.call("DELETE /subjects/b").unwrap();

    for (line, answer) in [
        ("GET /contexts?contextPrefix=.te", json!([".team"])),
        ("GET /subjects/a/versions/1/referencedby", json!([])),
        (
            "GET /subjects/a/versions/1/referencedby?deleted=true",
            json!([3]),
        ),
        (
            "GET /subjects/a/versions?deletedAsNegative=False",
            json!([1]),
        ),
    ] {
        assert_eq!(registry.call(line), Ok(answer), "{line}");
    }

    for (line, name) in [
        ("DELETE /mode/:.team:?recursive=true", "recursive"),
        ("POST /subjects/a/versions?force=true", "force"),
        ("POST /subjects/a/versions?onlyVariant=true", "onlyVariant"),
        ("DELETE /contexts/.team", "deleting a context"),
        ("GET /subjects/a/provenance", "provenance"),
        ("GET /schemas?aliases=true", "aliases"),
        ("GET /schemas?ruleType=CEL", "ruleType"),
        ("GET /schemas/ids/1?findTags=PII", "findTags"),
    ] {
        let message = registry.decide(line, &referrer).unwrap_err().message;
        assert!(message.contains(name), "{message}");
    }

    for _ in 0..2 {
        let answer = registry
            .send(
                "POST /subjects/c/versions?format=serialized",
                &protobuf(WITH_MAP),
            )
            .unwrap();
        assert!(model(answer["schema"].as_str().unwrap()).is_descriptor());
    }

    assert!(registry.call("GET /v1/metadata/version").unwrap()["version"].is_string());
}

#[test]
fn a_wide_table_has_200_versions_under_full_transitive() {
    let avro =
        |number| format!(r#"{{"name":"c{number}","type":["null","string"],"default":null}}"#);
    let proto = |number| format!("string c{number} = {number};");
    let json = |number| {
        format!(
            r#""c{number}":{{"oneOf":[{{"type":"null"}},{{"type":"string","maxLength":{number}}}]}}"#
        )
    };
    let columns = |column: &dyn Fn(usize) -> String, separator| {
        Vec::from_iter((1..=1000).map(column)).join(separator)
    };

    for (kind, text) in [
        (
            "AVRO",
            format!(
                r#"{{"type":"record","name":"R","doc":"NUMBER","fields":[{}]}}"#,
                columns(&avro, ",")
            ),
        ),
        (
            "PROTOBUF",
            format!(
                "syntax = 'proto3'; message R {{ {} reserved 2NUMBER000; }}",
                columns(&proto, "")
            ),
        ),
        (
            "JSON",
            format!(
                r#"{{"type":"object","title":"NUMBER","properties":{{{}}}}}"#,
                columns(&json, ",")
            ),
        ),
    ] {
        let version = |number: usize| text.replace("NUMBER", &number.to_string());
        let mut registry = Registry::default();
        for number in 1..200 {
            let key = json!({"keytype": "SCHEMA", "subject": "a", "version": number, "magic": 1});
            let value = json!({"subject": "a", "version": number, "id": number, "schemaType": kind, "schema": version(number)});
            registry.append_foreign(&key.to_string(), Some(value));
        }

        registry.call("POST /dohle/take-over").unwrap();
        registry
            .send("PUT /config", &json!({"compatibility": "FULL_TRANSITIVE"}))
            .unwrap();

        let body = json!({"schemaType": kind, "schema": version(200)});
        let answer = registry.send("POST /subjects/a/versions", &body);
        assert_eq!(
            answer.map(|it| it["version"].clone()),
            Ok(json!(200)),
            "{kind}"
        );
    }
}

#[test]
fn an_accepted_change_of_values_forbids_no_later_version() {
    let mut registry = Registry::default();
    let mut register = |level: &str, fields: &str| {
        let level = json!({ "compatibility": level });
        registry.send("PUT /config", &level).unwrap();

        let body = protobuf(&format!("syntax = 'proto3'; message M {{ {fields} }}"));
        registry.send("POST /subjects/a/versions", &body).map(drop)
    };

    register("NONE", "int32 a = 1; int32 b = 2;").unwrap();
    register("NONE", "int64 a = 1; int32 b = 2;").unwrap();

    let added = register("FULL_TRANSITIVE", "int64 a = 1; int32 b = 2; bool c = 3;");
    assert_eq!(added, Ok(()));

    let widened = register("FULL_TRANSITIVE", "int64 a = 1; int64 b = 2; bool c = 3;");
    assert_eq!(widened, Err(409));
}
